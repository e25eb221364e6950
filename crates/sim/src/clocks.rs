//! Compares the times of a cluster with real time. Once the wall clocks are correct, cluster time must be correct, too.

use raftmap_raft::NodeId;

use crate::oracle::Checked;
use crate::server::START_WALL_MS;
use crate::times::ahead_ms;
use crate::world::World;

/// The maximum error of cluster time: the allowed skew, plus a margin for the time until it is detected.
const CLUSTER_TIME_ERROR_MAX_MS: i64 = 7_000;
/// Clocks with a larger drift cannot determine real time.
const DRIFT_MAX_PPM: u32 = 10_000;

impl World {
    /// Records the log time in a message that a server sends or receives; 0 means that the message has none.
    pub(crate) fn record_log_time(&mut self, id: NodeId, log_time_ms: u64) {
        let known = (log_time_ms != 0).then(|| ahead_ms(log_time_ms, self.now));
        if let Some(running) = &mut self.server(id).running {
            running.known_ahead_ms = running.known_ahead_ms.max(known);
        }
    }

    /// Checks that log time has run like real time, as long as any server knew it.
    pub(crate) fn check_times(&self) -> Checked {
        let drift_ms = self.now.0 / 1000 * u64::from(self.plan.environment.drift_ppm + 1_000) / 1_000_000;
        let stamps = self.committed.iter().filter_map(|entry| self.times.stamp_of(entry));
        self.times.check(stamps, drift_ms.cast_signed())
    }

    /// The error of cluster time, if it is too large. It is ignored below the highest feature level: the leader may be
    /// unable to correct it, and the level cannot rise while a member is gone.
    pub(crate) fn wrong_cluster_time_ms(&self, id: NodeId) -> Option<i64> {
        if !self.has_highest_level(id) {
            return None;
        }
        let running = self.servers[&id].running.as_ref()?;
        let last = self.committed.iter().rev().find_map(|entry| self.times.stamp_of(entry))?;
        let wrong_ms = last.ahead_ms + running.worker.view().time_offset.0 - START_WALL_MS;
        (self.plan.environment.drift_ppm <= DRIFT_MAX_PPM && wrong_ms.abs() > CLUSTER_TIME_ERROR_MAX_MS)
            .then_some(wrong_ms)
    }
}
