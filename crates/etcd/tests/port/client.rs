//! A client of one server's etcd port, without retries. The end-to-end tests of the program include this file.

use bytes::Bytes;
use connectrpc::client::{BidiStream, ClientConfig, Http2Connection, SharedHttp2Connection};
use connectrpc::{ConnectError, Protocol};
use hyper::body::Incoming;
use raftmap_etcd_stubs::etcdserverpb::request_op::Request;
use raftmap_etcd_stubs::etcdserverpb::watch_request::RequestUnion;
use raftmap_etcd_stubs::etcdserverpb::{
    CompactionRequest, KvClient, LeaseClient, LeaseGrantRequest, PutRequest, RangeRequest, RangeResponse,
    RequestOp, TxnRequest, TxnResponse, WatchClient, WatchCreateRequest, WatchRequest, WatchResponse,
    WatchResponseView,
};
use raftmap_etcd_stubs::v3electionpb::ElectionClient;
use raftmap_etcd_stubs::v3lockpb::LockClient;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::support::{TEST_TIMEOUT, soon};

#[derive(Clone)]
pub(crate) struct Etcd {
    pub(crate) address: String,
    connection: SharedHttp2Connection,
    config: ClientConfig,
}

impl Etcd {
    pub(crate) async fn connect_to(address: String) -> Self {
        let uri: http::Uri = format!("http://{address}").parse().unwrap();
        let connection = Http2Connection::connect_plaintext(uri.clone()).await.unwrap().shared(64);
        let config = ClientConfig::new(uri)
            .with_protocol(Protocol::Grpc)
            .with_default_timeout(2 * TEST_TIMEOUT)
            .with_default_max_message_size(256 << 20);
        Self { address, connection, config }
    }

    /// The same client, with a header in all requests.
    pub(crate) fn with_header(&self, name: &'static str, value: &str) -> Self {
        Self { config: self.config.clone().with_default_header(name, value), ..self.clone() }
    }

    /// The client of a service, from its function `new`.
    pub(crate) fn service<T>(&self, new: fn(SharedHttp2Connection, ClientConfig) -> T) -> T {
        new(self.connection.clone(), self.config.clone())
    }

    pub(crate) fn kv(&self) -> KvClient<SharedHttp2Connection> {
        self.service(KvClient::new)
    }

    pub(crate) fn leases(&self) -> LeaseClient<SharedHttp2Connection> {
        self.service(LeaseClient::new)
    }

    pub(crate) fn locks(&self) -> LockClient<SharedHttp2Connection> {
        self.service(LockClient::new)
    }

    pub(crate) fn elections(&self) -> ElectionClient<SharedHttp2Connection> {
        self.service(ElectionClient::new)
    }

    /// Returns the revision.
    pub(crate) async fn put(&self, key: &str, value: &str) -> i64 {
        self.kv().put(put(key, value)).await.unwrap().into_owned().header.revision
    }

    pub(crate) async fn range(&self, request: RangeRequest) -> RangeResponse {
        self.kv().range(request).await.unwrap().into_owned()
    }

    /// Runs operations in one transaction.
    pub(crate) async fn all(
        &self,
        operations: impl IntoIterator<Item = Request>,
    ) -> Result<TxnResponse, ConnectError> {
        Ok(self.kv().txn(txn(operations)).await?.into_owned())
    }

    pub(crate) async fn compact(&self, revision: i64) {
        self.kv().compact(CompactionRequest { revision, physical: true }).await.unwrap();
    }

    /// Returns the ID of the new lease.
    pub(crate) async fn grant(&self, ttl: i64) -> i64 {
        self.leases().lease_grant(LeaseGrantRequest { ttl, id: 0 }).await.unwrap().into_owned().id
    }

    pub(crate) async fn watches(&self) -> Watches {
        Watches(self.service(WatchClient::new).watch().await.unwrap())
    }

    /// Sends a request by HTTP/1.0. Returns the status and the body of the response.
    pub(crate) async fn http(&self, method_and_path: &str, headers: &str, body: &str) -> (u16, String) {
        let mut stream = TcpStream::connect(&self.address).await.unwrap();
        let request =
            format!("{method_and_path} HTTP/1.0\r\n{headers}content-length: {}\r\n\r\n{body}", body.len());
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        soon("a response", stream.read_to_string(&mut response)).await.unwrap();
        (response[9..12].parse().unwrap(), response.split_once("\r\n\r\n").unwrap().1.to_owned())
    }
}

/// A stream of watches.
pub(crate) struct Watches(BidiStream<Incoming, WatchRequest, WatchResponseView<'static>>);

impl Watches {
    pub(crate) async fn send(&mut self, request: RequestUnion) {
        self.0.send(WatchRequest { request_union: Some(request) }).await.unwrap();
    }

    /// Requests a watch, and returns the next response.
    pub(crate) async fn create(&mut self, request: WatchCreateRequest) -> WatchResponse {
        self.send(RequestUnion::CreateRequest(request)).await;
        self.next().await
    }

    pub(crate) async fn next(&mut self) -> WatchResponse {
        self.try_next().await.unwrap()
    }

    pub(crate) async fn try_next(&mut self) -> Result<WatchResponse, ConnectError> {
        Ok(soon("a watch response", self.0.message())
            .await?
            .expect("the stream continues")
            .to_owned_message())
    }
}

pub(crate) fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

pub(crate) fn put(key: &str, value: &str) -> PutRequest {
    PutRequest { key: bytes(key), value: bytes(value), ..PutRequest::default() }
}

pub(crate) fn txn(operations: impl IntoIterator<Item = Request>) -> TxnRequest {
    let success = operations.into_iter().map(|request| RequestOp { request: Some(request) }).collect();
    TxnRequest { success, ..TxnRequest::default() }
}

/// The end of the range of all keys with a prefix that ends with a slash.
pub(crate) fn end_of(prefix: &str) -> Bytes {
    bytes(&format!("{}0", prefix.strip_suffix('/').unwrap()))
}

pub(crate) fn prefix(prefix: &str) -> RangeRequest {
    RangeRequest { key: bytes(prefix), range_end: end_of(prefix), ..RangeRequest::default() }
}

pub(crate) fn watch_prefix(prefix: &str, start_revision: i64) -> WatchCreateRequest {
    WatchCreateRequest { key: bytes(prefix), range_end: end_of(prefix), start_revision, ..Default::default() }
}

/// The message of a call that must fail.
pub(crate) fn error_of<T>(result: Result<T, ConnectError>) -> String {
    result.err().expect("the call fails").message.unwrap_or_default()
}

pub(crate) async fn stream(etcd: &Etcd, request: RangeRequest) -> Result<Vec<RangeResponse>, ConnectError> {
    let (mut messages, mut parts) = (etcd.kv().range_stream(request).await?, Vec::new());
    while let Some(message) = soon("a part", messages.message()).await? {
        parts.push((*message.to_owned_message().range_response).clone());
    }
    Ok(parts)
}

pub(crate) async fn post(etcd: &Etcd, path: &str, body: &str) -> (u16, Value) {
    let (status, text) = etcd.http(&format!("POST {path}"), "", body).await;
    (status, serde_json::from_str(&text).unwrap())
}
