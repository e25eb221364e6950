//! The versioned map, which etcd's clients use: it keeps earlier values, and has leases.
//!
//! Its *revision* starts at 1 and rises by one with each transaction that changes a key; it is not a log index. Each
//! change has a [`Position`]: its revision, and its *step* within that revision. A read at a position sees all changes
//! before it.
//!
//! | table | key | value |
//! |---|---|---|
//! | counters | | the revision, and how much history is kept |
//! | current | key | the key's current version |
//! | names | key | where the key was created; for counting keys |
//! | history | position | the change, and the version that it replaced |
//! | deleted | key, position | the version that was deleted there |
//! | sweeps | position | a deletion of many keys whose rows remain |
//! | leases | lease | time to live and deadline |
//! | leased keys | lease, key | |
//!
//! Watchers read the *history* in order. A read at an earlier position starts at the current version of a key, or at a
//! deleted one, and follows its changes back. A large value is stored once, in a value file, and versions hold its
//! address. Clusters that began with feature level 9 can have two more tables (`level9.rs`).
//!
//! The result of a transaction holds no values, only which branches ran and how many keys were deleted. The server
//! that received the request reads ranges and previous values afterwards, at the positions of their operations. So
//! results stay small, and no server sorts a range while it applies the log.
//!
//! The code is in `write`, `read` and `watch`, and what they share is beside them. Requests and results are in
//! `model/versioned`, and their encodings in `format/versioned`.
//!
//! A change depends on no earlier one, so the history is never merged, and compaction deletes whole files. A sweep
//! keeps a large deletion atomic in bounded memory. The number of keys in a range is not stored, so the first page of a
//! list counts them all. A range delete counts them, too, and other writes wait meanwhile.

mod change_row;
mod lease_table;
mod read;
mod summaries;
mod sweeps;
mod validate;
mod watch;
mod write;

pub use crate::model::versioned::answer::{Answer, Outcome, Rejection, TxnOutcome};
pub use crate::model::versioned::counters::{GRACE_MS, REVISION_GAP};
pub use crate::model::versioned::lease::LEASES_MAX;
pub use crate::model::versioned::request::{
    Compare, Import, Keys, NESTING_MAX, Operand, Operation, Put, Relation, Request, Txn, Write,
};
pub use crate::model::versioned::version::{KeyValue, Position};
pub use change_row::Changed;
pub use read::query::{Query, Selection, SortBy};
pub use read::view::{Lease, Rows, View};
pub(crate) use summaries::Summaries;
pub use watch::events::{Event, REVISION_BYTES_MAX};
pub use watch::marks::{Compared, Marks};
pub use watch::watcher::{Page, Span, Watcher};
pub(crate) use write::apply::VersionedMap;
pub use write::leases::TTL_SECONDS_MAX;
