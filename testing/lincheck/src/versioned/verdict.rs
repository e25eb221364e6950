//! The result of a check.

use std::fmt;
use std::ops::AddAssign;

/// What a correct history contains.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct Summary {
    /// Revisions in the list of changes.
    pub revisions: u64,
    /// Acknowledged calls that changed a key.
    pub writes: u64,
    /// Acknowledged calls of the key-value service that changed nothing.
    pub reads: u64,
    /// Calls of unknown outcome.
    pub unknown: u64,
    /// Revisions that a call of unknown outcome explains.
    pub unknown_applied: u64,
    /// Revisions that the end of a lease explains.
    pub ended_leases: u64,
    /// Events that watchers received.
    pub watched: u64,
    /// Acquisitions of a lock.
    pub locks: u64,
}

impl AddAssign for Summary {
    fn add_assign(&mut self, other: Self) {
        self.revisions += other.revisions;
        self.writes += other.writes;
        self.reads += other.reads;
        self.unknown += other.unknown;
        self.unknown_applied += other.unknown_applied;
        self.ended_leases += other.ended_leases;
        self.watched += other.watched;
        self.locks += other.locks;
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { revisions, writes, reads, unknown, unknown_applied, ended_leases, watched, locks } = self;
        write!(f, "{revisions} revisions, {writes} writes, {reads} reads, ")?;
        write!(f, "{unknown} unknown ({unknown_applied} applied), {ended_leases} ended leases, ")?;
        write!(f, "{watched} watched events, {locks} locks")
    }
}

/// Why a history is wrong.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    /// The history does not have exactly one list of changes.
    #[error("the history must have exactly one list of changes")]
    Incomplete,
    /// A revision in the list of changes is wrong, or has no cause.
    #[error("revision {revision}: {reason}")]
    Revision {
        /// The revision.
        revision: i64,
        /// What is wrong with it.
        reason: String,
    },
    /// An entry contradicts the list of changes, or reports a failure.
    #[error("line {line}: {reason}")]
    Entry {
        /// The number of the entry, from 1.
        line: usize,
        /// What is wrong with it.
        reason: String,
    },
}
