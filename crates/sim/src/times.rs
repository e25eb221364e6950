//! Checks log time, which expires keys and sessions, and cluster time, which clients see.
//!
//! As long as a server knows log time, it must run like real time, whatever the wall clocks show: nothing expires too
//! early or too late. Once the wall clocks are correct, cluster time must be correct, too.

use std::collections::HashMap;

use raftmap_raft::{Entry, LogIndex, NodeId, Payload, Term, Write};
use raftmap_state::Command;

use crate::oracle::{Checked, broken};
use crate::server::START_WALL_MS;
use crate::time::Time;
use crate::world::World;

/// How much too early a key may expire, not counting clock drift.
const EARLY_MAX_MS: i64 = 1_000;
/// How much too late a key may expire, not counting clock drift.
const LATE_MAX_MS: i64 = 5_000;
/// The maximum error of cluster time: the allowed skew, and some more until it is detected.
const CLUSTER_TIME_ERROR_MAX_MS: i64 = 7_000;
/// Clocks with a larger drift cannot determine real time.
const DRIFT_MAX_PPM: u32 = 10_000;

#[derive(Default)]
pub(crate) struct Times {
    /// The time at which each entry was proposed. Never iterated over, so that runs are deterministic.
    proposed: HashMap<(LogIndex, Term), Time>,
    /// The terms in which a leader restored log time from wall clocks, in order.
    resumed: Vec<Term>,
}

impl Times {
    /// Records the time of entries that a log contains for the first time.
    pub(crate) fn appended(&mut self, write: &Write, now: Time) {
        for entry in &write.entries {
            self.proposed.entry((entry.index, entry.term)).or_insert(now);
        }
    }

    pub(crate) fn resumed(&mut self, term: Term) {
        self.resumed.push(term);
    }

    /// How far log time is ahead of the time since the start of the run, according to the entry's timestamp.
    fn ahead_ms(&self, entry: &Entry) -> Option<i64> {
        let Payload::Command(bytes) = &entry.payload else { return None };
        let stamped_ms = Command::decode(bytes.clone()).ok()?.command.stamped_time_ms?;
        let proposed = self.proposed.get(&(entry.index, entry.term))?;
        Some(stamped_ms.cast_signed() - (proposed.0 / 1000).cast_signed())
    }
}

impl World {
    /// Checks that log time has run like real time, as long as any server knew it.
    pub(crate) fn check_times(&self) -> Checked {
        // The first leader starts log time. If another one restores it from wall clocks, servers can disagree for a
        // while.
        let unsure_from = self.times.resumed.iter().skip(1).min();
        let drift_ms = self.now.0 / 1000 * u64::from(self.plan.environment.drift_ppm + 1_000) / 1_000_000;
        let drift_ms = drift_ms.cast_signed();
        let (mut span, mut term): (Option<(i64, i64)>, _) = (None, Term(0));
        for entry in &self.committed {
            let Some(ahead_ms) = self.times.ahead_ms(entry) else { continue };
            if entry.term > term && unsure_from.is_some_and(|from| entry.term >= *from) {
                span = None;
            }
            term = entry.term;
            let (lowest, highest) = span.unwrap_or((ahead_ms, ahead_ms));
            if ahead_ms - lowest > EARLY_MAX_MS + drift_ms {
                return broken!("keys expire {} ms too early at {}", ahead_ms - lowest, entry.index);
            }
            if highest - ahead_ms > LATE_MAX_MS + drift_ms {
                return broken!("keys live {} ms too long at {}", highest - ahead_ms, entry.index);
            }
            span = Some((lowest.min(ahead_ms), highest.max(ahead_ms)));
        }
        Ok(())
    }

    /// The error of cluster time, if it is too large. The error is corrected once all members support that, so it
    /// remains if a member is gone and the feature level cannot rise.
    pub(crate) fn wrong_cluster_time_ms(&self, id: NodeId) -> Option<i64> {
        if !self.has_highest_level(id) {
            return None;
        }
        let running = self.servers[&id].running.as_ref()?;
        let last = self.committed.iter().rev().find_map(|entry| self.times.ahead_ms(entry))?;
        let wrong_ms = last + running.worker.view().time_offset.0 - START_WALL_MS;
        (self.plan.environment.drift_ppm <= DRIFT_MAX_PPM && wrong_ms.abs() > CLUSTER_TIME_ERROR_MAX_MS)
            .then_some(wrong_ms)
    }
}
