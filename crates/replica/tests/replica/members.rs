//! Adding and removing members, changing their addresses, and refusing servers.

use crate::common::{Cluster, Completion, ELECTION_TICKS, TICK_MS, connected, member, member_address};
use raftmap_raft::{ChangeRefusal, Ctx, Membership, NodeId};
use raftmap_replica::{Event, MemberCall, Reason, RequestKind, StopKind};
use raftmap_state::{Answer, LEVEL, Member, MemberAddress};

fn others(cluster: &Cluster, leader: u64) -> Vec<u64> {
    cluster.nodes.keys().copied().filter(|id| *id != leader).collect()
}

fn add(cluster: &mut Cluster, at: u64, member_address: MemberAddress) -> Ctx {
    cluster.request(at, 10_000, RequestKind::AddMember(member_address))
}

fn remove(cluster: &mut Cluster, at: u64, id: u64) -> Ctx {
    cluster.request(at, 10_000, RequestKind::RemoveMember(NodeId(id)))
}

#[test]
fn members_are_recorded_and_a_wiped_one_is_refused() {
    let mut cluster = Cluster::new(3);
    let leader = cluster.elect();
    cluster.until("all are recorded", |cluster| {
        cluster.nodes.values().all(|server| server.worker.view().members.len() == 3)
    });
    let wiped = others(&cluster, leader)[0];
    for id in others(&cluster, wiped) {
        cluster.event(id, connected(Member { incarnation: 1, ..member(wiped) }));
        cluster.settle();
        let refused = &cluster.nodes[&id].refused;
        assert_eq!(refused.len(), 1);
        assert!(
            refused[0].0 == NodeId(wiped) && refused[0].1.contains("another data directory"),
            "{refused:?}"
        );
    }
    let foreign = Member { founding_hash: 8, ..member(wiped) };
    cluster.event(leader, connected(foreign));
    cluster.settle();
    assert!(
        cluster.nodes[&leader].refused[1].1.contains("initial members"),
        "{:?}",
        cluster.nodes[&leader].refused
    );
}

#[test]
fn a_removal_ends_once_the_server_is_no_longer_a_member() {
    let mut cluster = Cluster::new(3);
    let leader = cluster.elect();
    let [other, removed]: [u64; 2] =
        (1..=3).filter(|id| *id != leader).collect::<Vec<_>>().try_into().unwrap();
    let elsewhere = cluster.request(other, 10_000, RequestKind::RemoveMember(NodeId(removed)));
    let foreign = cluster.request(leader, 10_000, RequestKind::RemoveMember(NodeId(9)));
    let changed = cluster.request(leader, 10_000, RequestKind::RemoveMember(NodeId(removed)));
    cluster.settle();
    assert_eq!(cluster.failure_of(elsewhere).reason, Reason::NoLeader);
    assert_eq!(cluster.failure_of(foreign).reason, Reason::NotAMember { id: NodeId(9) });
    assert_eq!(*cluster.completion_of(changed), Completion::Answered(Answer::Done));
    for id in [leader, other, removed] {
        let status = cluster.nodes[&id].replica.status();
        assert_eq!(status.membership.voters.len(), 2, "server {id}: {:?}", status.membership);
        let membership = cluster.nodes[&id].worker.machine().membership();
        assert!(membership.is_some_and(|(_, membership)| !membership.is_joint()), "server {id}");
    }
    let stopped = cluster.nodes[&removed].stopped.clone().expect("a removed server exits with a reason");
    assert!(stopped.contains("was removed"), "{stopped}");
    assert_eq!(cluster.nodes[&removed].stop_kind, Some(StopKind::Removed));
    let again = cluster.request(leader, 10_000, RequestKind::AddMember(member_address(removed, None)));
    cluster.settle();
    assert_eq!(cluster.failure_of(again).reason, Reason::MemberRemoved { id: NodeId(removed) });
}

#[test]
fn a_repeated_removal_is_not_called_unknown_while_the_leader_applies_the_first() {
    let mut cluster = Cluster::new(3);
    let leader = cluster.elect();
    let removed = others(&cluster, leader)[0];
    cluster.nodes.get_mut(&leader).unwrap().slow_state = true;
    remove(&mut cluster, leader, removed);
    cluster.settle();
    let early = remove(&mut cluster, leader, removed);
    cluster.settle();
    assert_eq!(cluster.failure_of(early).reason, Reason::Members(ChangeRefusal::Busy));

    let server = cluster.nodes.get_mut(&leader).unwrap();
    server.slow_state = false;
    server.finish_apply();
    cluster.settle();
    let late = remove(&mut cluster, leader, removed);
    cluster.settle();
    assert_eq!(*cluster.completion_of(late), Completion::Answered(Answer::Done));
}

#[test]
fn a_new_server_is_a_learner_until_it_has_caught_up_and_replaces_another() {
    let mut cluster = Cluster::new(3);
    let leader = cluster.elect();
    let removed = (1..=3).find(|id| *id != leader).unwrap();
    let unknown = cluster.request(leader, 10_000, RequestKind::AddMember(member_address(4, Some(9))));
    let added = cluster.request(leader, 10_000, RequestKind::AddMember(member_address(4, Some(removed))));
    cluster.settle();
    assert_eq!(cluster.failure_of(unknown).reason, Reason::NotAMember { id: NodeId(9) });
    assert_eq!(*cluster.completion_of(added), Completion::Answered(Answer::Done));
    let membership = |cluster: &Cluster| cluster.nodes[&leader].replica.status().membership;
    assert_eq!(membership(&cluster).learners, [NodeId(4)].into(), "server 4 has not started yet");

    cluster.join(4);
    cluster.until("server 4 is a voter", |cluster| membership(cluster).is_voter(NodeId(4)));
    cluster.settle();
    let voters = (1..=4).filter(|id| *id != removed).map(NodeId).collect();
    assert_eq!(membership(&cluster), Membership { voters, ..Membership::default() });
    assert!(cluster.nodes[&removed].stopped.is_some(), "the replaced server exits");
    assert_eq!(cluster.nodes[&4].member_addresses, [member_address(4, Some(removed))]);
    let known = cluster.nodes[&4].worker.view();
    assert!(known.members.iter().any(|member| member.node_id == NodeId(4)), "{:?}", known.members);
}

#[test]
fn adding_a_member_again_only_changes_its_addresses() {
    let mut cluster = Cluster::new(3);
    let leader = cluster.elect();
    let before = cluster.nodes[&leader].replica.status().membership;
    let moved = cluster.request(leader, 10_000, RequestKind::AddMember(member_address(2, None)));
    cluster.settle();
    assert_eq!(*cluster.completion_of(moved), Completion::Answered(Answer::Done));
    for (id, node) in &cluster.nodes {
        assert_eq!(node.worker.view().member_addresses, [member_address(2, None)], "server {id}");
        assert_eq!(node.replica.status().membership, before, "server {id}");
    }
}

#[test]
fn messages_of_a_refused_server_are_ignored() {
    let mut cluster = Cluster::new(3);
    let leader = cluster.elect();
    let [wiped, offline]: [u64; 2] = others(&cluster, leader).try_into().unwrap();
    cluster.until("all are recorded", |cluster| {
        cluster.nodes.values().all(|server| server.worker.view().members.len() == 3)
    });
    cluster.isolate(offline);
    cluster.event(leader, connected(Member { incarnation: 1, ..member(wiped) }));
    let put = cluster.put(leader, "a", "1");
    cluster.settle();
    assert!(!cluster.ended.contains_key(&put), "a refused server does not count for a quorum");
    cluster.connect(leader, wiped);
    cluster.until("the write is complete", |cluster| cluster.ended.contains_key(&put));
    assert!(matches!(cluster.completion_of(put), Completion::Answered(_)));
}

/// The same IDs in another cluster are other servers, which were never removed here.
#[test]
fn a_server_of_another_cluster_is_refused_for_that_reason_first() {
    let mut cluster = Cluster::new(3);
    let leader = cluster.elect();
    let removed = others(&cluster, leader)[0];
    remove(&mut cluster, leader, removed);
    cluster.settle();
    cluster.event(leader, connected(Member { founding_hash: 8, ..member(removed) }));
    cluster.settle();
    let refused = cluster.nodes[&leader].refused.last().unwrap();
    assert!(refused.1.contains("created with other initial members"), "{refused:?}");
}

#[test]
fn a_refused_change_writes_nothing_to_the_log() {
    let mut cluster = Cluster::new(3);
    let leader = cluster.elect();
    for id in others(&cluster, leader) {
        cluster.event(leader, Event::PeerLost(NodeId(id)));
    }
    let before = cluster.nodes[&leader].replica.status().raft.last;
    let added = add(&mut cluster, leader, member_address(4, None));
    cluster.settle();
    let refusal = ChangeRefusal::NoQuorum { available: 1, voters: 3 };
    assert_eq!(cluster.failure_of(added).reason, Reason::Members(refusal));
    assert_eq!(cluster.nodes[&leader].replica.status().raft.last, before);
}

#[test]
fn a_voter_cannot_replace_another_but_may_repeat_its_request() {
    let mut cluster = Cluster::new(3);
    let leader = cluster.elect();
    let [one, other]: [u64; 2] = others(&cluster, leader).try_into().unwrap();
    let late = add(&mut cluster, leader, member_address(one, Some(other)));
    cluster.settle();
    assert_eq!(cluster.failure_of(late).reason, Reason::VotesAlready { id: NodeId(one) });

    add(&mut cluster, leader, member_address(4, Some(other)));
    cluster.join(4);
    cluster.until("the replaced server exits", |cluster| cluster.nodes[&other].stopped.is_some());
    let again = add(&mut cluster, leader, member_address(4, Some(other)));
    cluster.settle();
    assert_eq!(*cluster.completion_of(again), Completion::Answered(Answer::Done));
}

/// A request to change the addresses may omit the server to replace, which the cluster still remembers.
#[test]
fn a_learner_with_new_addresses_still_replaces_its_voter() {
    let mut cluster = Cluster::new(3);
    let leader = cluster.elect();
    let removed = others(&cluster, leader)[0];
    add(&mut cluster, leader, member_address(4, Some(removed)));
    cluster.settle();
    add(&mut cluster, leader, member_address(4, None));
    cluster.join(4);
    cluster.until("the replaced server exits", |cluster| cluster.nodes[&removed].stopped.is_some());
    assert!(cluster.nodes[&leader].replica.status().membership.is_voter(NodeId(4)));
}

/// Even if the log is short: a server that has written nothing to disk has not caught up.
#[test]
fn a_learner_becomes_a_voter_only_after_its_first_write() {
    let mut cluster = Cluster::new(3);
    let leader = cluster.elect();
    add(&mut cluster, leader, member_address(4, None));
    cluster.join(4);
    cluster.nodes.get_mut(&4).unwrap().slow_disk = true;
    cluster.pass(2_000);
    let membership = |cluster: &Cluster| cluster.nodes[&leader].replica.status().membership;
    assert_eq!(membership(&cluster).learners, [NodeId(4)].into());
    cluster.nodes.get_mut(&4).unwrap().slow_disk = false;
    cluster.sync(4);
    cluster.until("server 4 is a voter", |cluster| membership(cluster).is_voter(NodeId(4)));
}

/// Dissertation, section 4.2.2; scenario 35.
#[test]
fn a_removed_leader_transfers_leadership_before_it_exits() {
    let mut cluster = Cluster::new(3);
    let leader = cluster.elect();
    let removed_ms = cluster.now.monotonic_ms;
    remove(&mut cluster, leader, leader);
    cluster.until("the removed leader exits", |cluster| cluster.nodes[&leader].stopped.is_some());
    let successor = cluster.leader().unwrap();
    assert_ne!(successor, leader, "another server leads by then");
    let election_ms = u64::from(ELECTION_TICKS) * TICK_MS;
    assert!(cluster.now.monotonic_ms - removed_ms < election_ms, "no election timeout passed");
    let put = cluster.put(successor, "a", "1");
    cluster.settle();
    assert!(matches!(cluster.completion_of(put), Completion::Answered(_)));
}

#[test]
fn a_forwarded_change_is_carried_out_once_and_only_by_the_leader() {
    let mut cluster = Cluster::new(3);
    let leader = cluster.elect();
    cluster.until("all have the level", |cluster| {
        cluster.nodes.values().all(|server| server.replica.status().level == LEVEL)
    });
    let (follower, third) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let add = |address| RequestKind::Members(MemberCall::Add(address));
    let before = cluster.nodes[&leader].log.len();

    let invalid = MemberAddress { peer_address: String::new(), ..member_address(4, None) };
    let invalid = cluster.request(follower, 60_000, add(invalid));
    cluster.settle();
    assert_eq!(cluster.failure_of(invalid).reason, Reason::Unsupported);

    let moved = MemberAddress { peer_address: "moved:1".into(), ..member_address(third, None) };
    let moved = cluster.request(follower, 60_000, add(moved));
    let (from, _, batch) = cluster.sent_by(follower).pop_front().unwrap();
    for to in [third, leader, leader] {
        cluster.event(to, Event::Peer { from, batch: batch.clone() });
    }
    cluster.settle();
    assert!(matches!(cluster.completion_of(moved), Completion::Answered(_)));
    assert_eq!(cluster.nodes[&leader].log.len(), before + 1);
}
