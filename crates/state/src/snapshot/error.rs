//! Errors of snapshots.

use bytes::Bytes;
use raftmap_raft::GroupId;

use crate::error::{EngineError, StateError};
use crate::format::DecodeError;

/// Why a snapshot was rejected. Only [`Self::Engine`] is a failure of this server, which must stop. After other errors,
/// delete the incomplete engine; the snapshot can be requested again.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// This server's engine failed.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// A chunk header or the snapshot header cannot be decoded, perhaps because a newer version wrote it.
    #[error("the snapshot cannot be decoded")]
    Format(#[from] DecodeError),
    /// This version does not know the kind of a chunk.
    #[error("a snapshot chunk has the unknown kind {value}: a newer version of raftmap may have written it")]
    UnknownKind {
        /// The unknown byte.
        value: u8,
    },
    /// The content is invalid in every version.
    #[error("the snapshot is malformed: {0}")]
    Malformed(&'static str),
    /// The snapshot belongs to another Raft group.
    #[error("the snapshot belongs to group {found}, not to group {expected}")]
    WrongGroup {
        /// The group to install the snapshot for.
        expected: GroupId,
        /// The group of the snapshot.
        found: GroupId,
    },
    /// A chunk, or a row that would become one, is too large.
    #[error("a snapshot chunk has {bytes} bytes, but the limit is {limit}")]
    TooLarge {
        /// The actual size in bytes.
        bytes: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// A chunk is corrupted.
    #[error("the checksum of snapshot chunk {number} is wrong")]
    Checksum {
        /// The number of the expected chunk.
        number: u64,
    },
    /// A chunk is missing, or arrived twice or too early.
    #[error("received snapshot chunk {found} instead of chunk {expected}")]
    OutOfOrder {
        /// The number of the expected chunk.
        expected: u64,
        /// The number of the received chunk.
        found: u64,
    },
    /// A chunk belongs to another stream.
    #[error("snapshot chunk {number} does not follow the previous one")]
    Chain {
        /// The number of the chunk.
        number: u64,
    },
    /// A row does not sort after the previous one.
    #[error("a row of the snapshot is out of order: {key:?}")]
    RowOutOfOrder {
        /// The key of the row.
        key: Bytes,
    },
    /// A row has no known table, or is not valid in its table.
    #[error("a row of the snapshot cannot be decoded: {key:?}")]
    Row {
        /// The key of the row.
        key: Bytes,
        /// What is wrong with the row.
        source: DecodeError,
    },
    /// The header does not match the rows.
    #[error("the header and the rows of the snapshot contradict each other: {0}")]
    HeaderContradicted(&'static str),
    /// The trailer has other numbers of rows or bytes than were received.
    #[error("the trailer of the snapshot has the wrong number of rows or bytes")]
    TrailerContradicted,
    /// The trailer is missing.
    #[error("the snapshot is incomplete: it has no trailer")]
    Unfinished,
    /// There is data after the trailer.
    #[error("the snapshot has data after its trailer")]
    AfterTrailer,
    /// An earlier error occurred; nothing more is accepted.
    #[error("an earlier part of the snapshot was rejected")]
    Refused,
    /// Each row is valid, but they contradict each other.
    #[error("the rows of the snapshot contradict each other")]
    RowsContradict(#[source] StateError),
    /// The token to resume a stream is damaged or belongs to another snapshot.
    #[error("the transfer cannot be resumed: it belongs to another snapshot, or its position is damaged")]
    TokenUnfit,
}
