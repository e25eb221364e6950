//! How the Redis port stores a collection (`docs/format.md`, "Redis collections").
//!
//! Its value begins with its type and layout (`kind`). The items of a small collection follow. A large one has rows,
//! which are the elements of its key, and its value has only the fields of `header`.
//!
//! Any client can write such a value, and replicated results depend on how it is read. So even the meaning of a
//! malformed one must not change.
#![allow(missing_docs, reason = "only the other crates of raftmap use this module")]

pub mod codec;
pub mod header;
pub mod kind;
pub mod score;

/// The maps of the databases from 1 on have this name, and the number. Database 0 is the default map.
pub const DATABASE_PREFIX: &str = "redis-";

/// The keys of the replicated records with the settings `notify-keyspace-events` and `maxmemory`.
pub const NOTIFY_KEY: &[u8] = b"redis/notify-keyspace-events";
pub const MAXMEMORY_KEY: &[u8] = b"redis/maxmemory";

/// The first byte of a row's name, which says what the row holds.
pub mod row {
    /// All types: a field, member, item or entry.
    pub const ITEMS: u8 = 0;
    /// Hashes: the expiry time of a field, in two orders.
    pub const BY_FIELD: u8 = 1;
    pub const BY_TIME: u8 = 2;
    /// Sorted sets: the levels of ranks. The lowest has a row for each member, and the others count them.
    pub const ORDER: u8 = 1;
    pub const TOP_RANKS: u8 = 4;
    /// Sorted sets: a member that is too long for a name. Its row in `ORDER` has its digest as the value.
    pub const LONG_MEMBERS: u8 = 5;
    /// Lists: a bit for each item that was removed from the middle of a run.
    pub const HOLES: u8 = 1;
    /// Streams: a consumer group, and its consumers and pending entries.
    pub const GROUPS: u8 = 1;
    pub const OF_GROUPS: u8 = 2;
}
