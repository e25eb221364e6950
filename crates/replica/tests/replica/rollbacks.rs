//! A disk that was rolled back elects a leader that lacks acknowledged writes. The server that has them keeps them.

use raftmap_raft::{Ctx, LogIndex, NodeId};
use raftmap_replica::{CompactionConfig, Event, Notice, Reason, ReplicaConfig, Serves, Unready};

use crate::common::{Cluster, Completion};

fn cluster() -> Cluster {
    let compaction = CompactionConfig { start_bytes: 4_000, tail_bytes: 500, max_bytes: 4_000 };
    Cluster::with(3, |config| ReplicaConfig { compaction, retention_ticks: 1, ..config })
}

fn write(cluster: &mut Cluster, at: u64, key: &str, times: usize) {
    for _ in 0..times {
        let put = cluster.put(at, key, "value");
        cluster.until("the put ends", |cluster| cluster.ended.contains_key(&put));
        assert!(matches!(cluster.completion_of(put), Completion::Answered(_)));
    }
}

/// Loses writes that only `keeper` still has, and lets the others write more. If `forgets_term` is set, the disk also
/// forgets the election of `keeper`, so that its term gets a second leader.
fn lose_writes(cluster: &mut Cluster, forgets_term: bool, later_writes: usize) -> [u64; 3] {
    let [mut keeper, mut rolled_back, offline] = cluster.by_role();
    write(cluster, keeper, "early", 1);
    if forgets_term {
        std::mem::swap(&mut keeper, &mut rolled_back);
    }
    let disk = cluster.server(rolled_back).disk();
    cluster.disconnect(offline, keeper);
    cluster.disconnect(offline, rolled_back);
    if forgets_term {
        cluster.event(rolled_back, Event::TransferLeadership { to: Some(NodeId(keeper)) });
        cluster.pass(1_000);
    }
    write(cluster, keeper, "lost", 5);
    cluster.disconnect(keeper, rolled_back);
    cluster.pass(3_000);
    cluster.server(rolled_back).roll_back(disk);
    cluster.reconnect(rolled_back, offline);
    cluster.until("a new leader", |cluster| cluster.leader().is_some_and(|leader| leader != keeper));
    write(cluster, offline, "later", later_writes);
    let terms = [keeper, offline].map(|id| cluster.server(id).replica.term());
    assert_eq!(terms[0] == terms[1], forgets_term);
    [keeper, rolled_back, offline]
}

#[track_caller]
fn assert_keeps_its_data(cluster: &mut Cluster, [keeper, rolled_back, offline]: [u64; 3]) {
    let before = (cluster.server(keeper).log.clone(), cluster.server(keeper).worker.view().digest);
    let term = cluster.server(offline).replica.term();
    cluster.reconnect(keeper, rolled_back);
    cluster.reconnect(keeper, offline);
    cluster.pass(10_000);

    let server = cluster.server(keeper);
    assert!((server.log.clone(), server.worker.view().digest) == before, "its data has changed");
    assert_eq!((&server.sources[..], server.serves), (&[][..], Serves { reads: false, snapshots: false }));
    let Some(Unready::Conflict(conflict)) = server.replica.status().unready else {
        panic!("{:?}", server.replica.status().unready)
    };
    assert!(conflict.to_string().contains("`raftmap recover`"));
    assert!(server.notices.contains(&Notice::Refusing(Unready::Conflict(conflict))));
    let requests: [Ctx; 3] = [
        cluster.put(keeper, "k", "v"),
        cluster.read(keeper, "lost"),
        cluster.read_with(keeper, "lost", false, LogIndex(0)),
    ];
    cluster.settle();
    std::assert_matches!(
        requests.map(|ctx| cluster.failure_of(ctx).reason),
        [Reason::Conflict(_), Reason::Conflict(_), Reason::Conflict(_)]
    );

    assert_eq!(cluster.server(offline).replica.term(), term, "the others are not disturbed");
    write(cluster, rolled_back, "k", 1);
    assert!([rolled_back, offline].iter().all(|id| cluster.nodes[id].replica.is_ready()));
}

#[test]
fn entries_of_the_new_leader_replace_nothing() {
    let mut cluster = cluster();
    let ids = lose_writes(&mut cluster, false, 1);
    assert_keeps_its_data(&mut cluster, ids);
}

#[test]
fn a_snapshot_replaces_nothing_although_no_log_has_the_entries_any_more() {
    let mut cluster = cluster();
    let ids = lose_writes(&mut cluster, false, 300);
    let leader = cluster.elect();
    assert!(
        cluster.server(leader).replica.status().raft.base.index > cluster.server(ids[0]).replica.commit()
    );
    assert_keeps_its_data(&mut cluster, ids);
}

#[test]
fn a_second_leader_of_the_same_term_replaces_nothing() {
    let mut cluster = cluster();
    let ids = lose_writes(&mut cluster, true, 20);
    assert_keeps_its_data(&mut cluster, ids);
}

#[test]
fn a_server_that_has_restarted_or_is_a_copy_keeps_the_writes_too() {
    for is_copy in [false, true] {
        let mut cluster = cluster();
        let ids @ [keeper, ..] = lose_writes(&mut cluster, false, 300);
        cluster.restart_alone(keeper);
        if is_copy {
            cluster.event(keeper, Event::MayBeOldCopy);
        }
        cluster.settle();
        assert_keeps_its_data(&mut cluster, ids);
    }
}
