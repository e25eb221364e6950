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

mod answer;
mod apply;
mod change_row;
mod changes;
mod counters;
mod current;
mod delete;
mod events;
mod history;
mod import;
mod lease_table;
mod leases;
mod level9;
mod marks;
mod past;
mod query;
mod request;
mod step;
mod summaries;
mod sweeps;
mod tail;
mod validate;
mod version;
mod view;
mod watcher;

pub use answer::{Answer, Outcome, Rejection, TxnOutcome};
pub(crate) use apply::VersionedMap;
pub use change_row::Changed;
pub(crate) use counters::Counters;
pub use counters::{GRACE_MS, REVISION_GAP};
pub use events::{Event, REVISION_BYTES_MAX};
pub use lease_table::LEASES_MAX;
pub(crate) use lease_table::LeaseRow;
pub use leases::TTL_SECONDS_MAX;
pub use marks::{Compared, Marks};
pub use query::{Query, Selection, SortBy};
pub use request::{
    Compare, Import, Keys, NESTING_MAX, Operand, Operation, Put, Relation, Request, Txn, Write,
};
pub(crate) use summaries::Summaries;
pub(crate) use version::{Bulk, Change, Effect, FILED_BYTES_MIN, SHORTCUTS_MAX, Sweep, Value, Version};
pub use version::{KeyValue, Position};
pub use view::{Lease, Rows, View};
pub use watcher::{Page, Span, Watcher};
