//! Backups: files with the state machine at one revision, from which new clusters can be created.
//!
//! ```text
//! a server's engine ─► SnapshotReader ─► BackupParts ─► Backup of cluster.proto ─► OutFile     (raftmap backup)
//! a survivor's directory, its log applied ──┘            └──────────────────────► OutFile     (raftmap recover)
//! file ─► BackupReader ─► SnapshotInstall ─► DiskEngine::fresh, a log with a base, an identity (raftmap restore)
//! ```
//!
//! A file consists of a header, a snapshot stream, and a trailer with a digest of all bytes before it; see
//! `docs/format.md`. A [`BackupReader`] verifies every byte, and reports the position of the first damaged part. Only
//! one chunk is in memory at a time.

mod error;
mod folder;
mod generation;
mod header;
mod parts;
mod reader;
mod restore;
pub mod stopped;

pub use self::error::BackupError;
pub(crate) use self::folder::BackupFolder;
pub use self::generation::{GenerationError, generation_of};
pub use self::header::{BackupHeader, Origin, is_backup};
pub use self::parts::BackupParts;
pub use self::reader::{BackupReader, BackupSummary, read_from};
pub use self::restore::{RestoreError, RestorePlan, Restored, init_with_state, restore_from};
pub use crate::out_file::{OutFile, OutFileError};

/// Size of the chunks in a file, the same as between servers. A chunk with a single large row may exceed it.
pub const CHUNK_BYTES: usize = 256 << 10;
