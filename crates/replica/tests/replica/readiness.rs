//! When a server is ready, when it sends its clients away, and who succeeds a leader.

use raftmap_raft::{LogIndex, NodeId};
use raftmap_replica::{CompactionConfig, Event, Notice, Reason, ReplicaConfig, Unfit, Unready};

use crate::common::{Cluster, Completion};

fn state(cluster: &mut Cluster, id: u64) -> (Option<Unready>, bool) {
    let replica = &cluster.server(id).replica;
    (replica.status().unready, replica.refusal().is_some())
}

/// Writes every 100 ms. The slow servers finish one batch of entries after each `every_ms`.
fn write_for(cluster: &mut Cluster, leader: u64, ms: u64, slow: &[u64], every_ms: u64) {
    for step in 1..=ms / 100 {
        cluster.put(leader, "k", "v");
        cluster.pass(100);
        for id in slow.iter().filter(|_| (step * 100).is_multiple_of(every_ms)) {
            cluster.server(*id).finish_apply();
        }
    }
}

/// Each batch has one entry.
fn with_small_batches() -> Cluster {
    Cluster::with(3, |mut config| {
        config.raft.max_apply_bytes = 1;
        config
    })
}

#[test]
fn a_follower_that_lags_refuses_all_but_stale_reads_until_it_has_caught_up() {
    let mut cluster = with_small_batches();
    let [leader, slow, other] = cluster.by_role();
    cluster.server(slow).slow_state = true;
    write_for(&mut cluster, leader, 2_000, &[slow], 1_000);
    assert_eq!(state(&mut cluster, slow), (None, false));
    let waiting = cluster.read(slow, "k");
    write_for(&mut cluster, leader, 2_000, &[slow], 1_000);
    assert_eq!(state(&mut cluster, slow), (Some(Unready::Behind), true));
    assert_eq!(state(&mut cluster, other), (None, false));

    let refused = [waiting, cluster.read(slow, "k"), cluster.put(slow, "k", "v")];
    let stale = cluster.read_with(slow, "k", false, LogIndex(0));
    cluster.settle();
    assert_eq!(refused.map(|ctx| cluster.failure_of(ctx).reason), [Reason::Lags; 3]);
    assert!(matches!(cluster.completion_of(stale), Completion::Read(_)));

    cluster.server(slow).slow_state = false;
    cluster.server(slow).finish_apply();
    cluster.pass(2_000);
    assert_eq!(state(&mut cluster, slow), (None, false));
}

#[test]
fn no_server_lags_if_all_are_slow() {
    let mut cluster = with_small_batches();
    let ids @ [leader, ..] = cluster.by_role();
    ids.iter().for_each(|id| cluster.server(*id).slow_state = true);
    write_for(&mut cluster, leader, 20_000, &ids, 1_000);
    assert_eq!(ids.map(|id| state(&mut cluster, id)), [(None, false), (None, false), (None, false)]);
}

#[test]
fn a_follower_that_returns_is_not_ready_before_it_has_caught_up() {
    let mut cluster = with_small_batches();
    let [leader, away, other] = cluster.by_role();
    cluster.disconnect(away, leader);
    cluster.disconnect(away, other);
    write_for(&mut cluster, leader, 4_000, &[], 1);
    cluster.server(away).slow_state = true;
    cluster.reconnect(away, leader);
    cluster.until("it follows", |cluster| cluster.nodes[&away].replica.leader().is_some());
    assert_eq!(state(&mut cluster, away), (Some(Unready::Behind), false), "requests may still wait");
}

#[test]
fn a_server_without_a_leader_sends_clients_away_only_if_others_may_serve() {
    let mut cluster = Cluster::new(3);
    let [leader, follower, other] = cluster.by_role();
    cluster.disconnect(follower, leader);
    cluster.pass(3_000);
    assert_eq!(state(&mut cluster, follower), (Some(Unready::CutOff { peer: NodeId(other) }), true));

    // The others exit.
    cluster.reconnect(follower, leader);
    cluster.pass(1_000);
    cluster.disconnect(follower, leader);
    cluster.disconnect(follower, other);
    cluster.pass(5_000);
    let no_quorum = Some(Unready::Fails(Reason::NoQuorum { connected: 1, voters: 3, needed: 2 }));
    assert_eq!(state(&mut cluster, follower), (no_quorum.clone(), false));

    // They return, and the news of their leader arrives before that leader's messages.
    cluster.reconnect(follower, other);
    cluster.pass(1_000);
    assert_eq!(state(&mut cluster, follower), (Some(Unready::CutOff { peer: NodeId(other) }), false));

    // They stop responding, and the connections time out.
    cluster.reconnect(follower, leader);
    cluster.pass(1_000);
    cluster.isolate(follower);
    cluster.pass(3_000);
    cluster.disconnect(follower, leader);
    cluster.disconnect(follower, other);
    cluster.settle();
    assert_eq!(state(&mut cluster, follower), (no_quorum, true));
}

#[test]
fn a_leader_that_is_elected_with_a_backlog_leaves_its_role_to_the_other_follower() {
    let mut cluster = with_small_batches();
    let [leader, slow, other] = cluster.by_role();
    cluster.server(slow).slow_state = true;
    write_for(&mut cluster, leader, 3_000, &[slow], 1_000);
    // Only the slow server has the last entry, so only it can win.
    cluster.disconnect(leader, other);
    write_for(&mut cluster, leader, 100, &[], 1);
    cluster.disconnect(leader, slow);
    cluster.pass(500);
    assert!(cluster.server(other).replica.leads());
    assert!(
        cluster.server(slow).notices.contains(&Notice::GivingWay { to: NodeId(other), reason: Unfit::Lags })
    );
}

#[test]
fn no_server_is_ready_while_a_new_leader_applies_a_long_backlog() {
    let mut cluster = with_small_batches();
    let [leader, followers @ ..] = cluster.by_role();
    followers.iter().for_each(|id| cluster.server(*id).slow_state = true);
    write_for(&mut cluster, leader, 1_000, &[], 1);
    followers.iter().for_each(|id| cluster.disconnect(leader, *id));
    for _ in 0..4 {
        cluster.pass(1_000);
        followers.iter().for_each(|id| cluster.server(*id).finish_apply());
    }
    for id in followers {
        assert_eq!(state(&mut cluster, id), (Some(Unready::Backlog), false), "requests may still wait");
        cluster.server(id).slow_state = false;
        cluster.server(id).finish_apply();
    }
    cluster.pass(100);
    assert_eq!(followers.map(|id| state(&mut cluster, id)), [(None, false), (None, false)]);
}

#[test]
fn a_transfer_goes_to_the_follower_that_has_applied_most() {
    for nth in [1, 2] {
        let mut cluster = with_small_batches();
        let ids = cluster.by_role();
        cluster.server(ids[nth]).slow_state = true;
        write_for(&mut cluster, ids[0], 500, &[], 1);
        cluster.event(ids[0], Event::TransferLeadership { to: None });
        cluster.settle();
        assert!(cluster.server(ids[3 - nth]).replica.leads());
    }
}

#[test]
fn a_failed_snapshot_is_fetched_from_another_server() {
    let compaction = CompactionConfig { start_bytes: 1_000, tail_bytes: 100, max_bytes: 1_000 };
    let mut cluster = Cluster::with(3, |config| ReplicaConfig { compaction, retention_ticks: 1, ..config });
    let [leader, away, other] = cluster.by_role();
    cluster.isolate(away);
    write_for(&mut cluster, leader, 5_000, &[], 1);
    cluster.server(leader).serves.snapshots = false;
    cluster.cut.clear();
    cluster.until("it has a snapshot", |cluster| cluster.nodes[&away].sources.contains(&other));
    cluster.until("it is ready", |cluster| cluster.nodes[&away].replica.is_ready());
    assert_eq!(cluster.server(away).sources[0], leader);
}
