//! Decides whether this server would serve a request now. All ports and health checks ask here.
//!
//! A server that is not ready treats its clients in one of two ways:
//!
//! | situation | example | clients |
//! |---|---|---|
//! | other servers probably serve | this follower lags by 3 s | get a [refusal](Replica::refusal) at once |
//! | no other server can do better | a short election is under way | may wait |
//!
//! **Invariant:** a leader never counts as lagging, so overload leaves at least one server ready.

use raftmap_raft::NodeId;

use super::Replica;
use crate::failure::Reason;
use crate::interface::event::{Notice, Now};
use crate::state::lag::{Distance, Progress};
use crate::unready::Unready;

impl Replica {
    /// Whether this server can serve requests.
    pub fn is_ready(&self) -> bool {
        self.unready().is_none()
    }

    /// Why this server cannot serve requests. It needs working stages, a readable state that has recovered, and a
    /// leader that it is close to. It stays ready during a short election, because requests wait for the next leader. A
    /// new or upgraded cluster must also have raised its feature level.
    pub(super) fn unready(&self) -> Option<Unready> {
        if self.limits.is_shutting_down() {
            return Some(Unready::Fails(Reason::ShuttingDown));
        }
        if let Some(conflict) = self.conflict {
            return Some(Unready::Conflict(conflict));
        }
        if self.formation.is_new() {
            return Some(Unready::New(self.formation.formation_wait(&self.peers).unwrap_or_default()));
        }
        if let Some(stall) = self.stall() {
            return Some(Unready::Stalled(stall));
        }
        if let Err(reason) = self.health().check_read() {
            return Some(Unready::Fails(reason));
        }
        if !self.leader_watch.is_expected() {
            return Some(self.without_leader());
        }
        if self.recovery.target().is_some() {
            return Some(Unready::Recovering);
        }
        if self.is_below_level_floor() {
            return Some(Unready::Forming(self.level_floor()));
        }
        if !self.raft.is_leader() && self.lag.distance() != Distance::Close {
            return Some(Unready::Behind);
        }
        self.lag.is_late_for_term().then_some(Unready::Backlog)
    }

    fn without_leader(&self) -> Unready {
        // The leader itself may still be connected, although its messages do not arrive.
        let with_leader = self
            .peers
            .ids()
            .filter(|id| self.reports.vitals(*id).has_leader)
            .max_by_key(|id| self.reports.heard_ms(*id));
        with_leader.map_or_else(|| Unready::Fails(self.no_leader()), |peer| Unready::CutOff { peer })
    }

    pub(super) fn no_leader(&self) -> Reason {
        let wait = self.formation.formation_wait(&self.peers);
        // A server that joins a cluster is new, too, but no voter.
        let is_initial_member = self.raft.membership().voters.contains(&self.raft.id());
        self.cluster().no_leader(is_initial_member && wait.is_some_and(|wait| wait.joined.is_empty()))
    }

    /// Why this server sends its clients away: it cannot serve them, and other servers probably can.
    pub fn refusal(&self) -> Option<&Unready> {
        self.refusal.as_ref()
    }

    fn find_refusal(&self) -> Option<Unready> {
        if let Some(conflict) = self.conflict {
            return Some(Unready::Conflict(conflict));
        }
        if self.leader_watch.is_expected() {
            let is_behind = !self.raft.is_leader() && self.lag.distance() == Distance::Behind;
            return is_behind.then_some(Unready::Behind);
        }
        if !self.leader_watch.has_given_up() {
            return None;
        }
        // Servers that have exited close their connections. Those that stopped responding may run behind a partition.
        let may_run = |id: NodeId| self.reports.has_stopped_responding(id);
        (self.leader_watch.is_settled_elsewhere() || self.raft.membership().is_quorum(may_run))
            .then(|| self.without_leader())
    }

    /// Refuses a request that would hang. A stale read needs no leader, and may lag.
    pub(super) fn check_refusal(&self, is_stale_read: bool) -> Result<(), Reason> {
        match self.refusal {
            Some(Unready::Conflict(conflict)) => Err(Reason::Conflict(conflict)),
            Some(Unready::Behind) if !is_stale_read => Err(Reason::Lags),
            _ => Ok(()),
        }
    }

    /// Called before the effects are taken.
    pub(super) fn update_readiness(&mut self, now: Now) {
        let leader = self.cluster().reachable_leader();
        if leader.is_some() {
            self.leader_watch.found();
        } else if !self.leader_watch.is_expected() {
            self.lag.lost_leader();
        }
        let others_have_leader = self.peers.ids().any(|id| self.reports.vitals(id).has_leader);
        self.leader_watch.others_report(others_have_leader, now.monotonic_ms);
        let other_leader = leader.filter(|_| !self.raft.is_leader());
        let progress = Progress {
            applied: self.view.applied,
            target: other_leader
                .map_or_else(|| self.reports.highest_applied(), |id| self.reports.applied(id)),
            has_leader: leader.is_some(),
            lacks_term: self.raft.term_at(self.view.applied).is_some_and(|term| term < self.raft.term()),
            awaits_read_index: self.raft.awaits_read_index(),
            copies_snapshot: self.copying.is_running() || self.copying.waits_for().is_some(),
        };
        let oldest_read_ms = || self.requests.linearizable_reads().first().map(|(since_ms, _)| *since_ms);
        self.lag.update(progress, oldest_read_ms, now.monotonic_ms);
        if std::mem::replace(&mut self.has_reported_leader, leader.is_some()) != leader.is_some() {
            self.send_vitals();
        }
        self.update_refusal();
    }

    pub(super) fn update_refusal(&mut self) {
        let refusal = self.find_refusal();
        if refusal == self.refusal {
            return;
        }
        self.refusal.clone_from(&refusal);
        self.outbox.notice(refusal.map_or(Notice::RefusalEnded, Notice::Refusing));
        if self.refusal == Some(Unready::Behind) {
            for (_, ctx) in self.requests.linearizable_reads() {
                self.refuse(ctx, Reason::Lags);
            }
        }
    }
}
