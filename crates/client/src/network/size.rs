//! Estimates the size of a request without encoding it.

use bytes::Bytes;
use raftmap_proto::v1::condition::Expected;
use raftmap_proto::v1::operation::Operation;
use raftmap_proto::v1::tagged_request::Request;
use raftmap_proto::v1::{DeleteRequest, GetRequest, PutRequest, TxnRequest};

/// The approximate size of a request on the wire.
pub(crate) fn request_bytes(request: &Request) -> usize {
    const EACH: usize = 16;
    let all = |keys: &[Bytes]| -> usize { keys.iter().map(|key| EACH + key.len()).sum() };
    match request {
        Request::Get(GetRequest { keys, .. }) | Request::Delete(DeleteRequest { keys, .. }) => all(keys),
        Request::Put(PutRequest { entries, .. }) => {
            entries.iter().map(|entry| EACH + entry.key.len() + entry.value.len()).sum()
        }
        Request::DropMap(_) => EACH,
        Request::Txn(TxnRequest { conditions, then, otherwise, .. }) => {
            let conditions = conditions.iter().map(|condition| match &condition.expected {
                Some(Expected::Value(value)) => EACH + condition.key.len() + value.len(),
                _ => EACH + condition.key.len(),
            });
            let operations = then.iter().chain(otherwise).map(|operation| match &operation.operation {
                Some(Operation::Put(put)) => EACH + put.key.len() + put.value.len(),
                Some(Operation::Delete(key) | Operation::Get(key)) => EACH + key.len(),
                Some(Operation::Extend(entry)) => EACH + entry.key.len(),
                Some(Operation::Add(entry)) => EACH + entry.key.len(),
                Some(Operation::ExpireAt(entry)) => EACH + entry.key.len(),
                Some(Operation::Publish(entry)) => EACH + entry.key.len() + entry.value.len(),
                Some(Operation::Elements(entry)) => {
                    EACH + entry.key.len() + entry.value.len() + entry.changes.len()
                }
                Some(Operation::Rename(entry)) => EACH + entry.key.len() + entry.to.len(),
                None => EACH,
            });
            conditions.sum::<usize>() + operations.sum::<usize>()
        }
    }
}
