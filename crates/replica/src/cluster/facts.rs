//! The facts about the cluster on which the parts of a replica base their decisions.

use std::collections::BTreeSet;

use raftmap_raft::{ChangeRefusal, Membership, NodeId, Raft};

use super::peers::Peers;
use crate::failure::Reason;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Cluster<'a> {
    pub(crate) own: NodeId,
    /// The current leader, if known.
    pub(crate) leader: Option<NodeId>,
    pub(crate) membership: &'a Membership,
    pub(crate) peers: &'a Peers,
}

impl<'a> Cluster<'a> {
    pub(crate) fn of(raft: &'a Raft, peers: &'a Peers) -> Self {
        Self { own: raft.id(), leader: raft.leader(), membership: raft.membership(), peers }
    }

    /// Whether `id` is this server or a connected one.
    pub(crate) fn is_reachable(&self, id: NodeId) -> bool {
        id == self.own || self.peers.is_connected(id)
    }

    /// The leader, if commands can be forwarded to it. A leader whose connection closed has most likely stopped, so
    /// new requests wait for the next one.
    pub(crate) fn reachable_leader(&self) -> Option<NodeId> {
        self.leader.filter(|id| self.is_reachable(*id))
    }

    /// The reason to report while there is no leader. A cluster that `is_forming` needs all voters, which are new.
    pub(crate) fn no_leader(&self, is_forming: bool) -> Reason {
        let voters = &self.membership.voters;
        let counts = |id: &&NodeId| self.is_reachable(**id) && (is_forming || !self.peers.is_new(**id));
        let connected = voters.iter().filter(counts).count();
        let needed = if is_forming { voters.len() } else { voters.len() / 2 + 1 };
        if connected < needed {
            Reason::NoQuorum { connected, voters: voters.len(), needed }
        } else {
            Reason::NoLeader
        }
    }

    /// Whether a majority of these voters is connected. Consensus only knows which servers have not replied for a
    /// while, not which connections are closed.
    pub(crate) fn check_quorum(&self, voters: &BTreeSet<NodeId>) -> Result<(), ChangeRefusal> {
        let available = voters.iter().filter(|id| self.is_reachable(**id)).count();
        if 2 * available <= voters.len() && !voters.is_empty() {
            return Err(ChangeRefusal::NoQuorum { available, voters: voters.len() });
        }
        Ok(())
    }
}
