//! Encodes messages between servers with `peer.proto`, and decodes them.
//!
//! Received messages are not trusted: malformed or impossible ones cause a [`WireError`], and the connection is closed
//! with that reason. Entries and commands are slices of their frame, without a copy.
//!
//! The generated types are in `raftmap-proto`. Here, they would need another build script, and each change to
//! this crate would compile them again.

pub(super) mod fields;
mod formation;
mod forward;
pub(super) mod hello;
mod history;
mod snapshot;
#[cfg(test)]
mod tests;

use buffa::{DecodeOptions, Message as _, SizeCache};
use bytes::{BufMut, Bytes, BytesMut};
use connectrpc::envelope::HEADER_SIZE;
use raftmap_proto::peer;
use raftmap_proto::peer::raft_message::Body as WireBody;
use raftmap_raft::{
    Append, AppendReply, AppendResult, Body, Conflict, DamageId, Entry, GroupId, Heartbeat, HeartbeatReply,
    LogIndex, LogPosition, Message, NodeId, Payload, ReadIndex, ReadIndexReply, Repair, SnapshotOffer,
    VoteReply, VoteRequest,
};
use raftmap_replica::{PeerBatch, PeerMessage, RefusalKind, StateDigest, Vitals};

use self::fields::{
    REASON_BYTES_MAX, WireError, index, number, printable, term, u128_from_wire, u128_into_wire,
};
use self::hello::{Hello, Rival};
pub(super) use self::snapshot::{Denied, SnapshotFrame, SnapshotRequest};
use super::events::Refusal;

/// Memory limit for the decoded lists of a frame, as a multiple of the maximum frame size. The shortest message needs
/// about a hundred times its encoded size; those that servers send need two to three times.
const MEMORY_FACTOR: usize = 4;

/// About the size of a batch without messages.
const UNCOUNTED_FRAME_BYTES: usize = 128;

/// A frame of a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Frame {
    /// Identifies the sender. It is the first frame.
    Hello(Hello),
    /// Refuses the other side. It is the last frame.
    Refusal(Refusal),
    /// Refuses a second process of a member. It is the only frame.
    Rival(Rival),
    /// Messages from one replica to another.
    Batch(PeerBatch),
    /// Asks the other side to open a further connection.
    CallBack(Purpose),
    /// A frame of a snapshot connection.
    Snapshot(SnapshotFrame),
}

/// What a further connection between two servers is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    Snapshot,
    Link,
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
            Self::Rival(Rival { reason, is_proven: proven }) => {
                peer::peer_frame::Frame::Rival(peer::Rival { reason, proven })
            }
            Self::Batch(batch) => peer::peer_frame::Frame::Batch(batch_into_wire(batch)),
            Self::CallBack(purpose) => {
                peer::peer_frame::Frame::CallBack(peer::CallBack { link: purpose == Purpose::Link })
            }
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
        let frame_bytes = bytes.len();
        let frame: peer::PeerFrame = DecodeOptions::new()
            .with_max_message_size(bytes_max)
            .with_element_memory_limit(bytes_max * MEMORY_FACTOR)
            .decode(&mut { bytes })?;
        use peer::peer_frame::Frame as Wire;
        Ok(match frame.frame.ok_or(WireError::Variant("the frame"))? {
            Wire::Hello(hello) => Self::Hello(Hello::from_wire(hello)?),
            Wire::Refusal(refusal) => Self::Refusal(refusal_from_wire(&refusal)),
            Wire::Rival(rival) => {
                Self::Rival(Rival { reason: printable(&rival.reason), is_proven: rival.proven })
            }
            Wire::Batch(batch) => Self::Batch(with_own_entries(batch_from_wire(batch)?, frame_bytes)),
            Wire::CallBack(peer::CallBack { link: true }) => Self::CallBack(Purpose::Link),
            Wire::CallBack(peer::CallBack { link: false }) => Self::CallBack(Purpose::Snapshot),
            Wire::SnapshotRequest(request) => Self::Snapshot(snapshot::request_from_wire(request)?),
            Wire::SnapshotBegin(peer::SnapshotBegin { resumed, bytes }) => {
                Self::Snapshot(SnapshotFrame::Begin { resumed, bytes })
            }
            Wire::SnapshotDenied(denied) => Self::Snapshot(snapshot::denied_from_wire(denied)?),
            Wire::RowRequest(row_key) => Self::Snapshot(SnapshotFrame::RowRequest(row_key)),
            Wire::RowBegin(peer::RowBegin { applied, exists }) => Self::Snapshot(SnapshotFrame::RowBegin {
                applied: index("the applied index", applied)?,
                exists,
            }),
            Wire::SnapshotChunk(chunk) => Self::Snapshot(SnapshotFrame::Chunk(chunk)),
            Wire::SnapshotPiece(peer::SnapshotPiece { bytes, last }) => {
                Self::Snapshot(SnapshotFrame::Piece { bytes, last })
            }
        })
    }
}

/// For fuzz tests: checks that a frame which can be decoded survives encoding.
pub fn fuzz_frame(bytes: &[u8]) {
    const BYTES_MAX: usize = 1 << 20;
    let Ok(frame) = Frame::decode(Bytes::copy_from_slice(bytes), BYTES_MAX) else { return };
    // Omitted defaults may be written explicitly, so a frame may grow.
    let written = frame.clone().encode(4 * BYTES_MAX).map(|written| written.slice(HEADER_SIZE..));
    let again = written.map(|written| Frame::decode(written, 4 * BYTES_MAX));
    assert_eq!(again, Ok(Ok(frame)), "a frame that decodes does not survive its encoding");
}

/// The size of a message for the limits of queues: its approximate encoded size, plus a fixed overhead in memory.
pub(super) fn message_bytes(message: &PeerMessage) -> usize {
    const OVERHEAD_BYTES: usize = 96;
    OVERHEAD_BYTES
        + match message {
            PeerMessage::Raft(message) => raft_content_bytes(message),
            PeerMessage::Forward(forward) => forward.command.len(),
            PeerMessage::ForwardReply(reply) => forward::content_bytes(reply),
            PeerMessage::MemberCall(forwarded) => forward::call_content_bytes(&forwarded.call),
            PeerMessage::GiveUp { .. }
            | PeerMessage::AskRoom
            | PeerMessage::HasRoom
            | PeerMessage::Vitals(_) => 0,
            PeerMessage::History(history) => history::content_bytes(history),
            PeerMessage::Formation(message) => formation::content_bytes(message),
        }
}

/// The size of the entries in a Raft message.
fn raft_content_bytes(message: &Message) -> usize {
    let Body::Append(append) = &message.body else { return 0 };
    append.entries.iter().map(Entry::size_bytes).sum()
}

fn refusal_into_wire(Refusal { mut reason, kind }: Refusal) -> peer::Refusal {
    reason.truncate(reason.floor_char_boundary(REASON_BYTES_MAX));
    let refusal = peer::Refusal { reason, removed: kind == RefusalKind::Removed, ..peer::Refusal::default() };
    match kind {
        RefusalKind::DataLost { unused_id, applied } => {
            peer::Refusal { data_lost: true, unused_id: unused_id.0, applied_index: applied.0, ..refusal }
        }
        RefusalKind::Temporary | RefusalKind::Removed => refusal,
    }
}

fn refusal_from_wire(refusal: &peer::Refusal) -> Refusal {
    let kind = match refusal {
        peer::Refusal { removed: true, .. } => RefusalKind::Removed,
        peer::Refusal { data_lost: true, unused_id: 1.., .. } => {
            let (unused_id, applied) = (NodeId(refusal.unused_id), LogIndex(refusal.applied_index));
            RefusalKind::DataLost { unused_id, applied }
        }
        _ => RefusalKind::Temporary,
    };
    Refusal { reason: printable(&refusal.reason), kind }
}

fn batch_into_wire(batch: PeerBatch) -> peer::Batch {
    let mut wire = peer::Batch {
        group_id: GroupId::DEFAULT.0,
        clock_ms: batch.clock_ms,
        applied_index: batch.applied.0,
        running_digest: u128_into_wire(batch.digest),
        milestone: batch.milestone.map(digest_into_wire).into(),
        scan: batch.scan.map(digest_into_wire).into(),
        log_time_ms: batch.log_time_ms,
        ..peer::Batch::default()
    };
    batch.messages.into_iter().for_each(|message| add_message(&mut wire, message));
    wire
}

fn batch_from_wire(batch: peer::Batch) -> Result<PeerBatch, WireError> {
    let group = GroupId(batch.group_id);
    if group != GroupId::DEFAULT {
        return Err(WireError::Group(group));
    }
    let messages = batch.messages.into_iter().map(message_from_wire);
    let formation = batch.formation.as_option().map(formation::from_wire);
    let formation = formation.map(|message| message.map(PeerMessage::Formation));
    let vitals = batch.vitals.as_option().map(|vitals| Ok(PeerMessage::Vitals(vitals_from_wire(vitals))));
    Ok(PeerBatch {
        clock_ms: batch.clock_ms,
        log_time_ms: batch.log_time_ms,
        applied: index("the applied index", batch.applied_index)?,
        digest: u128_from_wire("the running digest", &batch.running_digest)?,
        milestone: batch.milestone.as_option().map(digest_from_wire).transpose()?,
        scan: batch.scan.as_option().map(digest_from_wire).transpose()?,
        messages: messages.chain(formation).chain(vitals).collect::<Result<_, _>>()?,
    })
}

/// Entries stay in memory for a while, and count only their own size. So they must not keep a frame that is mostly
/// something else, such as the large replies to forwarded writes.
fn with_own_entries(mut batch: PeerBatch, frame_bytes: usize) -> PeerBatch {
    fn entries(batch: &mut PeerBatch) -> impl Iterator<Item = &mut Entry> {
        batch.messages.iter_mut().flat_map(|message| match message {
            PeerMessage::Raft(Message { body: Body::Append(append), .. }) => &mut append.entries[..],
            _ => &mut [],
        })
    }
    let counted_bytes: usize = entries(&mut batch).map(|entry| entry.size_bytes()).sum();
    if frame_bytes > 2 * counted_bytes + UNCOUNTED_FRAME_BYTES {
        for entry in entries(&mut batch) {
            if let Payload::Command(command) = &mut entry.payload {
                *command = Bytes::copy_from_slice(command);
            }
        }
    }
    batch
}

fn vitals_into_wire(vitals: Vitals) -> peer::Vitals {
    let Vitals { free_bytes, required_bytes, copy_bytes, is_stalled, apply_ns, has_leader } = vitals;
    peer::Vitals { free_bytes, required_bytes, copy_bytes, stalled: is_stalled, apply_ns, has_leader }
}

fn vitals_from_wire(vitals: &peer::Vitals) -> Vitals {
    let peer::Vitals { free_bytes, required_bytes, copy_bytes, stalled, apply_ns, has_leader } = *vitals;
    Vitals { free_bytes, required_bytes, copy_bytes, is_stalled: stalled, apply_ns, has_leader }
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

/// Encodes a message. Some have fields of their own in the batch.
fn add_message(batch: &mut peer::Batch, message: PeerMessage) {
    use peer::peer_message::Message as Kind;
    let message = match message {
        PeerMessage::Raft(message) => Kind::Raft(raft_into_wire(message)),
        PeerMessage::Forward(forward) => Kind::Forward(forward::into_wire(forward)),
        PeerMessage::ForwardReply(reply) => Kind::ForwardReply(forward::reply_into_wire(reply)),
        PeerMessage::MemberCall(forwarded) => Kind::MemberCall(forward::call_into_wire(*forwarded)),
        PeerMessage::History(history) => Kind::History(history::into_wire(&history)),
        PeerMessage::AskRoom => Kind::AskRoom(peer::AskRoom {}),
        PeerMessage::HasRoom => Kind::HasRoom(peer::HasRoom {}),
        PeerMessage::GiveUp { sequence } => Kind::GiveUp(peer::GiveUp { sequence }),
        PeerMessage::Formation(message) => {
            batch.formation = Some(formation::into_wire(message)).into();
            return;
        }
        PeerMessage::Vitals(vitals) => {
            batch.vitals = Some(vitals_into_wire(vitals)).into();
            return;
        }
    };
    batch.messages.push(peer::PeerMessage { message: Some(message) });
}

fn message_from_wire(message: peer::PeerMessage) -> Result<PeerMessage, WireError> {
    use peer::peer_message::Message as Kind;
    Ok(match message.message.ok_or(WireError::Variant("a message"))? {
        Kind::Raft(message) => PeerMessage::Raft(raft_from_wire(message)?),
        Kind::Forward(forward) => PeerMessage::Forward(forward::from_wire(forward)),
        Kind::ForwardReply(reply) => PeerMessage::ForwardReply(forward::reply_from_wire(reply)?),
        Kind::GiveUp(peer::GiveUp { sequence }) => PeerMessage::GiveUp { sequence },
        Kind::MemberCall(call) => PeerMessage::MemberCall(Box::new(forward::call_from_wire(call)?)),
        Kind::History(history) => PeerMessage::History(history::from_wire(&history)?),
        Kind::AskRoom(peer::AskRoom {}) => PeerMessage::AskRoom,
        Kind::HasRoom(peer::HasRoom {}) => PeerMessage::HasRoom,
    })
}

fn raft_into_wire(message: Message) -> peer::RaftMessage {
    let body = match message.body {
        Body::PreVote(request) => WireBody::PreVote(vote_into_wire(request)),
        Body::PreVoteReply(VoteReply { granted }) => WireBody::PreVoteReply(peer::VoteReply { granted }),
        Body::Vote(request) => WireBody::Vote(vote_into_wire(request)),
        Body::VoteReply(VoteReply { granted }) => WireBody::VoteReply(peer::VoteReply { granted }),
        Body::Append(append) => WireBody::Append(peer::Append {
            prev_index: append.prev.index.0,
            prev_term: append.prev.term.0,
            commit: append.commit.0,
            round: append.round,
            entries: append.entries.into_iter().map(entry_into_wire).collect(),
        }),
        Body::AppendReply(AppendReply { round, damage, result }) => {
            let (damage, result) = (damage.map(|damage| damage.0), Some(result_into_wire(result)));
            WireBody::AppendReply(peer::AppendReply { round, damage, result })
        }
        Body::Heartbeat(Heartbeat { commit, round, repair, rank }) => WireBody::Heartbeat(peer::Heartbeat {
            round,
            commit_index: commit.index.0,
            commit_term: commit.term.0,
            repair: repair.map(repair_into_wire).into(),
            rank,
        }),
        Body::HeartbeatReply(HeartbeatReply { round, damage, conflict }) => {
            WireBody::HeartbeatReply(peer::HeartbeatReply {
                round,
                damage: damage.map(|damage| damage.0),
                conflict: conflict.map(conflict_into_wire).into(),
            })
        }
        Body::ReadIndex(ReadIndex { id }) => WireBody::ReadIndex(peer::ReadIndex { id }),
        Body::ReadIndexReply(ReadIndexReply { id, index }) => {
            WireBody::ReadIndexReply(peer::ReadIndexReply { id, index: index.0 })
        }
        Body::Subscribe => WireBody::Subscribe(peer::Subscribe {}),
        Body::TimeoutNow => WireBody::TimeoutNow(peer::TimeoutNow {}),
        Body::SnapshotOffer(SnapshotOffer { base, round }) => WireBody::SnapshotOffer(peer::SnapshotOffer {
            base_index: base.index.0,
            base_term: base.term.0,
            round,
        }),
    };
    peer::RaftMessage { term: message.term.0, body: Some(body) }
}

/// Decodes a Raft message and checks it with [`Message::validate`].
fn raft_from_wire(message: peer::RaftMessage) -> Result<Message, WireError> {
    let body = match message.body.ok_or(WireError::Variant("a message of consensus"))? {
        WireBody::PreVote(request) => Body::PreVote(vote_from_wire(&request)?),
        WireBody::PreVoteReply(peer::VoteReply { granted }) => Body::PreVoteReply(VoteReply { granted }),
        WireBody::Vote(request) => Body::Vote(vote_from_wire(&request)?),
        WireBody::VoteReply(peer::VoteReply { granted }) => Body::VoteReply(VoteReply { granted }),
        WireBody::Append(append) => Body::Append(Append {
            prev: position(append.prev_term, append.prev_index)?,
            commit: index("a commit index", append.commit)?,
            round: number("a round", append.round)?,
            entries: append.entries.into_iter().map(entry_from_wire).collect::<Result<_, _>>()?,
        }),
        WireBody::AppendReply(peer::AppendReply { round, damage, result }) => {
            let result = result.ok_or(WireError::Variant("the result of an append"))?;
            let (round, damage) = (number("a round", round)?, damage.map(DamageId));
            Body::AppendReply(AppendReply { round, damage, result: result_from_wire(&result)? })
        }
        WireBody::Heartbeat(heartbeat) => Body::Heartbeat(Heartbeat {
            commit: position(heartbeat.commit_term, heartbeat.commit_index)?,
            round: number("a round", heartbeat.round)?,
            repair: heartbeat.repair.as_option().map(repair_from_wire).transpose()?,
            rank: heartbeat.rank,
        }),
        WireBody::HeartbeatReply(reply) => Body::HeartbeatReply(HeartbeatReply {
            round: number("a round", reply.round)?,
            damage: reply.damage.map(DamageId),
            conflict: reply.conflict.as_option().map(conflict_from_wire).transpose()?,
        }),
        WireBody::ReadIndex(peer::ReadIndex { id }) => Body::ReadIndex(ReadIndex { id }),
        WireBody::ReadIndexReply(peer::ReadIndexReply { id, index: read }) => {
            Body::ReadIndexReply(ReadIndexReply { id, index: index("a read index", read)? })
        }
        WireBody::Subscribe(peer::Subscribe {}) => Body::Subscribe,
        WireBody::TimeoutNow(peer::TimeoutNow {}) => Body::TimeoutNow,
        WireBody::SnapshotOffer(offer) => Body::SnapshotOffer(SnapshotOffer {
            base: position(offer.base_term, offer.base_index)?,
            round: number("a round", offer.round)?,
        }),
    };
    let message = Message { term: term("a term", message.term)?, body };
    message.validate()?;
    Ok(message)
}

fn vote_into_wire(request: VoteRequest) -> peer::VoteRequest {
    peer::VoteRequest { last_index: request.last.index.0, last_term: request.last.term.0 }
}

fn vote_from_wire(request: &peer::VoteRequest) -> Result<VoteRequest, WireError> {
    Ok(VoteRequest { last: position(request.last_term, request.last_index)? })
}

fn repair_into_wire(repair: Repair) -> peer::Repair {
    let Repair { damage, to } = repair;
    peer::Repair { damage: damage.0, to_index: to.index.0, to_term: to.term.0 }
}

fn repair_from_wire(repair: &peer::Repair) -> Result<Repair, WireError> {
    Ok(Repair { damage: DamageId(repair.damage), to: position(repair.to_term, repair.to_index)? })
}

fn result_into_wire(result: AppendResult) -> peer::append_reply::Result {
    match result {
        AppendResult::Accepted { matched } => peer::append_reply::Result::Matched(matched.0),
        AppendResult::Rejected(conflict) => {
            peer::append_reply::Result::Conflict(conflict_into_wire(conflict))
        }
    }
}

fn result_from_wire(result: &peer::append_reply::Result) -> Result<AppendResult, WireError> {
    Ok(match result {
        peer::append_reply::Result::Matched(matched) => {
            AppendResult::Accepted { matched: index("a matched index", *matched)? }
        }
        peer::append_reply::Result::Conflict(conflict) => {
            AppendResult::Rejected(conflict_from_wire(conflict)?)
        }
    })
}

fn conflict_into_wire(conflict: Conflict) -> peer::Conflict {
    let Conflict { prev, hint } = conflict;
    peer::Conflict { prev_index: prev.0, hint_index: hint.index.0, hint_term: hint.term.0 }
}

fn conflict_from_wire(conflict: &peer::Conflict) -> Result<Conflict, WireError> {
    Ok(Conflict {
        prev: index("a refused index", conflict.prev_index)?,
        hint: position(conflict.hint_term, conflict.hint_index)?,
    })
}

fn entry_into_wire(entry: Entry) -> peer::LogEntry {
    peer::LogEntry {
        term: entry.term.0,
        index: entry.index.0,
        kind: u32::from(entry.payload.kind()),
        data: entry.payload.to_bytes(),
    }
}

fn entry_from_wire(entry: peer::LogEntry) -> Result<Entry, WireError> {
    let index = index("the index of an entry", entry.index)?;
    let kind = u8::try_from(entry.kind)
        .map_err(|_| WireError::Number { what: "the kind of an entry", value: entry.kind.into() })?;
    let payload = Payload::decode(kind, entry.data).map_err(|error| WireError::Payload { index, error })?;
    Ok(Entry { term: term("the term of an entry", entry.term)?, index, payload })
}

fn position(term_: u64, index_: u64) -> Result<LogPosition, WireError> {
    Ok(LogPosition { term: term("the term of a log position", term_)?, index: index("a log index", index_)? })
}
