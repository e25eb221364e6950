//! Why a backup file is rejected.

use std::io;

use raftmap_state::{EngineError, SnapshotError};

/// Why a backup file is rejected. Positions count bytes from its start.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The file is not a backup.
    #[error("it is not a raftmap backup")]
    NotABackup,
    /// A newer version of raftmap wrote the file.
    #[error("it has format version {0}, which a newer version of raftmap wrote: use that version")]
    UnknownVersion(u8),
    /// The header is damaged.
    #[error("its header is damaged")]
    Header,
    /// A part of the state is damaged.
    #[error("it is damaged in the part that starts at byte {at}: {source}")]
    Chunk {
        /// The start of the part.
        at: u64,
        /// The cause.
        source: SnapshotError,
    },
    /// The header does not match the state.
    #[error("its header and its state contradict each other")]
    Contradiction,
    /// The trailer is damaged.
    #[error("it is damaged: the trailer at byte {at} is invalid")]
    End {
        /// The start of the trailer.
        at: u64,
    },
    /// Each part is valid, but they do not belong together.
    #[error("it is damaged: its digest is {found:032x}, but should be {written:032x}")]
    Digest {
        /// The digest of the actual bytes.
        found: u128,
        /// The digest in the file.
        written: u128,
    },
    /// The file is incomplete.
    #[error("it is incomplete: it ends at byte {at}")]
    Truncated {
        /// The length of the file.
        at: u64,
    },
    /// Data follows the trailer.
    #[error("it has extra data after its end, at byte {at}")]
    Trailing {
        /// The end of the trailer.
        at: u64,
    },
    /// An earlier part was rejected.
    #[error("an earlier part of it was rejected")]
    Refused,
    /// The file cannot be read.
    #[error("it cannot be read: {0}")]
    Io(#[from] io::Error),
    /// The target store cannot be written.
    #[error(transparent)]
    Store(EngineError),
}

impl BackupError {
    /// Whether the cause is an invalid file, rather than a failing disk.
    pub fn is_invalid_file(&self) -> bool {
        !matches!(self, Self::Io(_) | Self::Store(_))
    }
}
