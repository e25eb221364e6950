//! Encodes messages between servers with `peer.proto`, and decodes them.
//!
//! Received messages are not trusted: malformed or impossible ones cause a [`WireError`], and the connection is closed
//! with that reason. Entries and commands are slices of their frame, without a copy.

pub(super) mod fields;
mod formation;
mod forward;
mod raft;
mod snapshot;
#[cfg(test)]
mod tests;

use buffa::{DecodeOptions, Message as _, SizeCache};
use bytes::{BufMut, Bytes, BytesMut};
use connectrpc::envelope::HEADER_SIZE;
use raftmap_proto::peer;
use raftmap_raft::{GroupId, LogIndex, NodeId};
use raftmap_replica::{PeerBatch, PeerMessage, RefusalKind, StateDigest};

use self::fields::{REASON_BYTES_MAX, WireError, index, printable, u128_from_wire, u128_into_wire};
pub(super) use self::snapshot::{Denied, SnapshotFrame, SnapshotRequest};
use super::events::Refusal;
use super::hello::Hello;

/// Memory limit for the decoded lists of a frame, as a multiple of the maximum frame size. The shortest message needs
/// about a hundred times its encoded size; those that servers send need two to three times.
const MEMORY_FACTOR: usize = 4;

/// A frame of a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Frame {
    /// Identifies the sender. It is the first frame.
    Hello(Hello),
    /// Refuses the other side. It is the last frame.
    Refusal(Refusal),
    /// Messages from one replica to another.
    Batch(PeerBatch),
    /// A frame of a snapshot connection.
    Snapshot(SnapshotFrame),
}

/// A frame exceeds the size limit of the other side. The sender's limit is too high.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("a frame has {bytes} bytes, but the limit is {limit}")]
pub(super) struct TooLarge {
    pub(super) bytes: usize,
    pub(super) limit: usize,
}

impl Frame {
    /// Encodes the frame as a gRPC message with its prefix. This copies payloads once.
    pub(super) fn encode(self, bytes_max: usize) -> Result<Bytes, TooLarge> {
        let frame = match self {
            Self::Hello(hello) => peer::peer_frame::Frame::Hello(hello.into_wire()),
            Self::Refusal(refusal) => peer::peer_frame::Frame::Refusal(refusal_into_wire(refusal)),
            Self::Batch(batch) => peer::peer_frame::Frame::Batch(batch_into_wire(batch)),
            Self::Snapshot(frame) => snapshot::into_wire(frame),
        };
        let frame = peer::PeerFrame { frame: Some(frame) };
        let mut sizes = SizeCache::new();
        let size = frame.compute_size(&mut sizes);
        let bytes = size as usize;
        if bytes > bytes_max {
            return Err(TooLarge { bytes, limit: bytes_max });
        }
        let mut out = BytesMut::with_capacity(HEADER_SIZE + bytes);
        out.put_u8(0);
        out.put_u32(size);
        frame.write_to(&mut sizes, &mut out);
        Ok(out.freeze())
    }

    /// Decodes a gRPC message without its prefix. `bytes_max` is the maximum size of a frame.
    pub(super) fn decode(bytes: Bytes, bytes_max: usize) -> Result<Self, WireError> {
        let frame: peer::PeerFrame = DecodeOptions::new()
            .with_max_message_size(bytes_max)
            .with_element_memory_limit(bytes_max * MEMORY_FACTOR)
            .decode(&mut { bytes })?;
        use peer::peer_frame::Frame as Wire;
        Ok(match frame.frame.ok_or(WireError::Variant("the frame"))? {
            Wire::Hello(hello) => Self::Hello(Hello::from_wire(hello)?),
            Wire::Refusal(refusal) => Self::Refusal(refusal_from_wire(&refusal)),
            Wire::Batch(batch) => Self::Batch(batch_from_wire(batch)?),
            Wire::SnapshotRequest(request) => Self::Snapshot(snapshot::request_from_wire(request)?),
            Wire::SnapshotBegin(peer::SnapshotBegin { resumed, bytes }) => {
                Self::Snapshot(SnapshotFrame::Begin { resumed, bytes })
            }
            Wire::SnapshotDenied(denied) => Self::Snapshot(snapshot::denied_from_wire(denied)?),
            Wire::SnapshotChunk(chunk) => Self::Snapshot(SnapshotFrame::Chunk(chunk)),
        })
    }
}

/// For fuzz tests: checks that a frame which can be decoded survives encoding.
#[doc(hidden)]
pub fn fuzz_frame(bytes: &[u8]) {
    const BYTES_MAX: usize = 1 << 20;
    let Ok(frame) = Frame::decode(Bytes::copy_from_slice(bytes), BYTES_MAX) else { return };
    // Omitted defaults may be written explicitly, so a frame may grow.
    let written = frame.clone().encode(4 * BYTES_MAX).map(|written| written.slice(HEADER_SIZE..));
    let again = written.map(|written| Frame::decode(written, 4 * BYTES_MAX));
    assert_eq!(again, Ok(Ok(frame)), "a frame that decodes does not survive its encoding");
}

/// The size of a message for the limits of queues: its approximate encoded size, and a fixed amount for memory.
pub(super) fn message_bytes(message: &PeerMessage) -> usize {
    const OVERHEAD_BYTES: usize = 96;
    OVERHEAD_BYTES
        + match message {
            PeerMessage::Raft(message) => raft::content_bytes(message),
            PeerMessage::Forward(forward) => forward.command.len(),
            PeerMessage::ForwardReply(reply) => forward::content_bytes(reply),
            PeerMessage::GiveUp { .. } => 0,
            PeerMessage::Formation(message) => formation::content_bytes(message),
        }
}

fn refusal_into_wire(Refusal { mut reason, kind }: Refusal) -> peer::Refusal {
    reason.truncate(reason.floor_char_boundary(REASON_BYTES_MAX));
    let refusal = peer::Refusal { reason, removed: kind == RefusalKind::Removed, ..peer::Refusal::default() };
    match kind {
        RefusalKind::DataLost { unused_id, applied } => {
            peer::Refusal { data_lost: true, unused_id: unused_id.0, applied_index: applied.0, ..refusal }
        }
        RefusalKind::Unfit | RefusalKind::Removed => refusal,
    }
}

fn refusal_from_wire(refusal: &peer::Refusal) -> Refusal {
    let kind = match refusal {
        peer::Refusal { removed: true, .. } => RefusalKind::Removed,
        peer::Refusal { data_lost: true, unused_id: 1.., .. } => {
            let (unused_id, applied) = (NodeId(refusal.unused_id), LogIndex(refusal.applied_index));
            RefusalKind::DataLost { unused_id, applied }
        }
        _ => RefusalKind::Unfit,
    };
    Refusal { reason: printable(&refusal.reason), kind }
}

fn batch_into_wire(batch: PeerBatch) -> peer::Batch {
    let mut formation = None;
    let messages = batch.messages.into_iter();
    let messages = messages.filter_map(|message| message_into_wire(message, &mut formation)).collect();
    peer::Batch {
        group_id: GroupId::DEFAULT.0,
        clock_ms: batch.clock_ms,
        applied_index: batch.applied.0,
        running_digest: u128_into_wire(batch.digest),
        messages,
        milestone: batch.milestone.map(digest_into_wire).into(),
        scan: batch.scan.map(digest_into_wire).into(),
        log_time_ms: batch.log_time_ms,
        formation: formation.into(),
    }
}

fn digest_into_wire(StateDigest { index, digest }: StateDigest) -> peer::StateDigest {
    peer::StateDigest { index: index.0, digest: u128_into_wire(digest) }
}

fn digest_from_wire(digest: &peer::StateDigest) -> Result<StateDigest, WireError> {
    Ok(StateDigest {
        index: index("the index of a digest", digest.index)?,
        digest: u128_from_wire("the digest of a state", &digest.digest)?,
    })
}

fn batch_from_wire(batch: peer::Batch) -> Result<PeerBatch, WireError> {
    let group = GroupId(batch.group_id);
    if group != GroupId::DEFAULT {
        return Err(WireError::Group(group));
    }
    let messages = batch.messages.into_iter().map(message_from_wire);
    let formation = batch.formation.as_option().map(formation::from_wire);
    let formation = formation.map(|message| message.map(PeerMessage::Formation));
    Ok(PeerBatch {
        clock_ms: batch.clock_ms,
        log_time_ms: batch.log_time_ms,
        applied: index("the applied index", batch.applied_index)?,
        digest: u128_from_wire("the running digest", &batch.running_digest)?,
        milestone: batch.milestone.as_option().map(digest_from_wire).transpose()?,
        scan: batch.scan.as_option().map(digest_from_wire).transpose()?,
        messages: messages.chain(formation).collect::<Result<_, _>>()?,
    })
}

/// Encodes a message. Formation messages are stored in `formation` instead, because servers of earlier versions close
/// the connection at an unknown message, but ignore an unknown field of a batch.
fn message_into_wire(
    message: PeerMessage,
    formation: &mut Option<peer::Formation>,
) -> Option<peer::PeerMessage> {
    use peer::peer_message::Message;
    let message = match message {
        PeerMessage::Raft(message) => Message::Raft(raft::into_wire(message)),
        PeerMessage::Forward(forward) => Message::Forward(forward::into_wire(forward)),
        PeerMessage::ForwardReply(reply) => Message::ForwardReply(forward::reply_into_wire(reply)),
        PeerMessage::GiveUp { sequence } => Message::GiveUp(peer::GiveUp { sequence }),
        PeerMessage::Formation(message) => {
            *formation = Some(formation::into_wire(message));
            return None;
        }
    };
    Some(peer::PeerMessage { message: Some(message) })
}

fn message_from_wire(message: peer::PeerMessage) -> Result<PeerMessage, WireError> {
    use peer::peer_message::Message;
    Ok(match message.message.ok_or(WireError::Variant("a message"))? {
        Message::Raft(message) => PeerMessage::Raft(raft::from_wire(message)?),
        Message::Forward(forward) => PeerMessage::Forward(forward::from_wire(forward)),
        Message::ForwardReply(reply) => PeerMessage::ForwardReply(forward::reply_from_wire(reply)?),
        Message::GiveUp(peer::GiveUp { sequence }) => PeerMessage::GiveUp { sequence },
    })
}
