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
//! | names | key | where the key was created; for counting keys without reading their values |
//! | changes | position | the key, and its new version or its deletion |
//! | deletions | position | the key; for finding keys that existed at an earlier position |
//! | leases | lease | time to live and deadline |
//! | leased keys | lease, key | |
//!
//! Watchers read *changes* in order. Each version points to the one before it, so a read at an earlier position starts
//! at the current version, or at a deletion, and follows these pointers.
//!
//! The result of a transaction holds no values, only which branches ran and how many keys were deleted. The server
//! that received the request reads ranges and previous values afterwards, at the positions of their operations. So
//! results stay small, and no server sorts a range while it applies the log.

mod answer;
mod apply;
mod counters;
mod current;
mod history;
mod import;
mod lease_table;
mod leases;
mod marks;
mod query;
mod replaced;
mod request;
mod step;
mod validate;
mod version;
mod view;
mod watcher;

pub use answer::{Answer, Outcome, Rejection, TxnOutcome};
pub(crate) use apply::VersionedMap;
pub(crate) use counters::Counters;
pub use counters::{GRACE_MS, REVISION_GAP};
pub(crate) use current::{current_row, current_rows};
pub use lease_table::LEASES_MAX;
pub(crate) use lease_table::LeaseRow;
pub use leases::TTL_SECONDS_MAX;
pub use marks::{Compared, Marks};
pub use query::{Query, Selection, SortBy};
pub(crate) use replaced::Replaced;
pub use request::{
    Compare, Import, Keys, NESTING_MAX, Operand, Operation, Put, Relation, Request, Txn, Write,
};
pub(crate) use version::{Change, Deletion, Version};
pub use version::{KeyValue, Position};
pub use view::{Lease, Rows, View};
pub use watcher::{Event, Page, REVISION_BYTES_MAX, Span, Watcher};
