//! The reads of etcd whose cost does not depend on the number of its keys.

use bytes::Bytes;
use connectrpc::{ConnectError, ErrorCode};
use futures::future::try_join_all;
use raftmap_etcd_proto::etcdserverpb::RangeRequest;
use raftmap_etcd_proto::mvccpb::KeyValue;

use crate::client::etcd::connection::Connection;
use crate::client::etcd::source::{ALL_KEYS, Source};

/// How many keys to look up at a time.
pub(super) const IN_FLIGHT: usize = 64;

/// The current revision of the cluster. Afterwards, the member has applied all earlier changes.
pub(super) async fn revision(source: &mut Source<'_>) -> Result<i64, ConnectError> {
    let one_key = RangeRequest { key: ALL_KEYS, count_only: true, ..RangeRequest::default() };
    Ok(source.call(async |etcd| etcd.call(one_key.clone()).await).await?.header.revision)
}

/// Each of the `keys` at a revision.
pub(super) async fn keys(
    source: &mut Source<'_>,
    keys: &[Bytes],
    revision: i64,
) -> Result<Vec<Option<KeyValue>>, ConnectError> {
    let request = |key: &Bytes| RangeRequest { key: key.clone(), revision, ..RangeRequest::default() };
    let read = async |etcd: &Connection| try_join_all(keys.iter().map(|key| etcd.call(request(key)))).await;
    Ok(source.call(read).await?.into_iter().map(|mut found| found.kvs.pop()).collect())
}

pub(super) fn is_compacted(error: &ConnectError) -> bool {
    error.code == ErrorCode::OutOfRange && error.to_string().contains("compacted")
}
