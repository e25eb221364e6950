//! Histories: the requests of clients, and the responses they received.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::json_bytes::{blob, blobs, pairs, records};

/// A key of the map.
pub type Key = Bytes;

/// A value of the map.
pub type Value = Bytes;

/// A call of a client.
///
/// All times are from one monotonic clock, in any unit. An operation precedes another only if its `end` is less than the
/// other's `call`. With equal times, they are concurrent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Operation {
    /// The client, for the drawing. Calls of one client may overlap.
    pub client: u64,
    /// The time of the call.
    pub call: u64,
    /// The time of the response. Required for [`Outcome::Done`], and ignored otherwise.
    #[serde(default)]
    pub end: Option<u64>,
    /// The request.
    pub request: Request,
    /// The outcome.
    pub outcome: Outcome,
}

/// A request. Histories may contain only linearizable reads.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Request {
    /// Reads keys, all at one revision.
    Get {
        /// The keys, possibly with duplicates.
        #[serde(with = "blobs")]
        keys: Vec<Key>,
    },
    /// Sets keys atomically.
    Put {
        /// The keys and their new values.
        #[serde(with = "pairs")]
        entries: Vec<(Key, Value)>,
    },
    /// Deletes keys atomically.
    Delete {
        /// The keys.
        #[serde(with = "blobs")]
        keys: Vec<Key>,
    },
    /// Runs `then` if all conditions hold, else `otherwise`, atomically. Steps see the effects of earlier steps.
    Txn {
        /// The conditions, which may be empty.
        conditions: Vec<Condition>,
        /// The steps to run if all conditions hold.
        then: Vec<Step>,
        /// The steps to run if a condition does not hold.
        otherwise: Vec<Step>,
    },
    /// Reads a range of keys in order, all at one revision.
    Scan {
        /// Start key, inclusive.
        #[serde(with = "blob")]
        start: Key,
        /// End key, exclusive. Empty for no end.
        #[serde(with = "blob")]
        end: Key,
        /// The maximum number of records, or 0 for no limit.
        limit: usize,
    },
    /// Removes all keys of a map atomically; see [`crate::key_in`]. Its response is [`Response::Put`].
    DropMap {
        /// The name of the map.
        map: String,
    },
}

/// A condition on a key.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Condition {
    /// The key.
    #[serde(with = "blob")]
    pub key: Key,
    /// The expected state of the key.
    pub expected: Expected,
}

/// The expected state of a key.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Expected {
    /// The key exists (`true`) or does not exist (`false`).
    Exists(bool),
    /// The write with this revision set the key. 0: the key does not exist.
    Revision(u64),
    /// The key exists and has this value.
    Value(#[serde(with = "blob")] Value),
}

/// A step of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Step {
    /// Sets a key.
    Put(#[serde(with = "blob")] Key, #[serde(with = "blob")] Value),
    /// Deletes a key.
    Delete(#[serde(with = "blob")] Key),
    /// Reads a key.
    Get(#[serde(with = "blob")] Key),
}

/// The outcome of a call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// The client received a response.
    Done(Response),
    /// The request may have been applied at any time after its call, even after the end of the history, or never.
    Unknown,
    /// The request was not applied, and never will be.
    NotApplied,
}

/// A response. Its variant matches that of the [`Request`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Response {
    /// The response to [`Request::Get`].
    Got {
        /// The applied index of the server when it read the keys.
        revision: u64,
        /// The records of the keys, in the order of the request.
        records: Vec<Option<Record>>,
    },
    /// The response to [`Request::Put`], or to a removal whose number of keys is not known.
    Put {
        /// The index of the log entry.
        revision: u64,
    },
    /// The response to [`Request::Delete`].
    Deleted {
        /// The index of the log entry.
        revision: u64,
        /// The number of keys that existed.
        existed: u64,
    },
    /// The response to [`Request::Txn`].
    Txn {
        /// The index of the log entry. Transactions that write nothing have one, too.
        revision: u64,
        /// Whether `then` ran, not `otherwise`.
        succeeded: bool,
        /// The record of the key before each step that ran.
        results: Vec<Option<Record>>,
    },
    /// The response to [`Request::Scan`].
    Scanned {
        /// The applied index of the server when it read the range.
        revision: u64,
        /// The records, sorted by key.
        #[serde(with = "records")]
        records: Vec<(Key, Record)>,
    },
}

impl Response {
    /// The revision of the response.
    pub fn revision(&self) -> u64 {
        match self {
            Self::Got { revision, .. }
            | Self::Put { revision }
            | Self::Deleted { revision, .. }
            | Self::Txn { revision, .. }
            | Self::Scanned { revision, .. } => *revision,
        }
    }
}

/// The value of a key, and its revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Record {
    /// The value.
    #[serde(with = "blob")]
    pub value: Value,
    /// The revision of the write that set it.
    pub revision: u64,
}

/// Why a history is invalid. This is a fault of the program that recorded it, not of the map.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    /// A response has no time.
    #[error("operation {operation} is done but has no end; record the time of the response")]
    NoEnd {
        /// The operation's index in the history.
        operation: usize,
    },
    /// A response came before its call.
    #[error("operation {operation} ends before it is called; take both times from one clock")]
    EndsBeforeCall {
        /// The operation's index in the history.
        operation: usize,
    },
    /// A response is for another kind of request.
    #[error("operation {operation} has the response to another kind of request")]
    OtherResponse {
        /// The operation's index in the history.
        operation: usize,
    },
    /// The history has more operations, steps or keys than the checker can number.
    #[error("the history has 2^32 or more operations, keys or steps; check it in parts")]
    TooLarge,
}

/// Checks that the history is valid, whether or not it is linearizable.
///
/// # Errors
/// Returns an error for the first invalid operation.
pub fn validate(history: &[Operation]) -> Result<(), Malformed> {
    history.iter().enumerate().try_for_each(|(operation, op)| validate_one(operation, op))
}

/// Checks a single operation. The first argument is its index in the history.
pub(crate) fn validate_one(operation: usize, op: &Operation) -> Result<(), Malformed> {
    let Outcome::Done(response) = &op.outcome else { return Ok(()) };
    let end = op.end.ok_or(Malformed::NoEnd { operation })?;
    if end < op.call {
        return Err(Malformed::EndsBeforeCall { operation });
    }
    match (&op.request, response) {
        (Request::Get { .. }, Response::Got { .. })
        | (Request::Put { .. } | Request::Delete { .. } | Request::DropMap { .. }, Response::Put { .. })
        | (Request::Delete { .. }, Response::Deleted { .. })
        | (Request::Txn { .. }, Response::Txn { .. })
        | (Request::Scan { .. }, Response::Scanned { .. }) => Ok(()),
        _ => Err(Malformed::OtherResponse { operation }),
    }
}
