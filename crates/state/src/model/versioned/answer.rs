//! Results of requests to the versioned map.

use raftmap_raft::LogIndex;

/// The response to a [`super::request::Write`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The index of its log entry. A retry returns that of the first attempt.
    pub index: LogIndex,
    /// The revision of the map after the request.
    pub revision: i64,
    /// What the request did, or why it changed nothing.
    pub result: Result<Outcome, Rejection>,
}

/// What a request did.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// A transaction ran.
    Txn(TxnOutcome),
    /// A lease was granted or renewed.
    Lease {
        /// Its time to live.
        ttl_seconds: u64,
    },
    /// Any other request succeeded.
    Done,
}

/// What a transaction did. Together with the request, this gives the position of each operation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TxnOutcome {
    /// The revision that its comparisons saw. Its changes, if any, have the next one.
    pub revision_before: i64,
    /// For the transaction and each nested one that ran, in the order of their starts: whether `then` ran.
    pub branches: Vec<bool>,
    /// For each delete that ran, in order: the number of deleted keys.
    pub deleted: Vec<u64>,
}

/// Why a request to the versioned map changed nothing, or a read is impossible.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// A put keeps the value or lease of a key that does not exist.
    #[error("the key does not exist")]
    KeyNotFound,
    /// The lease does not exist.
    #[error("the lease does not exist: it has expired, or was revoked")]
    LeaseNotFound,
    /// A lease with this ID exists.
    #[error("the lease exists already")]
    LeaseExists,
    /// There are [`super::lease::LEASES_MAX`] leases.
    #[error("there are {} leases, which is the limit", super::lease::LEASES_MAX)]
    TooManyLeases,
    /// The revision was compacted.
    #[error("the revision was compacted")]
    Compacted,
    /// The revision is above that of the map.
    #[error("the revision is in the future")]
    FutureRevision,
    /// An import needs a map that nothing else uses.
    #[error("the map has other keys, a higher revision, or has changed during the import")]
    InUse,
}
