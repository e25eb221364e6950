//! The formation of a cluster without the rest of a replica, for the exhaustive search in `testing/explore`.

use raftmap_log::FormationRecord;
use raftmap_raft::NodeId;
use raftmap_state::{LEVEL_FIRST, Member};

use super::formation::{Formation, FormationMessage, JoinState, Joined};
use super::peers::Peers;
use crate::state::view::StateView;

/// The two parts that decide whether an initial member may vote, connected as in `replica/connections.rs`. Its log
/// records no members. Its `Debug` text is its whole state.
#[derive(Clone, Debug)]
pub struct Founder {
    formation: Formation,
    peers: Peers,
}

fn member(node_id: NodeId, incarnation: u128) -> Member {
    Member { node_id, incarnation, founding_hash: 0 }
}

impl Founder {
    pub fn new(id: NodeId, incarnation: u128, join_state: JoinState) -> Self {
        let peers = Peers::new(member(id, incarnation), LEVEL_FIRST..=LEVEL_FIRST);
        let mut this = Self { formation: Formation::new(join_state, &peers, 1), peers };
        this.share_founders();
        this
    }

    fn share_founders(&mut self) {
        if let Some(founders) = self.formation.founders() {
            self.peers.formed_with(founders.incarnations.clone());
        }
    }

    /// Returns whether the other server is accepted.
    pub fn connect(&mut self, id: NodeId, incarnation: u128) -> bool {
        self.formation.forget(id);
        self.peers.connect(member(id, incarnation), LEVEL_FIRST, &StateView::default()).is_ok()
    }

    /// The data directory of this server or a connected one.
    pub fn incarnation_of(&self, id: NodeId) -> Option<u128> {
        self.peers.incarnation_of(id)
    }

    pub fn message(&self) -> FormationMessage {
        self.formation.message(&self.peers)
    }

    /// Handles the message of a connected server. Returns the list to store, if there is one.
    pub fn receive(&mut self, from: NodeId, message: FormationMessage) -> Option<FormationRecord> {
        self.formation.receive(from, message);
        self.formation.agreed_founders(&self.peers)
    }

    /// Called when the list is durable.
    pub fn stored(&mut self) {
        self.formation.stored();
        self.share_founders();
    }

    /// Called when consensus no longer counts this server as damaged.
    pub fn take_joined(&mut self) -> Option<Joined> {
        self.formation.take_joined()
    }

    /// Whether this server must not vote yet.
    pub fn is_new(&self) -> bool {
        self.formation.is_new()
    }
}
