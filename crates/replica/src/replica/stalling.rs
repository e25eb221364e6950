//! Watches the [stages](crate::disks::stalls) of this server, and tells the others about them.

use raftmap_raft::NodeId;

use super::Replica;
use crate::disks::stalls::{Progress, Stall};
use crate::disks::vitals::Vitals;
use crate::failure::Reason;
use crate::interface::event::{Notice, Now};
use crate::interface::peer::PeerMessage;

impl Replica {
    /// The stage in which this server is stuck, if any.
    pub fn stall(&self) -> Option<Stall> {
        self.stalls.current()
    }

    /// Called with each tick.
    pub(super) fn check_stages(&mut self, now: Now) {
        let progress = Progress {
            durable: self.raft.durable(),
            has_unsynced: self.raft.durable() < self.raft.last_index(),
            is_overtaken: self.reports.highest_applied() > self.view.applied,
            lacks_space: self.room.has_refused() || self.copying.waits_for().is_some(),
        };
        if self.stalls.tick(progress) {
            self.outbox.notice(self.stall().map_or(Notice::StallEnded, Notice::Stalled));
            self.send_vitals();
        }
        if let Some(is_slow) = self.stalls.end_window(now.monotonic_ms) {
            self.compare_applying(is_slow);
        }
    }

    /// Refuses a read that would hang, so that its client tries another server at once.
    pub(super) fn check_stall(&self, linearizable: bool) -> Result<(), Reason> {
        let Some(stall) = self.stall() else { return Ok(()) };
        let hangs = match stall {
            Stall::Reads => true,
            Stall::Log | Stall::Applying | Stall::Space => {
                linearizable && self.view.applied < self.raft.commit().max(self.reports.highest_applied())
            }
        };
        if hangs { Err(Reason::Stalled(stall)) } else { Ok(()) }
    }

    /// The latest report of a server, which may be this one.
    pub(super) fn vitals_of(&self, id: NodeId) -> Vitals {
        if id != self.raft.id() {
            return self.reports.vitals(id);
        }
        let space = self.room.space();
        Vitals {
            free_bytes: space.map_or(0, |space| space.free_bytes),
            required_bytes: space.map_or(0, |space| space.required_bytes()),
            copy_bytes: self.room.size.copy_bytes,
            is_stalled: self.stall().is_some() || self.conflict.is_some(),
            apply_ns: self.stalls.apply_ns(),
            has_leader: self.cluster().reachable_leader().is_some(),
        }
    }

    /// Sends this server's report to all others. Their batches also carry its digests.
    pub(super) fn send_vitals(&mut self) {
        let vitals = self.vitals_of(self.raft.id());
        self.peers.ids().for_each(|peer| self.outbox.send(peer, PeerMessage::Vitals(vitals)));
    }
}
