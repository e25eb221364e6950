//! Compaction of the log.

use crate::common::Cluster;
use raftmap_raft::LogIndex;
use raftmap_replica::{CompactionConfig, Event, Notice, ReplicaConfig};

/// A leader and a follower have corrupted logs. Both compact the log beyond the corruption, and no server needs a
/// snapshot.
#[test]
fn a_corrupted_log_is_compacted_once_the_state_is_durable() {
    let mut cluster = Cluster::new(3);
    let leader = cluster.elect();
    for number in 0..20 {
        cluster.put(leader, "k", &number.to_string());
    }
    cluster.settle();
    let follower = (1..=3).find(|id| *id != leader).unwrap();
    let status = |cluster: &Cluster, id: u64| cluster.nodes[&id].replica.status().raft;
    let applied = status(&cluster, leader).applied;
    for id in [leader, follower] {
        assert_eq!(status(&cluster, id).base.index, LogIndex(0));
        let last = LogIndex(applied.0 + 2);
        cluster.event(id, Event::LogCorrupted { last, reason: "a block".to_owned() });
        cluster.settle();
        assert_eq!(status(&cluster, id).base.index, LogIndex(0), "the entries are not applied yet");
        assert!(
            cluster.nodes[&id].notices.iter().any(|notice| matches!(notice, Notice::LogCorrupted { .. }))
        );
    }
    for number in 0..3 {
        cluster.put(leader, "k", &number.to_string());
    }
    cluster.until("both logs start after the corruption", |cluster| {
        [leader, follower].iter().all(|id| status(cluster, *id).base.index.0 == applied.0 + 2)
    });
    let followers = status(&cluster, leader).followers;
    assert!(followers.iter().all(|follower| !follower.needs_snapshot), "{followers:?}");
}

/// Compaction removes only applied entries (scenario 33), and keeps those that a slightly lagging follower needs.
#[test]
fn a_log_that_has_grown_is_compacted_up_to_what_a_connected_follower_needs() {
    let compaction = CompactionConfig { start_bytes: 4_000, tail_bytes: 500, max_bytes: 30_000 };
    let mut cluster = Cluster::with(3, |config| ReplicaConfig { compaction, ..config });
    let leader = cluster.elect();
    let lagging = (1..=3).find(|id| *id != leader).unwrap();
    cluster.nodes.get_mut(&lagging).unwrap().slow_disk = true;
    let base = |cluster: &Cluster, id: u64| cluster.nodes[&id].replica.status().raft.base.index;
    let write = |cluster: &mut Cluster, count: u64| {
        for number in 0..count {
            cluster.put(leader, "k", &number.to_string().repeat(50));
            cluster.settle();
        }
    };
    let held = cluster.nodes[&leader].replica.status().raft.last.index;
    write(&mut cluster, 60);
    assert!(base(&cluster, leader) <= held, "{} needs the entries after {held}", lagging);
    let other = (1..=3).find(|id| *id != leader && *id != lagging).unwrap();
    assert!(base(&cluster, other) <= held, "a follower keeps them too: it may become leader");
    cluster.sync(lagging);
    write(&mut cluster, 40);
    let status = cluster.nodes[&leader].replica.status().raft;
    assert!(status.base.index > held && status.base.index < status.applied, "{status:?}");
    assert!(status.followers.iter().all(|follower| !follower.needs_snapshot), "{status:?}");
    write(&mut cluster, 300);
    assert!(
        base(&cluster, leader) > status.base.index,
        "at its limit, the log is compacted even if a follower lags"
    );
}
