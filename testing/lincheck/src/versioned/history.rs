//! The entries of a history of the versioned map.

use std::io::BufRead;

use serde::Deserialize;

use crate::json::ReadError;

/// A line of a history.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Entry {
    /// A call and its outcome.
    Call(Call),
    /// What one watcher received.
    Watch(Watch),
    /// A client acquired a lock.
    Lock(Lock),
    /// The complete list of changes.
    Changes(Changes),
    /// A client noticed a violation itself, such as a canceled watch.
    Failure(String),
}

impl Entry {
    pub(super) fn call(&self) -> Option<&Call> {
        if let Self::Call(call) = self { Some(call) } else { None }
    }

    pub(super) fn changes(&self) -> Option<&Changes> {
        if let Self::Changes(changes) = self { Some(changes) } else { None }
    }
}

/// A call and its outcome.
#[derive(Clone, Debug, Deserialize)]
pub struct Call {
    /// The number of the client.
    pub client: u64,
    /// When the client made the call.
    pub start: u64,
    /// When the call returned. If its outcome is unknown, it can still take effect later.
    pub end: u64,
    /// What the client asked for.
    pub request: Request,
    /// What it received.
    pub outcome: Outcome,
}

/// What a client asked for.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// A call of the key-value service.
    Kv(Operation),
    /// Grant a lease with this time to live, in seconds.
    Grant(u64),
    /// Renew the lease with this ID.
    Renew(i64),
    /// Revoke the lease with this ID.
    Revoke(i64),
}

/// How a call ended.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// It succeeded.
    Done(Reply),
    /// It was rejected, since its lease does not exist.
    LeaseNotFound,
    /// It failed with this error, and can have been applied.
    Unknown(String),
    /// It failed with this error, which no fault explains.
    Unexpected(String),
}

/// The result of a successful call.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reply {
    /// For [`Request::Kv`].
    Kv {
        /// The revision in the header.
        revision: i64,
        /// The rest of the response.
        response: Response,
    },
    /// For [`Request::Grant`] and [`Request::Renew`].
    Lease {
        /// The ID of the lease.
        id: i64,
        /// Its time to live.
        ttl_seconds: u64,
    },
    /// For [`Request::Revoke`].
    Revoked {
        /// The revision in the header.
        revision: i64,
    },
}

/// One key, or a range of keys.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Keys {
    /// The first key.
    pub key: String,
    /// The end of the range, exclusive. Empty for a single key.
    pub end: String,
}

impl Keys {
    pub(super) fn contains(&self, key: &str) -> bool {
        key == self.key || (self.key.as_str()..self.end.as_str()).contains(&key)
    }
}

/// A call of the key-value service, or a step of a transaction.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Operation {
    /// Reads keys.
    Range(Range),
    /// Sets a key.
    Put {
        /// The key.
        key: String,
        /// Its new value.
        value: String,
        /// Its new lease, or 0.
        #[serde(default)]
        lease: i64,
        /// Whether to return the previous version.
        #[serde(default)]
        previous: bool,
    },
    /// Deletes keys.
    Delete {
        /// The keys.
        keys: Keys,
        /// Whether to return the previous versions.
        #[serde(default)]
        previous: bool,
    },
    /// Runs one of two branches.
    Txn {
        /// The conditions.
        compares: Vec<Compare>,
        /// The steps if all conditions hold.
        then: Vec<Operation>,
        /// The steps if one does not.
        otherwise: Vec<Operation>,
    },
}

/// A linearizable read. A number that is 0 has no effect.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Range {
    /// The keys to read.
    pub keys: Keys,
    /// An earlier revision to read at.
    pub revision: i64,
    /// The maximum number of keys to return.
    pub limit: usize,
    /// Sort by create revision instead of by key.
    pub by_create: bool,
    /// Reverse the order.
    pub descending: bool,
    /// Leave out keys that were created after this revision.
    pub create_max: i64,
}

/// A condition of a transaction.
#[derive(Clone, Debug, Deserialize)]
pub struct Compare {
    /// The key whose field is on the left side.
    pub key: String,
    /// The operator.
    pub relation: Relation,
    /// The field, and the right side.
    pub operand: Operand,
}

/// The operator of a [`Compare`].
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Relation {
    /// `=`
    Equal,
    /// `!=`
    NotEqual,
    /// `<`
    Less,
    /// `>`
    Greater,
}

/// A field of a [`KeyValue`], and what it is compared with.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Operand {
    /// [`KeyValue::version`]
    Version(i64),
    /// [`KeyValue::create`]
    Create(i64),
    /// [`KeyValue::modified`]
    Modified(i64),
    /// [`KeyValue::value`]
    Value(String),
}

/// The response to an [`Operation`].
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Response {
    /// For a read.
    Range {
        /// The keys that were found.
        kvs: Vec<KeyValue>,
        /// The number of keys in the range, before the filter and the limit.
        count: usize,
        /// Whether the limit left out keys.
        more: bool,
    },
    /// For a put.
    Put {
        /// The replaced version, if it was requested.
        previous: Option<KeyValue>,
    },
    /// For a delete.
    Delete {
        /// The number of deleted keys.
        deleted: usize,
        /// Their last versions, if these were requested.
        previous: Vec<KeyValue>,
    },
    /// For a transaction.
    Txn {
        /// Whether all conditions held.
        succeeded: bool,
        /// A response for each step that ran.
        responses: Vec<Response>,
    },
}

/// A version of a key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct KeyValue {
    /// The key.
    pub key: String,
    /// The value.
    pub value: String,
    /// The revision that created the key.
    pub create: i64,
    /// The revision of this version.
    pub modified: i64,
    /// The number of puts since the key was created.
    pub version: i64,
    /// The lease, or 0.
    pub lease: i64,
}

/// A change of one key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Event {
    /// Whether the key was deleted.
    pub deleted: bool,
    /// The new version. A deletion has only the key and the revision.
    pub kv: KeyValue,
    /// The version before the change, if it was requested.
    pub previous: Option<KeyValue>,
}

/// All changes of a history.
#[derive(Clone, Debug, Deserialize)]
pub struct Changes {
    /// The revision before the first change.
    pub start: i64,
    /// The events in order, with previous versions.
    pub events: Vec<Event>,
}

/// What one watcher received.
#[derive(Clone, Debug, Deserialize)]
pub struct Watch {
    /// The watched keys.
    pub keys: Keys,
    /// The first watched revision.
    pub from: i64,
    /// Whether it requested previous versions.
    pub previous: bool,
    /// The responses in order.
    pub batches: Vec<Batch>,
}

/// A response to a watcher. One without events is a progress notification.
#[derive(Clone, Debug, Deserialize)]
pub struct Batch {
    /// The events.
    pub events: Vec<Event>,
    /// The revision up to which the watcher must now have all its events.
    pub through: i64,
}

/// A client acquired a lock. Each client that waits for the lock has a key, and the oldest key holds it.
#[derive(Clone, Debug, Deserialize)]
pub struct Lock {
    /// The prefix of the lock's keys.
    pub prefix: String,
    /// The client's key.
    pub key: String,
    /// The revision at which the client learned that it holds the lock.
    pub revision: i64,
}

/// Reads a history with one entry per line.
///
/// # Errors
/// Returns an error for the first line that is not an entry, and if the reader fails.
pub fn read_history(reader: impl BufRead) -> Result<Vec<Entry>, ReadError> {
    let parse =
        |line, text: &str| serde_json::from_str(text).map_err(|source| ReadError::Line { line, source });
    (1..).zip(reader.lines()).map(|(line, text)| parse(line, &text?)).collect()
}
