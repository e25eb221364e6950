//! Encodes and decodes the frames of snapshot connections with `peer.proto`.

use bytes::Bytes;
use raftmap_proto::peer;
use raftmap_proto::peer::peer_frame::Frame as Wire;
use raftmap_proto::peer::snapshot_denied::Reason;
use raftmap_raft::{GroupId, LogIndex};

use super::fields::{WireError, index};

/// A frame on a snapshot connection, after the hello.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::peers) enum SnapshotFrame {
    /// Requests a snapshot.
    Request(SnapshotRequest),
    /// The sender starts to send chunks.
    Begin {
        /// Whether the chunks continue after the token. Otherwise, they start with the header.
        resumed: bool,
        /// Approximate size of the whole snapshot; 0 if unknown.
        bytes: u64,
    },
    /// The sender denies the request. No further frame follows.
    Denied(Denied),
    /// A chunk of the snapshot, or its header.
    Chunk(Bytes),
    /// A part of a chunk that does not fit in a frame.
    Piece { bytes: Bytes, last: bool },
    /// Requests the row with this key.
    RowRequest(Bytes),
    /// If the row exists, it follows as a chunk.
    RowBegin { applied: LogIndex, exists: bool },
}

/// A request for a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::peers) struct SnapshotRequest {
    /// The Raft group.
    pub(in crate::peers) group: GroupId,
    /// The index that the snapshot must have applied.
    pub(in crate::peers) at_least: LogIndex,
    /// The position of an interrupted snapshot that should be resumed.
    pub(in crate::peers) token: Option<Bytes>,
}

/// Why a snapshot is not sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(in crate::peers) enum Denied {
    /// The two data directories have no long-lived stream. This may change.
    #[error("the two servers are not connected")]
    Unconnected,
    /// The sender has reached its limit of snapshots. This will change.
    #[error("already sending snapshots to {0} other servers, which is the limit")]
    Busy(u64),
    /// The sender has no valid state.
    #[error("it has no valid data to send")]
    NoState,
    /// The sender has applied only this index.
    #[error("it has applied only index {0}")]
    Behind(LogIndex),
}

pub(super) fn into_wire(frame: SnapshotFrame) -> Wire {
    match frame {
        SnapshotFrame::Request(SnapshotRequest { group, at_least, token }) => {
            Wire::SnapshotRequest(peer::SnapshotRequest { group_id: group.0, at_least: at_least.0, token })
        }
        SnapshotFrame::Begin { resumed, bytes } => {
            Wire::SnapshotBegin(peer::SnapshotBegin { resumed, bytes })
        }
        SnapshotFrame::Denied(denied) => {
            let reason = match denied {
                Denied::Unconnected => Reason::Unconnected(peer::Nothing {}),
                Denied::Busy(others) => Reason::Busy(others),
                Denied::NoState => Reason::NoState(peer::Nothing {}),
                Denied::Behind(applied) => Reason::Behind(applied.0),
            };
            Wire::SnapshotDenied(peer::SnapshotDenied { reason: Some(reason) })
        }
        SnapshotFrame::Chunk(chunk) => Wire::SnapshotChunk(chunk),
        SnapshotFrame::Piece { bytes, last } => Wire::SnapshotPiece(peer::SnapshotPiece { bytes, last }),
        SnapshotFrame::RowRequest(row_key) => Wire::RowRequest(row_key),
        SnapshotFrame::RowBegin { applied, exists } => {
            Wire::RowBegin(peer::RowBegin { applied: applied.0, exists })
        }
    }
}

pub(super) fn request_from_wire(request: peer::SnapshotRequest) -> Result<SnapshotFrame, WireError> {
    let group = GroupId(request.group_id);
    if group != GroupId::DEFAULT {
        return Err(WireError::Group(group));
    }
    let at_least = index("the index asked for", request.at_least)?;
    Ok(SnapshotFrame::Request(SnapshotRequest { group, at_least, token: request.token }))
}

pub(super) fn denied_from_wire(denied: peer::SnapshotDenied) -> Result<SnapshotFrame, WireError> {
    let denied = match denied.reason.ok_or(WireError::Variant("why there is no snapshot"))? {
        Reason::Unconnected(_) => Denied::Unconnected,
        Reason::Busy(others) => Denied::Busy(others),
        Reason::NoState(_) => Denied::NoState,
        Reason::Behind(applied) => Denied::Behind(index("the applied index", applied)?),
    };
    Ok(SnapshotFrame::Denied(denied))
}
