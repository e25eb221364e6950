//! A client of one server's etcd port, without retries.

use std::fs;

use bytes::Bytes;
use connectrpc::client::{BidiStream, ClientConfig, Http2Connection, SharedHttp2Connection};
use connectrpc::{ConnectError, Protocol};
use hyper::body::Incoming;
use raftmap_etcd_proto::etcdserverpb::request_op::Request;
use raftmap_etcd_proto::etcdserverpb::watch_request::RequestUnion;
use raftmap_etcd_proto::etcdserverpb::{
    CompactionRequest, KvClient, LeaseClient, LeaseGrantRequest, PutRequest, RangeRequest, RangeResponse,
    RequestOp, TxnRequest, TxnResponse, WatchClient, WatchCreateRequest, WatchRequest, WatchResponse,
    WatchResponseView,
};
use raftmap_etcd_proto::v3electionpb::ElectionClient;
use raftmap_etcd_proto::v3lockpb::LockClient;
use raftmap_raft::NodeId;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::ARGUMENTS;
use crate::support::{TEST_TIMEOUT, World, soon};

/// A cluster of one server with these further arguments, and its client.
pub(super) async fn one_server(arguments: &[&str]) -> (World, Etcd) {
    let arguments = ARGUMENTS.iter().chain(arguments).map(Into::into);
    let mut world = World::create_with(1, |plan| plan.serve_arguments.extend(arguments)).await;
    world.form().await;
    let etcd = Etcd::connect(&world, NodeId(1)).await;
    (world, etcd)
}

pub(super) fn address_of(world: &World, id: NodeId) -> String {
    let ready = fs::read_to_string(world.path(&format!("server-{id}/ready"))).unwrap();
    serde_json::from_str::<serde_json::Value>(&ready).unwrap()["etcd"].as_str().unwrap().to_owned()
}

#[derive(Clone)]
pub(super) struct Etcd {
    pub(super) address: String,
    connection: SharedHttp2Connection,
    config: ClientConfig,
}

impl Etcd {
    pub(super) async fn connect(world: &World, id: NodeId) -> Self {
        let address = address_of(world, id);
        let uri: http::Uri = format!("http://{address}").parse().unwrap();
        let connection = Http2Connection::connect_plaintext(uri.clone()).await.unwrap().shared(64);
        let config = ClientConfig::new(uri)
            .with_protocol(Protocol::Grpc)
            .with_default_timeout(2 * TEST_TIMEOUT)
            .with_default_max_message_size(256 << 20);
        Self { address, connection, config }
    }

    /// The same client, with a header in all requests.
    pub(super) fn with_header(&self, name: &'static str, value: &str) -> Self {
        Self { config: self.config.clone().with_default_header(name, value), ..self.clone() }
    }

    /// The client of a service, from its function `new`.
    pub(super) fn service<T>(&self, new: fn(SharedHttp2Connection, ClientConfig) -> T) -> T {
        new(self.connection.clone(), self.config.clone())
    }

    pub(super) fn kv(&self) -> KvClient<SharedHttp2Connection> {
        self.service(KvClient::new)
    }

    pub(super) fn leases(&self) -> LeaseClient<SharedHttp2Connection> {
        self.service(LeaseClient::new)
    }

    pub(super) fn locks(&self) -> LockClient<SharedHttp2Connection> {
        self.service(LockClient::new)
    }

    pub(super) fn elections(&self) -> ElectionClient<SharedHttp2Connection> {
        self.service(ElectionClient::new)
    }

    /// Returns the revision.
    pub(super) async fn put(&self, key: &str, value: &str) -> i64 {
        self.kv().put(put(key, value)).await.unwrap().into_owned().header.revision
    }

    pub(super) async fn range(&self, request: RangeRequest) -> RangeResponse {
        self.kv().range(request).await.unwrap().into_owned()
    }

    /// Runs operations in one transaction.
    pub(super) async fn all(
        &self,
        operations: impl IntoIterator<Item = Request>,
    ) -> Result<TxnResponse, ConnectError> {
        Ok(self.kv().txn(txn(operations)).await?.into_owned())
    }

    pub(super) async fn compact(&self, revision: i64) {
        self.kv().compact(CompactionRequest { revision, physical: true }).await.unwrap();
    }

    /// Returns the ID of the new lease.
    pub(super) async fn grant(&self, ttl: i64) -> i64 {
        self.leases().lease_grant(LeaseGrantRequest { ttl, id: 0 }).await.unwrap().into_owned().id
    }

    pub(super) async fn watches(&self) -> Watches {
        Watches(self.service(WatchClient::new).watch().await.unwrap())
    }

    /// Sends a request by HTTP/1.0. Returns the status and the body of the response.
    pub(super) async fn http(&self, method_and_path: &str, headers: &str, body: &str) -> (u16, String) {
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
pub(super) struct Watches(BidiStream<Incoming, WatchRequest, WatchResponseView<'static>>);

impl Watches {
    pub(super) async fn send(&mut self, request: RequestUnion) {
        self.0.send(WatchRequest { request_union: Some(request) }).await.unwrap();
    }

    /// Requests a watch, and returns the next response.
    pub(super) async fn create(&mut self, request: WatchCreateRequest) -> WatchResponse {
        self.send(RequestUnion::CreateRequest(request)).await;
        self.next().await
    }

    pub(super) async fn next(&mut self) -> WatchResponse {
        self.try_next().await.unwrap()
    }

    pub(super) async fn try_next(&mut self) -> Result<WatchResponse, ConnectError> {
        Ok(soon("a watch response", self.0.message())
            .await?
            .expect("the stream continues")
            .to_owned_message())
    }
}

pub(super) fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

pub(super) fn put(key: &str, value: &str) -> PutRequest {
    PutRequest { key: bytes(key), value: bytes(value), ..PutRequest::default() }
}

pub(super) fn txn(operations: impl IntoIterator<Item = Request>) -> TxnRequest {
    let success = operations.into_iter().map(|request| RequestOp { request: Some(request) }).collect();
    TxnRequest { success, ..TxnRequest::default() }
}

/// The end of the range of all keys with a prefix that ends with a slash.
pub(super) fn end_of(prefix: &str) -> Bytes {
    bytes(&format!("{}0", prefix.strip_suffix('/').unwrap()))
}

pub(super) fn prefix(prefix: &str) -> RangeRequest {
    RangeRequest { key: bytes(prefix), range_end: end_of(prefix), ..RangeRequest::default() }
}

pub(super) fn watch_prefix(prefix: &str, start_revision: i64) -> WatchCreateRequest {
    WatchCreateRequest { key: bytes(prefix), range_end: end_of(prefix), start_revision, ..Default::default() }
}

/// The message of a call that must fail.
pub(super) fn error_of<T>(result: Result<T, ConnectError>) -> String {
    result.err().expect("the call fails").message.unwrap_or_default()
}
