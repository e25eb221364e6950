//! Feature levels: a level is raised once all members support it, and no server receives entries that it does not
//! support.

use crate::common::{Cluster, Completion, member, member_address};
use bytes::Bytes;
use raftmap_raft::{NodeId, Payload};
use raftmap_replica::{
    Event, Forward, ForwardReply, Notice, PeerBatch, PeerMessage, Reason, ReplicaConfig, RequestKind,
};
use raftmap_state::{
    AddEntry, Answer, Body, Command, LEVEL, LEVEL_FIRST, LEVEL_MIN, MapName, Operation, SessionId, Txn,
    Write, WriteRequest,
};

/// Longer than any automatic step takes.
const LONG_MS: u64 = 10_000;

/// Three servers whose versions support these levels, and all lower ones.
fn cluster(levels: [u8; 3]) -> Cluster {
    Cluster::with(3, |config| {
        let position = usize::try_from(config.raft.id.0).unwrap() - 1;
        ReplicaConfig { level: levels[position], level_min: LEVEL_FIRST, ..config }
    })
}

fn levels(cluster: &Cluster) -> Vec<u8> {
    cluster.nodes.values().map(|server| server.replica.status().level).collect()
}

/// The number of raises in a server's log.
fn raises(cluster: &Cluster, id: u64) -> usize {
    let raises = |payload: &Payload| match payload {
        Payload::Command(bytes) => Command::level_of(bytes) > LEVEL_FIRST,
        _ => false,
    };
    cluster.nodes[&id].log.iter().filter(|entry| raises(&entry.payload)).count()
}

fn raised(cluster: &Cluster) -> bool {
    levels(cluster).iter().all(|level| *level == LEVEL)
}

fn elect_one_of(cluster: &mut Cluster, level: u8, levels: [u8; 3]) -> u64 {
    let mut leader = cluster.elect();
    while levels[usize::try_from(leader).unwrap() - 1] != level {
        let to = (1..=3u64).find(|id| levels[usize::try_from(*id).unwrap() - 1] == level).map(NodeId);
        cluster.event(leader, Event::TransferLeadership { to });
        cluster.pass(1_000);
        leader = cluster.elect();
    }
    leader
}

#[test]
fn the_level_rises_once_all_members_support_a_higher_one() {
    let mut cluster = cluster([LEVEL; 3]);
    cluster.elect();
    cluster.until("the level to rise", raised);
    cluster.pass(LONG_MS);
    for (id, server) in &cluster.nodes {
        assert_eq!(raises(&cluster, *id), 1, "server {id}");
        let is_raise = |notice: &&Notice| **notice == Notice::LevelRaised { level: LEVEL };
        assert_eq!(server.notices.iter().filter(is_raise).count(), 1, "server {id}");
        assert_eq!((&server.stopped, &server.refused), (&None, &vec![]), "server {id}");
    }
}

#[test]
fn a_single_server_raises_the_level() {
    let mut cluster = Cluster::new(1);
    cluster.elect();
    cluster.until("the level to rise", raised);
}

#[test]
fn one_old_version_holds_back_the_level_until_it_is_upgraded() {
    for old in 1..=3u64 {
        let mut supported = [LEVEL; 3];
        supported[usize::try_from(old).unwrap() - 1] = LEVEL_FIRST;
        let mut cluster = cluster(supported);
        let leader = elect_one_of(&mut cluster, LEVEL, supported);
        let write = cluster.put(leader, "a", "1");
        cluster.pass(LONG_MS);
        assert!(
            matches!(cluster.completion_of(write), Completion::Answered(_)),
            "a cluster of mixed versions serves writes"
        );
        assert_eq!(levels(&cluster), [LEVEL_FIRST; 3]);
        assert!((1..=3).all(|id| raises(&cluster, id) == 0));

        cluster.restart_with(old, LEVEL);
        cluster.until("the level to rise", raised);
        assert!(cluster.nodes.values().all(|server| server.refused.is_empty() && server.stopped.is_none()));
    }
}

/// A leader with an old version does not know feature levels. The next leader raises the level.
#[test]
fn the_leader_may_be_upgraded_last() {
    let supported = [LEVEL, LEVEL, LEVEL_FIRST];
    let mut cluster = cluster(supported);
    let leader = elect_one_of(&mut cluster, LEVEL_FIRST, supported);
    cluster.pass(LONG_MS);
    assert_eq!(levels(&cluster), [LEVEL_FIRST; 3]);
    cluster.restart_with(leader, LEVEL);
    cluster.until("the level to rise", raised);
}

#[test]
fn an_unreachable_member_holds_back_the_level() {
    let mut cluster = cluster([LEVEL; 3]);
    for id in [1, 2] {
        cluster.event(id, Event::PeerLost(NodeId(3)));
    }
    cluster.isolate(3);
    cluster.elect();
    cluster.pass(LONG_MS);
    assert_eq!(levels(&cluster)[..2], [LEVEL_FIRST; 2], "the level of the third server is unknown");
    cluster.cut.clear();
    for id in [1, 2] {
        cluster.connect(id, 3);
    }
    cluster.until("the level to rise", raised);
}

/// A cluster with data of the first level, in which these servers have restarted with today's version.
fn old_cluster_with_upgraded(ids: &[u64]) -> Cluster {
    let mut cluster = cluster([LEVEL_FIRST; 3]);
    let leader = cluster.elect();
    cluster.put(leader, "old", "1");
    cluster.pass(1_000);
    for id in ids {
        cluster.server(*id).config.level_min = LEVEL_MIN;
        cluster.restart_with(*id, LEVEL);
    }
    cluster
}

#[test]
fn a_server_below_the_minimum_is_refused_with_the_upgrade_steps() {
    let mut cluster = old_cluster_with_upgraded(&[1]);
    cluster.settle();
    let refused = &cluster.nodes[&1].refused;
    assert_eq!(Vec::from_iter(refused.iter().map(|(id, _)| id.0)), [2, 3]);
    assert!(refused.iter().all(|(_, reason)| reason.contains("stop all servers")), "{refused:?}");
    assert!(!cluster.nodes[&1].replica.is_ready());
}

#[test]
fn a_majority_raises_old_data_to_the_minimum_before_the_first_write() {
    let mut cluster = old_cluster_with_upgraded(&[1, 2]);
    cluster.isolate(3);
    // The first level would give these sessions other IDs.
    let opened =
        [1, 2].map(|id| (id, cluster.request(id, LONG_MS, RequestKind::OpenSession(SessionId::random(id)))));
    cluster.until("the minimum level", |cluster| levels(cluster) == [LEVEL_MIN, LEVEL_MIN, LEVEL_FIRST]);
    cluster.pass(1_000);
    for (id, ctx) in opened {
        let Completion::Answered(Answer::SessionOpened(opened)) = cluster.completion_of(ctx) else {
            panic!("{:?}", cluster.completion_of(ctx))
        };
        assert_eq!(opened.session_id, SessionId::random(id));
    }
}

#[test]
fn a_learner_holds_back_the_level_too() {
    let mut cluster = cluster([LEVEL, LEVEL, LEVEL_FIRST]);
    let leader = elect_one_of(&mut cluster, LEVEL, [LEVEL, LEVEL, LEVEL_FIRST]);
    let added = cluster.request(leader, LONG_MS, RequestKind::AddMember(member_address(4, None)));
    cluster.settle();
    assert_eq!(*cluster.completion_of(added), Completion::Answered(Answer::Done));
    // It is a learner, but has not started yet.
    cluster.restart_with(3, LEVEL);
    cluster.pass(LONG_MS);
    assert_eq!(levels(&cluster), [LEVEL_FIRST; 3]);
    cluster.join_with(4, LEVEL_FIRST);
    cluster.pass(LONG_MS);
    assert_eq!(levels(&cluster), [LEVEL_FIRST; 4]);
    cluster.restart_with(4, LEVEL);
    cluster.until("the level to rise", raised);
}

#[test]
fn old_versions_are_refused_after_a_raise_of_the_level() {
    let mut cluster = cluster([LEVEL; 3]);
    // It is connected while the level is raised, but is not a member.
    for id in 1..=3 {
        cluster.event(id, Event::PeerConnected { member: member(9), level: LEVEL_FIRST });
    }
    let leader = cluster.elect();
    cluster.until("the level to rise", raised);
    let refused = cluster.nodes[&leader].refused.clone();
    let [(NodeId(9), reason)] = &refused[..] else { panic!("{refused:?}") };
    assert!(
        reason.contains(&format!("supports feature level 1, but the cluster uses level {LEVEL}")),
        "{reason}"
    );
    assert!(reason.contains("start a newer version"), "{reason}");
    for id in 1..=3 {
        let old = id % 3 + 1;
        cluster.event(id, Event::PeerConnected { member: member(old), level: LEVEL_FIRST });
        cluster.settle();
        assert_eq!(cluster.nodes[&id].refused.last().unwrap().0, NodeId(old), "by server {id}");
        assert!(!cluster.nodes[&id].replica.status().connected.contains(&NodeId(old)));
    }
}

/// A server returns to the old version when the raise is only in the leader's log.
#[test]
fn a_pending_raise_is_not_sent_to_old_versions() {
    let mut cluster = cluster([LEVEL, LEVEL, LEVEL_FIRST]);
    let leader = elect_one_of(&mut cluster, LEVEL, [LEVEL, LEVEL, LEVEL_FIRST]);
    cluster.pass(1_000);
    let other = 3 - leader;
    // The raise reaches no other server for now.
    cluster.isolate(3);
    cluster.nodes.get_mut(&other).unwrap().slow_disk = true;
    cluster.event(leader, Event::PeerLost(NodeId(3)));
    cluster.event(leader, Event::PeerConnected { member: member(3), level: LEVEL });
    cluster.pass(200);
    assert_eq!((raises(&cluster, leader), raises(&cluster, 3)), (1, 0));
    assert_eq!(cluster.nodes[&leader].replica.status().level, LEVEL_FIRST);

    cluster.event(leader, Event::PeerLost(NodeId(3)));
    // Its messages are delivered before its identity, so its level is not known yet.
    cluster.cut.clear();
    cluster.pass(200);
    assert_eq!(raises(&cluster, 3), 0, "a server with an unknown level receives no raise");
    cluster.connect(leader, 3);
    cluster.pass(200);
    assert_eq!(raises(&cluster, 3), 0);
    let (peer, reason) = cluster.nodes[&leader].refused.last().expect("it is refused").clone();
    assert_eq!(peer, NodeId(3));
    assert!(reason.contains(&format!("the cluster uses level {LEVEL}")), "{reason}");
    cluster.nodes.get_mut(&other).unwrap().slow_disk = false;
    cluster.sync(other);
    cluster.restart_with(3, LEVEL);
    cluster.until("the level to rise", raised);
}

#[test]
fn forwarded_commands_above_the_level_are_refused() {
    let supported = [LEVEL, LEVEL, LEVEL_FIRST];
    let mut cluster = cluster(supported);
    let leader = elect_one_of(&mut cluster, LEVEL, supported);
    let command = Command { stamped_time_ms: None, trace: None, body: Body::RaiseLevel(LEVEL) }.encode();
    let forward =
        PeerMessage::Forward(Forward { sequence: 1 << 60, timeout_ms: LONG_MS, wait_ms: 0, command });
    let mut batch = PeerBatch::default();
    batch.messages.push(forward);
    cluster.event(leader, Event::Peer { from: NodeId(3), batch });
    let now = cluster.now;
    let effects = cluster.nodes.get_mut(&leader).unwrap().replica.take_effects(now);
    let replies: Vec<_> = effects
        .into_iter()
        .filter_map(|effect| match effect {
            raftmap_replica::Effect::Send { batch, .. } => Some(batch.messages),
            _ => None,
        })
        .flatten()
        .filter_map(|message| match message {
            PeerMessage::ForwardReply(ForwardReply { result, .. }) => Some(result),
            _ => None,
        })
        .collect();
    let [Err(failure)] = &replies[..] else { panic!("{replies:?}") };
    assert_eq!(failure.reason, Reason::Unsupported);
    assert_eq!(raises(&cluster, leader), 0);
}

/// Clients of the leader and of a follower cannot write entries that a server does not support.
#[test]
fn new_commands_are_refused_until_all_members_support_them() {
    let supported = [LEVEL, LEVEL, LEVEL_FIRST];
    let mut cluster = cluster(supported);
    let leader = elect_one_of(&mut cluster, LEVEL, supported);
    let add = Operation::Add(AddEntry { key: Bytes::from_static(b"n"), amount: 1 });
    let request = WriteRequest::Txn(Txn { then: vec![add], ..Txn::default() });
    let write = RequestKind::Write(Write {
        map: MapName::default(),
        request,
        session: None,
        answer_bytes_max: 1 << 20,
    });
    for id in [leader, 3 - leader] {
        let ctx = cluster.request(id, 10_000, write.clone());
        cluster.pass(1_000);
        let Completion::Failed(failure) = cluster.completion_of(ctx) else {
            panic!("server {id} accepts it")
        };
        assert_eq!(failure.reason, Reason::Unsupported);
    }
    cluster.restart_with(3, LEVEL);
    cluster.until("the level to rise", raised);
    let ctx = cluster.request(leader, 10_000, write);
    cluster.pass(1_000);
    assert!(matches!(cluster.completion_of(ctx), Completion::Answered(_)));
}
