//! Decides when the leader may propose another batch.
//!
//! While the servers work on a batch, commands wait for the next one, so that batches grow with the load. But a batch
//! that only waits for the network keeps no server busy, and holds up no command:
//!
//! ```text
//!   proposed       on the leader's disk         usual commit time       committed
//!      ├──── busy ────────┼──── in transit ────────────┼──── busy ──────────┤
//! ```
//!
//! The time in transit is the *distance*: the shortest recent commit time, less the shortest recent sync. A batch that
//! takes twice as long is queued at a follower. If a quorum is near, no batch is in transit: under steady load, even the
//! shortest commit time includes some queueing.

use std::collections::VecDeque;

use raftmap_raft::LogIndex;

use super::recent::RecentMin;
use crate::config::ReplicaConfig;

/// The leader's uncommitted batches of proposals.
#[derive(Debug)]
pub(crate) struct Batches {
    busy_max: usize,
    /// The limits for all uncommitted batches, if some are in transit. More would wait for a follower's window.
    window: usize,
    window_bytes: usize,
    uncommitted: VecDeque<Batch>,
    /// The last index and the size of batches that the followers have committed without this server. They stay in memory
    /// until its disk has them.
    unsynced: VecDeque<(LogIndex, usize)>,
    unsynced_bytes: usize,
    /// Whether each quorum includes a distant server.
    is_distant: bool,
    commit_time: RecentMin,
    sync_time: RecentMin,
    /// Set while commands wait only for the interval between batches.
    until_ms: Option<u64>,
}

#[derive(Debug)]
struct Batch {
    last: LogIndex,
    commands: usize,
    bytes: usize,
    proposed_ms: u64,
    synced_ms: Option<u64>,
}

impl Batches {
    pub(crate) fn new(config: &ReplicaConfig) -> Self {
        Self {
            busy_max: config.batches_max,
            window: config.raft.max_inflight_messages,
            window_bytes: config.raft.max_inflight_bytes,
            uncommitted: VecDeque::new(),
            unsynced: VecDeque::new(),
            unsynced_bytes: 0,
            is_distant: false,
            commit_time: RecentMin::default(),
            sync_time: RecentMin::default(),
            until_ms: None,
        }
    }

    pub(crate) fn set_distant(&mut self, is_distant: bool) {
        self.is_distant = is_distant;
    }

    pub(crate) fn is_distant(&self) -> bool {
        self.is_distant
    }

    pub(crate) fn proposed(&mut self, last: LogIndex, commands: usize, bytes: usize, now_ms: u64) {
        self.uncommitted.push_back(Batch { last, commands, bytes, proposed_ms: now_ms, synced_ms: None });
    }

    /// Records the last index on the leader's disk, and the commit index.
    pub(crate) fn advance(&mut self, durable: LogIndex, commit: LogIndex, now_ms: u64) {
        self.until_ms = None;
        let unsynced = self.uncommitted.iter_mut().rev().take_while(|batch| batch.synced_ms.is_none());
        for batch in unsynced.filter(|batch| batch.last <= durable) {
            batch.synced_ms = Some(now_ms);
            self.sync_time.record(batch.proposed_ms, now_ms);
        }
        while let Some(batch) = self.uncommitted.pop_front_if(|batch| batch.last <= commit) {
            self.commit_time.record(batch.proposed_ms, now_ms);
            self.unsynced.push_back((batch.last, batch.bytes));
            self.unsynced_bytes += batch.bytes;
        }
        while let Some((_, bytes)) = self.unsynced.pop_front_if(|(last, _)| *last <= durable) {
            self.unsynced_bytes -= bytes;
        }
        assert!(!self.unsynced.is_empty() || self.unsynced_bytes == 0, "synced batches still count bytes");
    }

    /// Whether another batch may be proposed. Only a large one may start while the servers work on another.
    pub(crate) fn have_room(&mut self, is_large: bool, now_ms: u64) -> bool {
        if self.unsynced_bytes >= self.window_bytes {
            return false;
        }
        let allows = |busy: usize| busy == 0 || (busy < self.busy_max && is_large);
        let count = self.uncommitted.len();
        if allows(count) {
            return true;
        }
        if !allows(count - self.in_transit(now_ms).count())
            || count >= self.window
            || self.uncommitted.iter().map(|batch| batch.bytes).sum::<usize>() >= self.window_bytes
        {
            return false;
        }
        // The second half of the window is spread over a round trip. If it were used up sooner, commands would wait for
        // the rest of that time.
        let half = self.window.div_ceil(2);
        let interval_ms = if count < half { 0 } else { self.distance_ms().div_ceil(half as u64) };
        let next_ms = self.uncommitted.back().map(|batch| batch.proposed_ms + interval_ms);
        self.until_ms = next_ms.filter(|next_ms| *next_ms > now_ms);
        self.until_ms.is_none()
    }

    /// When there is room, if that needs no event.
    pub(crate) fn until_ms(&self) -> Option<u64> {
        self.until_ms
    }

    /// The number of commands that only wait for the network.
    pub(crate) fn commands_in_transit(&self, now_ms: u64) -> usize {
        self.in_transit(now_ms).map(|batch| batch.commands).sum()
    }

    fn in_transit(&self, now_ms: u64) -> impl Iterator<Item = &Batch> {
        let distance_ms = self.distance_ms();
        // The distance is a minimum. If jitter made a batch count as late, it would hold up all commands.
        let is_on_time = move |synced_ms| now_ms <= synced_ms + 2 * distance_ms;
        self.uncommitted
            .iter()
            .filter(move |batch| self.is_distant && batch.synced_ms.is_some_and(is_on_time))
    }

    /// For how long a batch holds up the next one at least, because of syncs. Between distant servers, batches overlap.
    pub(crate) fn sync_ms(&self) -> u64 {
        self.commit_time.ms().min(self.sync_time.ms()).filter(|_| !self.is_distant).unwrap_or(0)
    }

    fn distance_ms(&self) -> u64 {
        let times = self.commit_time.ms().zip(self.sync_time.ms());
        times.map_or(0, |(commit_ms, sync_ms)| commit_ms.saturating_sub(sync_ms))
    }

    /// Called when the role of this server changes. Batches of an earlier term may have been replaced, and would then
    /// never be committed.
    pub(crate) fn clear(&mut self) {
        self.uncommitted.clear();
        self.unsynced.clear();
        self.unsynced_bytes = 0;
        self.until_ms = None;
    }
}

#[cfg(test)]
mod tests {
    use raftmap_raft::{Config, NodeId};
    use raftmap_state::Member;

    use super::*;

    const COMMITTED: LogIndex = LogIndex(1);

    /// A window of 8 batches and 1,000 bytes, after one batch that took these times.
    fn measured(sync_ms: u64, commit_ms: u64) -> Batches {
        let raft =
            Config { max_inflight_messages: 8, max_inflight_bytes: 1_000, ..Config::new(NodeId(1), 1) };
        let member = Member { node_id: NodeId(1), incarnation: 1, founding_hash: 1 };
        let mut batches = Batches::new(&ReplicaConfig::new(raft, member));
        batches.set_distant(true);
        batches.proposed(COMMITTED, 1, 1, 0);
        batches.advance(COMMITTED, LogIndex(0), sync_ms);
        batches.advance(COMMITTED, COMMITTED, commit_ms);
        batches
    }

    fn propose_and_sync(batches: &mut Batches, last: u64, bytes: usize, now_ms: u64) {
        batches.proposed(LogIndex(last), 1, bytes, now_ms);
        batches.advance(LogIndex(last), COMMITTED, now_ms);
    }

    #[test]
    fn a_batch_holds_up_others_until_it_is_synced_and_once_it_is_late() {
        let mut batches = measured(1, 21);
        batches.proposed(LogIndex(2), 3, 1, 100);
        assert!(!batches.have_room(false, 100));
        batches.advance(LogIndex(2), COMMITTED, 101);
        assert_eq!([101, 141, 142].map(|now_ms| batches.have_room(false, now_ms)), [true, true, false]);
        assert_eq!([141, 142].map(|now_ms| batches.commands_in_transit(now_ms)), [3, 0]);
    }

    #[test]
    fn with_a_near_quorum_only_a_large_batch_overlaps_another() {
        let mut batches = measured(0, 20);
        batches.set_distant(false);
        propose_and_sync(&mut batches, 2, 1, 100);
        assert_eq!([false, true].map(|is_large| batches.have_room(is_large, 100)), [false, true]);
        propose_and_sync(&mut batches, 3, 1, 100);
        assert!(!batches.have_room(true, 100));
    }

    #[test]
    fn syncs_hold_up_batches_only_if_a_near_quorum_waits_for_them() {
        let mut batches = measured(4, 5);
        assert_eq!(batches.sync_ms(), 0);
        batches.set_distant(false);
        assert_eq!(batches.sync_ms(), 4);
        batches.proposed(LogIndex(2), 1, 1, 100);
        batches.advance(COMMITTED, LogIndex(2), 101);
        assert_eq!(batches.sync_ms(), 1, "the followers have faster disks");
    }

    #[test]
    fn the_window_lasts_for_a_round_trip() {
        let mut batches = measured(0, 20);
        (2..6).for_each(|last| propose_and_sync(&mut batches, last, 1, 100));
        for (last, now_ms) in (6..).zip([105, 110, 115, 120]) {
            assert!(!batches.have_room(false, now_ms - 1));
            assert_eq!(batches.until_ms(), Some(now_ms));
            assert!(batches.have_room(false, now_ms));
            propose_and_sync(&mut batches, last, 1, now_ms);
        }
        assert!(!batches.have_room(true, 125));
        assert_eq!(batches.until_ms(), None, "only a commit makes room");
    }

    #[test]
    fn a_leader_stays_within_a_window_of_its_own_disk() {
        let mut batches = measured(0, 0);
        for (last, has_room) in [(2, true), (3, false)] {
            batches.proposed(LogIndex(last), 1, 500, 100);
            batches.advance(COMMITTED, LogIndex(last), 100);
            assert_eq!(batches.have_room(true, 100), has_room);
        }
        batches.advance(LogIndex(2), LogIndex(3), 100);
        assert!(batches.have_room(false, 100));
    }

    #[test]
    fn bytes_in_transit_are_limited() {
        let mut batches = measured(0, 20);
        propose_and_sync(&mut batches, 2, 999, 100);
        assert!(batches.have_room(false, 100));
        propose_and_sync(&mut batches, 3, 1, 100);
        assert!(!batches.have_room(true, 100));
    }
}
