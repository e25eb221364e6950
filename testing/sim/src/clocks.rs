//! Compares the times of a cluster with real time. Once the wall clocks are correct, cluster time must be correct, too.

use raftmap_raft::{Body, Message, NodeId, Term};
use raftmap_replica::{PeerBatch, PeerMessage};

use crate::oracle::Checked;
use crate::time::START_WALL_MS;
use crate::times::ahead_ms;
use crate::world::World;

/// The maximum error of cluster time: the allowed skew, plus a margin for the time until it is detected.
const CLUSTER_TIME_ERROR_MAX_MS: i64 = 7_000;
/// Clocks with a larger drift cannot determine real time.
const DRIFT_MAX_PPM: u32 = 10_000;

impl World {
    /// Records the log time that a leader sends.
    pub(crate) fn record_sent_time(&mut self, id: NodeId, batch: &PeerBatch) {
        if let Some((led, running)) = term_of_leader(batch).zip(self.server(id).running.as_mut()) {
            running.timed_term = running.timed_term.max((batch.log_time_ms != 0).then_some(led));
            let known = running.known_time;
            self.record_time(id, known.map_or(Term(0), |(term, _)| term), batch);
        }
    }

    /// Records the log time that a server receives. That of a leader replaces those of earlier leaders and of other
    /// servers, which may be too early. A deposed leader counts as another server.
    ///
    /// A leader that has chosen its time cannot use a later one: keys that it has stored since would expire early.
    pub(crate) fn record_received_time(&mut self, id: NodeId, batch: &PeerBatch) {
        let Some(running) = &self.servers[&id].running else { return };
        let own = running.replica.term();
        let term = term_of_leader(batch).filter(|term| *term >= own);
        if term.is_some() || running.timed_term != Some(own) {
            self.record_time(id, term.unwrap_or(Term(0)), batch);
        }
    }

    fn record_time(&mut self, id: NodeId, term: Term, batch: &PeerBatch) {
        let known = (batch.log_time_ms != 0).then(|| (term, ahead_ms(batch.log_time_ms, self.now)));
        if let Some(running) = &mut self.server(id).running {
            running.known_time = running.known_time.max(known);
        }
    }

    /// Checks that log time has run like real time, as long as any server knew it.
    pub(crate) fn check_times(&self) -> Checked {
        let stamps = self.committed.iter().filter_map(|entry| self.times.stamp_of(entry));
        self.times.check(stamps, self.now.0 / 1000, self.plan.environment.drift_ppm)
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

/// The sender's term, if the batch shows that it leads.
fn term_of_leader(batch: &PeerBatch) -> Option<Term> {
    batch.messages.iter().find_map(|message| match message {
        PeerMessage::Raft(Message { term, body: Body::Append(_) | Body::Heartbeat(_) }) => Some(*term),
        _ => None,
    })
}
