//! The repair of a server whose state differs from the majority's.

use crate::common::{Cluster, Completion, states_differ};
use bytes::Bytes;
use raftmap_raft::{Base, LogIndex, NodeId, Outcome};
use raftmap_replica::{DigestKind, Event, Notice, PeerBatch, Reason, RequestKind, StateDigest, StateHealth};
use raftmap_state::{Answer, SessionId};

/// A cluster with its leader and its followers.
fn elected(count: u64) -> (Cluster, u64, Vec<u64>) {
    let mut cluster = Cluster::new(count);
    let leader = cluster.elect();
    let followers = cluster.nodes.keys().copied().filter(|id| *id != leader).collect();
    (cluster, leader, followers)
}

fn misapply_next_write(cluster: &mut Cluster, id: u64) {
    cluster.nodes.get_mut(&id).unwrap().misapplies = true;
}

fn value(text: &str) -> Completion {
    Completion::Read(Some(Bytes::copy_from_slice(text.as_bytes())))
}

fn was_quarantined(cluster: &Cluster, id: u64) -> bool {
    cluster.nodes[&id].notices.iter().any(|notice| matches!(notice, Notice::Quarantined { .. }))
}

fn is_replaced(cluster: &Cluster, id: u64) -> bool {
    let status = cluster.nodes[&id].replica.status();
    let notices = &cluster.nodes[&id].notices;
    let reported = notices.iter().any(|notice| matches!(notice, Notice::StateReplaced { .. }));
    reported && !matches!(status.state, StateHealth::Quarantined | StateHealth::Lost)
}

fn digests(cluster: &Cluster) -> Vec<(LogIndex, u128)> {
    let views = cluster.nodes.values().map(|server| server.worker.view());
    views.map(|view| (view.applied, view.digest)).collect()
}

/// A follower applied an entry with another result. It is quarantined, continues to vote, and is repaired
/// automatically.
#[test]
fn a_follower_that_differs_from_the_majority_is_quarantined_and_repaired() {
    let (mut cluster, leader, followers) = elected(3);
    let wrong = followers[0];
    misapply_next_write(&mut cluster, wrong);
    // It gets no snapshot yet.
    cluster.nodes.values_mut().for_each(|server| server.serves.snapshots = false);
    cluster.put(leader, "k", "right");
    cluster.until("it is quarantined", |cluster| was_quarantined(cluster, wrong));
    let status = cluster.nodes[&wrong].replica.status();
    assert_eq!(status.state, StateHealth::Quarantined);
    assert!(!cluster.nodes[&wrong].serves.reads && !cluster.nodes[&wrong].serves.snapshots);
    assert!(!cluster.nodes[&wrong].replica.is_ready() && cluster.nodes[&leader].replica.is_ready());
    assert!(!was_quarantined(&cluster, leader) && !was_quarantined(&cluster, followers[1]));

    // Stale and linearizable reads both fail without effect.
    for linearizable in [true, false] {
        let read = cluster.read_with(wrong, "k", linearizable, LogIndex(0));
        cluster.settle();
        let failure = cluster.failure_of(read);
        assert_eq!((failure.reason, failure.outcome), (Reason::Quarantined, Outcome::NotApplied));
    }
    // Its log counts: without the third server, it is needed for the majority.
    cluster.isolate(followers[1]);
    let put = cluster.put(leader, "k", "later");
    cluster.settle();
    assert!(matches!(cluster.completion_of(put), Completion::Answered(_)));
    let applied = cluster.nodes[&wrong].worker.view().applied;
    assert!(applied < cluster.nodes[&leader].worker.view().applied, "nothing more is applied to it");
    // After a restart, its state would still count as wrong.
    assert!(cluster.nodes[&wrong].bases.last().is_some_and(Base::is_state_invalid));

    cluster.cut.clear();
    cluster.nodes.values_mut().filter(|server| server.stopped.is_none()).for_each(|server| {
        server.serves.snapshots = server.serves.reads;
    });
    cluster.until("it is replaced", |cluster| is_replaced(cluster, wrong));
    assert!(!cluster.nodes[&wrong].bases.last().unwrap().is_state_invalid());
    let read = cluster.read(wrong, "k");
    cluster.pass(200);
    assert_eq!(cluster.completion_of(read), &value("later"));
    assert!(digests(&cluster).iter().all(|each| *each == digests(&cluster)[0]));
}

/// A quarantined leader serves no reads, and transfers leadership before it is repaired.
#[test]
fn a_quarantined_leader_transfers_leadership_and_answers_nothing() {
    let (mut cluster, leader, _) = elected(3);
    misapply_next_write(&mut cluster, leader);
    cluster.put(leader, "k", "right");
    cluster.until("it is quarantined", |cluster| was_quarantined(cluster, leader));
    cluster.until("it is replaced", |cluster| is_replaced(cluster, leader));
    let successor = cluster.elect();
    assert_ne!(successor, leader);
    assert!(cluster.nodes[&leader].sources.iter().all(|from| *from == successor));
    let read = cluster.read(leader, "k");
    cluster.pass(200);
    assert_eq!(cluster.completion_of(read), &value("right"));
}

/// The proposals of a leader that is quarantined may still be applied, but it cannot know their results.
#[test]
fn proposals_of_a_quarantined_leader_have_an_unknown_outcome() {
    let (mut cluster, leader, followers) = elected(3);
    misapply_next_write(&mut cluster, leader);
    cluster.put(leader, "k", "right");
    cluster.settle();
    // It is quarantined while a write and a read are pending.
    let index = cluster.nodes[&leader].worker.view().applied;
    cluster.isolate(leader);
    let (put, read) = (cluster.put(leader, "k", "later"), cluster.read(leader, "k"));
    cluster.settle();
    let digest = cluster.nodes[&followers[0]].worker.view().digest;
    for id in &followers {
        let batch = PeerBatch { applied: index, digest, ..PeerBatch::default() };
        cluster.event(leader, Event::Peer { from: NodeId(*id), batch });
    }
    cluster.settle();
    assert_eq!(cluster.failure_of(put).outcome, Outcome::Unknown);
    assert_eq!(cluster.failure_of(read).outcome, Outcome::NotApplied);
}

/// No majority has the same state, so all requests are refused until one does.
#[test]
fn requests_are_refused_until_a_majority_has_the_same_state() {
    let (mut cluster, leader, followers) = elected(3);
    for id in &followers {
        misapply_next_write(&mut cluster, *id);
    }
    cluster.put(leader, "k", "right");
    cluster.until("all servers report a state mismatch", |cluster| cluster.nodes.values().all(states_differ));
    for id in [leader, followers[0]] {
        let requests = [
            cluster.put(id, "k", "more"),
            cluster.read(id, "k"),
            cluster.read_with(id, "k", false, LogIndex(0)),
            cluster.request(id, 1000, RequestKind::OpenSession(SessionId::random(1))),
        ];
        cluster.settle();
        for request in requests {
            let failure = cluster.failure_of(request);
            assert_eq!((failure.reason, failure.outcome), (Reason::StatesDiffer, Outcome::NotApplied));
        }
    }
    assert!(cluster.nodes.values().all(|server| !server.serves.reads && !server.serves.snapshots));
    assert!(cluster.nodes.keys().all(|id| !was_quarantined(&cluster, *id)));

    // The operator decides that the leader's state is right, and continues with that server alone.
    for follower in followers {
        let removed = cluster.request(leader, 10_000, RequestKind::RemoveMember(NodeId(follower)));
        cluster.until("the server is removed", |cluster| cluster.ended.contains_key(&removed));
        assert_eq!(*cluster.completion_of(removed), Completion::Answered(Answer::Done));
    }
    cluster.until("the state mismatch is resolved", |cluster| !states_differ(&cluster.nodes[&leader]));
    let read = cluster.read(leader, "k");
    cluster.pass(200);
    assert_eq!(cluster.completion_of(read), &value("right"));
}

/// With two servers, it is impossible to determine which state is right.
#[test]
fn two_servers_with_different_states_both_refuse_requests() {
    let (mut cluster, leader, followers) = elected(2);
    misapply_next_write(&mut cluster, followers[0]);
    cluster.put(leader, "k", "right");
    cluster
        .until("both servers report a state mismatch", |cluster| cluster.nodes.values().all(states_differ));
}

/// While the third server is offline, one against one is no majority. When it returns, it decides.
#[test]
fn a_returning_server_breaks_the_tie() {
    let (mut cluster, leader, followers) = elected(3);
    let (wrong, offline) = (followers[0], followers[1]);
    misapply_next_write(&mut cluster, wrong);
    cluster.isolate(offline);
    for id in [leader, wrong] {
        cluster.event(id, Event::PeerLost(NodeId(offline)));
        cluster.event(offline, Event::PeerLost(NodeId(id)));
    }
    cluster.put(leader, "k", "right");
    cluster.until("the two differ", |cluster| {
        [leader, wrong].iter().all(|id| states_differ(&cluster.nodes[id]))
    });
    cluster.cut.clear();
    for id in [leader, wrong] {
        cluster.connect(id, offline);
        cluster.connect(offline, id);
    }
    cluster.until("the wrong one is replaced", |cluster| is_replaced(cluster, wrong));
    assert!(!cluster.nodes.values().any(states_differ));
    assert!(!was_quarantined(&cluster, leader) && !was_quarantined(&cluster, offline));
}

/// Late or repeated digests, and those of other indexes, cause no quarantine.
#[test]
fn only_digests_of_the_same_index_are_compared() {
    let (mut cluster, leader, followers) = elected(3);
    cluster.put(leader, "k", "1");
    cluster.settle();
    let early: Vec<_> = followers.iter().map(|id| cluster.nodes[id].worker.view()).collect();
    for n in 0..10 {
        cluster.put(leader, "k", &n.to_string());
        cluster.settle();
    }
    // Late and repeated digests of the followers, and one of an index that no server has applied.
    for (id, view) in followers.iter().zip(&early) {
        for (applied, digest) in [(view.applied, view.digest), (LogIndex(1 << 40), 1), (LogIndex(1 << 61), 2)]
        {
            let scan = Some(StateDigest { index: applied, digest: 3 });
            let batch = PeerBatch { applied, digest, scan, ..PeerBatch::default() };
            cluster.event(leader, Event::Peer { from: NodeId(*id), batch });
        }
    }
    cluster.pass(1000);
    let server = &cluster.nodes[&leader];
    assert!(
        !server.notices.iter().any(|notice| matches!(notice, Notice::Diverged { .. })),
        "{:?}",
        server.notices
    );
    assert!(server.serves.reads && server.serves.snapshots);
}

/// A disputed state is not copied, because the copy would agree with it.
#[test]
fn a_disputed_state_is_reported_and_not_copied() {
    let (mut cluster, leader, followers) = elected(3);
    cluster.put(leader, "k", "1");
    cluster.settle();
    let view = cluster.nodes[&leader].worker.view();
    let digest_from = |id: u64, digest| {
        let batch = PeerBatch { applied: view.applied, digest, ..PeerBatch::default() };
        Event::Peer { from: NodeId(id), batch }
    };
    // The second follower has not sent a digest of this index on its new connection.
    cluster.connect(leader, followers[1]);
    cluster.isolate(leader);
    cluster.event(leader, digest_from(followers[0], 1));
    cluster.settle();
    let server = &cluster.nodes[&leader];
    assert!(server.serves.reads && !server.serves.snapshots);
    let expected = Notice::Diverged { peer: NodeId(followers[0]), index: view.applied };
    assert!(server.notices.contains(&expected));
    cluster.event(leader, digest_from(followers[1], view.digest));
    cluster.settle();
    assert!(cluster.nodes[&leader].serves.snapshots);
}

/// One follower reports a different digest and is then quarantined. Another one agrees with the leader. The dispute
/// ends once the last follower reports that it has no state either, so it cannot disagree.
#[test]
fn a_dispute_ends_when_the_other_server_is_quarantined() {
    let (mut cluster, leader, followers) = elected(4);
    cluster.put(leader, "k", "1");
    cluster.settle();
    let view = cluster.nodes[&leader].worker.view();
    let digest_from = |id: u64, digest| {
        let batch = PeerBatch { applied: view.applied, digest, ..PeerBatch::default() };
        Event::Peer { from: NodeId(id), batch }
    };
    let no_state_from = |id: u64| Event::Peer { from: NodeId(id), batch: PeerBatch::default() };
    // These two have not sent a digest of this index on their new connections.
    followers[1..].iter().for_each(|id| cluster.connect(leader, *id));
    cluster.isolate(leader);
    cluster.event(leader, digest_from(followers[0], 1));
    cluster.event(leader, digest_from(followers[1], view.digest));
    cluster.event(leader, no_state_from(followers[0]));
    cluster.pass(1000);
    assert!(!cluster.nodes[&leader].serves.snapshots, "the last follower may disagree too");
    cluster.event(leader, no_state_from(followers[2]));
    cluster.until("the leader serves snapshots", |cluster| cluster.nodes[&leader].serves.snapshots);
}

/// Without a leader, a quarantined server asks others for a snapshot. It asks only connected servers that are known to
/// have the majority's state: any other state may be wrong, and a request to a disconnected server takes long to fail.
#[test]
fn a_quarantined_server_fetches_its_snapshot_from_the_connected_majority() {
    let (mut cluster, leader, followers) = elected(5);
    let (wrong, offline, majority) = (followers[0], followers[1], [leader, followers[2], followers[3]]);
    cluster.isolate(offline);
    misapply_next_write(&mut cluster, wrong);
    cluster.nodes.values_mut().for_each(|server| server.serves.snapshots = false);
    cluster.put(leader, "k", "right");
    cluster.until("it is quarantined", |cluster| was_quarantined(cluster, wrong));
    cluster.nodes.keys().copied().collect::<Vec<_>>().into_iter().for_each(|id| cluster.isolate(id));
    cluster.pass(5_000);
    cluster.nodes.get_mut(&wrong).unwrap().sources.clear();
    majority.into_iter().for_each(|id| cluster.event(wrong, Event::PeerLost(NodeId(id))));
    cluster.pass(10_000);
    assert_eq!(cluster.nodes[&wrong].sources, []);
    cluster.connect(wrong, majority[1]);
    cluster.pass(10_000);
    let sources = &cluster.nodes[&wrong].sources;
    assert!(!sources.is_empty() && sources.iter().all(|from| *from == majority[1]), "{sources:?}");
}

/// Servers that apply entries in different batches compare their states at milestones.
#[test]
fn states_of_servers_with_different_batches_are_compared_at_milestones() {
    let (mut cluster, leader, followers) = elected(3);
    let view = cluster.nodes[&followers[0]].worker.view();
    for _ in 0..70 {
        cluster.put(leader, "k", "v");
        cluster.settle();
    }
    let milestone = cluster.nodes[&leader].worker.view().milestone.unwrap();
    assert_eq!(milestone.index, LogIndex(64));
    let wrong = Some(StateDigest { digest: milestone.digest + 1, ..milestone });
    for id in &followers {
        // At indexes where the leader's batches did not end.
        let batch = PeerBatch {
            applied: LogIndex(1 << 40),
            digest: view.digest,
            milestone: wrong,
            ..PeerBatch::default()
        };
        cluster.event(leader, Event::Peer { from: NodeId(*id), batch });
    }
    cluster.settle();
    let quarantined = Notice::Quarantined {
        kind: DigestKind::Running,
        index: LogIndex(64),
        by: followers.iter().copied().map(NodeId).collect(),
    };
    assert!(cluster.nodes[&leader].notices.contains(&quarantined), "{:?}", cluster.nodes[&leader].notices);
}
