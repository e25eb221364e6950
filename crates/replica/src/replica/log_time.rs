//! Log time: how this server learns it, and continues it as leader.

use raftmap_raft::NodeId;
use raftmap_state::LEVEL_OF_TIME_OFFSETS;

use super::Replica;
use crate::event::{Notice, Now};

impl Replica {
    /// The time by which clients see keys expire, in milliseconds since the Unix epoch. `None` if this server has
    /// started recently and does not know it yet.
    pub fn cluster_time_ms(&self, now: Now) -> Option<u64> {
        self.clock.log_time_ms(now).map(|log_time_ms| self.view.time_offset.cluster_time_ms(log_time_ms))
    }

    /// Compares the clocks at each tick, and reports wrong ones to the operator.
    pub(super) fn compare_clocks(&mut self, now: Now) {
        let members = self.raft.membership().all();
        let own = self.clock.tick(self.view.time_offset, &members, now);
        let of_cluster = if self.raft.is_leader() { self.clock.lead(now) } else { None };
        own.into_iter().chain(of_cluster).for_each(|notice| self.outbox.notice(notice));
    }

    /// Handles the log time of another server; 0 if that server does not know it.
    pub(super) fn receive_log_time(&mut self, now: Now, from: NodeId, log_time_ms: u64) {
        let leader = self.raft.leader();
        let is_old_version = || self.peers.level_of(from).is_some_and(|level| level < LEVEL_OF_TIME_OFFSETS);
        match log_time_ms {
            0 if leader == Some(from) && is_old_version() => self.clock.forget(),
            0 => {}
            _ if leader == Some(from) => self.clock.update_from_leader(log_time_ms, now),
            _ if leader.is_none() || self.clock.is_learning_from(from, now) => {
                self.clock.update_from_peer(from, log_time_ms, now);
            }
            _ => {}
        }
    }

    /// At a leader: whether it knows log time, which it stamps on commands.
    pub(super) fn knows_log_time(&mut self, now: Now) -> bool {
        if self.clock.log_time_ms(now).is_some() {
            return true;
        }
        // Entries that are not applied yet may have a later time.
        let has_applied_all = self.view.applied_term == self.raft.term();
        let mut others = self.raft.membership().all();
        others.remove(&self.raft.id());
        let (last_entry_ms, offset) = (self.view.log_time_ms, self.view.time_offset);
        if has_applied_all && let Some(passed_ms) = self.clock.resume(last_entry_ms, offset, &others, now) {
            self.outbox.notice(Notice::TimeResumed { passed_ms });
            return true;
        }
        false
    }
}
