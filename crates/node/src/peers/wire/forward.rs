//! Commands and changes of members that a follower forwards, and their results.

use buffa::EnumValue;
use raftmap_proto::peer;
use raftmap_proto::peer::forward_failure::{Outcome as WireOutcome, Reason as Wire};
use raftmap_proto::peer::member_call::Change;
use raftmap_raft::{ChangeRefusal, NodeId, Outcome};
use raftmap_replica::{Failure, Forward, ForwardReply, ForwardedCall, MemberCall, Reason};
use raftmap_state::limits::{ANSWER_BASE_BYTES, answer_bytes};
use raftmap_state::{MemberAddress, decode_result, encode_result};

use super::fields::{WireError, index, node};

/// The size of the result in a reply.
pub(super) fn content_bytes(reply: &ForwardReply) -> usize {
    let bytes = reply.result.as_ref().map_or(ANSWER_BASE_BYTES, answer_bytes);
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

pub(super) fn into_wire(forward: Forward) -> peer::Forward {
    let Forward { sequence, timeout_ms, wait_ms, command } = forward;
    peer::Forward { sequence, timeout_ms, wait_ms, command }
}

/// Decodes a forwarded command. The leader decodes its contents, and refuses what it does not support.
pub(super) fn from_wire(forward: peer::Forward) -> Forward {
    let peer::Forward { sequence, timeout_ms, wait_ms, command } = forward;
    Forward { sequence, timeout_ms, wait_ms, command }
}

/// The size of the addresses in a change of members.
pub(super) fn call_content_bytes(call: &MemberCall) -> usize {
    let MemberCall::Add(address) = call else { return 0 };
    address.peer_address.len() + address.client_address.len()
}

pub(super) fn call_into_wire(forwarded: ForwardedCall) -> peer::MemberCall {
    let ForwardedCall { sequence, timeout_ms, call } = forwarded;
    let change = match call {
        MemberCall::Add(address) => Change::Add(peer::MemberAddress {
            node_id: address.node_id.0,
            peer_address: address.peer_address,
            client_address: address.client_address,
            replaces: address.replaces.map_or(0, |id| id.0),
        }),
        MemberCall::Remove(id) => Change::Remove(id.0),
        MemberCall::Promote(id) => Change::Promote(id.0),
    };
    peer::MemberCall { sequence, timeout_ms, change: Some(change) }
}

/// Decodes a change of members. Its IDs and addresses come from a client, so wrong ones must not end the connection:
/// the leader refuses them.
pub(super) fn call_from_wire(call: peer::MemberCall) -> Result<ForwardedCall, WireError> {
    let peer::MemberCall { sequence, timeout_ms, change } = call;
    let call = match change.ok_or(WireError::Variant("a change of members"))? {
        Change::Add(address) => MemberCall::Add(MemberAddress {
            node_id: NodeId(address.node_id),
            peer_address: address.peer_address,
            client_address: address.client_address,
            replaces: (address.replaces > 0).then_some(NodeId(address.replaces)),
        }),
        Change::Remove(id) => MemberCall::Remove(NodeId(id)),
        Change::Promote(id) => MemberCall::Promote(NodeId(id)),
    };
    Ok(ForwardedCall { sequence, timeout_ms, call })
}

pub(super) fn reply_into_wire(reply: ForwardReply) -> peer::ForwardReply {
    let result = match reply.result {
        Ok(answer) => peer::forward_reply::Result::Answer(encode_result(&Ok(answer))),
        Err(failure) => peer::forward_reply::Result::Failure(failure_into_wire(&failure)),
    };
    peer::ForwardReply { sequence: reply.sequence, result: Some(result) }
}

pub(super) fn reply_from_wire(reply: peer::ForwardReply) -> Result<ForwardReply, WireError> {
    let result = match reply.result.ok_or(WireError::Variant("the result of a command"))? {
        peer::forward_reply::Result::Answer(bytes) => {
            Ok(decode_result(bytes)?.map_err(|_| WireError::Kind("an answer"))?)
        }
        peer::forward_reply::Result::Failure(failure) => Err(failure_from_wire(failure)?),
    };
    Ok(ForwardReply { sequence: reply.sequence, result })
}

fn failure_into_wire(failure: &Failure) -> peer::ForwardFailure {
    let outcome = match failure.outcome {
        Outcome::NotApplied => WireOutcome::NotApplied,
        Outcome::Unknown => WireOutcome::Unknown,
    };
    peer::ForwardFailure {
        outcome: outcome.into(),
        leader: failure.leader.map(|leader| leader.0),
        reason: Some(reason_into_wire(failure.reason)),
    }
}

fn failure_from_wire(failure: peer::ForwardFailure) -> Result<Failure, WireError> {
    let outcome = match failure.outcome {
        EnumValue::Known(WireOutcome::NOT_APPLIED) => Outcome::NotApplied,
        EnumValue::Known(WireOutcome::UNKNOWN) => Outcome::Unknown,
        _ => return Err(WireError::Variant("the outcome of a failure")),
    };
    let reason = failure.reason.ok_or(WireError::Variant("the reason of a failure"))?;
    Ok(Failure {
        reason: reason_from_wire(reason)?,
        outcome,
        leader: failure.leader.map(|leader| node("the leader's id", leader)).transpose()?,
    })
}

fn reason_into_wire(reason: Reason) -> Wire {
    match reason {
        Reason::NoLeader => Wire::NoLeader(peer::Nothing {}),
        Reason::NoQuorum { connected, voters, needed } => Wire::NoQuorum(peer::NoQuorum {
            connected: connected as u64,
            voters: voters as u64,
            needed: needed as u64,
        }),
        Reason::LeadershipLost => Wire::LeadershipLost(peer::Nothing {}),
        Reason::Overloaded { limit } => Wire::Overloaded(limit),
        // Feature level 22 has no fields for these two, and says them with zeros.
        Reason::Held => Wire::Overloaded(0),
        Reason::IndexFull => Wire::DiskFull(peer::DiskFull::default()),
        Reason::TooLarge { limit } => Wire::TooLarge(limit),
        Reason::Deadline => Wire::Deadline(peer::Nothing {}),
        Reason::Behind { applied } => Wire::Behind(applied.0),
        Reason::StateLost | Reason::Stalled(_) | Reason::Lags | Reason::Conflict(_) => {
            Wire::StateLost(peer::Nothing {})
        }
        Reason::Quarantined => Wire::Quarantined(peer::Nothing {}),
        Reason::StatesDiffer => Wire::StatesDiffer(peer::Nothing {}),
        Reason::DiskFull { free_bytes, reserve_bytes } => {
            Wire::DiskFull(peer::DiskFull { free_bytes, reserve_bytes })
        }
        Reason::New => unreachable!("only reads fail with this reason, and they are not forwarded"),
        Reason::Members(ChangeRefusal::InvalidMembership) => Wire::InvalidMembership(peer::Nothing {}),
        Reason::Members(ChangeRefusal::NothingToChange) => Wire::NothingToChange(peer::Nothing {}),
        Reason::Members(ChangeRefusal::Busy) => Wire::ChangeInProgress(peer::Nothing {}),
        Reason::Members(ChangeRefusal::NotCaughtUp { id }) => Wire::NotCaughtUp(id.0),
        Reason::Members(ChangeRefusal::NoQuorum { available, voters }) => {
            Wire::TooFewVoters(peer::TooFewVoters { available: available as u64, voters: voters as u64 })
        }
        Reason::MemberRemoved { id } => Wire::MemberRemoved(id.0),
        Reason::VotesAlready { id } => Wire::VotesAlready(id.0),
        Reason::NotAMember { id } => Wire::NotAMember(id.0),
        Reason::ShuttingDown => Wire::ShuttingDown(peer::Nothing {}),
        Reason::Unsupported => Wire::Unsupported(peer::Nothing {}),
        Reason::Refused(refusal) => Wire::Refused(encode_result(&Err(refusal))),
    }
}

fn reason_from_wire(reason: Wire) -> Result<Reason, WireError> {
    Ok(match reason {
        Wire::NoLeader(_) => Reason::NoLeader,
        Wire::NoQuorum(numbers) => Reason::NoQuorum {
            connected: count(numbers.connected)?,
            voters: count(numbers.voters)?,
            needed: count(numbers.needed)?,
        },
        Wire::LeadershipLost(_) => Reason::LeadershipLost,
        Wire::Overloaded(0) => Reason::Held,
        Wire::DiskFull(peer::DiskFull { free_bytes: 0, reserve_bytes: 0 }) => Reason::IndexFull,
        Wire::Overloaded(limit) => Reason::Overloaded { limit },
        Wire::TooLarge(limit) => Reason::TooLarge { limit },
        Wire::Deadline(_) => Reason::Deadline,
        Wire::Behind(applied) => Reason::Behind { applied: index("an applied index", applied)? },
        Wire::DiskFull(peer::DiskFull { free_bytes, reserve_bytes }) => {
            Reason::DiskFull { free_bytes, reserve_bytes }
        }
        Wire::StateLost(_) => Reason::StateLost,
        Wire::Quarantined(_) => Reason::Quarantined,
        Wire::StatesDiffer(_) => Reason::StatesDiffer,
        Wire::ShuttingDown(_) => Reason::ShuttingDown,
        Wire::Unsupported(_) => Reason::Unsupported,
        Wire::InvalidMembership(_) => Reason::Members(ChangeRefusal::InvalidMembership),
        Wire::NothingToChange(_) => Reason::Members(ChangeRefusal::NothingToChange),
        Wire::ChangeInProgress(_) => Reason::Members(ChangeRefusal::Busy),
        Wire::NotCaughtUp(id) => Reason::Members(ChangeRefusal::NotCaughtUp { id: NodeId(id) }),
        Wire::TooFewVoters(peer::TooFewVoters { available, voters }) => {
            Reason::Members(ChangeRefusal::NoQuorum { available: count(available)?, voters: count(voters)? })
        }
        Wire::MemberRemoved(id) => Reason::MemberRemoved { id: NodeId(id) },
        Wire::VotesAlready(id) => Reason::VotesAlready { id: NodeId(id) },
        Wire::NotAMember(id) => Reason::NotAMember { id: NodeId(id) },
        Wire::Refused(bytes) => match decode_result(bytes)? {
            Err(refusal) => Reason::Refused(refusal),
            Ok(_) => return Err(WireError::Kind("a refusal")),
        },
    })
}

fn count(value: u64) -> Result<usize, WireError> {
    usize::try_from(value).map_err(|_| WireError::Number { what: "a number of servers", value })
}
