//! Log compaction (section 7), and the installation of snapshots from other nodes, which replace both the state
//! machine and the log before them.

use super::{ApplyStage, Core};
use crate::ids::{LogIndex, NodeId};
use crate::io::{Action, Event, FailReason, Outcome, Snapshot};
use crate::write::Base;

impl Core {
    /// Compacts the log up to `to`. The state machine must hold these entries durably.
    pub(crate) fn compact(&mut self, to: LogIndex, durable: LogIndex) {
        assert!(
            to <= durable && durable <= self.applied,
            "compaction to {to} is out of range: {durable} durable, {} applied",
            self.applied
        );
        // A damaged log may lack the entries to compact. An invalid state machine does not hold them.
        if to <= self.log.base().index || self.is_damaged() || self.is_state_lost() {
            return;
        }
        self.log.compact(to);
        let at = self.memberships.partition_point(|(index, _)| *index <= to);
        // Compacted entries are committed, so a membership among them can never be rolled back (scenario 33).
        self.memberships.drain(..at - 1);
        self.memberships[0].0 = to;
        self.write_base(durable);
        self.outbox.event(Event::Compacted { to });
    }

    /// Marks the state machine as wrong. This node then applies nothing and starts no elections until a snapshot from
    /// another node replaces it. The log keeps its entries and records the mark, so that it survives a restart.
    pub(crate) fn invalidate_state(&mut self) {
        // A snapshot that is being installed replaces the wrong state anyway.
        if self.state_invalid || matches!(self.apply, ApplyStage::Installing { .. }) {
            return;
        }
        self.state_invalid = true;
        self.outbox.event(Event::StateInvalidated { applied: self.applied });
        self.write_base(Base::STATE_INVALID);
    }

    /// The minimum index of a snapshot that can replace a lost state machine: applied entries must not be undone. At
    /// least 1, since a log cannot have a base without an entry.
    pub(crate) fn snapshot_needed(&self) -> LogIndex {
        self.log.base().index.max(self.applied).max(LogIndex(1))
    }

    pub(crate) fn snapshot_ready(&mut self, snapshot: Snapshot) {
        self.snapshots.ready(snapshot);
    }

    /// The node whose snapshot was requested last.
    pub(crate) fn snapshot_source(&self) -> Option<NodeId> {
        self.snapshots.last_source
    }

    /// Handles a failed snapshot request. The next message from a leader, or the next timeout, starts another one.
    pub(crate) fn snapshot_failed(&mut self) {
        self.snapshots.failed();
    }

    /// Requests a snapshot, unless one is being fetched or installed.
    pub(crate) fn request_snapshot(&mut self, from: NodeId, at_least: LogIndex) {
        if !matches!(self.apply, ApplyStage::Installing { .. }) {
            self.snapshots.request(&mut self.outbox, from, at_least);
        }
    }

    /// Requests a snapshot from the other nodes, round-robin, when there is no leader: this node may be the only one that
    /// could win an election, if only it had a state machine. Any node's state will do, since applied entries are
    /// committed.
    pub(crate) fn request_snapshot_from_any(&mut self) {
        let (others, last_source) = (self.others(), self.snapshots.last_source);
        let next = others.iter().find(|id| last_source.is_none_or(|last| **id > last));
        if let Some(from) = next.or(others.first()) {
            self.request_snapshot(*from, self.snapshot_needed());
        }
    }

    /// Installs a complete snapshot in place of the state machine and of the log up to its position, unless entries
    /// are being applied (scenario 38).
    pub(crate) fn flush_snapshot(&mut self) {
        if self.apply != ApplyStage::Idle {
            return;
        }
        let Some(snapshot) = self.snapshots.take_ready() else { return };
        let position = snapshot.position;
        // An older snapshot would undo applied entries and remove acknowledged ones (scenario 37). If the state is
        // lost, a snapshot as old as the lost state is enough: a damaged log may lack applied entries that every
        // log has compacted.
        let needed = if self.is_state_lost() {
            position.index >= self.snapshot_needed()
        } else {
            position.index >= self.applied && !self.log.matches(position)
        };
        if !needed || self.has_withdrawn {
            self.outbox.act(Action::Discard { state: snapshot.state });
            return;
        }
        self.install(snapshot);
    }

    /// Figure 13, steps 6 to 8. If this log has the snapshot's last entry, the entries after it stay. If not, the
    /// whole log is removed, including uncommitted memberships (scenarios 32 and 36).
    fn install(&mut self, snapshot: Snapshot) {
        let Snapshot { position, membership, state } = snapshot.clone();
        self.outbox.event(Event::Installing { position });
        // The snapshot does not tell whether these were applied, nor their results (scenario 39).
        for (_, ctx) in self.take_proposals(position.index) {
            self.fail(ctx, FailReason::LeadershipLost, Outcome::Unknown);
        }
        if self.log.term_at(position.index) == Some(position.term) {
            self.log.compact(position.index);
            self.memberships.retain(|(index, _)| *index > position.index);
        } else {
            self.log.reset(position);
            self.forget_durable_after(position.index);
            self.memberships.clear();
            self.uncommitted_bytes = 0;
        }
        self.memberships.insert(0, (position.index, membership));
        self.snapshots.state = state;
        self.state_invalid = false;
        self.write_base(position.index);
        self.commit_to(position.index);
        self.apply = ApplyStage::Installing { snapshot, write: Some(self.outbox.latest_write()) };
    }

    /// Records the start of the log. `durable` is the last entry that the state machine holds durably, or
    /// `Base::STATE_INVALID` to mark the state machine as wrong.
    fn write_base(&mut self, durable: LogIndex) {
        let (position, membership) = (self.log.base(), self.memberships[0].1.clone());
        self.outbox.write_base(Base { position, membership, durable, state: self.snapshots.state });
        self.note_unsynced();
    }

    /// Continues an install once the log has recorded the snapshot's ID.
    pub(super) fn resume_install(&mut self) {
        if let ApplyStage::Installing { snapshot, write } = &mut self.apply
            && write.take_if(|write| self.outbox.is_persisted(*write)).is_some()
        {
            let action = Action::Install { state: snapshot.state, position: snapshot.position };
            self.outbox.act(action);
        }
    }
}
