use buffa::Message as _;
use data_encoding::HEXLOWER;
use raftmap_proto::live::peer;
use raftmap_raft::{ChangeRefusal, Outcome, Term};
use raftmap_replica::{Failure, Reason as Why};
use raftmap_state::MemberAddress;

use super::super::{add_message, message_from_wire};
use super::*;

const RELEASED_LEVELS: [u8; 4] = [3, 5, 9, 13];

/// Checks both directions of both forms. `old` is the `PeerMessage` that version 0.2.0 encodes, in hexadecimal.
#[track_caller]
fn check(message: &PeerMessage, old: &str, new: &str) {
    for (level, expected) in RELEASED_LEVELS.map(|level| (level, old)).into_iter().chain([(14, new)]) {
        let mut batch = peer::Batch::default();
        add_message(&mut batch, message.clone(), level);
        let bytes = batch.messages[0].encode_to_vec();
        assert_eq!(HEXLOWER.encode(&bytes), expected.replace(' ', ""), "{message:?} at level {level}");
        let decoded = message_from_wire(peer::PeerMessage::decode_from_slice(&bytes).unwrap());
        assert_eq!(decoded.as_ref(), Ok(message), "level {level}");
    }
}

fn add() -> MemberCall {
    let (peer_address, client_address) = ("a:1".into(), "a:2".into());
    MemberCall::Add(MemberAddress {
        node_id: NodeId(4),
        peer_address,
        client_address,
        replaces: Some(NodeId(2)),
    })
}

#[test]
fn a_subscription_has_both_forms() {
    let subscribe = PeerMessage::Raft(Message { term: Term(5), body: Body::Subscribe });
    check(&subscribe, "0a0f 0805 520b 08ffffffffffffffffff01", "0a04 0805 7200");
}

#[test]
fn the_question_for_room_and_its_reply_have_both_forms() {
    check(&PeerMessage::AskRoom, "1200", "2a00");
    check(&PeerMessage::HasRoom, "1a03 1201 00", "3200");
}

#[test]
fn changes_of_members_have_both_forms() {
    let forwarded =
        |call| PeerMessage::MemberCall(Box::new(ForwardedCall { sequence: 7, timeout_ms: 9, call }));
    check(
        &forwarded(add()),
        "1215 0807 1009 1a0f ff01 010700 04 03613a31 03613a32 02",
        "3a14 0807 1009 1a0e 0804 1203613a31 1a03613a32 2002",
    );
    let [remove, promote] = [MemberCall::Remove(NodeId(4)), MemberCall::Promote(NodeId(4))].map(forwarded);
    check(&remove, "1210 0807 1009 1a0a ff02 0400000000000000", "3a06 0807 1009 2004");
    check(&promote, "1210 0807 1009 1a0a ff03 0400000000000000", "3a06 0807 1009 2804");
}

#[test]
fn refused_changes_of_members_have_both_forms() {
    let refused = |reason| {
        let result = Err(Failure { reason, outcome: Outcome::NotApplied, leader: None });
        PeerMessage::ForwardReply(ForwardReply { sequence: 7, result })
    };
    let id = NodeId(9);
    for (reason, old, new) in [
        (Why::Members(ChangeRefusal::InvalidMembership), "01 00", "8a01 00"),
        (Why::Members(ChangeRefusal::NothingToChange), "02 00", "9201 00"),
        (Why::Members(ChangeRefusal::Busy), "03 00", "9a01 00"),
        (Why::Members(ChangeRefusal::NotCaughtUp { id }), "04 09", "a001 09"),
        (Why::MemberRemoved { id }, "06 09", "b001 09"),
        (Why::VotesAlready { id }, "07 09", "b801 09"),
        (Why::NotAMember { id }, "08 09", "c001 09"),
    ] {
        let old = format!("1a1a 0807 1a16 0801 6a12 ff{old}00000000000000 0000000000000000");
        check(&refused(reason), &old, &format!("1a09 0807 1a05 0801 {new}"));
    }
    check(
        &refused(Why::Members(ChangeRefusal::NoQuorum { available: 1, voters: 3 })),
        "1a1a 0807 1a16 0801 6a12 ff05 0100000000000000 0300000000000000",
        "1a0d 0807 1a09 0801 aa0104 0801 1003",
    );
}

#[test]
fn commands_and_truncated_changes_stay_commands() {
    let calls = [add(), MemberCall::Remove(NodeId(u64::MAX)), MemberCall::Promote(NodeId(7))];
    let truncated = calls.map(encode_call).map(|bytes| bytes.slice(..bytes.len() - 1));
    let time = Command { stamped_time_ms: None, trace: None, body: CommandBody::Time }.encode();
    for command in truncated.into_iter().chain([time, Bytes::new()]) {
        let message = PeerMessage::Forward(Forward { sequence: 1, timeout_ms: 0, wait_ms: 0, command });
        assert_eq!(upgrade(message.clone()), message);
    }
}

#[test]
fn a_truncated_or_unknown_refusal_is_an_error() {
    for (kind, length) in [(1, 15), (9, 16)] {
        let bytes = [vec![MEMBERS, kind], vec![0; length]].concat();
        assert_eq!(
            upgrade_reason(Reason::Refused(bytes.into())),
            Err(WireError::Kind("a refused change of members"))
        );
    }
}
