//! A new cluster forms once, with all its initial members. Servers with empty disks never form a majority against the
//! one with the data.

use raftmap_raft::{LogIndex, NodeId};
use raftmap_replica::{Event, Joined, Notice, Reason, RequestKind, StopKind};
use raftmap_state::{Answer, LEVEL, SessionId};

use crate::common::{Cluster, Completion, Server, member_address};

/// Longer than any automatic step takes.
const LONG_MS: u64 = 10_000;

/// Random session IDs are greater than this.
const RANDOM_IDS_FROM: u64 = 1 << 63;

fn connect_to_all(cluster: &mut Cluster, id: u64) {
    for other in cluster.nodes.keys().copied().filter(|other| *other != id).collect::<Vec<_>>() {
        cluster.connect_both_ways(id, other);
    }
}

/// Three new servers that have formed a cluster.
fn formed() -> Cluster {
    let mut cluster = Cluster::unconnected(3);
    connect_to_all(&mut cluster, 1);
    cluster.connect_both_ways(2, 3);
    cluster.settle();
    cluster
}

fn stop_server(cluster: &mut Cluster, id: u64) {
    cluster.nodes.remove(&id);
    for other in cluster.nodes.keys().copied().collect::<Vec<_>>() {
        cluster.event(other, Event::PeerLost(NodeId(id)));
    }
}

#[test]
fn the_first_formation_needs_all_three_servers() {
    let mut cluster = Cluster::unconnected(3);
    cluster.connect_both_ways(1, 2);
    cluster.pass(LONG_MS);
    assert_eq!(cluster.leader(), None, "the third one may have data");
    let formation_wait = cluster.nodes[&1].replica.status().formation_wait.unwrap();
    assert_eq!(formation_wait.missing, [NodeId(3)]);
    let stale = cluster.read_with(1, "a", false, LogIndex(0));
    cluster.settle();
    assert_eq!(cluster.failure_of(stale).reason, Reason::New, "a new server must not report a missing key");

    cluster.connect_both_ways(1, 3);
    cluster.pass(LONG_MS);
    assert_eq!(cluster.leader(), None, "servers 2 and 3 do not see each other");
    cluster.connect_both_ways(2, 3);
    let leader = cluster.elect();
    assert!(cluster.nodes.values().all(|server| server.notices.contains(&Notice::Joined(Joined::Formed))));
    stop_server(&mut cluster, leader);
    cluster.elect();
}

#[test]
fn servers_that_lose_their_disks_exit_and_never_form_a_majority() {
    let mut cluster = formed();
    let leader = cluster.elect();
    let put = cluster.put(leader, "a", "1");
    cluster.settle();
    assert!(matches!(cluster.completion_of(put), Completion::Answered(_)));
    cluster.pass(LONG_MS);
    for wiped in [1, 2] {
        cluster.start_empty(wiped, 3, 1);
        connect_to_all(&mut cluster, wiped);
        cluster.pass(LONG_MS);
        let server = &cluster.nodes[&wiped];
        let reason = server.stopped.as_ref().expect("it exits");
        assert!(reason.contains("another data directory"), "{reason}");
        assert_eq!(server.stop_kind, Some(StopKind::DataLost { unused_id: NodeId(4) }));
        assert_eq!(server.log, []);
    }
    assert_eq!(cluster.leader(), None);
    assert_eq!(cluster.nodes[&3].stopped, None);
}

/// The members are not recorded yet, and one of them does not even know that the cluster formed.
#[test]
fn a_disk_lost_right_after_the_formation_does_not_count_as_new() {
    let mut cluster = Cluster::unconnected(3);
    connect_to_all(&mut cluster, 1);
    cluster.connect_both_ways(2, 3);
    // Server 3's view reaches the others, but it receives nothing any more.
    for (from, to, batch) in cluster.sent_by(3) {
        cluster.event(to.0, Event::Peer { from, batch });
    }
    cluster.settle_without(3);
    assert!(cluster.nodes[&1].founders.is_some() && cluster.nodes[&2].founders.is_some());
    assert_eq!(cluster.nodes[&3].founders, None);
    cluster.start_empty(2, 3, 1);
    cluster.connect_both_ways(1, 2);
    cluster.settle_without(3);
    assert!(cluster.nodes[&2].stopped.is_some());
    stop_server(&mut cluster, 2);
    // The two remaining servers elect a leader.
    cluster.elect();
    assert!(cluster.nodes[&3].founders.is_some());
}

/// An older version formed the cluster, or the server with the data does not know the initial members' data
/// directories.
#[test]
fn new_servers_wait_for_a_leader_while_one_has_data() {
    let mut cluster = Cluster::new(3);
    cluster.elect();
    for wiped in [1, 2] {
        cluster.start_empty(wiped, 3, 1);
    }
    cluster.nodes.get_mut(&3).unwrap().restart_without_state();
    connect_to_all(&mut cluster, 3);
    cluster.connect_both_ways(1, 2);
    cluster.pass(LONG_MS);
    assert_eq!(cluster.leader(), None);
    let formation_wait = cluster.nodes[&1].replica.status().formation_wait.unwrap();
    assert_eq!((formation_wait.missing, formation_wait.joined), (vec![], vec![NodeId(3)]));
}

#[test]
fn a_server_that_starts_later_is_accepted_by_a_leader() {
    let mut cluster = Cluster::new(3);
    stop_server(&mut cluster, 3);
    cluster.elect();
    cluster.start_empty(3, 3, 0);
    connect_to_all(&mut cluster, 3);
    cluster.until("server 3 is repaired", |cluster| !cluster.nodes[&3].replica.status().raft.damaged);
    assert_eq!(cluster.nodes[&3].replica.status().formation_wait, None);
    assert!(cluster.nodes[&3].notices.contains(&Notice::Joined(Joined::Accepted)));
}

/// It restarted with an empty disk as the only initial member, so it could not ask another server.
#[test]
fn a_server_that_formed_a_new_cluster_alone_exits_once_refused() {
    let mut cluster = Cluster::new(1);
    cluster.elect();
    cluster.request(1, LONG_MS, RequestKind::AddMember(member_address(2, None)));
    cluster.settle();
    cluster.join(2);
    cluster.until("server 2 is a voter", |cluster| {
        cluster.nodes[&1].replica.status().membership.is_voter(NodeId(2))
    });
    cluster.settle();
    cluster.start_empty(1, 1, 1);
    cluster
        .until("server 1 elects itself", |cluster| cluster.nodes[&1].replica.status().raft.leader.is_some());
    assert_eq!(cluster.nodes[&1].stopped, None);
    cluster.connect_both_ways(1, 2);
    cluster.settle();
    assert_eq!(cluster.nodes[&1].stop_kind, Some(StopKind::DataLost { unused_id: NodeId(3) }));
    assert_eq!(cluster.nodes[&2].stopped, None);
}

/// Each claims that the other one lost its data. Neither exits, since only an operator can decide which cluster to
/// keep.
#[test]
fn servers_of_two_formations_refuse_each_other_and_continue() {
    let mut cluster = formed();
    cluster.elect();
    let old = cluster.nodes.remove(&3).unwrap();
    for id in 1..=3 {
        cluster.start_empty(id, 3, 1);
    }
    connect_to_all(&mut cluster, 1);
    cluster.connect_both_ways(2, 3);
    cluster.elect();
    stop_server(&mut cluster, 3);
    cluster.nodes.insert(3, old);
    connect_to_all(&mut cluster, 3);
    cluster.pass(LONG_MS);
    assert!(cluster.nodes.values().all(|server| server.stopped.is_none()));
    let is_dispute = |notice: &Notice| matches!(notice, Notice::DataLossDisputed { .. });
    assert!(cluster.nodes.values().all(|server| server.notices.iter().any(is_dispute)));
}

/// The first requests wait for the feature level. With a lower one they would get other session IDs.
#[test]
fn a_new_cluster_starts_at_the_level_of_its_initial_members() {
    let mut cluster = formed();
    let [first, other] = [1, 2]
        .map(|id| cluster.request(id, LONG_MS, RequestKind::OpenSession(SessionId(RANDOM_IDS_FROM + id))));
    cluster.until("a leader", |cluster| cluster.nodes.values().any(|server| server.replica.leads()));
    let leads = |server: &Server| server.replica.leads();
    let leader = cluster.nodes.iter().find(|(_, server)| leads(server)).map(|(id, _)| *id).unwrap();
    // The levels of the others are already known.
    stop_server(&mut cluster, if leader == 3 { 2 } else { 3 });
    cluster.until("the level to rise", |cluster| {
        let below = |server: &Server| server.replica.status().level < LEVEL;
        assert!(cluster.nodes.values().all(|server| !below(server) || !server.replica.is_ready()));
        !cluster.nodes.values().any(below)
    });
    cluster.pass(LONG_MS);
    for opened in [first, other].into_iter().filter(|ctx| cluster.ended.contains_key(ctx)) {
        let Completion::Answered(Answer::SessionOpened(session)) = cluster.completion_of(opened) else {
            panic!("{:?}", cluster.completion_of(opened))
        };
        assert!(session.session_id.0 > RANDOM_IDS_FROM, "the session ID must be random");
    }
    assert!(cluster.nodes.values().all(|server| server.replica.is_ready()));
}
