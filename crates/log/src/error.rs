//! Errors of the log.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use raftmap_raft::{LogIndex, MembershipError, NodeId, PayloadError, Term};

use crate::damage::{Damage, DamageReason};

/// Why a log operation failed. All errors except [`LogError::NotInLog`] and [`LogError::Compacted`] are final: every
/// later call returns the same error, nothing is retried, and the node must stop. The reason is that after a failed
/// sync, the content of the disk is unknown (scenario 48).
#[derive(Clone, Debug, thiserror::Error)]
pub enum LogError {
    /// The disk failed.
    #[error("cannot {operation} {}: {source}", path.display())]
    Io {
        /// The attempted operation, as a verb.
        operation: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The error of the operating system.
        source: Arc<io::Error>,
    },
    /// An entry cannot be read.
    #[error("segment {segment} is damaged at offset {offset}: {reason}")]
    Damaged {
        /// The number of the segment.
        segment: u64,
        /// The offset in the segment, in bytes.
        offset: u64,
        /// What is wrong.
        reason: DamageReason,
    },
    /// The caller violated the rules of [`crate::Log::write`]. Nothing of this call was written.
    #[error("internal error, please report it: {0}")]
    Invariant(String),
    /// The log does not have this entry yet. This error is not final.
    #[error("entry {index} is not in the log, which ends at {last}")]
    NotInLog {
        /// The requested entry.
        index: LogIndex,
        /// The last entry.
        last: LogIndex,
    },
    /// The log no longer has this entry; only the state machine has its effects. This error is not final.
    #[error("entry {index} is no longer in the log, which starts at {first}")]
    Compacted {
        /// The requested entry.
        index: LogIndex,
        /// The first entry that the log has or will have.
        first: LogIndex,
    },
}

impl LogError {
    pub(crate) fn io(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { operation, path: path.to_owned(), source: Arc::new(source) }
    }
}

/// Why a log cannot be opened. The attempt lost no entry and no vote.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process has the data directory open.
    #[error("{}: another process has this data directory open", .0.display())]
    Locked(PathBuf),
    /// The directory is not a data directory.
    #[error("{}: not a data directory; `raftmap serve` with --members creates one", .0.display())]
    NotInitialised(PathBuf),
    /// `init` or `restore` was interrupted.
    #[error("{}: its creation was interrupted; delete the directory, and repeat the command that created it", .0.display())]
    InitCutShort(PathBuf),
    /// The directory is fenced: no server may start on it.
    #[error("{}: this data directory must not be used any more: {reason}", path.display())]
    Fenced {
        /// The directory.
        path: PathBuf,
        /// The reason.
        reason: String,
    },
    /// The identity file is invalid.
    #[error("{}: {source}", path.display())]
    Identity {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        source: IdentityError,
    },
    /// A newer version of raftmap wrote a file.
    #[error(
        "{}: a newer version of raftmap wrote format version {version}, and this one supports only {known}: \
         use the newer version",
        path.display()
    )]
    UnknownVersion {
        /// The file.
        path: PathBuf,
        /// Its version.
        version: u32,
        /// The latest version that this program supports.
        known: u32,
    },
    /// This version does not know the payload of an entry.
    #[error("segment {segment}, entry {index}: {source}")]
    Payload {
        /// The number of the segment.
        segment: u64,
        /// The entry.
        index: LogIndex,
        /// What is wrong with it.
        source: PayloadError,
    },
    /// This version does not know the membership in a base record.
    #[error("segment {segment}, base at {index}: {source}")]
    Base {
        /// The number of the segment.
        segment: u64,
        /// The index of the base.
        index: LogIndex,
        /// What is wrong with it.
        source: MembershipError,
    },
    /// The blocks are valid, but their records do not follow each other. No disk error causes this, and no version of
    /// raftmap writes it.
    #[error(
        "segment {segment}, offset {offset}: the records of a batch do not follow each other; this is an \
         internal error, please report it"
    )]
    Malformed {
        /// The number of the segment.
        segment: u64,
        /// The offset in the segment, in bytes.
        offset: u64,
    },
    /// Neither slot of the hard state can be read, so the vote of this node is unknown.
    #[error(
        "{}: the term and vote of this server are unreadable ({reasons}), so it could vote twice in a term \
         and must not start; replace server {node} by one with a new ID and an empty data directory",
        path.display()
    )]
    HardStateLost {
        /// The file.
        path: PathBuf,
        /// What is wrong with each slot.
        reasons: String,
        /// This node, whose ID must not be reused.
        node: NodeId,
    },
    /// The log has a higher term than the hard state, so the hard state is an old copy.
    #[error(
        "the log has an entry of term {log}, but the file hard-state has term {hard_state}, so it is an old \
         copy; replace server {node} by one with a new ID and an empty data directory"
    )]
    HardStateBehindLog {
        /// The term of the hard state.
        hard_state: Term,
        /// The last term in the log.
        log: Term,
        /// This node, whose ID must not be reused.
        node: NodeId,
    },
    /// The log of a single-member cluster is damaged, and no other server has the lost data.
    #[error("{0}; this cluster has no other server: restore a backup, or accept the loss with --accept-loss")]
    SingleNodeDamaged(Damage),
    /// The settings are invalid.
    #[error("invalid log options: {0}")]
    Options(String),
    /// The disk failed.
    #[error(transparent)]
    Log(#[from] LogError),
}

/// Why a data directory could not be created.
#[derive(Debug, thiserror::Error)]
pub enum InitError {
    /// The directory is already a data directory.
    #[error("{}: already the data directory of server {node}", path.display())]
    AlreadyInitialised {
        /// The directory.
        path: PathBuf,
        /// The server that it belongs to.
        node: NodeId,
    },
    /// An earlier `init` or `restore` was interrupted.
    #[error("{}: its creation was interrupted; delete the directory, and repeat the command that created it", .0.display())]
    CutShort(PathBuf),
    /// The directory has other content.
    #[error(
        "{}: the directory is not empty: it contains {found:?}{}",
        path.display(),
        if found == "lost+found" { "; use a new directory on this volume" } else { "" }
    )]
    NotEmpty {
        /// The directory.
        path: PathBuf,
        /// The first name in it.
        found: String,
    },
    /// The identity is invalid.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The settings are invalid.
    #[error("invalid log options: {0}")]
    Options(String),
    /// The disk failed.
    #[error(transparent)]
    Log(#[from] LogError),
}

/// Why an identity is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IdentityError {
    /// The checksum is wrong.
    #[error(
        "the identity file is damaged (wrong checksum): restore it from a copy of the file, or replace this \
         server"
    )]
    Checksum,
    /// A newer version wrote it.
    #[error("a newer version of raftmap wrote format version {0}: use that version")]
    UnknownVersion(u32),
    /// The checksum is right, but the text is not one that this version writes.
    #[error("line {0} of the identity file is malformed")]
    Malformed(usize),
    /// There are no initial members, or too many.
    #[error("{0} initial members: there must be 1 to 1000")]
    MemberCount(usize),
    /// An initial member is listed twice.
    #[error("initial member {0} is listed twice")]
    MemberTwice(NodeId),
    /// 0 is not a valid node ID.
    #[error("0 is not a valid server ID")]
    NodeZero,
    /// An address is empty, too long, or has white space, quotes or control characters.
    #[error("initial member {node}: {address:?} is not an address")]
    Address {
        /// The member with this address.
        node: NodeId,
        /// The address.
        address: String,
    },
}
