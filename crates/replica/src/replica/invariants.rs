//! The invariants of one replica. Consensus checks its own, and only the simulator can check those between servers.

use raftmap_raft::{Ctx, Entry, LogIndex};
use raftmap_state::Outcome;

use super::Replica;
use crate::state::view::StateView;

impl Replica {
    /// Checks what holds whenever the driver takes the effects.
    pub(super) fn check_invariants(&self) {
        let led_term = self.raft.is_leader().then(|| self.raft.term());
        assert!(self.view.applied <= self.raft.commit(), "an uncommitted entry was applied");
        assert!(self.conflict.is_none() || led_term.is_none(), "a server that has withdrawn leads");
        assert!(self.waits.len() <= self.requests.len(), "a transaction waits after its request has ended");
        debug_assert!(
            self.turns.0.as_ref().is_none_or(|it| Some(it.term) == led_term),
            "turns outlast their term"
        );
        debug_assert!(self.outage.is_none_or(|it| Some(it.term) == led_term), "an outage outlasts its term");
        self.requests.check_invariants();
        self.queue.check_invariants();
        self.waits.check_invariants();
    }

    /// Checks the entries that consensus passes to the state machine.
    pub(super) fn check_entries_to_apply(&self, entries: &[Entry], proposals: &[(LogIndex, Ctx)]) {
        let (next, commit) = (self.view.applied.next(), self.raft.commit());
        assert!(self.applying.is_empty(), "the proposals of the previous batch have no outcome yet");
        assert!(
            entries.first().is_none_or(|first| first.index == next),
            "the batch does not begin at {next}"
        );
        assert!(
            entries.last().is_none_or(|last| last.index <= commit),
            "the batch ends after commit {commit}"
        );
        debug_assert!(proposals.is_sorted_by_key(|(index, _)| *index), "proposals are not in log order");
    }

    /// Checks a report of the state machine against its previous one.
    pub(super) fn check_applied(&self, outcomes: &[Outcome], view: &StateView) {
        let before = &self.view;
        assert!(view.applied >= before.applied, "the applied index decreased to {}", view.applied);
        let batch = before.applied.next()..=view.applied;
        debug_assert!(outcomes.iter().all(|it| batch.contains(&it.index)), "an outcome is of another batch");
        // A wrong state may have had any level and time, and a snapshot replaces both.
        if self.health().is_usable() && !self.state.is_installing() {
            assert!(view.level >= before.level, "the feature level decreased to {}", view.level);
            assert!(view.log_time_ms >= before.log_time_ms, "log time decreased to {}", view.log_time_ms);
        }
    }
}
