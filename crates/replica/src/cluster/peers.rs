//! The connected servers, and the reasons to refuse one.
//!
//! A server accepts an unknown server that has a valid certificate and the same initial members, because that server
//! may have joined while this one was offline. Only known members can fetch snapshots or forward commands.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use raftmap_raft::{LogIndex, Membership, Message, NodeId, Term};
use raftmap_state::{LEVEL_FIRST, Member};

use super::levels::needed_level;
use crate::state::view::StateView;

/// A server's identity and version, as it sent them.
#[derive(Clone, Copy, Debug)]
struct Peer {
    member: Member,
    /// The highest feature level that its version supports.
    level: u8,
    /// The latest sequence number of a forwarded command on this connection.
    forwarded: u64,
}

/// What a refusal by another server means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusalKind {
    /// Temporary: an operator can solve the problem on one of the servers, so the refused one keeps trying.
    Temporary,
    /// The server was removed from the cluster. This is final, so it must exit.
    Removed,
    /// The server lost its data, including votes and entries that it had acknowledged. It must exit.
    DataLost {
        /// An unused ID for its replacement.
        unused_id: NodeId,
        /// The last entry that the other server has applied. Only servers of 0.5.0 and earlier read it.
        applied: LogIndex,
    },
}

/// Why a server is refused.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Objection {
    /// An explanation for the operators of both servers.
    pub(crate) reason: String,
    pub(crate) kind: RefusalKind,
}

/// What to do with a message of consensus.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Delivery {
    Send,
    /// Do not send it, because the receiver's feature level is unknown.
    Withhold,
    /// The receiver does not support an entry in the message.
    Refuse(Objection),
}

/// This server and the connected ones.
#[derive(Clone, Debug)]
pub(crate) struct Peers {
    own: Peer,
    /// Servers that support less are refused.
    level_min: u8,
    connected: BTreeMap<NodeId, Peer>,
    /// The data directories with which the cluster formed, if known. They identify members that are not recorded in
    /// the log yet.
    founders: BTreeMap<NodeId, u128>,
    /// The connected servers that are new and therefore do not vote.
    new: BTreeSet<NodeId>,
}

impl Peers {
    pub(crate) fn new(member: Member, levels: RangeInclusive<u8>) -> Self {
        Self {
            own: Peer { member, level: *levels.end(), forwarded: 0 },
            level_min: *levels.start(),
            connected: BTreeMap::new(),
            founders: BTreeMap::new(),
            new: BTreeSet::new(),
        }
    }

    /// Sets the data directories with which the cluster formed.
    pub(crate) fn formed_with(&mut self, founders: BTreeMap<NodeId, u128>) {
        self.founders = founders;
    }

    pub(crate) fn own_id(&self) -> NodeId {
        self.own.member.node_id
    }

    /// Identifies the data directory of this server or a connected one.
    pub(crate) fn incarnation_of(&self, id: NodeId) -> Option<u128> {
        self.known().find(|member| member.node_id == id).map(|member| member.incarnation)
    }

    /// Adds a connected server.
    ///
    /// # Errors
    /// If the server is refused. It then does not count as connected.
    pub(crate) fn connect(&mut self, member: Member, level: u8, view: &StateView) -> Result<(), Objection> {
        // After a restart, the sequence numbers start at another number.
        let peer = Peer { member, level, forwarded: 0 };
        match self.objection_to(&peer, view) {
            None => {
                self.connected.insert(member.node_id, peer);
                Ok(())
            }
            Some(objection) => {
                self.disconnect(member.node_id);
                Err(objection)
            }
        }
    }

    pub(crate) fn disconnect(&mut self, id: NodeId) {
        self.connected.remove(&id);
        self.new.remove(&id);
    }

    /// Stores whether a connected server is new and therefore does not vote.
    pub(crate) fn set_new(&mut self, id: NodeId, is_new: bool) {
        if is_new {
            self.new.insert(id);
        } else {
            self.new.remove(&id);
        }
    }

    /// Whether a connected server is new and therefore does not vote.
    pub(crate) fn is_new(&self, id: NodeId) -> bool {
        self.new.contains(&id)
    }

    pub(crate) fn is_connected(&self, id: NodeId) -> bool {
        self.connected.contains_key(&id)
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.connected.keys().copied()
    }

    /// This server or a connected member, if it is not recorded in the log yet.
    pub(crate) fn unrecorded(&self, membership: &Membership, view: &StateView) -> Option<Member> {
        let members = membership.all();
        let is_own = |member: &Member| member.node_id == self.own.member.node_id;
        let is_recorded = |id| view.members.iter().any(|recorded| recorded.node_id == id);
        let mut candidates = self.known().filter(|each| is_own(each) || members.contains(&each.node_id));
        candidates.find(|member| !is_recorded(member.node_id)).copied()
    }

    /// This server and the connected ones.
    fn known(&self) -> impl Iterator<Item = &Member> {
        std::iter::once(&self.own).chain(self.connected.values()).map(|peer| &peer.member)
    }

    pub(crate) fn own_level(&self) -> u8 {
        self.own.level
    }

    /// The highest feature level that this server or a connected one supports.
    pub(crate) fn level_of(&self, id: NodeId) -> Option<u8> {
        let is_own = id == self.own.member.node_id;
        if is_own { Some(self.own.level) } else { self.connected.get(&id).map(|peer| peer.level) }
    }

    /// The next level of the cluster: the highest that all members support, including learners, if all are connected.
    /// Until the entries of earlier leaders are applied, the latest level in the log is unknown. Without all members, the
    /// level still rises to `floor`: the minimum, or what the initial members of a new cluster supported.
    pub(crate) fn level_to_raise(
        &self,
        membership: &Membership,
        view: &StateView,
        term: Term,
        floor: u8,
    ) -> Option<u8> {
        if view.level >= self.own.level || view.applied_term != term {
            return None;
        }
        let all: Option<Vec<u8>> = membership.all().into_iter().map(|id| self.level_of(id)).collect();
        let lowest = all.and_then(|all| all.into_iter().min()).unwrap_or(LEVEL_FIRST);
        Some(lowest.max(floor)).filter(|level| *level > view.level)
    }

    /// Whether a forwarded command is new. The network may deliver it twice or late.
    pub(crate) fn is_new_forward(&mut self, from: NodeId, sequence: u64) -> bool {
        let Some(peer) = self.connected.get_mut(&from).filter(|peer| peer.forwarded < sequence) else {
            return false;
        };
        peer.forwarded = sequence;
        true
    }

    /// Whether `to` may receive a message: it must support all entries in it. A connection may exist before the
    /// server has sent its identity and level.
    pub(crate) fn delivery(&self, to: NodeId, message: &Message) -> Delivery {
        let peer = self.connected.get(&to).map(|peer| peer.level);
        let level = peer.unwrap_or(LEVEL_FIRST);
        if level >= self.own.level {
            return Delivery::Send;
        }
        match objection_to_level(to, level, needed_level(message)) {
            None => Delivery::Send,
            Some(_) if peer.is_none() => Delivery::Withhold,
            Some(objection) => Delivery::Refuse(objection),
        }
    }

    /// Why this server must exit, if it must. A removed leader continues until another one is elected, since it still
    /// has to inform the others and transfer leadership (dissertation, section 4.2.2).
    pub(crate) fn objection_to_self(&self, view: &StateView, leader: Option<NodeId>) -> Option<Objection> {
        self.objection_given_leader(&self.own, view, leader)
    }

    /// The connected servers that must be refused after new entries were applied or the leader changed.
    pub(crate) fn unfit(&self, view: &StateView, leader: Option<NodeId>) -> Vec<(NodeId, Objection)> {
        let unfit =
            |(id, peer): (&NodeId, &Peer)| Some((*id, self.objection_given_leader(peer, view, leader)?));
        self.connected.iter().filter_map(unfit).collect()
    }

    fn objection_given_leader(
        &self,
        peer: &Peer,
        view: &StateView,
        leader: Option<NodeId>,
    ) -> Option<Objection> {
        let leads = leader == Some(peer.member.node_id);
        self.objection_to(peer, view).filter(|objection| !(objection.kind == RefusalKind::Removed && leads))
    }

    /// Whether this server or a connected one was removed.
    pub(crate) fn any_removed(&self, view: &StateView) -> bool {
        self.known().any(|member| view.removed.contains(&member.node_id))
    }

    /// Why a server is refused, if it is. If its ID belongs to another data directory, its disk was wiped or it
    /// belongs to another cluster, so it lost what it had acknowledged (docs/format.md, "Identity"). Versions that
    /// are too old are refused too.
    fn objection_to(&self, peer: &Peer, view: &StateView) -> Option<Objection> {
        let own = &self.own.member;
        let Member { node_id, incarnation, founding_hash } = peer.member;
        let objection = |reason| Some(Objection { reason, kind: RefusalKind::Temporary });
        // Checked first, since the same ID in another cluster is another server.
        if founding_hash != own.founding_hash {
            return objection(format!(
                "server {node_id} was created with other initial members than server {}, or from another \
                 backup: compare the options with which both were created",
                own.node_id
            ));
        }
        if view.removed.contains(&node_id) {
            let reason = format!(
                "server {node_id} was removed from the cluster, and its ID cannot be reused: delete its data \
                 directory"
            );
            return Some(Objection { reason, kind: RefusalKind::Removed });
        }
        let Some(known) = self.recorded(node_id, view).filter(|known| *known != incarnation) else {
            return self
                .objection_to_version(peer)
                .or_else(|| objection_to_level(node_id, peer.level, view.level));
        };
        let reason = format!(
            "server {node_id} has another data directory than before (incarnation {incarnation:032x} instead \
             of {known:032x}), so it lost the entries that it had acknowledged and must be replaced by a server \
             with a new ID"
        );
        let kind = RefusalKind::DataLost { unused_id: self.unused_id(view), applied: view.applied };
        Some(Objection { reason, kind })
    }

    fn objection_to_version(&self, peer: &Peer) -> Option<Objection> {
        let reason = || {
            format!(
                "server {} runs a version of raftmap that is too old: it supports feature level {}, but server {} \
                 needs {}; stop all servers, and start the new version on each (docs/members.md, \"Upgrade\")",
                peer.member.node_id,
                peer.level,
                self.own_id(),
                self.level_min
            )
        };
        (peer.level < self.level_min).then(|| Objection { reason: reason(), kind: RefusalKind::Temporary })
    }

    /// The data directory that is recorded for a member.
    fn recorded(&self, id: NodeId, view: &StateView) -> Option<u128> {
        let recorded = view.members.iter().find(|recorded| recorded.node_id == id);
        recorded.map(|recorded| recorded.incarnation).or_else(|| self.founders.get(&id).copied())
    }

    /// Whether this server's data directory is the recorded one.
    pub(crate) fn is_own_recorded(&self, view: &StateView) -> bool {
        self.recorded(self.own_id(), view) == Some(self.own.member.incarnation)
    }

    /// An ID that no member has had, as far as this server knows.
    fn unused_id(&self, view: &StateView) -> NodeId {
        let recorded = view.members.iter().map(|member| member.node_id);
        let introduced = view.member_addresses.iter().map(|member_address| member_address.node_id);
        let known = self.known().map(|member| member.node_id).chain(self.founders.keys().copied());
        let all = known.chain(recorded).chain(introduced).chain(view.removed.iter().copied());
        let all: BTreeSet<u64> = all.map(|id| id.0).collect();
        let after_last = all.last().map_or(Some(1), |last| last.checked_add(1));
        NodeId(after_last.or_else(|| (1..).find(|id| !all.contains(id))).unwrap_or(1))
    }
}

/// Why a server that supports `level` is refused if the cluster uses `needed`.
fn objection_to_level(id: NodeId, level: u8, needed: u8) -> Option<Objection> {
    let reason = || {
        format!(
            "server {id} runs a version of raftmap that is too old: it supports feature level {level}, but \
             the cluster uses level {needed}; start a newer version on its data directory"
        )
    };
    (level < needed).then(|| Objection { reason: reason(), kind: RefusalKind::Temporary })
}

#[cfg(test)]
mod tests {
    use raftmap_raft::{Append, Body as MessageBody, Entry, LogIndex, LogPosition, Payload, Term};
    use raftmap_state::{Body, Command};

    use super::*;

    const OWN_LEVEL: u8 = 3;

    fn member(id: u64) -> Member {
        Member { node_id: NodeId(id), incarnation: id.into(), founding_hash: 7 }
    }

    /// Server 2 is recorded, server 3 was removed, and the level is 2.
    fn view() -> StateView {
        StateView { members: vec![member(2)], removed: vec![NodeId(3)], level: 2, ..StateView::default() }
    }

    #[test]
    fn servers_that_must_not_take_part_are_refused_with_the_reason() {
        let cases = [
            (member(2), 2, None),
            (member(4), 3, None),
            (member(2), 1, Some("too old")),
            (member(3), 3, Some("was removed")),
            (Member { incarnation: 9, ..member(2) }, 3, Some("another data directory")),
            // The same ID in another cluster is another server.
            (Member { founding_hash: 8, ..member(3) }, 3, Some("created with other initial members")),
        ];
        for (peer, level, reason) in cases {
            let mut peers = Peers::new(member(1), LEVEL_FIRST..=OWN_LEVEL);
            let connected = peers.connect(peer, level, &view());
            let refused = connected.err().map(|objection| objection.reason);
            assert_eq!(refused.is_some(), reason.is_some(), "{peer:?} {refused:?}");
            assert!(refused.is_none_or(|refused| refused.contains(reason.unwrap_or_default())));
            assert_eq!(peers.is_connected(peer.node_id), reason.is_none());
        }
    }

    #[test]
    fn a_removed_server_stays_while_it_leads() {
        let mut peers = Peers::new(member(1), LEVEL_FIRST..=OWN_LEVEL);
        peers.connect(member(2), OWN_LEVEL, &view()).expect("it is a member");
        let view = StateView { removed: vec![NodeId(1), NodeId(2)], ..view() };
        let unfit = |leader| {
            let own = peers.objection_to_self(&view, leader).map(|_| NodeId(1));
            own.into_iter().chain(peers.unfit(&view, leader).into_iter().map(|unfit| unfit.0)).collect()
        };
        let unfit: [Vec<NodeId>; 3] = [Some(NodeId(1)), Some(NodeId(2)), None].map(unfit);
        assert_eq!(unfit, [vec![NodeId(2)], vec![NodeId(1)], vec![NodeId(1), NodeId(2)]]);
    }

    #[test]
    fn a_forwarded_command_is_new_once_on_each_connection() {
        let mut peers = Peers::new(member(1), LEVEL_FIRST..=OWN_LEVEL);
        assert!(!peers.is_new_forward(NodeId(2), 5), "it is not connected");
        peers.connect(member(2), OWN_LEVEL, &view()).expect("it is a member");
        assert_eq!(
            [5, 5, 4, 6].map(|sequence| peers.is_new_forward(NodeId(2), sequence)),
            [true, false, false, true]
        );
        peers.connect(member(2), OWN_LEVEL, &view()).expect("it is a member");
        assert!(peers.is_new_forward(NodeId(2), 5), "it has restarted");
    }

    #[test]
    fn a_level_raise_is_sent_only_to_servers_that_support_it() {
        let message = |body: Body| {
            let command = Command { stamped_time_ms: Some(1), trace: None, body }.encode();
            let entry = Entry { term: Term(1), index: LogIndex(1), payload: Payload::Command(command) };
            let append =
                Append { prev: LogPosition::default(), entries: vec![entry], commit: LogIndex(0), round: 1 };
            Message { term: Term(1), body: MessageBody::Append(append) }
        };
        let mut peers = Peers::new(member(1), LEVEL_FIRST..=OWN_LEVEL);
        peers.connect(member(2), OWN_LEVEL, &view()).expect("it is a member");
        peers.connect(member(4), 2, &view()).expect("it supports the applied level");
        let (raise, time) = (message(Body::RaiseLevel(3)), message(Body::Time));
        assert!([2, 4, 5].iter().all(|id| peers.delivery(NodeId(*id), &time) == Delivery::Send));
        assert_eq!(peers.delivery(NodeId(2), &raise), Delivery::Send);
        assert!(matches!(peers.delivery(NodeId(4), &raise), Delivery::Refuse(_)));
        assert_eq!(peers.delivery(NodeId(5), &raise), Delivery::Withhold);
    }

    #[test]
    fn an_old_version_that_is_added_does_not_hold_back_the_first_level() {
        let (mut peers, view) = (Peers::new(member(1), LEVEL_FIRST..=OWN_LEVEL), view());
        peers.connect(member(2), OWN_LEVEL, &view).expect("it is a member");
        peers.connect(member(4), 2, &view).expect("it supports the applied level");
        let membership = Membership::of_voters([1, 2, 4].map(NodeId));
        let next_level = |floor| peers.level_to_raise(&membership, &view, view.applied_term, floor);
        assert_eq!([next_level(2), next_level(OWN_LEVEL)], [None, Some(OWN_LEVEL)]);
    }

    #[test]
    fn members_are_recorded_at_first_contact() {
        let mut peers = Peers::new(member(1), LEVEL_FIRST..=OWN_LEVEL);
        let membership = Membership::of_voters([1, 2, 4].map(NodeId));
        for id in [2, 4, 5] {
            peers.connect(member(id), OWN_LEVEL, &view()).expect("the server is accepted");
        }
        let mut view = view();
        let mut recorded = Vec::new();
        while let Some(member) = peers.unrecorded(&membership, &view) {
            recorded.push(member.node_id.0);
            view.members.push(member);
        }
        assert_eq!(recorded, [1, 4], "server 5 is no member");
    }
}
