//! etcd, version 3.

use bytes::Bytes;
use connectrpc::Protocol;
use connectrpc::client::{BidiStream, ClientConfig, Http2Connection, SharedHttp2Connection};
use hyper::Uri;
use hyper::body::Incoming;
use raftmap_etcd_proto::etcdserverpb::request_op::Request;
use raftmap_etcd_proto::etcdserverpb::watch_request::RequestUnion;
use raftmap_etcd_proto::etcdserverpb::{
    KvClient, LeaseClient, LeaseGrantRequest, MaintenanceClient, PutRequest, RangeRequest, RequestOp,
    StatusRequest, TxnRequest, WatchClient, WatchCreateRequest, WatchRequest, WatchResponseView,
};
use raftmap_etcd_proto::v3lockpb::{LockClient, LockRequest, UnlockRequest};

use super::error::StoreError;

/// The lifetime of an owner's lease, in seconds. Longer than any measurement, so that it needs no renewal.
const LEASE_SECONDS: i64 = 3600;

/// The maximum number of calls that wait for a connection.
const WAITING_MAX: usize = 1024;

/// A connection to the leader of an etcd cluster. Clones share it.
#[derive(Clone)]
pub(crate) struct Etcd {
    kv: KvClient<SharedHttp2Connection>,
    watch: WatchClient<SharedHttp2Connection>,
    lease: LeaseClient<SharedHttp2Connection>,
    lock: LockClient<SharedHttp2Connection>,
}

impl Etcd {
    /// Connects to the leader, which must be one of `endpoints`.
    ///
    /// # Errors
    /// If a server cannot be reached, or none of them is the leader.
    pub(crate) async fn connect(endpoints: &[String]) -> Result<Self, StoreError> {
        for endpoint in endpoints {
            let uri: Uri =
                format!("http://{endpoint}").parse().map_err(|_| StoreError::Address(endpoint.clone()))?;
            let transport = Http2Connection::connect_plaintext(uri.clone()).await?.shared(WAITING_MAX);
            let config = ClientConfig::new(uri).with_protocol(Protocol::Grpc);
            let maintenance = MaintenanceClient::new(transport.clone(), config.clone());
            let status = maintenance.status(StatusRequest::default()).await?.into_owned();
            if status.leader != 0 && status.leader == status.header.member_id {
                return Ok(Self {
                    kv: KvClient::new(transport.clone(), config.clone()),
                    watch: WatchClient::new(transport.clone(), config.clone()),
                    lease: LeaseClient::new(transport.clone(), config.clone()),
                    lock: LockClient::new(transport, config),
                });
            }
        }
        Err(StoreError::NoLeader(endpoints.to_vec()))
    }

    /// Sets `key` to `value`, durably on a majority. Returns the revision.
    ///
    /// # Errors
    /// If etcd returns an error or the connection is lost.
    pub(crate) async fn put(&self, key: Bytes, value: Bytes) -> Result<u64, StoreError> {
        let answer = self.kv.put(put_request(key, value)).await?;
        Ok(answer.into_owned().header.revision.cast_unsigned())
    }

    /// Watches `key` on a stream of its own.
    ///
    /// # Errors
    /// If etcd returns an error or the connection is lost.
    pub(crate) async fn watch(&self, key: Bytes) -> Result<EtcdWatch, StoreError> {
        let mut stream = self.watch.watch().await?;
        let create = WatchCreateRequest { key, ..WatchCreateRequest::default() };
        stream.send(WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }).await?;
        let mut watch = EtcdWatch { stream };
        // The first message confirms that the watch has started.
        watch.next().await?;
        Ok(watch)
    }

    /// Creates a lease, which can own locks.
    ///
    /// # Errors
    /// If etcd returns an error or the connection is lost.
    pub(crate) async fn lease(&self) -> Result<i64, StoreError> {
        Ok(self.lease.lease_grant(LeaseGrantRequest { ttl: LEASE_SECONDS, id: 0 }).await?.into_owned().id)
    }

    /// Waits for a lock. Returns the key with which to unlock it.
    ///
    /// # Errors
    /// If etcd returns an error or the connection is lost.
    pub(crate) async fn lock(&self, name: Bytes, lease: i64) -> Result<Bytes, StoreError> {
        Ok(self.lock.lock(LockRequest { name, lease }).await?.into_owned().key)
    }

    /// Releases a lock.
    ///
    /// # Errors
    /// If etcd returns an error or the connection is lost.
    pub(crate) async fn unlock(&self, key: Bytes) -> Result<(), StoreError> {
        self.lock.unlock(UnlockRequest { key }).await?;
        Ok(())
    }

    /// Makes a linearizable read of `key`. Returns whether it exists.
    ///
    /// # Errors
    /// If etcd returns an error or the connection is lost.
    pub(crate) async fn get(&self, key: Bytes) -> Result<bool, StoreError> {
        let found = self.kv.range(RangeRequest { key, ..RangeRequest::default() }).await?;
        Ok(!found.into_owned().kvs.is_empty())
    }

    /// Sets several keys in one transaction. etcd allows 128 by default.
    ///
    /// # Errors
    /// If etcd returns an error or the connection is lost.
    pub(crate) async fn put_many(&self, entries: Vec<(Bytes, Bytes)>) -> Result<(), StoreError> {
        let put = |(key, value)| RequestOp { request: Some(Request::RequestPut(put_request(key, value))) };
        let success = entries.into_iter().map(put).collect();
        self.kv.txn(TxnRequest { success, ..TxnRequest::default() }).await?;
        Ok(())
    }
}

fn put_request(key: Bytes, value: Bytes) -> PutRequest {
    PutRequest { key, value, ..PutRequest::default() }
}

/// A watch of one key.
pub(crate) struct EtcdWatch {
    stream: BidiStream<Incoming, WatchRequest, WatchResponseView<'static>>,
}

impl EtcdWatch {
    /// Waits for the next change. Returns its revision, or `None` if the watch has ended.
    ///
    /// # Errors
    /// If the connection is lost.
    pub(crate) async fn next(&mut self) -> Result<Option<u64>, StoreError> {
        let Some(message) = self.stream.message().await? else { return Ok(None) };
        let message = message.to_owned_message();
        Ok((!message.canceled).then(|| message.header.revision.cast_unsigned()))
    }
}
