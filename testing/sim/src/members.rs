//! Membership changes, and servers that exit because they were removed.

use raftmap_raft::{Membership, NodeId};
use raftmap_replica::{Event, MemberCall, RefusalKind};
use raftmap_state::MemberAddress;

use crate::oracle::{Checked, broken};
use crate::plan::MembersChange;
use crate::world::World;

/// The minimum number of voters. Fewer would need a smaller budget of damaged disks.
const VOTERS_MIN: usize = 3;

impl World {
    /// Requests a membership change from the leader, if there is a leader and the change is possible.
    pub(crate) fn change_members(&mut self, change: MembersChange) {
        let Some(id) = self.leader() else { return };
        let Some(membership) = self.membership_at(id) else { return };
        let voter = |at: usize| membership.voters.iter().copied().nth(at % membership.voters.len());
        let call = match change {
            MembersChange::Add { replaces } => {
                let fresh =
                    |server: &NodeId| !membership.all().contains(server) && self.never_was_member(*server);
                let Some(node_id) = self.ids().into_iter().find(fresh) else { return };
                MemberCall::Add(MemberAddress {
                    node_id,
                    peer_address: format!("server-{node_id}:7001"),
                    client_address: format!("server-{node_id}:7000"),
                    replaces: replaces.and_then(voter),
                })
            }
            MembersChange::Remove(at) if membership.voters.len() > VOTERS_MIN => {
                let Some(gone) = voter(at) else { return };
                MemberCall::Remove(gone)
            }
            MembersChange::Remove(_) => return,
        };
        self.count("changes of members asked for");
        self.request_change(id, call);
    }

    fn membership_at(&self, id: NodeId) -> Option<Membership> {
        Some(self.servers[&id].running.as_ref()?.replica.status().membership)
    }

    /// Whether this server is not an initial member, and no log has ever listed it as a member.
    fn never_was_member(&self, id: NodeId) -> bool {
        id.0 > self.plan.voters && !self.oracle.was_member(id)
    }

    /// The membership according to the leader.
    pub(crate) fn membership(&self) -> Option<Membership> {
        self.membership_at(self.leader()?)
    }

    /// The membership, unless a change is pending.
    pub(crate) fn settled_membership(&self) -> Option<Membership> {
        self.membership().filter(|membership| !membership.is_joint())
    }

    /// Checks that a server rejects another one for a valid reason: it was removed, has lost its disk, or runs a
    /// version that is too old.
    pub(crate) fn check_rejection(
        &mut self,
        id: NodeId,
        peer: NodeId,
        reason: &str,
        kind: RefusalKind,
    ) -> Checked {
        let is_justified = match kind {
            RefusalKind::Temporary => self.is_too_old(peer),
            RefusalKind::Removed => self.knows_removed(id, peer),
            RefusalKind::DataLost { .. } => self.confirm_disk_loss(peer),
        };
        if !is_justified {
            return broken!("server {id} rejects server {peer} without cause: {reason}");
        }
        self.disconnect(id, peer);
        match kind {
            RefusalKind::Temporary => self.count_repair("servers refused as too old"),
            RefusalKind::Removed => drop(self.notified_removed.insert(peer)),
            RefusalKind::DataLost { .. } => {}
        }
        self.deliver(peer, Event::Refused { reason: reason.to_owned(), kind });
        Ok(())
    }

    /// Checks that a server exits permanently only because it was removed or has lost its disk.
    pub(crate) fn check_permanent_exit(&mut self, id: NodeId, reason: &str) -> Checked {
        if self.confirm_disk_loss(id) {
            return self.exit_after_disk_loss(id, reason);
        }
        if !self.notified_removed.contains(&id) && !self.knows_removed(id, id) {
            return broken!("server {id} is expelled without cause: {reason}");
        }
        self.count_repair("servers removed");
        self.retire(id, reason);
        Ok(())
    }

    pub(crate) fn retire(&mut self, id: NodeId, reason: &str) {
        if !self.servers[&id].is_up() {
            return;
        }
        self.trace.text(self.now, || format!("server {id} exits for good: {reason}"));
        self.server(id).retired = true;
        self.stop_server(id, false, false);
    }

    fn knows_removed(&self, id: NodeId, removed: NodeId) -> bool {
        let running = self.servers[&id].running.as_ref();
        running.is_some_and(|running| running.worker.view().removed.contains(&removed))
    }
}
