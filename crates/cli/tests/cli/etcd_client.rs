//! A blocking client of an etcd port, and a server that has one.

use bytes::Bytes;
use connectrpc::Protocol;
use connectrpc::client::{ClientConfig, Http2Connection, SharedHttp2Connection};
use raftmap_etcd_stubs::etcdserverpb::request_op::Request;
use raftmap_etcd_stubs::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, KvClient, LeaseClient, LeaseGrantRequest, LeaseRevokeRequest,
    LeaseTimeToLiveRequest, PutRequest, RangeRequest, RangeResponse, RequestOp, TxnRequest,
};
use raftmap_node::free_loopback_addresses;
use tokio::runtime::Runtime;

use crate::support::{OneServer, TEST_TIMEOUT};

const ALL_KEYS: Bytes = Bytes::from_static(&[0]);

/// Starts a server with an etcd port, and further arguments for `serve`.
pub(crate) fn server_with_etcd_port(arguments: &[&str]) -> (OneServer, EtcdClient) {
    let address = free_loopback_addresses(1).unwrap()[0].to_string();
    let server = OneServer::start_with(&[&["--etcd-listen", &address], arguments].concat());
    (server, EtcdClient::connect(&address))
}

/// All calls must succeed.
pub(crate) struct EtcdClient {
    pub(crate) address: String,
    kv: KvClient<SharedHttp2Connection>,
    lease: LeaseClient<SharedHttp2Connection>,
    runtime: Runtime,
}

impl EtcdClient {
    pub(crate) fn connect(address: &str) -> Self {
        // A server closes a connection that does not answer its pings between calls.
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let uri: http::Uri = format!("http://{address}").parse().unwrap();
        let connection = runtime.block_on(async { Http2Connection::lazy_plaintext(uri.clone()).shared(1) });
        let config = ClientConfig::new(uri)
            .with_protocol(Protocol::Grpc)
            .with_default_timeout(TEST_TIMEOUT)
            .with_default_max_message_size(64 << 20);
        let kv = KvClient::new(connection.clone(), config.clone());
        Self { address: address.to_owned(), kv, lease: LeaseClient::new(connection, config), runtime }
    }

    /// Returns the revision.
    pub(crate) fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>, lease: i64) -> i64 {
        let request = PutRequest { key: key.into(), value: value.into(), lease, ..PutRequest::default() };
        self.runtime.block_on(self.kv.put(request)).unwrap().into_owned().header.revision
    }

    /// Sets each key to itself, in one revision.
    pub(crate) fn put_many(&self, keys: impl Iterator<Item = String>) {
        let put = |key: Bytes| PutRequest { key: key.clone(), value: key, ..PutRequest::default() };
        let success = keys.map(|key| RequestOp { request: Some(Request::RequestPut(put(key.into()))) });
        let request = TxnRequest { success: success.collect(), ..TxnRequest::default() };
        self.runtime.block_on(self.kv.txn(request)).unwrap();
    }

    pub(crate) fn all(&self) -> RangeResponse {
        let request = RangeRequest { key: ALL_KEYS, range_end: ALL_KEYS, ..RangeRequest::default() };
        self.runtime.block_on(self.kv.range(request)).unwrap().into_owned()
    }

    pub(crate) fn delete(&self, key: impl Into<Bytes>) {
        let request = DeleteRangeRequest { key: key.into(), ..DeleteRangeRequest::default() };
        self.runtime.block_on(self.kv.delete_range(request)).unwrap();
    }

    pub(crate) fn delete_all(&self) {
        let request = DeleteRangeRequest { key: ALL_KEYS, range_end: ALL_KEYS, prev_kv: false };
        self.runtime.block_on(self.kv.delete_range(request)).unwrap();
    }

    pub(crate) fn compact(&self, revision: i64) {
        self.runtime.block_on(self.kv.compact(CompactionRequest { revision, physical: false })).unwrap();
    }

    pub(crate) fn grant(&self, id: i64, ttl: i64) {
        self.runtime.block_on(self.lease.lease_grant(LeaseGrantRequest { id, ttl })).unwrap();
    }

    pub(crate) fn revoke(&self, id: i64) {
        self.runtime.block_on(self.lease.lease_revoke(LeaseRevokeRequest { id })).unwrap();
    }

    /// 0 if the lease does not exist.
    pub(crate) fn granted_ttl(&self, id: i64) -> i64 {
        let call = self.lease.lease_time_to_live(LeaseTimeToLiveRequest { id, keys: false });
        self.runtime.block_on(call).unwrap().into_owned().granted_ttl
    }
}
