//! etcd, version 3.

use std::time::Duration;

use bytes::Bytes;
use connectrpc::client::CallOptions;
use futures::TryStreamExt;
use raftmap_etcd_proto::Unary;
use raftmap_etcd_proto::etcdserverpb::request_op::Request;
use raftmap_etcd_proto::etcdserverpb::{
    LeaseGrantRequest, PutRequest, RangeRequest, RequestOp, StatusRequest, TxnRequest, WatchCreateRequest,
};
use raftmap_etcd_proto::v3lockpb::{LockRequest, UnlockRequest};
use tokio::time::timeout;

use super::error::StoreError;
use crate::client::etcd::access::Access;
use crate::client::etcd::connection::{Connection, WatchResponses};

/// The lifetime of an owner's lease, in seconds. Longer than any measurement, so that it needs no renewal.
const LEASE_SECONDS: i64 = 3600;

/// A connection to the leader of an etcd cluster. Clones share it.
#[derive(Clone)]
pub(crate) struct Etcd {
    connection: Connection,
    request_timeout: Duration,
}

impl Etcd {
    /// Connects to the leader, which must be one of `servers`.
    ///
    /// # Errors
    /// If a server cannot be reached, or none of them is the leader.
    pub(crate) async fn connect(servers: &[Access], request_timeout: Duration) -> Result<Self, StoreError> {
        let name = |Access { address, .. }: &Access| format!("{}:{}", address.host, address.port);
        for server in servers {
            let connection = Connection::open_without_timeout(server).await;
            let failed =
                |error| StoreError::Connection { server: name(server), source: std::io::Error::other(error) };
            let etcd = Self { connection: connection.map_err(failed)?, request_timeout };
            let status = etcd.call(StatusRequest::default()).await?;
            if status.leader != 0 && status.leader == status.header.member_id {
                return Ok(etcd);
            }
        }
        Err(StoreError::NoLeader(servers.iter().map(name).collect()))
    }

    /// The timeout is not sent along, so that it costs the server nothing.
    async fn call<R: Unary>(&self, request: R) -> Result<R::Response, StoreError> {
        let response = timeout(self.request_timeout, self.connection.call(request)).await;
        Ok(response.map_err(|_| StoreError::Timeout(self.request_timeout))??)
    }

    /// Sets `key` to `value`, durably on a majority. Returns the revision.
    ///
    /// # Errors
    /// If etcd returns an error or the connection is lost.
    pub(crate) async fn put(&self, key: Bytes, value: Bytes) -> Result<u64, StoreError> {
        let answer = self.call(put_request(key, value)).await?;
        Ok(answer.header.revision.cast_unsigned())
    }

    /// Watches `key` on a stream of its own.
    ///
    /// # Errors
    /// If etcd returns an error or the connection is lost.
    pub(crate) async fn watch(&self, key: Bytes) -> Result<EtcdWatch, StoreError> {
        let create = WatchCreateRequest { key, ..WatchCreateRequest::default() };
        let mut watch = EtcdWatch { stream: self.connection.watch(create, CallOptions::default()).await? };
        // The first message confirms that the watch has started.
        watch.next().await?;
        Ok(watch)
    }

    /// Creates a lease, which can own locks.
    ///
    /// # Errors
    /// If etcd returns an error or the connection is lost.
    pub(crate) async fn lease(&self) -> Result<i64, StoreError> {
        Ok(self.call(LeaseGrantRequest { ttl: LEASE_SECONDS, id: 0 }).await?.id)
    }

    /// Waits for a lock, without a timeout. Returns the key with which to unlock it.
    ///
    /// # Errors
    /// If etcd returns an error or the connection is lost.
    pub(crate) async fn lock(&self, name: Bytes, lease: i64) -> Result<Bytes, StoreError> {
        Ok(self.connection.call(LockRequest { name, lease }).await?.key)
    }

    /// Releases a lock.
    ///
    /// # Errors
    /// If etcd returns an error or the connection is lost.
    pub(crate) async fn unlock(&self, key: Bytes) -> Result<(), StoreError> {
        self.call(UnlockRequest { key }).await?;
        Ok(())
    }

    /// Makes a linearizable read of `key`. Returns whether it exists.
    ///
    /// # Errors
    /// If etcd returns an error or the connection is lost.
    pub(crate) async fn get(&self, key: Bytes) -> Result<bool, StoreError> {
        let found = self.call(RangeRequest { key, ..RangeRequest::default() }).await?;
        Ok(!found.kvs.is_empty())
    }

    /// Sets several keys in one transaction. etcd allows 128 by default.
    ///
    /// # Errors
    /// If etcd returns an error or the connection is lost.
    pub(crate) async fn put_many(&self, entries: Vec<(Bytes, Bytes)>) -> Result<(), StoreError> {
        let put = |(key, value)| RequestOp { request: Some(Request::RequestPut(put_request(key, value))) };
        let success = entries.into_iter().map(put).collect();
        self.call(TxnRequest { success, ..TxnRequest::default() }).await?;
        Ok(())
    }
}

fn put_request(key: Bytes, value: Bytes) -> PutRequest {
    PutRequest { key, value, ..PutRequest::default() }
}

/// A watch of one key.
pub(crate) struct EtcdWatch {
    stream: WatchResponses,
}

impl EtcdWatch {
    /// Waits for the next change. Returns its revision, or `None` if the watch has ended.
    ///
    /// # Errors
    /// If the connection is lost.
    pub(crate) async fn next(&mut self) -> Result<Option<u64>, StoreError> {
        let Some(message) = self.stream.try_next().await? else { return Ok(None) };
        Ok((!message.canceled).then(|| message.header.revision.cast_unsigned()))
    }
}
