//! The replicated state machine: applies the entries of the Raft log to the map.
//!
//! An entry holds a [`Command`]. The leader makes it from a client's request and encodes it once; every server applies
//! it. [`StateMachine::apply`] is deterministic: it uses no clock, no randomness and no hash map's order. Servers that
//! applied the same entries hold the same rows. [`StateMachine::running_digest`] shows whether they do.
//!
//! ```text
//! validate ─► Command::encode ─► log ─► StateMachine::apply ─► Outcome
//!                                          │
//!                 sessions ─ map ─ expiry ─┤ all within an overlay of the current batch
//!                                          ▼
//!                                 one batch of an Engine ─► Reader: snapshots
//! ```
//!
//! A [`SnapshotReader`] streams the state at one log position out of an engine. A [`SnapshotInstall`] writes it to an
//! empty engine of any kind. From there on, both servers apply the same entries and compute the same digests.
//!
//! Expiry uses *log time*: the latest timestamp in an applied entry. Once log time reaches a key's deadline, the key is
//! absent for every read, condition and scan, until a new write sets it. Nothing expires in the first second of a term,
//! so that clients can first renew what they could not renew without a leader.
//!
//! Log time advances evenly and can differ from real time. Clients see and send cluster time, which a [`TimeOffset`]
//! keeps at real time.
//!
//! | module (each uses only those below it) | contents |
//! |---|---|
//! | `snapshot` | the state as a stream of bytes |
//! | `machine` | applies entries: sessions, puts, deletes and transactions |
//! | `read` | reads from other threads |
//! | `large`, `versioned`, `watch` | writes of any size, the map of etcd's clients, and the latest changes |
//! | `rows` | lookups, scans, and the changes of a batch |
//! | `engine`, `error` | what storage must do, storage in memory, and its failures |
//! | `validate`, `limits`, `internal` | what a request may contain |
//! | `format` | the encodings of commands, results and rows |
//! | `model` | requests, commands and results as plain values |

#![allow(missing_docs, reason = "internal crate: most names need no comment")]

pub mod engine;
pub mod error;
pub mod format;
pub mod internal;
mod large;
pub mod limits;
mod machine;
pub mod model;
mod mutex;
mod read;
mod rows;
mod snapshot;
pub mod validate;
pub mod versioned;
mod watch;

pub use engine::space::DiskSpace;
pub use engine::{
    Damage, Engine, Ingest, MemoryEngine, MemoryIngest, MemorySnapshot, Miss, ReadMemory, ReadShare, Row,
    RowChange, Snapshot, Usage, attempt, awaiting_repairs, has_missed, may_have_waited, without_waiting,
};
pub use error::{EngineError, StateError};
pub use format::{
    DecodeError, DecodedCommand, ELEMENT_NAME_BYTES_MAX, RequestBytes, decode_result, encode_result, redis,
};
pub use large::{PackedTxn, Staging};
pub use machine::{MILESTONE_ENTRIES, Persistence, StateMachine};
pub use model::address::Address;
pub use model::answer::{
    Answer, DeleteAnswer, DropMapAnswer, GetAnswer, OperationResult, Outcome, PutAnswer, Refusal, ScanAnswer,
    SessionOpened, TxnAnswer,
};
pub use model::code::Code;
pub use model::command::{
    Blocks, Body, Command, Commit, Member, MemberAddress, NewSession, Part, Predecessor, SessionLimits,
    StageId, Write, WriteId,
};
pub use model::expiry_time::ExpiryTime;
pub use model::key_range::KeyRange;
pub use model::level::{
    LEVEL, LEVEL_FIRST, LEVEL_MIN, LEVEL_OF_CLAIMS, LEVEL_OF_ELEMENTS, LEVEL_OF_HEADS, LEVEL_OF_LARGE_WRITES,
    LEVEL_OF_MAP_TXNS, LEVEL_OF_MAPS, LEVEL_OF_OUTAGES, LEVEL_OF_PREDECESSORS, LEVEL_OF_RANDOM_SESSIONS,
    LEVEL_OF_RANGE_TXNS, LEVEL_OF_RECORDS, LEVEL_OF_RENEWALS, LEVEL_OF_SCANS, LEVEL_OF_TERM_HISTORY,
    LEVEL_OF_TIME_OFFSETS, LEVEL_OF_TRACES, LEVEL_OF_TURNS, LEVEL_OF_VALUE_FILES, LEVEL_OF_VERSIONS,
    LEVEL_OF_WHOLE_LEASES,
};
pub use model::long_keys::LONG_KEY_BYTES;
pub use model::map_name::{MAP_NAME_CHARS_MAX, MapId, MapName};
pub use model::map_txn::{MapTxn, TXN_MAPS_MAX};
pub use model::range_condition::{RangeCondition, RangeSummary, TXN_RANGES_MAX};
pub use model::record::Record;
pub use model::request::{
    AddEntry, Condition, Delete, ElementChanges, ElementsEntry, Expected, ExpireAtEntry, ExtendEntry, Get,
    Operation, PublishEntry, Put, PutEntry, RenameEntry, Scan, SessionId, SessionTag, Txn, Watch, WatchFrom,
    WriteRequest,
};
pub use model::term_history::{HISTORY_TERMS_MAX, TermHistory, TermStart};
pub use model::time_offset::TimeOffset;
pub use model::trace::TraceContext;
pub use model::turn::{Claim, MapRange, Scope, Turn, TurnId, TurnStep, Unwritten, Written};
pub use mutex::locked;
pub use read::element_view::{ElementView, Elements, ElementsId, KeyHead, ListedKey, UnreadValue};
pub use read::map_size::MapSize;
pub use read::reader::{MapView, ReadError, Reader};
pub use read::summarizer::Summarizer;
pub use read::watcher::Watcher;
pub use rows::digest::{ContentDigest, Digest};
pub use rows::records::{ClusterIdentity, Records, RecordsChange};
pub use rows::scan::{KeyCount, ScanCursor};
pub use rows::tracker::Tracked;
pub use rows::whole_hash::WHOLE_HASH_BYTES_MAX;
pub use snapshot::{
    CHUNK_BYTES_MAX, CHUNK_HEAD_BYTES, Discarded, Excerpt, OfNewCluster, SnapshotChunks, SnapshotError,
    SnapshotHeader, SnapshotInstall, SnapshotReader, chunk_bytes,
};
pub use watch::{Awaited, ChangedKeys, Fed, Feed};
pub use watch::{ChangeCause, MapChange, Moment, WatchPage};
