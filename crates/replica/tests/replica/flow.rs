//! When writes are proposed and applied, if servers are distant or slow.

use std::collections::VecDeque;

use raftmap_raft::{Ctx, NodeId};
use raftmap_replica::{Event, PeerBatch};

use crate::common::{Cluster, Completion, TICK_MS};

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
        let mut cluster = Cluster::new(3);
        let leader = cluster.elect();
        cluster.pass(200);
        Self { cluster, leader, delay_ms, sent: VecDeque::new() }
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
            // Disks and state machines take no time, but a turn each.
            for _ in 0..3 {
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
