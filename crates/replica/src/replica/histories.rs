//! Exchanges and compares the [histories](crate::state::history) of the servers. If the leader's history contradicts
//! this server's, this server withdraws.

use raftmap_raft::NodeId;

use super::Replica;
use crate::failure::{Failure, Reason};
use crate::interface::event::{Effect, Notice};
use crate::interface::peer::{PeerBatch, PeerMessage};
use crate::state::history::{Committed, History, HistoryConflict};

impl Replica {
    /// Returns `None` while the state is quarantined or lost, because its history may be wrong.
    fn own_history(&self) -> Option<History> {
        let history = || History { terms: self.view.terms.clone(), last: self.view.position() };
        self.health().is_usable().then(history)
    }

    fn committed(&self) -> Committed {
        let applied = self.own_history().unwrap_or_default();
        let known = self.raft.committed().into_iter().chain(self.config.applied_before);
        Committed { last: known.fold(applied.last, std::cmp::max), applied }
    }

    pub(super) fn send_history(&mut self, to: NodeId) {
        if let Some(history) = self.own_history() {
            self.outbox.send(to, PeerMessage::History(history));
        }
    }

    /// Called when this server has applied the start of a term.
    pub(super) fn terms_changed(&mut self) {
        for peer in self.peers.ids().collect::<Vec<_>>() {
            self.send_history(peer);
        }
        self.compare_histories();
    }

    fn compare_histories(&mut self) {
        let own = self.committed();
        for peer in self.histories.compare(&own) {
            self.reports.forget(peer);
            self.outbox.notice(Notice::HistoriesDiffer { peer });
        }
    }

    /// Whether to process a batch. If its sender has a contradicting history, even its digests are ignored: they
    /// could put this server's state in quarantine.
    pub(super) fn shares_history(&mut self, from: NodeId, batch: &PeerBatch) -> bool {
        for message in &batch.messages {
            if let PeerMessage::History(history) = message {
                self.histories.set(from, history.clone());
                self.compare_histories();
            }
        }
        if self.conflict.is_some() {
            return false;
        }
        if !self.histories.contradicts(from) {
            return true;
        }
        // If the majority has this server's history, the sender is about to step down and to withdraw.
        let agrees = |id| id == self.raft.id() || (self.peers.is_connected(id) && self.histories.agrees(id));
        let is_with_majority = self.raft.leader().is_some_and(|leader| leader != from)
            || self.raft.membership().is_quorum(agrees);
        let is_of_leader =
            |message: &_| matches!(message, PeerMessage::Raft(raft) if raft.body.is_of_leader());
        if !is_with_majority && batch.messages.iter().any(is_of_leader) {
            self.raft.withdraw();
            self.withdrew(from);
        }
        false
    }

    /// Called when consensus has withdrawn.
    pub(super) fn withdrew(&mut self, with: NodeId) {
        let committed = self.committed().last.index;
        let reason = Reason::Conflict(*self.conflict.get_or_insert(HistoryConflict { with, committed }));
        for peer in self.peers.ids() {
            self.reports.forget(peer);
        }
        if self.copying.is_running() {
            self.outbox.effect(Effect::CancelSnapshot);
        }
        self.update_refusal();
        self.fail_state_requests(reason);
        self.fail_queued(&Failure::not_applied(reason, None));
    }
}
