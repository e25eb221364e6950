//! The forms in which version 0.2.0 sends messages for which it has no fields (docs/format.md, "Peer messages").
//!
//! They are sent to servers below [`LEVEL_OF_PEER_VARIANTS`], and accepted from all. Add nothing here: a new message
//! gets its own field in `peer.proto`.

#[cfg(test)]
mod tests;

use bytes::{Buf, Bytes};
use raftmap_proto::live::peer::forward_failure::Reason;
use raftmap_proto::live::peer::{Nothing, TooFewVoters};
use raftmap_raft::live::{Body, Message};
use raftmap_raft::{NodeId, ReadIndex};
use raftmap_replica::live::{ForwardedCall, PeerMessage};
use raftmap_replica::{Forward, ForwardReply, MemberCall};
use raftmap_state::live::{Body as CommandBody, Command};
use raftmap_state::{Answer, LEVEL_OF_PEER_VARIANTS};

use super::fields::WireError;

/// A subscription. A leader before 0.2.0 answers it as a read, and the follower ignores that reply.
const SUBSCRIBE: ReadIndex = ReadIndex { id: u64::MAX };

/// The sequence number of the question for room, and of its reply. Servers before 0.2.0 ignore it as a repetition.
const ROOM: u64 = 0;

/// The first byte of a change of members, and of its refusal. No command or result starts with it.
const MEMBERS: u8 = 0xff;

const ADD: u8 = 1;
const REMOVE: u8 = 2;
const PROMOTE: u8 = 3;

/// Whether a server that supports at most this feature level needs the old forms.
pub(super) fn are_needed(level: u8) -> bool {
    level < LEVEL_OF_PEER_VARIANTS
}

/// Replaces a message by its old form, if it has one.
pub(in crate::peers) fn downgrade(message: PeerMessage) -> PeerMessage {
    match message {
        PeerMessage::Raft(Message { term, body: Body::Subscribe }) => {
            PeerMessage::Raft(Message { term, body: Body::ReadIndex(SUBSCRIBE) })
        }
        PeerMessage::AskRoom => {
            PeerMessage::Forward(Forward { sequence: ROOM, timeout_ms: 0, wait_ms: 0, command: Bytes::new() })
        }
        PeerMessage::HasRoom => {
            PeerMessage::ForwardReply(ForwardReply { sequence: ROOM, result: Ok(Answer::Done) })
        }
        PeerMessage::MemberCall(forwarded) => {
            let ForwardedCall { sequence, timeout_ms, call } = *forwarded;
            PeerMessage::Forward(Forward { sequence, timeout_ms, wait_ms: 0, command: encode_call(call) })
        }
        message => message,
    }
}

/// The reverse of [`downgrade`].
#[inline]
pub(in crate::peers) fn upgrade(message: PeerMessage) -> PeerMessage {
    match message {
        PeerMessage::Raft(Message { term, body: Body::ReadIndex(SUBSCRIBE) }) => {
            PeerMessage::Raft(Message { term, body: Body::Subscribe })
        }
        PeerMessage::Forward(Forward { sequence: ROOM, timeout_ms: 0, wait_ms: 0, ref command })
            if command.is_empty() =>
        {
            PeerMessage::AskRoom
        }
        PeerMessage::ForwardReply(ForwardReply { sequence: ROOM, result: Ok(Answer::Done) }) => {
            PeerMessage::HasRoom
        }
        PeerMessage::Forward(Forward { sequence, timeout_ms, wait_ms: 0, ref command }) => {
            match decode_call(command) {
                Some(call) => PeerMessage::MemberCall(Box::new(ForwardedCall { sequence, timeout_ms, call })),
                None => message,
            }
        }
        message => message,
    }
}

fn encode_call(call: MemberCall) -> Bytes {
    let marked = |kind: u8, rest: &[u8]| Bytes::from([&[MEMBERS, kind][..], rest].concat());
    match call {
        MemberCall::Add(address) => {
            let body = CommandBody::IntroduceMember(address);
            marked(ADD, &Command { stamped_time_ms: None, trace: None, body }.encode())
        }
        MemberCall::Remove(id) => marked(REMOVE, &id.0.to_le_bytes()),
        MemberCall::Promote(id) => marked(PROMOTE, &id.0.to_le_bytes()),
    }
}

/// `None`: the bytes are something else, which the leader decodes as a command or refuses.
fn decode_call(bytes: &Bytes) -> Option<MemberCall> {
    let id = |id: &[u8]| id.try_into().ok().map(|id| NodeId(u64::from_le_bytes(id)));
    match &bytes[..] {
        [MEMBERS, ADD, ..] => match Command::decode(bytes.slice(2..)).ok()?.command.body {
            CommandBody::IntroduceMember(address) => Some(MemberCall::Add(address)),
            _ => None,
        },
        [MEMBERS, REMOVE, rest @ ..] => id(rest).map(MemberCall::Remove),
        [MEMBERS, PROMOTE, rest @ ..] => id(rest).map(MemberCall::Promote),
        _ => None,
    }
}

/// Replaces the refusal of a change of members by its old form.
pub(super) fn downgrade_reason(reason: Reason) -> Reason {
    let (kind, first, second): (u8, u64, u64) = match reason {
        Reason::InvalidMembership(_) => (1, 0, 0),
        Reason::NothingToChange(_) => (2, 0, 0),
        Reason::ChangeInProgress(_) => (3, 0, 0),
        Reason::NotCaughtUp(id) => (4, id, 0),
        Reason::TooFewVoters(TooFewVoters { available, voters }) => (5, available, voters),
        Reason::MemberRemoved(id) => (6, id, 0),
        Reason::VotesAlready(id) => (7, id, 0),
        Reason::NotAMember(id) => (8, id, 0),
        reason => return reason,
    };
    Reason::Refused([&[MEMBERS, kind][..], &first.to_le_bytes(), &second.to_le_bytes()].concat().into())
}

/// The reverse of [`downgrade_reason`].
pub(super) fn upgrade_reason(reason: Reason) -> Result<Reason, WireError> {
    const WRONG: WireError = WireError::Kind("a refused change of members");
    let mut bytes = match reason {
        Reason::Refused(bytes) if bytes.first() == Some(&MEMBERS) => bytes.slice(1..),
        reason => return Ok(reason),
    };
    let (Ok(kind), Ok(first), Ok(second)) =
        (bytes.try_get_u8(), bytes.try_get_u64_le(), bytes.try_get_u64_le())
    else {
        return Err(WRONG);
    };
    Ok(match kind {
        1 => Reason::InvalidMembership(Nothing {}),
        2 => Reason::NothingToChange(Nothing {}),
        3 => Reason::ChangeInProgress(Nothing {}),
        4 => Reason::NotCaughtUp(first),
        5 => Reason::TooFewVoters(TooFewVoters { available: first, voters: second }),
        6 => Reason::MemberRemoved(first),
        7 => Reason::VotesAlready(first),
        8 => Reason::NotAMember(first),
        _ => return Err(WRONG),
    })
}
