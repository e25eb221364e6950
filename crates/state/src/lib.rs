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

mod address;
mod answer;
mod applied_state;
mod batch_cost;
mod code;
mod command;
mod digest;
mod earlier_names;
mod element_view;
mod engine;
mod error;
mod expiry;
mod expiry_time;
mod format;
mod gaps;
#[doc(hidden)]
pub mod internal;
mod invalid_request;
mod kept;
mod key_range;
mod large;
mod level;
pub mod limits;
mod lookup;
mod machine;
mod map;
mod map_name;
mod maps;
mod overlay;
mod reader;
mod record;
mod records;
mod released;
mod request;
mod scan;
mod sessions;
mod snapshot;
mod space;
mod time_offset;
mod trace;
pub mod validate;
#[doc(hidden)]
pub mod versioned;
mod watch;
mod whole_hash;

#[doc(hidden)]
pub use address::Address;
pub use answer::{
    Answer, DeleteAnswer, DropMapAnswer, GetAnswer, OperationResult, Outcome, PutAnswer, Refusal, ScanAnswer,
    SessionOpened, TxnAnswer,
};
#[doc(hidden)]
pub use applied_state::AppliedState;
pub use code::Code;
#[doc(hidden)]
pub use command::{Blocks, Commit, NewSession, Part, Predecessor, SessionLimits, StageId, Write, WriteId};
pub use command::{Member, MemberAddress};
pub use digest::{ContentDigest, Digest};
#[expect(deprecated, reason = "programs use these names")]
pub use earlier_names::{FailureCode, Introduction, LEVEL_OF_DRAWN_SESSIONS};
#[doc(hidden)]
pub use element_view::{ElementView, Elements, ElementsId, KeyHead, UnreadValue};
#[doc(hidden)]
pub use engine::{
    Damage, DamagedValue, DiskEngine, DiskIngest, DiskSnapshot, Engine, FileCheck, FreshDiskEngine, Ingest,
    Loss, MemoryEngine, MemoryIngest, MemorySnapshot, ReadMemory, Repair, Row, RowChange, RowCopy, Snapshot,
    Usage, awaiting_repairs, shadow, without_waiting,
};
pub use engine::{DiskOptions, EngineError};
pub use error::StateError;
pub use expiry_time::ExpiryTime;
pub use format::{DecodeError, ELEMENT_NAME_BYTES_MAX, ElementChanges};
#[doc(hidden)]
pub use format::{RequestBytes, decode_result, encode_result};
pub use key_range::KeyRange;
#[doc(hidden)]
pub use large::{PackedTxn, Staging};
pub use level::{
    LEVEL, LEVEL_FIRST, LEVEL_OF_ELEMENTS, LEVEL_OF_MAPS, LEVEL_OF_QUEUES, LEVEL_OF_RANDOM_SESSIONS,
    LEVEL_OF_RECORDS, LEVEL_OF_RENEWALS, LEVEL_OF_SCANS, LEVEL_OF_TIME_OFFSETS, LEVEL_OF_TRACES,
    LEVEL_OF_VERSIONS, LEVEL_OF_WAITS,
};
#[doc(hidden)]
pub use level::{
    LEVEL_OF_HEADS, LEVEL_OF_IDENTITY, LEVEL_OF_LARGE_WRITES, LEVEL_OF_OUTAGES, LEVEL_OF_PEER_VARIANTS,
    LEVEL_OF_PREDECESSORS, LEVEL_OF_ROW_COPIES, LEVEL_OF_VALUE_FILES, LEVEL_OF_WHOLE_LEASES,
};
#[doc(hidden)]
pub use machine::{MILESTONE_ENTRIES, Persistence, StateMachine};
pub use map_name::{MAP_NAME_CHARS_MAX, MapId, MapName};
#[doc(hidden)]
pub use reader::{MapView, ReadError, Reader};
pub use record::Record;
#[doc(hidden)]
pub use records::{ClusterIdentity, Records, RecordsChange};
#[doc(hidden)]
pub use released::{Body, Command, DecodedCommand};
pub use request::{
    AddEntry, Condition, Delete, ElementsEntry, Expected, ExpireAtEntry, ExtendEntry, Get, Operation,
    PublishEntry, Put, PutEntry, RenameEntry, Scan, SessionId, SessionTag, Txn, Watch, WatchFrom,
    WriteRequest,
};
pub use scan::ScanCursor;
#[doc(hidden)]
pub use snapshot::{
    CHUNK_BYTES_MAX, CHUNK_HEAD_BYTES, Discarded, OfNewCluster, SnapshotChunks, SnapshotError,
    SnapshotHeader, SnapshotInstall, SnapshotReader, chunk_bytes,
};
#[doc(hidden)]
pub use space::DiskSpace;
#[doc(hidden)]
pub use time_offset::TimeOffset;
pub use trace::TraceContext;
#[doc(hidden)]
pub use watch::{Awaited, ChangedKeys, Fed, Feed, Watcher};
pub use watch::{ChangeCause, MapChange, Moment, WatchPage};
pub use whole_hash::WHOLE_HASH_BYTES_MAX;

/// The commands that servers use. No release has offered these types, so they can grow.
#[doc(hidden)]
pub mod live {
    pub use crate::command::{Body, Command};
    pub use crate::format::DecodedCommand;
}
