//! When writes are proposed and applied, if servers are distant or slow.

use std::collections::VecDeque;

use raftmap_raft::{Config, Ctx, NodeId};
use raftmap_replica::{Event, PeerBatch, ReplicaConfig};
use raftmap_state::{ExtendEntry, Operation, Txn, WriteRequest, versioned};

use crate::common::{Cluster, Completion, TICK_MS, change};

/// A cluster with a leader, whose messages take time.
struct Timed {
    cluster: Cluster,
    leader: u64,
    delay_ms: u64,
    /// Messages, with the time at which they arrive.
    sent: VecDeque<(u64, (NodeId, NodeId, PeerBatch))>,
}

impl Timed {
    fn new(delay_ms: u64) -> Self {
        let mut cluster = Cluster::with(3, |config| {
            // A slow state machine takes one entry at a time.
            let raft = Config { max_apply_bytes: 1, ..config.raft.clone() };
            ReplicaConfig { raft, paced_bytes_per_second_min: 100 << 10, ..config }
        });
        let leader = cluster.elect();
        cluster.pass(200);
        let mut timed = Self { cluster, leader, delay_ms, sent: VecDeque::new() };
        // Until the short round trips of the election are forgotten.
        timed.write(0, 10_500);
        timed
    }

    fn pass_one_ms(&mut self) {
        let Self { cluster, sent, delay_ms, .. } = self;
        cluster.now.wall_ms += 1;
        cluster.now.monotonic_ms += 1;
        let now_ms = cluster.now.monotonic_ms;
        while let Some((_, (from, to, batch))) = sent.pop_front_if(|message| message.0 <= now_ms) {
            cluster.event(to.0, Event::Peer { from, batch });
        }
        for id in 1..=3 {
            if now_ms.is_multiple_of(TICK_MS) {
                cluster.event(id, Event::Tick);
            }
            cluster.nodes.get_mut(&id).unwrap().finish_apply();
            // Disks and state machines take no time, but a turn each.
            for _ in 0..12 {
                sent.extend(cluster.sent_by(id).into_iter().map(|message| (now_ms + *delay_ms, message)));
            }
        }
    }

    /// Sends writes in each millisecond, and returns them.
    fn write(&mut self, per_ms: usize, for_ms: u64) -> Vec<Ctx> {
        let mut writes = Vec::new();
        for _ in 0..for_ms {
            writes.extend((0..per_ms).map(|_| self.cluster.put(self.leader, "k", "v")));
            self.pass_one_ms();
        }
        writes
    }

    /// Limits a follower to one entry per millisecond, and returns its ID.
    fn slow_follower(&mut self, has_watchers: bool) -> u64 {
        let id = self.leader % 3 + 1;
        self.cluster.nodes.get_mut(&id).unwrap().slow_state = true;
        self.cluster.event(id, Event::Watched(has_watchers));
        id
    }

    fn unapplied(&self, id: u64) -> u64 {
        let status = self.cluster.nodes[&id].replica.status().raft;
        status.commit.0 - status.applied.0
    }

    fn slows_writes(&self) -> bool {
        self.cluster.nodes[&self.leader].replica.status().slows_writes
    }

    fn is_answered(&self, ctx: Ctx) -> bool {
        matches!(self.cluster.ended.get(&ctx), Some(Completion::Answered(_)))
    }
}

#[test]
fn a_write_takes_one_round_trip_between_distant_servers() {
    let mut timed = Timed::new(10);
    timed.write(1, 100);
    let mut pending = VecDeque::new();
    for _ in 0..200 {
        pending.extend(timed.write(1, 1));
        if pending.len() > 20 {
            assert!(timed.is_answered(pending.pop_front().unwrap()));
        }
    }
}

#[test]
fn reads_take_one_round_trip_at_a_distant_leader_and_two_at_a_follower() {
    // The second distance is long enough for reads to wait for their turn.
    for (delay_ms, round_trips) in [(10, 1), (10, 2), (50, 1), (50, 2)] {
        let mut timed = Timed::new(delay_ms);
        let server = if round_trips == 1 { timed.leader } else { timed.leader % 3 + 1 };
        let limit_ms = 2 * delay_ms * round_trips * 6 / 5;
        let mut pending = VecDeque::new();
        for ms in 0..1_000 {
            pending.push_back((ms, timed.cluster.read(server, "k")));
            timed.pass_one_ms();
            // A follower learns the distance from its first read.
            if let Some((sent_ms, ctx)) = pending.pop_front_if(|(sent_ms, _)| *sent_ms + limit_ms <= ms) {
                assert!(sent_ms < limit_ms || timed.cluster.ended.contains_key(&ctx), "{delay_ms} ms, {ms}");
            }
        }
        assert!(timed.cluster.ended.values().all(|it| !matches!(it, Completion::Failed(_))));
    }
}

#[test]
fn slow_commits_of_near_followers_do_not_make_batches_smaller() {
    let mut timed = Timed::new(0);
    let leader = timed.leader;
    let followers = [leader % 3 + 1, (leader + 1) % 3 + 1];
    followers.iter().for_each(|id| timed.cluster.nodes.get_mut(id).unwrap().slow_disk = true);
    // Replies take no time at all, as on loopback.
    timed.cluster.pass(400);
    let before = timed.cluster.nodes[&leader].writes;
    for _ in 0..20 {
        timed.write(1, 10);
        timed.cluster.sync(followers[0]);
    }
    let batches = timed.cluster.nodes[&leader].writes - before;
    assert!(batches <= 21, "{batches}");
}

#[test]
fn a_slow_follower_slows_writes_only_if_it_has_watchers() {
    for (has_watchers, expected) in [(true, 80..130), (false, 2_900..3_000)] {
        let mut timed = Timed::new(1);
        let follower = timed.slow_follower(has_watchers);
        timed.write(2, 3_000);
        assert_eq!(timed.slows_writes(), has_watchers);
        assert!(expected.contains(&timed.unapplied(follower)), "{}", timed.unapplied(follower));
    }
}

#[test]
fn a_distant_follower_with_watchers_does_not_slow_writes() {
    let mut timed = Timed::new(80);
    timed.cluster.event(timed.leader % 3 + 1, Event::Watched(true));
    for _ in 0..100 {
        timed.write(1, TICK_MS);
        assert!(!timed.slows_writes());
    }
}

#[test]
fn renewals_and_reads_do_not_wait_for_slowed_writes() {
    let mut timed = Timed::new(1);
    timed.slow_follower(true);
    let writes = timed.write(2, 1_000);
    let extend = Operation::Extend(ExtendEntry { key: "k".into(), ttl_ms: None });
    let lock = Txn { conditions: Vec::new(), then: vec![extend], otherwise: Vec::new() };
    let lease = versioned::Write { request: versioned::Request::Renew(7), history_seconds: 0 };
    let mut urgent = vec![timed.cluster.read(timed.leader, "k")];
    for renewal in [WriteRequest::Txn(lock), WriteRequest::Versioned(Box::new(lease))] {
        urgent.push(timed.cluster.request(timed.leader, 10_000, change(renewal)));
    }
    timed.write(0, 8);
    assert!(urgent.iter().all(|ctx| timed.cluster.ended.contains_key(ctx)));
    assert!(!timed.is_answered(writes[writes.len() - 100]));
    timed.write(0, 2_000);
    assert!(writes.iter().all(|write| timed.is_answered(*write)));
    assert!(!timed.slows_writes());
}
