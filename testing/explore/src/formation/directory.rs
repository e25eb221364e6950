//! One data directory of an initial member, with the process that runs on it.

use std::collections::BTreeSet;
use std::hash::{Hash, Hasher};

use raftmap_log::{Formation, FormationRecord, Identity, Recovered, Repair, ServerAddresses};
use raftmap_raft::{HardState, LogIndex, LogPosition, NodeId, Term};
use raftmap_replica::{FormationMessage, Founder, JoinState, Joined};

use crate::search::Violation;

#[derive(Clone, Debug)]
pub(super) struct Directory {
    pub(super) founder: Founder,
    disk: Recovered,
    /// A change of the stored formation that is not durable yet.
    pub(super) storing: Option<Option<Formation>>,
    /// The numbers of all messages that it has ever had for the others.
    pub(super) said: BTreeSet<u8>,
    /// The cluster in which it has been able to vote.
    pub(super) cluster: Option<FormationRecord>,
}

/// The types of the formation are small, and their text is their whole state.
impl Hash for Directory {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        format!("{self:?}").hash(hasher);
    }
}

impl Directory {
    pub(super) fn new(id: NodeId, incarnation: u64, founders: u64) -> Self {
        let addresses = |id| ServerAddresses {
            node: NodeId(id),
            peer_address: format!("n{id}:1"),
            client_address: format!("n{id}:2"),
        };
        let identity = Identity::new(1, id, incarnation, (1..=founders).map(addresses).collect());
        let mut disk = Recovered {
            identity: identity.expect("the members are valid"),
            hard_state: HardState::default(),
            base: None,
            last: LogPosition::default(),
            terms: Vec::new(),
            sizes: Vec::new(),
            memberships: Vec::new(),
            highest_index: None,
            repair: Repair::Clean,
            formation: None,
            applied: None,
        };
        let founder = Founder::new(id, incarnation.into(), JoinState::of(&disk));
        disk.formation = Some(Formation::Pending);
        Self { said: BTreeSet::new(), founder, disk, storing: None, cluster: None }
    }

    pub(super) fn id(&self) -> NodeId {
        self.disk.identity.node()
    }

    pub(super) fn incarnation(&self) -> u128 {
        self.disk.identity.incarnation().into()
    }

    /// How many directories this server has had before.
    pub(super) fn earlier_wipes(&self) -> u128 {
        self.incarnation() % 10
    }

    /// Whether it can still form a cluster, or be accepted by one.
    pub(super) fn is_waiting(&self) -> bool {
        self.founder.is_new() && self.storing.is_none()
    }

    pub(super) fn has_list(&self) -> bool {
        matches!(self.disk.formation, Some(Formation::Formed(_)))
    }

    pub(super) fn has_entries(&self) -> bool {
        self.disk.hard_state.vote.is_some()
    }

    /// Returns whether it begins to store a list.
    pub(super) fn receive(&mut self, from: NodeId, message: FormationMessage) -> bool {
        let Some(list) = self.founder.receive(from, message) else { return false };
        self.storing = Some(Some(Formation::Formed(list)));
        true
    }

    pub(super) fn finish_storing(&mut self) {
        if let Some(formation) = self.storing.take() {
            self.disk.formation = formation;
            self.founder.stored();
            self.founder.take_joined();
        }
    }

    /// A leader of `cluster` has repaired this server.
    pub(super) fn accept(&mut self, leader: NodeId, cluster: FormationRecord) {
        if self.founder.take_joined() == Some(Joined::Accepted) {
            self.disk.hard_state = HardState { term: Term(1), vote: Some(leader), damaged: false };
            self.storing = Some(None);
            self.cluster = Some(cluster);
        }
    }

    /// Its log is damaged in a later term, in which it has not voted.
    pub(super) fn lose_entries(&mut self) {
        self.disk.hard_state = HardState { term: Term(2), vote: None, damaged: true };
        self.disk.highest_index = Some(LogIndex(1));
    }

    pub(super) fn restart(&mut self) {
        self.storing = None;
        self.founder = Founder::new(self.id(), self.incarnation(), JoinState::of(&self.disk));
    }

    /// Forgets everything but the messages, which may still arrive.
    pub(super) fn wiped(&self) -> Self {
        let founders = self.disk.identity.founding_members().len() as u64;
        Self { said: self.said.clone(), ..Self::new(self.id(), self.disk.identity.incarnation(), founders) }
    }

    /// After each step: notes its cluster, and checks the invariants of one directory.
    pub(super) fn observe(&mut self) -> Result<(), Violation> {
        let id = self.id();
        if self.founder.is_new() {
            return match self.cluster {
                Some(_) => Err(format!("new again: n{id} could vote, and can now form another cluster")),
                None => Ok(()),
            };
        }
        if let FormationMessage::New(Some(list)) | FormationMessage::Joined(Some(list)) =
            self.founder.message()
        {
            if list.incarnations.get(&id) != Some(&self.incarnation()) {
                return Err(format!("wiped directory: n{id} votes in place of another directory"));
            }
            self.cluster = Some(list);
        }
        Ok(())
    }
}
