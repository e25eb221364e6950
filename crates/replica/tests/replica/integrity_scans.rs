//! Scans: all servers hash all rows at the same log entry. A server whose rows differ from the majority's fetches a
//! snapshot.

use crate::common::{self, Cluster, Completion, states_differ};
use bytes::Bytes;
use raftmap_raft::{Base, Entry, GroupId, LogIndex, NodeId, Payload, Term};
use raftmap_replica::{
    DigestKind, Event, Notice, ReplicaConfig, RequestKind, StateDigest, StateHealth, StateWorker, StopKind,
};
use raftmap_state::{Answer, Body, Command, LEVEL_OF_SCANS, MemoryEngine, StateMachine};

const SCAN_EVERY_MS: u64 = 2_000;

/// A cluster with scans in which the key `k` has the value `right`, its leader, and its followers.
fn scanned(count: u64) -> (Cluster, u64, Vec<u64>) {
    let mut cluster =
        Cluster::with(count, |config| ReplicaConfig { scan_every_ms: Some(SCAN_EVERY_MS), ..config });
    let leader = cluster.elect();
    put(&mut cluster, leader);
    let followers = cluster.nodes.keys().copied().filter(|id| *id != leader).collect();
    (cluster, leader, followers)
}

/// Sets `k` to `right`, and waits until all servers have applied it.
fn put(cluster: &mut Cluster, leader: u64) {
    let put = cluster.put(leader, "k", "right");
    cluster.settle();
    assert!(matches!(cluster.completion_of(put), Completion::Answered(_)));
    cluster.until("all have applied it", |cluster| {
        let applied = |id: u64| cluster.nodes[&id].worker.view().applied;
        cluster.nodes.keys().all(|id| applied(*id) == applied(leader))
    });
}

fn notices<'a>(
    cluster: &'a Cluster,
    id: u64,
    wanted: impl Fn(&Notice) -> bool + 'a,
) -> impl Iterator<Item = &'a Notice> {
    cluster.nodes[&id].notices.iter().filter(move |notice| wanted(notice))
}

fn verified_scans(cluster: &Cluster, id: u64) -> usize {
    notices(cluster, id, |notice| matches!(notice, Notice::StateVerified { .. })).count()
}

fn was_quarantined(cluster: &Cluster, id: u64) -> bool {
    notices(cluster, id, |notice| matches!(notice, Notice::Quarantined { kind: DigestKind::Content, .. }))
        .next()
        .is_some()
}

fn is_replaced(cluster: &Cluster, id: u64) -> bool {
    notices(cluster, id, |notice| matches!(notice, Notice::StateReplaced { .. })).next().is_some()
}

fn read_key(cluster: &mut Cluster, id: u64) -> Completion {
    let read = cluster.read(id, "k");
    cluster.until("a read is complete", |cluster| cluster.ended.contains_key(&read));
    cluster.completion_of(read).clone()
}

fn right_value() -> Completion {
    Completion::Read(Some(Bytes::from_static(b"right")))
}

#[test]
fn scans_repeat_and_report_that_a_majority_agrees() {
    let (mut cluster, _, _) = scanned(3);
    cluster.until("two scans", |cluster| cluster.nodes.keys().all(|id| verified_scans(cluster, *id) >= 2));
    let times: Vec<Option<u64>> =
        cluster.nodes.values().map(|server| server.worker.view().scanned_ms).collect();
    assert!(times[0].is_some() && times.iter().all(|time| *time == times[0]), "{times:?}");
    let scans = cluster.nodes.values().map(|server| server.notices.len()).max().unwrap();
    cluster.pass(SCAN_EVERY_MS / 2);
    assert!(
        cluster.nodes.values().all(|server| server.notices.len() <= scans + 1),
        "scans run no more often than configured"
    );
}

#[test]
fn corrupted_rows_are_found_and_repaired_without_writes() {
    let (mut cluster, leader, followers) = scanned(3);
    for wrong in [followers[0], leader] {
        cluster.nodes.get_mut(&wrong).unwrap().corrupt("k");
        cluster.until("the corruption is found", |cluster| was_quarantined(cluster, wrong));
        cluster.until("it is replaced", |cluster| is_replaced(cluster, wrong));
        assert_eq!(read_key(&mut cluster, wrong), right_value());
    }
    assert!(!was_quarantined(&cluster, followers[1]));
}

/// A scan covers the state at its own entry, even in the middle of a batch. Otherwise digests could not be compared.
#[test]
fn a_scan_in_the_middle_of_a_batch_covers_the_state_at_its_entry() {
    let command =
        |body: Body| Payload::Command(Command { stamped_time_ms: Some(5), trace: None, body }.encode());
    let entry = |index, payload| Entry { term: Term(1), index: LogIndex(index), payload };
    let entries = [
        entry(1, Payload::Noop),
        entry(2, command(Body::Scan)),
        entry(3, command(Body::Time)),
        entry(4, Payload::Noop),
    ];
    let scan_of = |batches: &[&[Entry]]| {
        let machine = StateMachine::open(MemoryEngine::new(), GroupId::DEFAULT).unwrap();
        let mut worker = StateWorker::new(machine).unwrap();
        for batch in batches {
            worker.apply(batch).unwrap();
        }
        let mut scan = worker.take_integrity_scan().expect("a scan was requested");
        assert!(worker.take_integrity_scan().is_none());
        (scan.at().index, scan.advance(u64::MAX).unwrap().unwrap())
    };
    let whole = scan_of(&[&entries]);
    assert_eq!(whole.0, LogIndex(2));
    assert_eq!(whole, scan_of(&[&entries[..1], &entries[1..2], &entries[2..]]));
}

/// An older version would exit at the command.
#[test]
fn scans_wait_until_all_members_support_them() {
    let mut cluster = Cluster::with(3, |config| ReplicaConfig {
        level: if config.raft.id == NodeId(1) { LEVEL_OF_SCANS - 1 } else { LEVEL_OF_SCANS },
        level_min: LEVEL_OF_SCANS - 1,
        scan_every_ms: Some(SCAN_EVERY_MS),
        ..config
    });
    cluster.elect();
    cluster.pass(10 * SCAN_EVERY_MS);
    assert!(cluster.nodes.values().all(|server| server.worker.view().scanned_ms.is_none()));
}

/// The storage engine itself detects the unreadable row, so no majority is needed.
#[test]
fn rows_that_cannot_be_read_are_replaced() {
    let (mut cluster, _, followers) = scanned(3);
    let wrong = followers[0];
    cluster.event(
        wrong,
        Event::IntegrityScanFailed { index: LogIndex(2), reason: "a checksum is wrong".to_owned() },
    );
    cluster.until("it is replaced", |cluster| is_replaced(cluster, wrong));
    assert_eq!(read_key(&mut cluster, wrong), right_value());
}

#[test]
fn a_snapshot_replaces_a_state_that_cannot_apply_its_next_entry() {
    for is_leader in [false, true] {
        let (mut cluster, leader, followers) = scanned(3);
        let wrong = if is_leader { leader } else { followers[0] };
        cluster.nodes.get_mut(&wrong).unwrap().slow_state = true;
        let put = cluster.put(leader, "other", "1");
        cluster.until("it applies", |cluster| cluster.nodes[&wrong].unreported.is_some());
        let server = cluster.nodes.get_mut(&wrong).unwrap();
        (server.unreported, server.slow_state) = (None, false);
        cluster.event(wrong, Event::ApplyingFailed { reason: "a checksum is wrong".to_owned() });
        cluster.until("it is replaced", |cluster| is_replaced(cluster, wrong));
        assert_eq!(matches!(cluster.completion_of(put), Completion::Answered(_)), !is_leader);
        assert_eq!(read_key(&mut cluster, wrong), right_value());
    }
}

#[test]
fn a_single_server_with_unreadable_rows_exits_with_advice() {
    let (mut cluster, leader, _) = scanned(1);
    cluster.event(
        leader,
        Event::IntegrityScanFailed { index: LogIndex(2), reason: "a checksum is wrong".to_owned() },
    );
    cluster.settle();
    let stopped = cluster.nodes[&leader].stopped.clone().expect("the server exits");
    assert_eq!(cluster.nodes[&leader].stop_kind, Some(StopKind::StateUnreadable));
    assert!(stopped.contains("restore a backup") && stopped.contains("a checksum is wrong"), "{stopped}");
}

/// All servers scan at the same time. If none can read its rows, the last one with a state keeps it.
#[test]
fn the_last_valid_state_is_kept() {
    let (mut cluster, leader, followers) = scanned(3);
    cluster.nodes.values_mut().for_each(|server| server.serves.snapshots = false);
    for id in &followers {
        cluster.event(
            *id,
            Event::IntegrityScanFailed { index: LogIndex(2), reason: "a checksum is wrong".to_owned() },
        );
    }
    cluster.pass(1_000);
    assert!(followers.iter().all(|id| cluster.nodes[id].replica.status().state == StateHealth::Quarantined));
    cluster.event(
        leader,
        Event::IntegrityScanFailed { index: LogIndex(2), reason: "a checksum is wrong".to_owned() },
    );
    cluster.settle();
    let stopped = cluster.nodes[&leader].stopped.clone().expect("the server exits");
    assert_eq!(cluster.nodes[&leader].stop_kind, Some(StopKind::StateUnreadable));
    assert!(stopped.contains("no server with a copy is connected"), "{stopped}");
    assert!(!cluster.nodes[&leader].bases.last().is_some_and(Base::is_state_invalid));
}

/// The result of a scan does not matter if the state was replaced meanwhile.
#[test]
fn a_scan_of_a_replaced_state_is_ignored() {
    let (mut cluster, _, followers) = scanned(3);
    let wrong = followers[0];
    cluster.nodes.get_mut(&wrong).unwrap().corrupt("k");
    cluster.nodes.values_mut().for_each(|server| server.serves.snapshots = false);
    cluster.until("the corruption is found", |cluster| was_quarantined(cluster, wrong));
    let index = cluster.nodes[&wrong].worker.view().applied;
    let notices_before = cluster.nodes[&wrong].notices.len();
    cluster.event(wrong, Event::IntegrityScanDone(StateDigest { index, digest: 7 }));
    cluster.event(wrong, Event::IntegrityScanFailed { index, reason: "it is gone".to_owned() });
    cluster.settle();
    assert_eq!(cluster.nodes[&wrong].notices.len(), notices_before);
}

#[test]
fn scans_keep_their_interval_when_all_clocks_are_set_back() {
    let (mut cluster, leader, _) = scanned(3);
    cluster.until("a scan", |cluster| verified_scans(cluster, leader) == 1);
    cluster.now.wall_ms -= 500_000;
    let before = verified_scans(&cluster, leader);
    cluster.pass(10 * SCAN_EVERY_MS);
    let scans = verified_scans(&cluster, leader) - before;
    assert!((5..=11).contains(&scans), "{scans} scans");
}

/// The third server skipped a scan, so it is unknown which of the others is right. They scan again long before the
/// next regular scan.
#[test]
fn mismatched_rows_are_scanned_again_soon() {
    let count = 3;
    let day_ms = 24 * 60 * 60 * 1_000;
    let mut cluster = Cluster::with(count, |config| ReplicaConfig { scan_every_ms: Some(day_ms), ..config });
    let leader = cluster.elect();
    put(&mut cluster, leader);
    let wrong = cluster.nodes.keys().copied().find(|id| *id != leader).unwrap();
    let third = cluster.nodes.keys().copied().find(|id| ![leader, wrong].contains(id)).unwrap();
    cluster.nodes.get_mut(&wrong).unwrap().corrupt("k");
    cluster.nodes.get_mut(&third).unwrap().scans = false;
    cluster.pass(1_000);
    // A day passes.
    cluster.now.wall_ms += day_ms;
    cluster.now.monotonic_ms += day_ms;
    cluster.until("the two have scanned", |cluster| {
        cluster.nodes[&leader].notices.iter().any(|notice| matches!(notice, Notice::Diverged { .. }))
    });
    assert!(!was_quarantined(&cluster, wrong));
    cluster.nodes.get_mut(&third).unwrap().scans = true;
    cluster.pass(61_000);
    cluster.until("the corruption is found", |cluster| was_quarantined(cluster, wrong));
    let put = cluster.request(leader, 10_000, common::put("k", "later"));
    cluster.settle();
    assert!(matches!(cluster.completion_of(put), Completion::Answered(Answer::Put(_))));
}

#[test]
fn two_servers_with_different_rows_both_refuse_requests() {
    let (mut cluster, leader, followers) = scanned(2);
    cluster.nodes.get_mut(&followers[0]).unwrap().corrupt("k");
    cluster
        .until("both servers report a state mismatch", |cluster| cluster.nodes.values().all(states_differ));
    // The operator decides that the leader's state is right.
    let removed = cluster.request(leader, 10_000, RequestKind::RemoveMember(NodeId(followers[0])));
    cluster.until("the state mismatch is resolved", |cluster| !states_differ(&cluster.nodes[&leader]));
    assert!(cluster.ended.contains_key(&removed));
    assert_eq!(read_key(&mut cluster, leader), right_value());
}
