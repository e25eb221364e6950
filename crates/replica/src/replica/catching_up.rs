//! How servers catch up: with entries that the log keeps for them, or with a snapshot.

use std::collections::BTreeMap;

use raftmap_raft::{Input, LogIndex, LogPosition, NodeId, Snapshot};
use raftmap_state::DiskSpace;

use super::Replica;
use crate::interface::event::{Effect, Notice, Now};

impl Replica {
    /// Updates the maximum size of the log after the disk space was measured.
    pub(super) fn update_log_limits(&mut self, space: DiskSpace) {
        self.compaction.measured(space);
        let needed: Vec<_> = self.log_needed().into_values().collect();
        self.compaction.reconsider(self.view.applied, &needed);
    }

    /// The members for which the log keeps entries, with the last entry that each has applied.
    fn log_needed(&self) -> BTreeMap<NodeId, LogIndex> {
        let mut others = self.raft.membership().all();
        others.remove(&self.raft.id());
        self.retention.applied_indexes(&others)
    }

    /// Compacts the log up to where the state machine is durable, except for entries that other members need.
    pub(super) fn state_persisted(&mut self, durable: LogIndex) {
        let needed = self.log_needed();
        let applied_indexes: Vec<_> = needed.values().copied().collect();
        let to = self.compaction.persisted(durable, &applied_indexes);
        let is_kept =
            |(id, applied): (&NodeId, &LogIndex)| self.compaction.keeps_for(*applied).then_some(*id);
        let kept_for: Vec<_> = needed.iter().filter_map(is_kept).collect();
        let (log_bytes, max_bytes) = (self.compaction.log_bytes(), self.compaction.max_bytes());
        if self.kept_for.is_empty() && !kept_for.is_empty() {
            self.outbox.notice(Notice::LogKept { members: kept_for.clone(), log_bytes, max_bytes });
        }
        self.kept_for = kept_for;
        let Some(to) = to else { return };
        let base = self.raft.base().index;
        for (member, _) in needed.into_iter().filter(|(_, applied)| (base..to).contains(applied)) {
            self.outbox.notice(Notice::LogNotKept { member, max_bytes });
        }
        self.raft.step(Input::Compact { to, durable });
    }

    /// Handles a corrupted part of the log. It is compacted once the state machine holds its entries durably.
    pub(super) fn log_corrupted(&mut self, last: LogIndex, reason: String) {
        // The corrupted segment may contain no entry but only the record of the log's base.
        let last = last.max(self.raft.base().index.next());
        self.compaction.corrupted(last);
        self.outbox.notice(Notice::LogCorrupted { last, reason });
    }

    /// Called when the leader has compacted its log up to `base`. If a snapshot that ends earlier is being copied,
    /// the copy is cancelled.
    pub(super) fn check_offered_snapshot(&mut self, from: NodeId, base: LogPosition) {
        let lacks_base = self.raft.term_at(base.index) != Some(base.term);
        if self.raft.leader() == Some(from) && lacks_base && self.copying.offered(base.index) {
            self.outbox.notice(Notice::CopyOutdated { log_base: base.index });
            self.outbox.effect(Effect::CancelSnapshot);
        }
    }

    /// Starts the copy that consensus asks for, or waits until it fits.
    pub(super) fn fetch_snapshot(&mut self, now: Now, from: NodeId, at_least: LogIndex) {
        let from = self.state.snapshot_source(self.next_source(at_least).unwrap_or(from), self.cluster());
        let Some(from) = from.filter(|from| !self.histories.contradicts(*from)) else {
            return self.raft.step(Input::SnapshotFailed);
        };
        if !self.has_room_to_copy(now, from) {
            return self.copying.wait_for(from);
        }
        self.state.snapshot_requested();
        self.copying.requested(from);
        self.outbox.effect(Effect::FetchSnapshot { from, at_least });
    }

    /// After a failed copy, picks the next server by ID that has applied enough. Consensus would ask the same one.
    fn next_source(&self, at_least: LogIndex) -> Option<NodeId> {
        let failed = self.copying.failed_source()?;
        let able = self.peers.ids().filter(|id| self.reports.applied(*id) >= at_least);
        able.min_by_key(|id| (*id <= failed, *id))
    }

    pub(super) fn snapshot_ready(&mut self, snapshot: Snapshot) {
        if self.copying.ended() {
            self.raft.step(Input::SnapshotReady(snapshot));
        } else {
            self.outbox.effect(Effect::Discard(snapshot.state));
            self.raft.step(Input::SnapshotFailed);
        }
    }

    pub(super) fn snapshot_failed(&mut self) {
        self.copying.failed();
        self.raft.step(Input::SnapshotFailed);
    }
}
