//! Finds the long keys that a write sets. The index of the tables keeps such keys in memory, so their number is limited.

use bytes::Bytes;

use super::request::{Operation, WriteRequest};
use super::versioned::request::{self as versioned, Request};

/// A shorter key costs the index only a few bytes.
pub const LONG_KEY_BYTES: usize = 512;

fn if_long(key: &Bytes) -> Option<Bytes> {
    (key.len() >= LONG_KEY_BYTES).then(|| key.clone())
}

impl Operation {
    /// The long key that it may create or overwrite.
    pub fn long_key(&self) -> Option<Bytes> {
        match self {
            Self::Rename(rename) => if_long(&rename.to),
            other => if_long(other.key()).filter(|_| other.may_grow_the_map()),
        }
    }
}

impl WriteRequest {
    /// The long keys that it may create or overwrite.
    pub fn long_keys(&self) -> Vec<Bytes> {
        match self {
            Self::Put(put) => put.entries.iter().filter_map(|entry| if_long(&entry.key)).collect(),
            Self::Txn(txn) | Self::AwaitedTxn(txn) => {
                txn.then.iter().chain(&txn.otherwise).filter_map(Operation::long_key).collect()
            }
            Self::Versioned(write) => match &write.request {
                Request::Txn(txn) => of_versioned(txn),
                Request::Import(import) => import.keys.iter().filter_map(|it| if_long(&it.key)).collect(),
                _ => Vec::new(),
            },
            Self::Delete(_) | Self::DropMap => Vec::new(),
        }
    }
}

fn of_versioned(txn: &versioned::Txn) -> Vec<Bytes> {
    let mut keys = Vec::new();
    for operation in txn.operations() {
        match operation {
            versioned::Operation::Put(put) => keys.extend(if_long(&put.key)),
            versioned::Operation::Txn(nested) => keys.extend(of_versioned(nested)),
            versioned::Operation::Delete(_) | versioned::Operation::CheckRevision(_) => {}
        }
    }
    keys
}
