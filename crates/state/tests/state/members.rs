//! Members in the state machine.

use std::collections::BTreeSet;

use raftmap_raft::{LogIndex, Membership, NodeId, Payload};
use raftmap_state::{Answer, Body, Member, MemberAddress, Refusal};

use crate::common::{Server, member_address, timeless};

#[test]
fn members_are_recorded_once_and_contradictions_are_refused() {
    let mut server = Server::in_memory();
    let member = |id, incarnation, founding_hash| Member { node_id: NodeId(id), incarnation, founding_hash };
    let mut record = |member| server.run(&timeless(Body::RecordMember(member)));
    assert_eq!(record(member(2, 20, 7)), Ok(Answer::Done));
    assert_eq!(record(member(1, 10, 7)), Ok(Answer::Done));
    assert_eq!(record(member(2, 20, 7)), Ok(Answer::Done), "again");
    let refused = |id| Err(Refusal::MemberMismatch { node_id: NodeId(id) });
    assert_eq!(record(member(2, 21, 7)), refused(2), "a wiped disk with a known ID");
    assert_eq!(record(member(2, 20, 8)), refused(2), "other initial members");
    assert_eq!(record(member(3, 30, 8)), refused(3), "a member of another cluster");
    let reader = server.machine.reader();
    assert_eq!(reader.members().unwrap(), [member(1, 10, 7), member(2, 20, 7)]);
}

fn introduce(server: &mut Server<impl raftmap_state::Engine>, member_address: MemberAddress) {
    let answer = server.run(&timeless(Body::IntroduceMember(member_address)));
    assert_eq!(answer, Ok(Answer::Done));
}

#[test]
fn the_latest_addresses_of_a_member_replace_earlier_ones() {
    let mut server = Server::in_memory();
    introduce(&mut server, member_address(4, Some(2)));
    introduce(&mut server, member_address(3, None));
    let moved = MemberAddress { client_address: "b:2".to_owned(), ..member_address(4, None) };
    introduce(&mut server, moved.clone());
    let reader = server.machine.reader();
    assert_eq!(reader.member_addresses().unwrap(), (LogIndex(3), vec![member_address(3, None), moved]));
}

/// The ID of a removed server must not be reused.
#[test]
fn removed_members_are_recorded_but_their_addresses_are_not() {
    let ids = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<BTreeSet<_>>();
    let change = |server: &mut Server<_>, voters: &[u64], outgoing: &[u64], learners: &[u64]| {
        let (voters, voters_outgoing, learners) = (ids(voters), ids(outgoing), ids(learners));
        server.append(Payload::Membership(Box::new(Membership { voters, voters_outgoing, learners })));
        server.catch_up(1);
    };
    let mut server = Server::in_memory();
    introduce(&mut server, member_address(4, Some(2)));
    change(&mut server, &[1, 2, 3], &[], &[4]);
    change(&mut server, &[1, 3, 4], &[1, 2, 3], &[]);
    assert_eq!(server.machine.reader().removed().unwrap(), [], "both sets of voters are current");
    change(&mut server, &[1, 3, 4], &[], &[]);
    assert_eq!(server.machine.reader().removed().unwrap(), [NodeId(2)]);
    assert_eq!(
        server.machine.reader().member_addresses().unwrap(),
        (LogIndex(1), vec![member_address(4, Some(2))])
    );

    change(&mut server, &[1, 3], &[1, 3, 4], &[]);
    change(&mut server, &[1, 3], &[], &[]);
    introduce(&mut server, member_address(4, None));
    assert_eq!(server.machine.reader().removed().unwrap(), [NodeId(2), NodeId(4)]);
    assert_eq!(
        server.machine.reader().member_addresses().unwrap(),
        (LogIndex(0), vec![]),
        "a removed member gets no addresses again"
    );
}
