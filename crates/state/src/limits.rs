//! Size limits. These constants, and how the size of a response is counted, influence the outcome of an entry, so
//! changing them needs a new format version.
//!
//! A read can return one value that exceeds the limit of a response. A write that would return such a value is refused,
//! because its result is stored in its session and forwarded in one frame. If the result omitted the value, a client
//! that takes a key by deleting it would lose it.

use bytes::Bytes;

use crate::model::answer::{Answer, OperationResult};
use crate::model::command::{Blocks, Body, Commit};
use crate::model::record::Record;
use crate::model::request::{Condition, Expected, Get, Operation, PutEntry, WriteRequest};
use crate::model::turn::{Turn, TurnStep};

/// The maximum number of expired keys that an entry removes. If the entry changed more rows than this, that number is
/// the limit. The removal only frees space, since expired keys are already absent.
pub const EXPIRED_KEYS_PER_ENTRY: usize = 256;

/// An entry closes expired sessions until it has removed this many rows. It never removes only a part of a session.
pub const EXPIRED_SESSION_ROWS_PER_ENTRY: usize = 256;

/// The maximum number of rows of dropped maps and elements that an entry removes. If the entry changed more rows than
/// this, that number is the limit.
pub const DROPPED_ROWS_PER_ENTRY: usize = 256;

/// The maximum number of maps besides the default one.
pub const MAPS_MAX: u32 = 10_000;

/// The base size of a response. This is more than `map.proto` needs for all fields except the records, including a
/// request ID of up to 128 bytes.
pub const ANSWER_BASE_BYTES: u64 = 192;

/// The size of a result in addition to key and value. This is more than `map.proto` needs for numbers and lengths.
pub const RESULT_BYTES: u64 = 64;

/// The size of one result. The encoded message of `map.proto` is never larger.
pub fn result_bytes(record: Option<&Record>) -> u64 {
    RESULT_BYTES + record.map_or(0, |record| (record.key.len() + record.value.len()) as u64)
}

/// The size of a response, in bytes. The encoded message of `map.proto` is never larger.
pub fn answer_bytes(answer: &Answer) -> u64 {
    let results: u64 = match answer {
        Answer::Done | Answer::SessionOpened(_) | Answer::MapDropped(_) | Answer::Versioned(_) => 0,
        Answer::Put(put) => put.previous.iter().map(|record| result_bytes(record.as_ref())).sum(),
        Answer::Delete(delete) => delete.previous.iter().map(|record| result_bytes(record.as_ref())).sum(),
        Answer::Txn(txn) => txn.results.iter().map(|result| result_bytes(result.record())).sum(),
    };
    ANSWER_BASE_BYTES + results
}

/// The size of a request, and of each of its items, in addition to keys and values. The encoding is never larger.
const ITEM_BYTES: usize = 64;

impl WriteRequest {
    /// The size for limits on waiting requests, in bytes. The encoding is never larger.
    pub fn size_bytes(&self) -> usize {
        ITEM_BYTES + self.items_bytes(ITEM_BYTES)
    }

    /// The size of its keys and values, plus `item_bytes` for each item. The versioned map counts its items itself.
    pub(crate) fn items_bytes(&self, item_bytes: usize) -> usize {
        let entry = |entry: &PutEntry| item_bytes + entry.key.len() + entry.value.len();
        let operation = |operation: &Operation| item_bytes + operation.content_bytes();
        let condition = |condition: &Condition| {
            let value = if let Expected::Value(value) = &condition.expected { value.len() } else { 0 };
            item_bytes + condition.key.len() + value
        };
        match self {
            Self::Put(put) => put.entries.iter().map(entry).sum(),
            Self::Delete(delete) => delete.keys.iter().map(|key| item_bytes + key.len()).sum(),
            Self::DropMap => 0,
            Self::Versioned(write) => write.request.size_bytes(),
            Self::Txn(txn) | Self::AwaitedTxn(txn) => {
                let operations = txn.then.iter().chain(&txn.otherwise).map(operation).sum::<usize>();
                txn.conditions.iter().map(condition).sum::<usize>() + operations
            }
        }
    }
}

impl Get {
    /// The size for limits on waiting requests, in bytes. The encoding is never larger.
    pub fn size_bytes(&self) -> usize {
        ITEM_BYTES + keys_bytes(&self.keys)
    }
}

fn keys_bytes(keys: &[Bytes]) -> usize {
    keys.iter().map(|key| ITEM_BYTES + key.len()).sum()
}

fn scopes_bytes(commit: &Commit) -> usize {
    let of_turn = match &commit.turn {
        Some(Turn { step: TurnStep::Begin(claim), .. }) => claim.read.bytes() + claim.written.bytes(),
        _ => 0,
    };
    let unexpired = commit.unexpired.iter().flatten().map(|(_, key)| ITEM_BYTES + key.len());
    of_turn
        + unexpired.sum::<usize>()
        + commit.unwritten.as_ref().map_or(0, |unwritten| unwritten.scope.bytes())
}

impl Body {
    /// The size while it waits to be proposed, in bytes.
    pub fn size_bytes(&self) -> usize {
        match self {
            Self::Write(write) => write.request.size_bytes(),
            Self::Part(part) => ITEM_BYTES + part.bytes.len(),
            Self::Commit(commit) => commit.size_bytes(),
            _ => ITEM_BYTES,
        }
    }
}

impl Commit {
    /// The size while it waits to be proposed, in bytes.
    pub fn size_bytes(&self) -> usize {
        let Blocks::Inline(blocks) = &self.blocks else { return ITEM_BYTES + scopes_bytes(self) };
        let of_predecessors = self.predecessors.iter().map(|it| keys_bytes(&it.keys));
        ITEM_BYTES + keys_bytes(blocks) + of_predecessors.sum::<usize>() + scopes_bytes(self)
    }
}

impl OperationResult {
    /// The record in this result, if any.
    pub fn record(&self) -> Option<&Record> {
        match self {
            Self::Got(record)
            | Self::Put { previous: record }
            | Self::Deleted { previous: record }
            | Self::Extended(record) => record.as_ref(),
            Self::Added(record) => Some(record),
            Self::Published | Self::Done => None,
        }
    }
}
