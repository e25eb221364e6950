//! Estimates the size of a request without encoding it.

use bytes::Bytes;
use raftmap_proto::v1::condition::Expected;
use raftmap_proto::v1::operation::Operation;
use raftmap_proto::v1::tagged_request::Request;
use raftmap_proto::v1::{DeleteRequest, GetRequest, PutRequest, TxnRequest};

/// The approximate size of a request on the wire.
pub(crate) fn request_bytes(request: &Request) -> usize {
    const ITEM_OVERHEAD_BYTES: usize = 16;
    let keys_bytes =
        |keys: &[Bytes]| -> usize { keys.iter().map(|key| ITEM_OVERHEAD_BYTES + key.len()).sum() };
    match request {
        Request::Get(GetRequest { keys, .. }) | Request::Delete(DeleteRequest { keys, .. }) => {
            keys_bytes(keys)
        }
        Request::Put(PutRequest { entries, .. }) => {
            entries.iter().map(|entry| ITEM_OVERHEAD_BYTES + entry.key.len() + entry.value.len()).sum()
        }
        Request::DropMap(_) => ITEM_OVERHEAD_BYTES,
        Request::Txn(TxnRequest { conditions, then, otherwise, .. }) => {
            let conditions = conditions.iter().map(|condition| match &condition.expected {
                Some(Expected::Value(value)) => ITEM_OVERHEAD_BYTES + condition.key.len() + value.len(),
                _ => ITEM_OVERHEAD_BYTES + condition.key.len(),
            });
            let operations = then.iter().chain(otherwise).map(|operation| match &operation.operation {
                Some(Operation::Put(put)) => ITEM_OVERHEAD_BYTES + put.key.len() + put.value.len(),
                Some(Operation::Delete(key) | Operation::Get(key)) => ITEM_OVERHEAD_BYTES + key.len(),
                Some(Operation::Extend(entry)) => ITEM_OVERHEAD_BYTES + entry.key.len(),
                Some(Operation::Add(entry)) => ITEM_OVERHEAD_BYTES + entry.key.len(),
                Some(Operation::ExpireAt(entry)) => ITEM_OVERHEAD_BYTES + entry.key.len(),
                Some(Operation::Publish(entry)) => ITEM_OVERHEAD_BYTES + entry.key.len() + entry.value.len(),
                Some(Operation::Elements(entry)) => {
                    ITEM_OVERHEAD_BYTES + entry.key.len() + entry.value.len() + entry.changes.len()
                }
                Some(Operation::Rename(entry)) => ITEM_OVERHEAD_BYTES + entry.key.len() + entry.to.len(),
                None => ITEM_OVERHEAD_BYTES,
            });
            conditions.sum::<usize>() + operations.sum::<usize>()
        }
    }
}
