//! The replicated log and the hard state on disk.
//!
//! A node may acknowledge only what survives a power failure, and must not lose anything that it acknowledged. This
//! crate ensures that on top of a [`Disk`], and reports clearly when the disk lost or corrupted data. `docs/format.md`
//! describes the files, and the module of each structure shows its bytes.
//!
//! - [`Log::init`] creates a data directory, [`Log::open`] recovers it: see [`Recovered`] and [`Repair`].
//! - [`Log::write`] makes several [`raftmap_raft::Write`]s durable with one write and one sync.
//! - A [`raftmap_raft::Base`] in a write compacts the log. [`Log::cut`] then removes old segments, except for a few that
//!   [`Log::prepare`] reuses.
//! - [`LogReader`] reads old entries from any thread. [`Scrub`] verifies the whole log, bypassing the page cache.
//! - [`examine`] inspects a data directory without changing it. [`fence`] permanently keeps servers from starting on it.
//! - [`MemDisk`] is a disk in memory that simulates power failures, torn, lost and misdirected writes, and corruption.
//!
//! # Terms
//!
//! | Term | Meaning |
//! |---|---|
//! | segment | a log file; its number is also called its generation |
//! | batch | the records of one write and sync, in one or more blocks of 4 KiB |
//! | block number | the offset of a block in its segment, in blocks |
//! | mark | a block that proves that everything before it was synced |
//! | base | the last compacted entry; the log starts after it |
//! | cut | the removal of segments that the log no longer needs |
//!
//! # Guarantees
//!
//! The log survives crashes at any instruction, power failures, torn writes of many blocks, corruption, single lost or
//! misdirected writes, EIO and ENOSPC. In each case, it either repairs the log without losing acknowledged data,
//! reports [`Repair::Damaged`] with the position, or stops the node.
//!
//! There is one exception: the disk loses the *whole* write of the very last batch although its sync succeeded, and the
//! node dies before it writes the mark that follows ([`Log::mark`]). The log then looks as if this batch had never
//! existed.

mod applied;
mod base;
mod batch;
mod block;
mod classify;
mod cut;
mod damage;
mod directory;
pub mod disk;
mod error;
mod examine;
mod formation;
mod hard_state;
mod identity;
mod index;
mod log;
pub mod mem_disk;
mod options;
mod plan;
mod reader;
mod recovered;
mod recovery;
mod repair;
mod replay;
mod reuse;
mod scrub;
mod segment;
mod text_file;

pub use crate::cut::Cut;
pub use crate::damage::{Damage, DamageReason};
pub use crate::directory::{
    FENCED as FENCED_FILE, IDENTITY as IDENTITY_FILE, LOST_AND_FOUND, UNFINISHED as UNFINISHED_FILE, fence,
    group_path,
};
pub use crate::disk::locked::LockedFile;
pub use crate::disk::read_only::ReadOnlyDisk;
pub use crate::disk::real::RealDisk;
pub use crate::disk::{Disk, DiskFile, Space};
pub use crate::error::{IdentityError, InitError, LogError, OpenError};
pub use crate::examine::{Examination, ExaminedHardState, ExaminedLog, LogEnd, examine};
pub use crate::formation::{Formation, FormationFile, FormationRecord};
pub use crate::identity::{Identity, RestoredFrom, ServerAddresses};
pub use crate::log::{Log, Preparation};
pub use crate::mem_disk::{MemDisk, MemDiskOptions};
pub use crate::options::LogOptions;
pub use crate::reader::LogReader;
pub use crate::recovered::{Recovered, Repair, SegmentUse};
pub use crate::scrub::{Corruption, Scrub, ScrubStep, Scrubber};
pub use raftmap_raft::TermRun;
