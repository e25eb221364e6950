//! Disk space as a matter of the cluster: when puts are refused, and how a server with little [room](crate::disks::room)
//! catches up.

use raftmap_raft::{Body as MessageBody, Entry, Input, LogIndex, Message, NodeId, Payload};
use raftmap_state::{Body, Command, DiskSpace};

use super::Replica;
use crate::disks::room::Fit;
use crate::disks::vitals::{StateSize, Vitals};
use crate::failure::Reason;
use crate::interface::event::{Effect, Notice, Now};
use crate::requests::limits::grows_the_map;

impl Replica {
    /// Called about once a second, and more often under load.
    pub(super) fn space_measured(&mut self, now: Now, space: DiskSpace) {
        if self.room.measure(space) {
            self.outbox.notice(if space.is_low() {
                Notice::SpaceLow(space)
            } else {
                Notice::SpaceEnough(space)
            });
            self.send_vitals();
        }
        self.update_log_limits(space);
        if self.room.is_below_floor() && self.copying.runs_out_of_space(now.monotonic_ms) {
            self.outbox.effect(Effect::CancelSnapshot);
        }
        if self.stalls.probes() {
            self.outbox.effect(Effect::Probe);
        }
        if self.recovery.records(self.view.applied) {
            self.outbox.effect(Effect::RecordApplied(self.view.position()));
        }
    }

    pub(super) fn probed(&mut self, now: Now, size: StateSize) {
        self.stalls.probed();
        self.room.size = size;
        if let Some(from) = self.copying.waits_for() {
            if self.has_room_to_copy(now, from) || !self.peers.is_connected(from) {
                // Consensus asks again, for the snapshot that it needs by now.
                self.copying.stop_waiting();
                self.raft.step(Input::SnapshotFailed);
            }
        } else if let Some(leader) = self.raft.leader().filter(|_| self.stalls.has_lacked_space_for_long()) {
            // The entries that would free its space come after those that do not fit.
            self.give_up_state_for(self.reports.vitals(leader).copy_bytes);
        }
    }

    /// Why the leader refuses what makes the map larger. All servers store the same keys, so its index stands for theirs.
    pub(super) fn space_refusal(&self) -> Option<Reason> {
        self.disk_refusal().or(self.room.is_index_full.then_some(Reason::IndexFull))
    }

    /// The refusal if the leader's disk is nearly full, or that of a server that is needed for a majority.
    fn disk_refusal(&self) -> Option<Reason> {
        let (own, membership) = (self.raft.id(), self.raft.membership());
        let is_short = |id| self.vitals_of(id).is_short();
        let has_majority = || membership.is_quorum(|id| self.cluster().is_reachable(id) && !is_short(id));
        let mut short = self.reports.short().map(|(id, _)| id).chain(self.room.is_short().then_some(own));
        let cause = short
            .find(|id| self.raft.leader() == Some(*id) || (membership.is_voter(*id) && !has_majority()))?;
        let Vitals { free_bytes, required_bytes, .. } = self.vitals_of(cause);
        Some(Reason::DiskFull { free_bytes, reserve_bytes: required_bytes })
    }

    /// Whether there is enough space for a command. A follower leaves that to the leader.
    pub(super) fn check_space(&self, body: &Body) -> Result<(), Reason> {
        let refusal = self.raft.is_leader().then(|| self.space_refusal()).flatten();
        refusal.filter(|_| grows_the_map(body)).map_or(Ok(()), Err)
    }

    /// Whether there is room for the entries of a message. If not, it counts as lost, and the leader repeats it.
    pub(super) fn has_room_for(&mut self, from: NodeId, message: &Message) -> bool {
        let MessageBody::Append(append) = &message.body else { return true };
        if append.entries.is_empty() || message.term < self.raft.term() {
            return true;
        }
        if self.room.is_below_floor() {
            let (bytes, is_needed) = (append.entries.iter().map(stored_bytes).sum(), self.is_needed());
            return self.room.takes(bytes, is_needed);
        }
        // Without a state, the log cannot be compacted. It must leave room for the snapshot.
        let copy_bytes = || self.reports.vitals(from).copy_bytes.saturating_mul(2);
        !self.raft.is_state_lost() || self.room.fit(copy_bytes()) == Fit::Beside || self.is_needed()
    }

    /// Whether the other servers lack a majority that can store entries.
    fn is_needed(&self) -> bool {
        let (own, membership) = (self.raft.id(), self.raft.membership());
        let is_able = |id| {
            let vitals = self.reports.vitals(id);
            self.peers.is_connected(id) && !self.peers.is_new(id) && !vitals.is_short() && !vitals.is_stalled
        };
        membership.is_voter(own) && !membership.is_quorum(is_able)
    }

    /// Whether a snapshot of this server fits now. Otherwise, starts to make room if possible.
    pub(super) fn has_room_to_copy(&mut self, now: Now, from: NodeId) -> bool {
        let copy_bytes = self.reports.vitals(from).copy_bytes;
        self.give_up_state_for(copy_bytes);
        self.copying.may_begin(now.monotonic_ms) && self.room.fit(copy_bytes) == Fit::Beside
    }

    /// Deletes this server's state if a copy of this size fits only in its place, and a majority has a better one.
    /// Servers that lag equally cannot both do so.
    fn give_up_state_for(&mut self, copy_bytes: u64) {
        let own = if self.health().is_usable() { self.view.applied } else { LogIndex(0) };
        let is_spare = !self.raft.is_leader()
            && !self.health().is_disputed()
            && self.raft.membership().is_quorum(|id| self.reports.applied(id) > own);
        let helps = copy_bytes > 0 && self.room.fit(copy_bytes) == Fit::Instead;
        if !is_spare || !helps || self.state.is_installing() || !self.copying.begins_to_make_room() {
            return;
        }
        self.outbox.notice(Notice::StateGivenUp { copy_bytes });
        self.raft.step(Input::InvalidateState);
        self.state.give_up();
        self.fail_state_requests(Reason::StateLost);
        self.outbox.effect(Effect::DropState);
    }

    pub(super) fn state_dropped(&mut self) {
        self.room.size = StateSize::default();
        self.copying.made_room();
    }
}

/// About the disk space for an entry. A splice stores far more than it logs.
fn stored_bytes(entry: &Entry) -> usize {
    let Payload::Command(command) = &entry.payload else { return entry.size_bytes() };
    match Command::decode(command.clone()).map(|decoded| decoded.command.body) {
        Ok(Body::Commit(commit)) => entry.size_bytes() + commit.spliced_bytes(),
        _ => entry.size_bytes(),
    }
}
