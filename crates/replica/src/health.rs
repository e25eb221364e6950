//! The health of this server's state, and what the state may be used for (docs/decisions.md, "State mismatches").
//!
//! Servers send each other digests of their states and compare them at equal indexes. If a quorum has another state,
//! this server quarantines itself: its state is no longer used, and a snapshot from a server of that quorum replaces
//! it. The server still votes and acknowledges entries. If no quorum has the same state, the right one is unknown, so
//! requests are refused until a quorum agrees.

use std::collections::{BTreeMap, BTreeSet};

use raftmap_raft::{LogIndex, NodeId};

use crate::cluster::facts::Cluster;
use crate::failure::Reason;
use crate::interface::event::{Notice, Serves};
use crate::interface::peer::PeerBatch;
use crate::state::digests::{DigestKind, Digests, StateDigest, Verdict};
use crate::state::view::StateView;

/// The health of a server's state, which determines how it may be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StateHealth {
    /// No other server has a different state, or a quorum has the same one.
    Good,
    /// Another server has a different state, and it is not yet known which one is right.
    Disputed,
    /// The servers' states differ, and no quorum has the same one.
    StatesDiffer,
    /// The state is older than the log's first entry, and a snapshot from another server is replacing it.
    Outdated {
        /// Whether it also differs from another server's.
        disputed: bool,
    },
    /// A quorum has another state, or this one cannot be read. The server waits for a snapshot from another one.
    Quarantined,
    /// The state was missing or incomplete at the start, or was deleted for its space. The server waits for a snapshot.
    Lost,
}

impl StateHealth {
    /// Whether reads are allowed.
    pub(crate) fn check_read(self) -> Result<(), Reason> {
        match self {
            Self::Good | Self::Disputed => Ok(()),
            Self::StatesDiffer => Err(Reason::StatesDiffer),
            Self::Quarantined => Err(Reason::Quarantined),
            Self::Outdated { .. } | Self::Lost => Err(Reason::StateLost),
        }
    }

    /// Whether writes are allowed. The leader applies and answers them, so the state of this server does not matter.
    pub(crate) fn check_write(self) -> Result<(), Reason> {
        if self == Self::StatesDiffer { Err(Reason::StatesDiffer) } else { Ok(()) }
    }

    /// Whether the state can be used at all. If not, this server waits for a snapshot from another one. As leader, it
    /// does not answer writes and transfers leadership.
    pub fn is_usable(self) -> bool {
        !matches!(self, Self::Quarantined | Self::Lost)
    }

    /// Whether the servers have yet to find out which state is right.
    pub(crate) fn is_disputed(self) -> bool {
        matches!(self, Self::Disputed | Self::StatesDiffer | Self::Outdated { disputed: true })
    }

    /// Whether the log may be compacted. While states differ, other servers may need its entries to rebuild their
    /// states.
    pub(crate) fn may_compact(self) -> bool {
        self.is_usable() && !self.is_disputed()
    }

    /// What the state may be used for: reads in progress, and copies for other servers. A disputed state must not be
    /// copied, since the copy would agree with it.
    pub(crate) fn serves(self) -> Serves {
        let reads = self.is_usable() && self != Self::StatesDiffer;
        Serves { reads, snapshots: reads && !self.is_disputed() }
    }
}

/// Whether the state is used or, if not, why.
#[derive(Debug, PartialEq, Eq)]
enum Usable {
    Yes,
    /// Contains the servers of the quorum with another state. Empty if this state cannot be read, or if the
    /// quarantine began before a restart.
    Quarantined(BTreeSet<NodeId>),
    Lost,
}

/// Determines the health of this server's state from the digests of all servers.
///
/// It reports its results as [`Notice`]s. After [`Notice::Quarantined`] or [`Notice::StateUnreadable`], this server's
/// state must not be used. After [`Notice::StatesDiffer`], no server's state may be used.
#[derive(Debug)]
pub(crate) struct StateCheck {
    usable: Usable,
    digests: Digests,
    /// The newest index at which the states were compared, for each kind of digest, with the result.
    compared: BTreeMap<DigestKind, (LogIndex, Verdict)>,
    /// The servers with a different state that were reported to the operator.
    contradicting: BTreeSet<NodeId>,
    /// Whether this server has requested a snapshot and applied nothing since. Its state may soon be a copy of
    /// another one.
    copying: bool,
    /// Whether a snapshot is replacing the state.
    installing: bool,
    /// The digest of all rows at the last scan.
    scan: Option<StateDigest>,
    /// The last scan at which a quorum agreed.
    verified_at: LogIndex,
}

impl StateCheck {
    /// `health` is the initial health: good, quarantined or lost.
    pub(crate) fn new(health: StateHealth) -> Self {
        Self {
            usable: match health {
                StateHealth::Quarantined => Usable::Quarantined(BTreeSet::new()),
                StateHealth::Lost => Usable::Lost,
                _ => Usable::Yes,
            },
            digests: Digests::default(),
            compared: BTreeMap::new(),
            contradicting: BTreeSet::new(),
            copying: false,
            installing: false,
            scan: None,
            verified_at: LogIndex(0),
        }
    }

    /// The current health. `applied` is the last applied entry, and `log_base` the last compacted one.
    pub(crate) fn health(&self, applied: LogIndex, log_base: LogIndex) -> StateHealth {
        let found = |wanted: fn(&Verdict) -> bool| self.compared.values().any(|(_, verdict)| wanted(verdict));
        match self.usable {
            Usable::Quarantined(_) => StateHealth::Quarantined,
            Usable::Lost => StateHealth::Lost,
            Usable::Yes if found(|verdict| *verdict == Verdict::Split) => StateHealth::StatesDiffer,
            Usable::Yes if applied < log_base => StateHealth::Outdated { disputed: found(is_unresolved) },
            Usable::Yes if found(is_unresolved) => StateHealth::Disputed,
            Usable::Yes => StateHealth::Good,
        }
    }

    /// Whether a scan found different rows, and it is not yet known which ones are right.
    pub(crate) fn are_rows_disputed(&self) -> bool {
        self.compared.get(&DigestKind::Content).is_some_and(|(_, verdict)| is_unresolved(verdict))
    }

    /// A batch without messages, with the digests of this state if it is used.
    pub(crate) fn own_digests(&self, view: &StateView) -> PeerBatch {
        if self.usable != Usable::Yes || self.copying {
            return PeerBatch::default();
        }
        let StateView { applied, digest, milestone, .. } = *view;
        PeerBatch { applied, digest, milestone, scan: self.scan, ..PeerBatch::default() }
    }

    // Events.

    /// Handles the digests that another server sent.
    pub(crate) fn receive_digests(
        &mut self,
        from: NodeId,
        batch: &PeerBatch,
        cluster: Cluster<'_>,
    ) -> Vec<Notice> {
        let mut notices = Vec::new();
        if batch.applied == LogIndex(0) {
            self.digests.add_stateless(from);
            return notices;
        }
        let applied = StateDigest { index: batch.applied, digest: batch.digest };
        let running = [Some(applied), batch.milestone].map(|digest| (DigestKind::Running, digest));
        for (kind, digest) in running.into_iter().chain([(DigestKind::Content, batch.scan)]) {
            let Some(digest) = digest else { continue };
            self.digests.add(from, kind, digest);
            // Compare even a known digest, since the members may have changed.
            self.compare(kind, digest.index, cluster, &mut notices);
            if self.digests.contradicts(from, kind, digest.index) && self.contradicting.insert(from) {
                notices.push(Notice::Diverged { peer: from, index: digest.index });
            }
        }
        notices
    }

    /// Called when the state machine has applied entries, or was replaced by a snapshot.
    pub(crate) fn applied(&mut self, view: &StateView, cluster: Cluster<'_>) -> Vec<Notice> {
        let mut notices = Vec::new();
        self.copying = false;
        if std::mem::take(&mut self.installing) && self.usable != Usable::Yes {
            self.usable = Usable::Yes;
            self.contradicting.clear();
            notices.push(Notice::StateReplaced { index: view.applied });
        }
        let applied = StateDigest { index: view.applied, digest: view.digest };
        for digest in view.milestone.into_iter().chain([applied]) {
            // The first digest may have led to a quarantine.
            if self.usable == Usable::Yes {
                self.digests.add_own(DigestKind::Running, digest);
                self.compare(DigestKind::Running, digest.index, cluster, &mut notices);
            }
        }
        notices
    }

    /// Whether the result of a scan belongs to the state in use.
    pub(crate) fn takes_integrity_scans(&self) -> bool {
        self.usable == Usable::Yes && !self.installing
    }

    /// Handles the digest of a scan.
    pub(crate) fn integrity_scan_done(&mut self, digest: StateDigest, cluster: Cluster<'_>) -> Vec<Notice> {
        let mut notices = Vec::new();
        self.scan = Some(digest);
        self.digests.add_own(DigestKind::Content, digest);
        self.compare(DigestKind::Content, digest.index, cluster, &mut notices);
        notices
    }

    /// Handles rows that the storage engine cannot read.
    ///
    /// # Errors
    /// If no server has a state to replace this one. The server must then exit for this reason.
    pub(crate) fn integrity_scan_failed(
        &mut self,
        index: LogIndex,
        reason: String,
        cluster: Cluster<'_>,
    ) -> Result<Vec<Notice>, String> {
        if cluster.membership.all() == [cluster.own].into() {
            return Err(format!(
                "its data cannot be read, and no other server has a copy: save the rest with `raftmap recover`, or \
                 restore a backup ({reason})"
            ));
        }
        if !cluster.peers.ids().any(|id| self.digests.has_state(id)) {
            return Err(format!(
                "its data cannot be read, and no server with a copy is connected: restart it when the others \
                 run ({reason})"
            ));
        }
        let mut notices = vec![Notice::StateUnreadable { index, reason }];
        self.quarantine(BTreeSet::new(), &mut notices);
        Ok(notices)
    }

    /// Handles a new connection. The server may have restarted with another state.
    pub(crate) fn connected(&mut self, peer: NodeId) {
        self.digests.forget(peer);
        self.contradicting.remove(&peer);
    }

    /// Repeats comparisons without a clear result, since members, connections and states may have changed.
    pub(crate) fn tick(&mut self, cluster: Cluster<'_>) -> Vec<Notice> {
        let mut notices = Vec::new();
        let open = self.compared.iter().filter(|(_, (_, verdict))| is_unresolved(verdict));
        for (kind, index) in open.map(|(kind, (index, _))| (*kind, *index)).collect::<Vec<_>>() {
            self.compare(kind, index, cluster, &mut notices);
        }
        notices
    }

    // Snapshots.

    /// Chooses the server from which to request a snapshot, if any. Consensus suggests `asked`. If this server's state
    /// differs from a quorum's, the source must belong to that quorum or, if none of its servers is connected, be the
    /// leader. Without a leader, only connected servers are asked, since requests to others take long to fail.
    pub(crate) fn snapshot_source(&self, asked: NodeId, cluster: Cluster<'_>) -> Option<NodeId> {
        let leads = cluster.leader == Some(asked);
        let is_connected = |id: NodeId| cluster.peers.is_connected(id);
        match &self.usable {
            Usable::Quarantined(quorum) if !quorum.is_empty() && !quorum.contains(&asked) => {
                let of_quorum = quorum.iter().copied().find(|id| is_connected(*id));
                of_quorum.or(leads.then_some(asked))
            }
            _ => (leads || is_connected(asked)).then_some(asked),
        }
    }

    /// Whether `id` may become leader in place of this server: it has a valid state and, if a quorum disagreed with
    /// this server, belongs to that quorum.
    pub(crate) fn may_become_leader(&self, id: NodeId) -> bool {
        let is_trusted = match &self.usable {
            Usable::Quarantined(quorum) => quorum.is_empty() || quorum.contains(&id),
            Usable::Yes | Usable::Lost => true,
        };
        is_trusted && !self.digests.is_stateless(id)
    }

    /// Called when the state is deleted to make room for a snapshot.
    pub(crate) fn give_up(&mut self) {
        if self.usable == Usable::Yes {
            self.usable = Usable::Lost;
            // It is not disputed, so this reports nothing.
            self.forget_own(&mut Vec::new());
        }
    }

    pub(crate) fn is_installing(&self) -> bool {
        self.installing
    }

    pub(crate) fn snapshot_requested(&mut self) {
        self.copying = true;
    }

    pub(crate) fn snapshot_installing(&mut self) -> Vec<Notice> {
        let mut notices = Vec::new();
        self.installing = true;
        self.forget_own(&mut notices);
        notices
    }

    // Comparison.

    fn compare(
        &mut self,
        kind: DigestKind,
        index: LogIndex,
        cluster: Cluster<'_>,
        notices: &mut Vec<Notice>,
    ) {
        let Cluster { own, membership, peers, .. } = cluster;
        let (digests, before) = (&self.digests, self.compared.get(&kind));
        let mut verdict = digests.judge(own, membership, |id| peers.is_connected(id), kind, index);
        if verdict == Verdict::Open
            && before.is_some_and(|(at, verdict)| *at == index && is_unresolved(verdict))
        {
            verdict = digests.judge_previous_dispute(own, membership, kind, index);
        }
        if let Verdict::InMinority(by) = verdict {
            notices.push(Notice::Quarantined { kind, index, by: by.iter().copied().collect() });
            return self.quarantine(by, notices);
        }
        let is_newest = before.is_none_or(|(at, _)| index >= *at);
        if verdict == Verdict::Agreed && kind == DigestKind::Content && index > self.verified_at {
            self.verified_at = index;
            notices.push(Notice::StateVerified { index });
        }
        if verdict != Verdict::Open && is_newest {
            self.change_compared(notices, |compared| drop(compared.insert(kind, (index, verdict))));
        }
    }

    fn quarantine(&mut self, quorum: BTreeSet<NodeId>, notices: &mut Vec<Notice>) {
        self.usable = Usable::Quarantined(quorum);
        self.forget_own(notices);
    }

    fn forget_own(&mut self, notices: &mut Vec<Notice>) {
        self.digests.forget_own();
        self.scan = None;
        self.change_compared(notices, BTreeMap::clear);
    }

    fn change_compared(
        &mut self,
        notices: &mut Vec<Notice>,
        change: impl FnOnce(&mut BTreeMap<DigestKind, (LogIndex, Verdict)>),
    ) {
        let differ = |check: &Self| check.compared.values().any(|(_, verdict)| *verdict == Verdict::Split);
        let before = differ(self);
        change(&mut self.compared);
        match (before, differ(self)) {
            (false, true) => notices.push(Notice::StatesDiffer),
            (true, false) => notices.push(Notice::StatesAgree),
            _ => {}
        }
    }
}

fn is_unresolved(verdict: &Verdict) -> bool {
    matches!(verdict, Verdict::Disputed | Verdict::Split)
}

#[cfg(test)]
mod tests {
    use raftmap_raft::Membership;
    use raftmap_state::Member;

    use super::*;
    use crate::cluster::peers::Peers;

    /// This server's digest is 1 at index 7.
    const AT: LogIndex = LogIndex(7);

    /// Server 1 in a cluster of this many voters, all connected.
    struct Servers(Membership, Peers);

    impl Servers {
        fn new(count: u64) -> Self {
            let member = |id| Member { node_id: NodeId(id), incarnation: 1, founding_hash: 1 };
            let mut peers = Peers::new(member(1), 1..=1);
            for id in 2..=count {
                peers.connect(member(id), 1, &StateView::default()).expect("the server is accepted");
            }
            Self(Membership::of_voters((1..=count).map(NodeId)), peers)
        }

        fn led_by(&self, leader: Option<u64>) -> Cluster<'_> {
            Cluster { own: NodeId(1), leader: leader.map(NodeId), membership: &self.0, peers: &self.1 }
        }

        /// The health after the others, starting with server 2, have sent these digests for index 7. 0: no valid
        /// state.
        fn judge(&self, reported: &[u128]) -> (StateCheck, Vec<Notice>) {
            let mut check = StateCheck::new(StateHealth::Good);
            let mut notices = check.applied(&view(AT, 1), self.led_by(None));
            for (id, digest) in (2..).zip(reported) {
                let applied = if *digest == 0 { LogIndex(0) } else { AT };
                let batch = PeerBatch { applied, digest: *digest, ..PeerBatch::default() };
                notices.extend(check.receive_digests(NodeId(id), &batch, self.led_by(None)));
            }
            notices.extend(check.tick(self.led_by(None)));
            notices.retain(|notice| !matches!(notice, Notice::Diverged { .. }));
            (check, notices)
        }
    }

    fn view(applied: LogIndex, digest: u128) -> StateView {
        StateView { applied, digest, ..StateView::default() }
    }

    #[test]
    fn permissions_follow_from_the_health() {
        use StateHealth::*;
        let table = [
            // read, write, lead, compact, continue reads, copy
            (Good, [true, true, true, true, true, true]),
            (Disputed, [true, true, true, false, true, false]),
            (StatesDiffer, [false, false, true, false, false, false]),
            (Outdated { disputed: false }, [false, true, true, true, true, true]),
            (Outdated { disputed: true }, [false, true, true, false, true, false]),
            (Quarantined, [false, true, false, false, false, false]),
            (Lost, [false, true, false, false, false, false]),
        ];
        for (health, expected) in table {
            let (read, write) = (health.check_read().is_ok(), health.check_write().is_ok());
            let Serves { reads, snapshots } = health.serves();
            let may = [read, write, health.is_usable(), health.may_compact(), reads, snapshots];
            assert_eq!(may, expected, "{health:?}");
        }
    }

    #[test]
    fn the_health_follows_from_the_digests_of_the_others() {
        let quarantined = |by: &[u64]| {
            let by = by.iter().copied().map(NodeId).collect();
            Notice::Quarantined { kind: DigestKind::Running, index: AT, by }
        };
        let table: [(&[u128], _, Vec<Notice>); 7] = [
            (&[], StateHealth::Good, vec![]),
            (&[1, 2], StateHealth::Good, vec![]),
            (&[2], StateHealth::Disputed, vec![]),
            (&[2, 1], StateHealth::Good, vec![]),
            (&[2, 2], StateHealth::Quarantined, vec![quarantined(&[2, 3])]),
            (&[2, 3], StateHealth::StatesDiffer, vec![Notice::StatesDiffer]),
            (&[2, 0], StateHealth::StatesDiffer, vec![Notice::StatesDiffer]),
        ];
        for (reported, health, expected) in table {
            let (check, notices) = Servers::new(3).judge(reported);
            assert_eq!(check.health(AT, LogIndex(0)), health, "{reported:?}");
            assert_eq!(notices, expected, "{reported:?}");
        }
        for (reported, disputed) in [(1, false), (2, true)] {
            let (check, _) = Servers::new(3).judge(&[reported]);
            assert_eq!(check.health(AT, AT.next()), StateHealth::Outdated { disputed });
        }
    }

    #[test]
    fn a_quarantined_state_is_ignored_until_a_snapshot_replaces_it() {
        let servers = Servers::new(3);
        let (mut check, _) = servers.judge(&[2, 2]);
        assert!(!check.takes_integrity_scans());
        assert_eq!(check.own_digests(&view(AT, 1)), PeerBatch::default());
        // The result of entries that were already being applied does not matter.
        assert_eq!(check.applied(&view(AT.next(), 1), servers.led_by(None)), []);
        assert_eq!(check.health(AT, LogIndex(0)), StateHealth::Quarantined);
        check.snapshot_requested();
        assert_eq!(check.snapshot_installing(), []);
        let copied = view(AT.next(), 5);
        let replaced = Notice::StateReplaced { index: AT.next() };
        assert_eq!(check.applied(&copied, servers.led_by(None)), [replaced]);
        assert_eq!(check.health(AT.next(), AT.next()), StateHealth::Good);
        assert_eq!(check.own_digests(&copied).digest, 5);
    }

    /// The state differs from the majority's at a milestone. Later digests are not compared.
    #[test]
    fn a_state_is_quarantined_once() {
        let servers = Servers::new(3);
        let mut check = StateCheck::new(StateHealth::Good);
        for id in [2, 3] {
            let milestone = Some(StateDigest { index: AT, digest: 2 });
            let batch = PeerBatch { applied: AT.next(), digest: 2, milestone, ..PeerBatch::default() };
            assert_eq!(check.receive_digests(NodeId(id), &batch, servers.led_by(None)), []);
        }
        let milestone = Some(StateDigest { index: AT, digest: 1 });
        let notices = check.applied(&StateView { milestone, ..view(AT.next(), 1) }, servers.led_by(None));
        assert!(matches!(notices[..], [Notice::Quarantined { index: AT, .. }]), "{notices:?}");
    }

    #[test]
    fn repeated_digests_are_judged_by_the_current_members() {
        let mut servers = Servers::new(5);
        let (mut check, _) = servers.judge(&[2, 3, 2, 3]);
        assert_eq!(check.applied(&view(AT.next(), 1), servers.led_by(None)), []);
        let batch = PeerBatch { applied: AT.next(), digest: 1, ..PeerBatch::default() };
        check.receive_digests(NodeId(5), &batch, servers.led_by(None));
        assert_eq!(check.health(AT, LogIndex(0)), StateHealth::StatesDiffer);
        servers.0 = Membership::of_voters([1, 4, 5].map(NodeId));
        let notices = check.receive_digests(NodeId(5), &batch, servers.led_by(None));
        assert_eq!(notices, [Notice::StatesAgree]);
    }

    #[test]
    fn a_snapshot_comes_from_the_quorum_that_has_another_state() {
        let mut servers = Servers::new(5);
        let (good, _) = servers.judge(&[]);
        let (minority, _) = servers.judge(&[2, 2, 2, 1]);
        servers.1.disconnect(NodeId(2));
        let asked = |check: &StateCheck, leader, id| {
            check.snapshot_source(NodeId(id), servers.led_by(leader)).map(|source| source.0)
        };
        assert_eq!([2, 3, 5].map(|id| asked(&good, None, id)), [None, Some(3), Some(5)]);
        assert_eq!([2, 3, 5].map(|id| asked(&minority, None, id)), [None, Some(3), Some(3)]);
        assert_eq!(asked(&minority, Some(2), 2), Some(2), "the leader may be about to connect");
        assert_eq!([2, 5].map(|id| minority.may_become_leader(NodeId(id))), [true, false]);
    }

    #[test]
    fn the_last_state_is_not_quarantined() {
        let fails = |servers: &Servers, reported: &[u128]| {
            let (mut check, _) = servers.judge(reported);
            let failed = check.integrity_scan_failed(AT, "a checksum".to_owned(), servers.led_by(None));
            (failed.is_err(), check.health(AT, LogIndex(0)))
        };
        assert_eq!(fails(&Servers::new(1), &[]), (true, StateHealth::Good));
        assert_eq!(fails(&Servers::new(3), &[0, 0]), (true, StateHealth::Good));
        assert_eq!(fails(&Servers::new(3), &[0, 1]), (false, StateHealth::Quarantined));
    }
}
