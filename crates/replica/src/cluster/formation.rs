//! The formation of a new cluster (docs/decisions.md, "Formation").
//!
//! A server with an empty log is either new, or has lost its disk with the votes and entries that it had
//! acknowledged. It cannot tell which. So it does not vote or count for quorums until one of these happens:
//!
//! - **All initial members are new.** Each tells the others which data directories it sees. Once all see the same
//!   ones, these form the cluster, and each server stores the list before it votes.
//! - **Another member has stored this server's data directory** when the cluster formed. This server only missed the
//!   formation.
//! - **A leader accepts it** and sends it the log, as to a server with a damaged disk. This is how servers join
//!   later.
//!
//! A server that has stored this list never accepts another one. So no second cluster can form while one initial
//! member of the first still has its data, no matter which disks are lost or when.
//!
//! Special cases:
//!
//! - If all initial members form a second cluster, an added server keeps its data, and they log the conflict.
//! - A new server that has received entries and then lost some can join only through a leader, because a leader may
//!   already have accepted it.
//! - The list contains the feature level that all initial members support. The first leader raises the cluster to this
//!   level before it accepts writes. An added server that does not support the level is rejected, even if it was added
//!   before the raise.
//! - A cluster that was created by a version without formation has no list. Its members recognize each other by the
//!   log.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use raftmap_log::{Formation as Stored, FormationRecord, Recovered, Repair};
use raftmap_raft::{Membership, NodeId};

use super::peers::Peers;

/// Whether a server belongs to a cluster when it starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JoinState {
    /// Not yet: the server is new or has lost its disk.
    New {
        /// The members of the cluster to form.
        initial_members: BTreeSet<NodeId>,
    },
    /// The server is new and the only voter, so its cluster forms as soon as the replica runs.
    Alone,
    /// It belongs to a cluster. Contains the data directories with which the cluster formed, if known.
    Joined(Option<FormationRecord>),
}

/// What servers tell each other during the formation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FormationMessage {
    /// The sender is new. Contains the data directories of all initial members, if it is connected to all of them.
    New(Option<FormationRecord>),
    /// The sender belongs to a cluster. Contains the data directories with which that formed, if known.
    Joined(Option<FormationRecord>),
}

/// What a new server is waiting for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FormationWait {
    /// Initial members that are not connected to it.
    pub missing: Vec<NodeId>,
    /// New initial members that are not connected to all others.
    pub partly_connected: Vec<NodeId>,
    /// Servers that belong to a cluster. If there are any, a leader must accept this server.
    pub joined: Vec<NodeId>,
}

impl fmt::Display for FormationWait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("this server is new: it does not vote until ")?;
        if !self.joined.is_empty() {
            return write!(
                f,
                "a leader accepts it, since {} a cluster",
                describe(&self.joined, "belongs to", "belong to")
            );
        }
        f.write_str("all initial members have been connected to each other once")?;
        if !self.missing.is_empty() {
            write!(f, "; {} missing", describe(&self.missing, "is", "are"))?;
        }
        if !self.partly_connected.is_empty() {
            write!(f, "; {} not see all others", describe(&self.partly_connected, "does", "do"))?;
        }
        Ok(())
    }
}

/// A list of servers with a verb, such as "servers 2 and 3 are".
fn describe(ids: &[NodeId], singular_verb: &str, plural_verb: &str) -> String {
    match ids {
        [one] => format!("server {one} {singular_verb}"),
        [first @ .., last] => {
            let first: Vec<String> = first.iter().map(ToString::to_string).collect();
            format!("servers {} and {last} {plural_verb}", first.join(", "))
        }
        [] => String::new(),
    }
}

/// How a new server joined its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Joined {
    /// It formed the cluster together with the other initial members.
    Formed,
    /// A leader accepted it.
    Accepted,
}

/// This server's part in the formation of its cluster.
#[derive(Clone, Debug)]
pub(crate) struct Formation {
    own: NodeId,
    stage: Stage,
    /// The last message of each connected server.
    messages: BTreeMap<NodeId, FormationMessage>,
    repeat_ticks: u32,
    ticks: u32,
    /// Whether it has just formed a cluster with the others and cannot vote yet.
    just_formed: bool,
    /// What was last reported to the operator.
    reported: Option<FormationWait>,
}

#[derive(Clone, Debug)]
enum Stage {
    New {
        initial_members: BTreeSet<NodeId>,
    },
    /// All initial members agree on these data directories, which are being stored.
    Storing(FormationRecord),
    Joined(Option<FormationRecord>),
}

impl JoinState {
    pub fn of(recovered: &Recovered) -> Self {
        match &recovered.formation {
            Some(Stored::Formed(founders)) => Self::Joined(Some(founders.clone())),
            None if !recovered.is_new() => Self::Joined(None),
            Some(Stored::Pending) if may_have_been_accepted(recovered) => Self::Joined(None),
            _ if is_alone(recovered) => Self::Alone,
            _ => {
                let members = recovered.identity.founding_members().iter();
                Self::New { initial_members: members.map(|member| member.node).collect() }
            }
        }
    }

    /// Whether the server must not vote or count for quorums yet.
    pub fn is_new(&self) -> bool {
        matches!(self, Self::New { .. })
    }
}

/// Whether a leader may have accepted this server, although its formation is stored as pending. An accepted server
/// starts to count for quorums before that record is removed, and can crash in between. It must not restart as new: it
/// could then regain its vote without a leader, although its log may have lost acknowledged entries.
fn may_have_been_accepted(recovered: &Recovered) -> bool {
    let hard_state = recovered.hard_state;
    let first_term = recovered.identity.restored_from().map(|from| from.position.term).unwrap_or_default();
    // Until it is accepted, a new server is flagged as damaged and has no vote. Real damage sets the flag again, so a
    // server that lost entries may have been accepted too.
    let was_accepted = !hard_state.damaged || hard_state.vote.is_some();
    let lost_entries = recovered.highest_index.is_some() || matches!(recovered.repair, Repair::Damaged(_));
    hard_state.term > first_term && (was_accepted || lost_entries)
}

/// The membership at the start of the log.
pub(crate) fn first_membership(recovered: &Recovered) -> Membership {
    let founders = recovered.identity.founding_members().iter().map(|member| member.node);
    let base = recovered.base.as_ref();
    base.map_or_else(|| Membership::of_voters(founders), |base| base.membership.clone())
}

/// Whether this is the only server of its cluster, according to the log.
pub fn is_alone(recovered: &Recovered) -> bool {
    let last = recovered.memberships.last().map(|(_, membership)| membership.clone());
    last.unwrap_or_else(|| first_membership(recovered)).all() == [recovered.identity.node()].into()
}

impl Formation {
    /// A new server repeats its message every `repeat_ticks`.
    pub(crate) fn new(join_state: JoinState, peers: &Peers, repeat_ticks: u32) -> Self {
        let own = peers.own_id();
        let stage = match join_state {
            JoinState::New { initial_members } => Stage::New { initial_members },
            JoinState::Alone => Stage::Joined(record_if_all_connected(&[own].into(), peers)),
            JoinState::Joined(founders) => Stage::Joined(founders),
        };
        Self {
            own,
            stage,
            messages: BTreeMap::new(),
            repeat_ticks,
            ticks: 0,
            just_formed: false,
            reported: None,
        }
    }

    /// The data directories with which the cluster formed, if known.
    pub(crate) fn founders(&self) -> Option<&FormationRecord> {
        match &self.stage {
            Stage::Joined(founders) => founders.as_ref(),
            Stage::New { .. } | Stage::Storing(_) => None,
        }
    }

    /// Whether this server must not vote or count for quorums yet.
    pub(crate) fn is_new(&self) -> bool {
        !matches!(self.stage, Stage::Joined(_))
    }

    /// Counts a tick. Returns whether to repeat the message to the others.
    pub(crate) fn tick(&mut self) -> bool {
        self.ticks += 1;
        let is_due = self.is_new() && self.ticks >= self.repeat_ticks;
        if is_due {
            self.ticks = 0;
        }
        is_due
    }

    /// The number of upcoming ticks that cause no action.
    pub(crate) fn quiet_ticks(&self) -> u32 {
        if self.is_new() { self.repeat_ticks.saturating_sub(self.ticks + 1) } else { u32::MAX }
    }

    /// The message for the other servers.
    pub(crate) fn message(&self, peers: &Peers) -> FormationMessage {
        match &self.stage {
            Stage::New { initial_members } => {
                FormationMessage::New(record_if_all_connected(initial_members, peers))
            }
            Stage::Storing(founders) => FormationMessage::New(Some(founders.clone())),
            Stage::Joined(founders) => FormationMessage::Joined(founders.clone()),
        }
    }

    /// Removes the message of a server whose connection closed.
    pub(crate) fn forget(&mut self, peer: NodeId) {
        self.messages.remove(&peer);
    }

    /// Stores the message of a connected server. Returns whether it needs a reply.
    pub(crate) fn receive(&mut self, from: NodeId, message: FormationMessage) -> bool {
        let needs_reply = matches!(message, FormationMessage::New(_)) && !self.is_new();
        if self.is_new() {
            self.messages.insert(from, message);
        }
        needs_reply
    }

    /// The data directories to store: those on which all initial members agree, or with which the cluster has formed
    /// while this server was missing.
    pub(crate) fn agreed_founders(&mut self, peers: &Peers) -> Option<FormationRecord> {
        let Stage::New { initial_members } = &self.stage else { return None };
        let founders = self.agreed(initial_members, peers).or_else(|| self.missed(peers))?;
        self.stage = Stage::Storing(founders.clone());
        Some(founders)
    }

    /// The data directories that this server and all other initial members see.
    fn agreed(&self, initial_members: &BTreeSet<NodeId>, peers: &Peers) -> Option<FormationRecord> {
        let own = record_if_all_connected(initial_members, peers)
            .filter(|own| own.incarnations.contains_key(&self.own))?;
        let agrees = |id: &NodeId| {
            *id == self.own
                || matches!(self.messages.get(id), Some(FormationMessage::New(Some(theirs))) if *theirs == own)
        };
        initial_members.iter().all(agrees).then_some(own)
    }

    /// The data directories that another member has stored, if they include both that member and this server. This
    /// server has then only missed the formation.
    fn missed(&self, peers: &Peers) -> Option<FormationRecord> {
        let stored_founders = |(from, message): (&NodeId, &FormationMessage)| {
            let FormationMessage::Joined(Some(founders)) = message else { return None };
            let is_among = |id: NodeId| {
                let known = founders.incarnations.get(&id);
                known.is_some() && known == peers.incarnation_of(id).as_ref()
            };
            (is_among(self.own) && is_among(*from)).then(|| founders.clone())
        };
        self.messages.iter().find_map(stored_founders)
    }

    /// Called when the result of [`Self::agreed_founders`] is stored. Returns this server's rank in the first election:
    /// the number of initial members with a lower ID.
    pub(crate) fn stored(&mut self) -> Option<u32> {
        let Stage::Storing(founders) = &mut self.stage else { return None };
        let founders = std::mem::take(founders);
        let before = founders.incarnations.range(..self.own).count();
        self.join(Some(founders));
        self.just_formed = true;
        Some(u32::try_from(before).unwrap_or(u32::MAX))
    }

    /// Called when this server may vote. If it was new, returns how it joined.
    pub(crate) fn take_joined(&mut self) -> Option<Joined> {
        if matches!(self.stage, Stage::New { .. }) {
            self.join(None);
            return Some(Joined::Accepted);
        }
        std::mem::take(&mut self.just_formed).then_some(Joined::Formed)
    }

    fn join(&mut self, founders: Option<FormationRecord>) {
        self.stage = Stage::Joined(founders);
        self.messages.clear();
    }

    /// Returns [`Self::formation_wait`] if it has changed since the last call.
    pub(crate) fn take_changed(&mut self, peers: &Peers) -> Option<FormationWait> {
        let formation_wait = self.formation_wait(peers);
        let has_changed = self.reported != formation_wait;
        self.reported.clone_from(&formation_wait);
        formation_wait.filter(|_| has_changed)
    }

    /// What this server is waiting for, if it is new.
    pub(crate) fn formation_wait(&self, peers: &Peers) -> Option<FormationWait> {
        let Stage::New { initial_members } = &self.stage else { return None };
        let mut formation_wait = FormationWait::default();
        for (id, message) in &self.messages {
            match message {
                FormationMessage::Joined(_) => formation_wait.joined.push(*id),
                FormationMessage::New(None) if initial_members.contains(id) => {
                    formation_wait.partly_connected.push(*id)
                }
                FormationMessage::New(_) => {}
            }
        }
        let is_missing = |id: &&NodeId| peers.incarnation_of(**id).is_none();
        formation_wait.missing = initial_members.iter().filter(is_missing).copied().collect();
        Some(formation_wait)
    }
}

/// The data directories of the initial members, if all of them are connected.
fn record_if_all_connected(initial_members: &BTreeSet<NodeId>, peers: &Peers) -> Option<FormationRecord> {
    let incarnations = initial_members.iter().map(|id| Some((*id, peers.incarnation_of(*id)?)));
    let levels = initial_members.iter().filter_map(|id| peers.level_of(*id));
    Some(FormationRecord { level: levels.min()?, incarnations: incarnations.collect::<Option<_>>()? })
}

#[cfg(test)]
mod tests {
    use raftmap_state::Member;

    use super::*;
    use crate::state::view::StateView;

    /// One of three initial members.
    struct Server {
        peers: Peers,
        formation: Formation,
    }

    fn member(id: u64, incarnation: u128) -> Member {
        Member { node_id: NodeId(id), incarnation, founding_hash: 7 }
    }

    fn initial_members() -> BTreeSet<NodeId> {
        [1, 2, 3].map(NodeId).into()
    }

    fn founders(incarnations: [u128; 3]) -> FormationRecord {
        FormationRecord {
            level: 5,
            incarnations: [1, 2, 3].map(NodeId).into_iter().zip(incarnations).collect(),
        }
    }

    impl Server {
        fn new(id: u64, incarnation: u128) -> Self {
            let peers = Peers::new(member(id, incarnation), 1..=5);
            let join_state = JoinState::New { initial_members: initial_members() };
            let formation = Formation::new(join_state, &peers, 3);
            Self { peers, formation }
        }

        fn connect(&mut self, id: u64, incarnation: u128) {
            self.formation.forget(NodeId(id));
            self.peers
                .connect(member(id, incarnation), 5, &StateView::default())
                .expect("the server is accepted");
        }

        fn receive_from(&mut self, from: u64, message: FormationMessage) -> Option<FormationRecord> {
            self.formation.receive(NodeId(from), message);
            self.formation.agreed_founders(&self.peers)
        }
    }

    fn sees(incarnations: [u128; 3]) -> FormationMessage {
        FormationMessage::New(Some(founders(incarnations)))
    }

    #[test]
    fn a_cluster_forms_once_all_initial_members_see_each_other() {
        let mut server = Server::new(1, 10);
        server.connect(2, 20);
        assert_eq!(server.formation.message(&server.peers), FormationMessage::New(None));
        assert_eq!(server.receive_from(2, FormationMessage::New(None)), None);
        let formation_wait =
            FormationWait { missing: vec![NodeId(3)], partly_connected: vec![NodeId(2)], joined: Vec::new() };
        assert_eq!(server.formation.formation_wait(&server.peers), Some(formation_wait));
        server.connect(3, 30);
        assert_eq!(server.formation.message(&server.peers), sees([10, 20, 30]));
        assert_eq!(server.receive_from(3, sees([10, 20, 30])), None, "server 2 has not seen all of them");
        assert_eq!(server.receive_from(2, sees([10, 20, 30])), Some(founders([10, 20, 30])));
        assert!(server.formation.is_new(), "it is not stored yet");
        assert_eq!(server.formation.stored(), Some(0));
        assert!(!server.formation.is_new());
        assert_eq!(
            [server.formation.take_joined(), server.formation.take_joined()],
            [Some(Joined::Formed), None]
        );
        assert_eq!(server.formation.founders(), Some(&founders([10, 20, 30])));
    }

    #[test]
    fn a_new_server_reports_what_it_waits_for() {
        let formation_wait = |missing: &[u64], partly_connected: &[u64], joined: &[u64]| {
            let [missing, partly_connected, joined] =
                [missing, partly_connected, joined].map(|ids| ids.iter().copied().map(NodeId).collect());
            FormationWait { missing, partly_connected, joined }.to_string()
        };
        let all = "this server is new: it does not vote until all initial members have been connected to each other once";
        assert_eq!(formation_wait(&[], &[], &[]), all);
        assert_eq!(formation_wait(&[2, 3, 4], &[], &[]), format!("{all}; servers 2, 3 and 4 are missing"));
        assert_eq!(
            formation_wait(&[3], &[2], &[]),
            format!("{all}; server 3 is missing; server 2 does not see all others")
        );
        let accepted = "this server is new: it does not vote until a leader accepts it, since server 3 belongs to a cluster";
        assert_eq!(formation_wait(&[2], &[], &[3]), accepted);
    }

    #[test]
    fn a_disk_lost_during_the_formation_restarts_it() {
        let mut server = Server::new(1, 10);
        server.connect(2, 20);
        server.connect(3, 30);
        assert_eq!(server.receive_from(2, sees([10, 20, 30])), None);
        server.connect(3, 31);
        assert_eq!(server.receive_from(3, sees([10, 20, 31])), None, "server 2 still lists the lost disk");
        assert_eq!(server.receive_from(2, sees([10, 20, 31])), Some(founders([10, 20, 31])));
    }

    #[test]
    fn nothing_forms_while_a_member_belongs_to_a_cluster() {
        let mut server = Server::new(1, 11);
        server.connect(2, 21);
        server.connect(3, 30);
        assert_eq!(server.receive_from(2, sees([11, 21, 30])), None);
        for known in [None, Some(founders([10, 20, 30]))] {
            assert_eq!(server.receive_from(3, FormationMessage::Joined(known)), None);
        }
        let formation_wait = server.formation.formation_wait(&server.peers).unwrap();
        assert_eq!(formation_wait, FormationWait { joined: vec![NodeId(3)], ..FormationWait::default() });
    }

    #[test]
    fn a_server_that_only_missed_the_formation_joins_and_one_that_lost_its_disk_does_not() {
        for (incarnation, joins) in [(10, true), (11, false)] {
            let mut server = Server::new(1, incarnation);
            server.connect(2, 20);
            let record = server.receive_from(2, FormationMessage::Joined(Some(founders([10, 20, 30]))));
            assert_eq!(record.is_some(), joins);
        }
        let mut server = Server::new(1, 10);
        server.connect(2, 21);
        let record = server.receive_from(2, FormationMessage::Joined(Some(founders([10, 20, 30]))));
        assert_eq!(record, None, "the list does not contain the sender");
    }

    #[test]
    fn members_of_a_cluster_reply_to_new_servers() {
        let mut server = Server::new(1, 10);
        assert!(!server.formation.receive(NodeId(2), FormationMessage::New(None)));
        assert_eq!(server.formation.take_joined(), Some(Joined::Accepted));
        assert!(server.formation.receive(NodeId(2), FormationMessage::New(None)));
        assert!(!server.formation.receive(NodeId(2), FormationMessage::Joined(None)));
        assert_eq!(server.formation.message(&server.peers), FormationMessage::Joined(None));
    }

    #[test]
    fn a_single_server_forms_its_cluster_at_once() {
        let peers = Peers::new(member(1, 10), 1..=5);
        let formation = Formation::new(JoinState::Alone, &peers, 3);
        assert!(!formation.is_new());
        assert_eq!(formation.founders().map(|founders| founders.level), Some(5));
    }
}
