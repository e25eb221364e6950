//! Connections to other servers, refusals in both directions, and the formation of a new cluster.

use raftmap_raft::{Input, NodeId};
use raftmap_state::Member;

use super::Replica;
use crate::cluster::formation::FormationMessage;
use crate::cluster::peers::{Objection, RefusalKind};
use crate::interface::event::{Effect, Notice, Now, StopKind};
use crate::interface::peer::PeerMessage;

impl Replica {
    pub(super) fn peer_connected(&mut self, member: Member, level: u8) {
        self.state.connected(member.node_id);
        self.histories.forget(member.node_id);
        // The server has not received what was sent on an earlier connection.
        self.gossip.send_soon();
        self.formation.forget(member.node_id);
        if let Err(objection) = self.peers.connect(member, level, &self.view) {
            return self.refuse_peer(member.node_id, objection);
        }
        self.send_history(member.node_id);
        // Before it asks this server for a snapshot, or this server is needed to store its entries.
        self.outbox.send(member.node_id, PeerMessage::Vitals(self.vitals_of(self.raft.id())));
        if self.formation.is_new() {
            // This may have been the last missing server, so the others must know.
            self.send_formation();
            self.try_form();
        }
    }

    pub(super) fn peer_lost(&mut self, now: Now, peer: NodeId) {
        self.peers.disconnect(peer);
        self.reports.disconnected(peer, now.monotonic_ms);
        self.formation.forget(peer);
        self.drop_waits_of(peer);
        self.raft.step(Input::PeerLost(peer));
        if self.raft.leader() == Some(peer) {
            self.fail_forwards_except_to(None);
        }
    }

    pub(super) fn refuse_peer(&mut self, peer: NodeId, Objection { reason, kind }: Objection) {
        self.peers.disconnect(peer);
        self.reports.forget(peer);
        self.outbox.effect(Effect::RefusePeer { peer, reason, kind });
    }

    /// Handles a refusal by another server. This server exits if the refusal is final. If two servers each claim
    /// that the other one has lost its data, there are two clusters, and an operator must decide which one to keep.
    /// But a server that is alone has formed its cluster without asking anybody, so it yields.
    pub(super) fn refused(&mut self, reason: String, kind: RefusalKind) {
        match kind {
            // The transport has logged this. The other server may be the one that is wrong.
            RefusalKind::Temporary => {}
            RefusalKind::DataLost { .. } if self.peers.is_own_recorded(&self.view) && !self.is_alone() => {
                self.outbox.notice(Notice::DataLossDisputed { reason });
            }
            RefusalKind::DataLost { .. } | RefusalKind::Removed => self.stop(reason, kind),
        }
    }

    /// Whether this is the only member of its cluster.
    pub fn is_alone(&self) -> bool {
        self.raft.membership().all() == [self.id()].into()
    }

    fn stop(&mut self, reason: String, kind: RefusalKind) {
        let kind = match kind {
            RefusalKind::DataLost { unused_id, .. } => StopKind::DataLost { unused_id },
            RefusalKind::Removed => StopKind::Removed,
            RefusalKind::Temporary => StopKind::Refused,
        };
        self.outbox.effect(Effect::Stop { reason, kind });
    }

    // Formation of a new cluster.

    /// Sends this server's view of the formation to all connected servers.
    pub(super) fn send_formation(&mut self) {
        let message = self.formation.message(&self.peers);
        for peer in self.peers.ids() {
            self.outbox.send(peer, PeerMessage::Formation(message.clone()));
        }
    }

    pub(super) fn receive_formation(&mut self, from: NodeId, message: FormationMessage) {
        self.peers.set_new(from, matches!(message, FormationMessage::New(_)));
        if self.formation.receive(from, message) {
            self.outbox.send(from, PeerMessage::Formation(self.formation.message(&self.peers)));
        }
        self.try_form();
    }

    /// Stores the initial members' data directories once all agree on them.
    fn try_form(&mut self) {
        if let Some(founders) = self.formation.agreed_founders(&self.peers) {
            self.outbox.effect(Effect::StoreFormation(Some(founders)));
        }
    }

    pub(super) fn formation_stored(&mut self) {
        let Some(rank) = self.formation.stored() else { return };
        if let Some(founders) = self.formation.founders() {
            self.peers.formed_with(founders.incarnations.clone());
        }
        self.raft.step(Input::Join { rank });
        // This message lets an initial member join even if it is not connected to all the others.
        self.send_formation();
    }

    /// Whether clients must wait, because the cluster is below its [floor](Self::level_floor) or lacks its identity.
    pub(crate) fn is_below_level_floor(&self) -> bool {
        self.view.level < self.level_floor() || self.missing_identity().is_some()
    }

    /// The feature level that a leader raises the cluster to without waiting for absent members.
    pub(super) fn level_floor(&self) -> u8 {
        let of_founders = self.formation.founders().map_or(0, |founders| founders.level);
        of_founders.clamp(self.config.level_min, self.config.level)
    }

    /// Checks this server and the connected ones again after a change of the recorded members, the feature level or
    /// the leader.
    pub(super) fn check_members(&mut self) {
        let leader = self.raft.leader();
        if let Some(Objection { reason, kind }) = self.peers.objection_to_self(&self.view, leader) {
            self.stop(reason, kind);
        }
        for (peer, objection) in self.peers.unfit(&self.view, leader) {
            self.refuse_peer(peer, objection);
        }
    }

    /// Passes the addresses of the members, as the log has them, to the driver.
    pub(super) fn report_addresses(&mut self) {
        let (member_addresses, removed) = (self.view.member_addresses.clone(), self.view.removed.clone());
        self.outbox.effect(Effect::UpdateAddresses {
            member_addresses,
            removed,
            index: self.view.members_index,
        });
    }
}
