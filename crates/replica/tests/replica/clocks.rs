//! Wrong wall clocks: keys expire after the right time, and clients see real time again once the clocks are right.

use raftmap_raft::NodeId;
use raftmap_replica::{Event, Notice, PeerBatch};
use raftmap_state::versioned::{Request, Write};
use raftmap_state::{Get, LEVEL, Record, WriteRequest};

use crate::common::{Cluster, Completion, change, put_with_ttl};

const HOUR_MS: i64 = 3_600_000;
const YEAR_MS: i64 = 365 * 24 * HOUR_MS;
const START_MS: u64 = 1_700_000_000_000;

/// Three servers whose clocks are ahead by these amounts, in milliseconds.
fn cluster(ahead_ms: [i64; 3]) -> Cluster {
    let mut cluster = Cluster::new(3);
    cluster.now.wall_ms = START_MS;
    cluster.ahead_ms = (1..).zip(ahead_ms).collect();
    cluster
}

fn put(cluster: &mut Cluster, key: &str, ttl_ms: u64) {
    let leader = cluster.elect();
    let write = cluster.request(leader, 10_000, put_with_ttl(key, "v", Some(ttl_ms)));
    cluster.until("the write is complete", |cluster| cluster.ended.contains_key(&write));
    assert!(matches!(cluster.completion_of(write), Completion::Answered(_)));
}

fn get(cluster: &mut Cluster, key: &'static str) -> Option<Record> {
    let leader = cluster.elect();
    let reader = cluster.nodes[&leader].worker.machine().reader();
    reader.get(&Get { keys: vec![key.into()] }, 1 << 20).unwrap().records.remove(0)
}

/// Checks that a key exists until it expires, and only slightly longer.
fn assert_keys_expire_on_time(cluster: &mut Cluster, situation: &str) {
    put(cluster, "short", 5_000);
    cluster.pass(4_500);
    assert!(get(cluster, "short").is_some(), "{situation}: gone too early");
    cluster.pass(2_500);
    assert!(get(cluster, "short").is_none(), "{situation}: still there");
}

/// The difference between the expiry that clients see and the real one, in milliseconds.
fn error_ms(cluster: &mut Cluster) -> u64 {
    put(cluster, "seen", 60_000);
    let expires_at_ms = get(cluster, "seen").unwrap().expires_at_ms.unwrap().get();
    expires_at_ms.abs_diff(cluster.now.wall_ms + 60_000)
}

#[test]
fn a_jump_of_the_leaders_clock_does_not_change_expiry() {
    for jump_ms in [HOUR_MS, YEAR_MS, -HOUR_MS, -YEAR_MS] {
        let mut cluster = cluster([0; 3]);
        put(&mut cluster, "long", 60_000);
        let leader = cluster.elect();
        cluster.ahead_ms.insert(leader, jump_ms);
        assert_keys_expire_on_time(&mut cluster, "while the leader's clock is wrong");
        assert!(error_ms(&mut cluster) < 1_000);
        let reports_skew =
            |notice: &Notice| matches!(notice, Notice::ClockWrong { skew_ms } if *skew_ms == jump_ms);
        assert!(
            cluster.nodes[&leader].notices.iter().any(reports_skew),
            "{:?}",
            cluster.nodes[&leader].notices
        );
        assert!(cluster.nodes[&leader].replica.status().clock.wrong_skew_ms().is_some());
        // Another server becomes leader, and then this one again.
        let other = leader % 3 + 1;
        cluster.event(leader, Event::TransferLeadership { to: Some(NodeId(other)) });
        cluster.until("another leader", |cluster| cluster.leader() == Some(other));
        cluster.event(other, Event::TransferLeadership { to: Some(NodeId(leader)) });
        cluster.until("the first leader", |cluster| cluster.leader() == Some(leader));
        assert_keys_expire_on_time(&mut cluster, "after a change of the leader");
        cluster.ahead_ms.clear();
        assert_keys_expire_on_time(&mut cluster, "after the clock was corrected");
        assert!(get(&mut cluster, "long").is_some());
        assert!(error_ms(&mut cluster) < 1_000);
        cluster.pass(60_000);
        assert!(get(&mut cluster, "long").is_none());
    }
}

#[test]
fn cluster_time_is_corrected_after_all_clocks_were_wrong() {
    for ahead_ms in [HOUR_MS, YEAR_MS, -HOUR_MS, -YEAR_MS] {
        let mut cluster = cluster([ahead_ms; 3]);
        put(&mut cluster, "long", 60_000);
        cluster.pass(1_000);
        cluster.ahead_ms.clear();
        assert_keys_expire_on_time(&mut cluster, "right after the clocks were corrected");
        assert!(error_ms(&mut cluster) < 1_000);
        assert!(get(&mut cluster, "long").is_some());
        let leader = cluster.elect();
        assert!(cluster.nodes[&leader].notices.contains(&Notice::ClusterTimeRight));
        cluster.pass(60_000);
        assert!(get(&mut cluster, "long").is_none());
    }
}

#[test]
fn cluster_time_follows_the_clock_of_a_single_server_without_changing_expiries() {
    let mut cluster = Cluster::new(1);
    cluster.now.wall_ms = START_MS;
    put(&mut cluster, "long", 60_000);
    for ahead_ms in [HOUR_MS, 0, -YEAR_MS, 0] {
        cluster.ahead_ms.insert(1, ahead_ms);
        assert_keys_expire_on_time(&mut cluster, "after the clock was changed");
        assert!(get(&mut cluster, "long").is_some());
    }
    assert!(error_ms(&mut cluster) < 1_000);
    cluster.pass(60_000);
    assert!(get(&mut cluster, "long").is_none());
}

#[test]
fn a_server_that_kept_running_knows_log_time_after_a_restart_of_the_others() {
    for kept in 1..=3 {
        let mut cluster = cluster([0; 3]);
        put(&mut cluster, "long", 60_000);
        cluster.pass(10_000);
        for id in (1..=3).filter(|id| *id != kept) {
            cluster.ahead_ms.insert(id, YEAR_MS);
            cluster.restart_with(id, LEVEL);
        }
        assert_keys_expire_on_time(&mut cluster, "most servers restarted with wrong clocks");
        assert!(get(&mut cluster, "long").is_some());
        cluster.pass(60_000);
        assert!(get(&mut cluster, "long").is_none());
    }
}

#[test]
fn a_batch_from_before_an_election_does_not_bring_the_time_of_its_winner() {
    let mut cluster = cluster([0; 3]);
    put(&mut cluster, "lock", 60_000);
    let leader = cluster.elect();
    let follower = leader % 3 + 1;
    let time_ms = |cluster: &Cluster| cluster.nodes[&follower].replica.cluster_time_ms(cluster.now).unwrap();
    let before_ms = time_ms(&cluster);
    let batch =
        PeerBatch { clock_ms: cluster.now.wall_ms, log_time_ms: before_ms + 2_000, ..PeerBatch::default() };
    cluster.event(follower, Event::Peer { from: NodeId(leader), batch });
    assert_eq!(time_ms(&cluster), before_ms);
}

#[test]
fn a_server_that_missed_a_leader_does_not_make_up_for_its_late_time() {
    let mut cluster = cluster([0; 3]);
    put(&mut cluster, "first", 60_000);
    let away = cluster.elect();
    let others = [away % 3 + 1, (away + 1) % 3 + 1];
    cluster.isolate(away);
    // The others start again, and their clocks make log time 3 s late.
    for id in others {
        cluster.ahead_ms.insert(id, -3_000);
        cluster.restart_with(id, LEVEL);
    }
    cluster.isolate(away);
    cluster.until("another leader", |cluster| cluster.leader().is_some_and(|leader| leader != away));
    cluster.pass(3_000);
    put(&mut cluster, "lock", 10_000);

    let late = cluster.elect();
    cluster.cut.clear();
    cluster.isolate(late);
    cluster.until("a third leader", |cluster| cluster.leader().is_some_and(|leader| leader != late));
    let time_ms = |id| cluster.nodes[&id].replica.cluster_time_ms(cluster.now).unwrap();
    let ahead_ms = time_ms(cluster.leader().unwrap()).cast_signed() - time_ms(late).cast_signed();
    assert!((-100..=0).contains(&ahead_ms), "the lock ends {ahead_ms} ms early");
}

#[test]
fn time_passes_while_all_servers_are_down() {
    let mut cluster = cluster([0; 3]);
    put(&mut cluster, "short", 60_000);
    put(&mut cluster, "long", 10_000_000);
    cluster.now.wall_ms += HOUR_MS.cast_unsigned();
    (1..=3).for_each(|id| cluster.restart_with(id, LEVEL));
    cluster.elect();
    cluster.pass(3_000);
    assert!(get(&mut cluster, "short").is_none());
    assert!(get(&mut cluster, "long").is_some());
    assert_keys_expire_on_time(&mut cluster, "all have restarted");
}

#[test]
fn a_lease_survives_each_outage_at_which_the_clocks_jump_ahead() {
    let mut cluster = cluster([0; 3]);
    let grant = Write { request: Request::Grant { lease: 1, ttl_seconds: 20 }, history_seconds: 0 };
    let leader = cluster.elect();
    let write = cluster.request(leader, 10_000, change(WriteRequest::Versioned(Box::new(grant))));
    cluster.until("the grant is complete", |cluster| cluster.ended.contains_key(&write));
    let leases_after = |cluster: &mut Cluster, ms| {
        let leader = cluster.elect();
        cluster.pass(ms);
        cluster.nodes[&leader].worker.machine().reader().open_versioned_view().unwrap().leases().unwrap()
    };
    for outage in 0..3 {
        cluster.now.wall_ms += HOUR_MS.cast_unsigned();
        (1..=3).for_each(|id| cluster.restart_with(id, LEVEL));
        assert_eq!(leases_after(&mut cluster, 4_000), [1], "outage {outage}");
    }
    assert_eq!(leases_after(&mut cluster, 20_000), [0; 0]);
}
