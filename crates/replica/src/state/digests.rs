//! Compares the servers' states by their digests at equal indexes.

use std::collections::{BTreeMap, BTreeSet};

use raftmap_raft::{LogIndex, Membership, NodeId};

/// What a digest covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DigestKind {
    /// The effects of all entries, chained. Reveals servers that computed different results.
    Running,
    /// All rows as they are read from disk. Reveals corrupted rows.
    Content,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateDigest {
    /// The last applied entry.
    pub index: LogIndex,
    pub digest: u128,
}

/// The result of comparing the servers' states at one index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// No server is known to have a different state, but no quorum has confirmed this one.
    Open,
    /// A quorum has this server's state.
    Agreed,
    /// Servers have different states, and more digests are needed to decide.
    Disputed,
    /// These servers form a quorum with a different state.
    InMinority(BTreeSet<NodeId>),
    /// The servers with another state have discarded it.
    Settled,
    /// No quorum has the same state, and no further digest can change that.
    Split,
}

/// The number of recent digests to keep for each server and kind. The limit applies to each server alone, so that one
/// cannot displace the digests of another.
const DIGESTS_MAX: usize = 256;

/// The digests of one server's state.
#[derive(Debug, Default)]
struct DigestHistory {
    running: BTreeMap<LogIndex, u128>,
    content: BTreeMap<LogIndex, u128>,
}

impl DigestHistory {
    fn of(&self, kind: DigestKind) -> &BTreeMap<LogIndex, u128> {
        match kind {
            DigestKind::Running => &self.running,
            DigestKind::Content => &self.content,
        }
    }

    fn add(&mut self, kind: DigestKind, StateDigest { index, digest }: StateDigest) {
        let history = match kind {
            DigestKind::Running => &mut self.running,
            DigestKind::Content => &mut self.content,
        };
        history.insert(index, digest);
        if history.len() > DIGESTS_MAX {
            history.pop_first();
        }
    }

    fn get(&self, kind: DigestKind, index: LogIndex) -> Option<u128> {
        self.of(kind).get(&index).copied()
    }
}

/// The digests of all servers.
#[derive(Debug, Default)]
pub(crate) struct Digests {
    own: DigestHistory,
    /// By server. `None` if it reported that it has no valid state.
    others: BTreeMap<NodeId, Option<DigestHistory>>,
}

impl Digests {
    pub(crate) fn add_own(&mut self, kind: DigestKind, digest: StateDigest) {
        self.own.add(kind, digest);
    }

    pub(crate) fn add(&mut self, of: NodeId, kind: DigestKind, digest: StateDigest) {
        self.others.entry(of).or_default().get_or_insert_default().add(kind, digest);
    }

    /// Records that another server has no valid state, which also invalidates its earlier digests.
    pub(crate) fn add_stateless(&mut self, of: NodeId) {
        self.others.insert(of, None);
    }

    /// Removes a server's digests, because its state may have changed.
    pub(crate) fn forget(&mut self, of: NodeId) {
        self.others.remove(&of);
    }

    /// Removes this server's digests, because another state replaces its own.
    pub(crate) fn forget_own(&mut self) {
        self.own = DigestHistory::default();
    }

    /// Whether another server has reported a valid state.
    pub(crate) fn has_state(&self, id: NodeId) -> bool {
        self.others.get(&id).is_some_and(Option::is_some)
    }

    pub(crate) fn is_stateless(&self, id: NodeId) -> bool {
        self.others.get(&id).is_some_and(Option::is_none)
    }

    /// Whether another server's digest at `index` differs from this server's.
    pub(crate) fn contradicts(&self, other: NodeId, kind: DigestKind, index: LogIndex) -> bool {
        let theirs = || self.others.get(&other)?.as_ref()?.get(kind, index);
        self.own.get(kind, index).zip(theirs()).is_some_and(|(own, theirs)| own != theirs)
    }

    /// Compares the states at `index`. A server without a digest there may still send one if it is connected and has
    /// a valid state.
    pub(crate) fn judge(
        &self,
        own_id: NodeId,
        membership: &Membership,
        connected: impl Fn(NodeId) -> bool,
        kind: DigestKind,
        index: LogIndex,
    ) -> Verdict {
        let Some(own) = self.own.get(kind, index) else { return Verdict::Open };
        let digest_of = |id: NodeId| match id == own_id {
            true => Some(own),
            false => self.others.get(&id)?.as_ref()?.get(kind, index),
        };
        if membership.is_quorum(|id| digest_of(id) == Some(own)) {
            return Verdict::Agreed;
        }
        let voters = membership.voters.iter().chain(&membership.voters_outgoing).copied();
        if voters.clone().all(|id| digest_of(id).is_none_or(|digest| digest == own)) {
            return Verdict::Open;
        }
        let voters: BTreeSet<NodeId> = voters.collect();
        let digests: BTreeSet<u128> = voters.iter().filter_map(|id| digest_of(*id)).chain([own]).collect();
        let has = |id: NodeId, digest: u128| digest_of(id) == Some(digest);
        if let Some(digest) = digests.iter().find(|digest| membership.is_quorum(|id| has(id, **digest))) {
            return Verdict::InMinority(voters.into_iter().filter(|id| has(*id, *digest)).collect());
        }
        let may_still_report =
            |id: NodeId| digest_of(id).is_none() && connected(id) && !self.is_stateless(id);
        let may_win = |digest: &u128| membership.is_quorum(|id| has(id, *digest) || may_still_report(id));
        if digests.iter().any(may_win) { Verdict::Disputed } else { Verdict::Split }
    }

    /// Called when the states differed at `index` before, and no server has another state now. The dispute stays open
    /// while a server with a valid state might still disagree: one that is not connected may be the one that did.
    pub(crate) fn judge_previous_dispute(
        &self,
        own_id: NodeId,
        membership: &Membership,
        kind: DigestKind,
        index: LogIndex,
    ) -> Verdict {
        let (agreeing, rest): (Vec<NodeId>, Vec<NodeId>) =
            (membership.voters.union(&membership.voters_outgoing))
                .copied()
                .filter(|id| *id != own_id)
                .partition(|id| self.agrees_since(*id, kind, index));
        match rest.into_iter().all(|id| self.is_stateless(id)) {
            false => Verdict::Open,
            true if agreeing.is_empty() => Verdict::Split,
            true => Verdict::Settled,
        }
    }

    /// Whether another server had the same state as this one at `index` or later.
    fn agrees_since(&self, other: NodeId, kind: DigestKind, index: LogIndex) -> bool {
        let agrees = |(index, digest): (&LogIndex, &u128)| {
            self.others.get(&other).and_then(|history| history.as_ref()?.get(kind, *index)) == Some(*digest)
        };
        self.own.of(kind).range(index..).any(agrees)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AT: LogIndex = LogIndex(7);

    /// The verdict of server 1, whose digest is 1, in a cluster of this size. `reported` has the others' digests; 0:
    /// none yet, 9: no valid state.
    fn verdict(voters: u64, reported: &[u128], connected: &[u64]) -> Verdict {
        let mut digests = Digests::default();
        digests.add_own(DigestKind::Running, StateDigest { index: AT, digest: 1 });
        for (id, digest) in (2..).zip(reported) {
            match digest {
                0 => {}
                9 => digests.add_stateless(NodeId(id)),
                digest => {
                    digests.add(NodeId(id), DigestKind::Running, StateDigest { index: AT, digest: *digest })
                }
            }
        }
        let membership = Membership::of_voters((1..=voters).map(NodeId));
        let connected = |id: NodeId| connected.contains(&id.0);
        digests.judge(NodeId(1), &membership, connected, DigestKind::Running, AT)
    }

    fn outvoted(by: &[u64]) -> Verdict {
        Verdict::InMinority(by.iter().copied().map(NodeId).collect())
    }

    #[test]
    fn only_a_majority_decides() {
        assert_eq!(verdict(3, &[0, 0], &[2, 3]), Verdict::Open);
        assert_eq!(verdict(3, &[1, 0], &[2, 3]), Verdict::Agreed);
        assert_eq!(verdict(3, &[1, 2], &[2, 3]), Verdict::Agreed);
        assert_eq!(verdict(3, &[2, 2], &[2, 3]), outvoted(&[2, 3]));
        assert_eq!(verdict(3, &[2, 0], &[2, 3]), Verdict::Disputed);
        assert_eq!(verdict(3, &[2, 0], &[2]), Verdict::Split, "the third is offline");
        assert_eq!(verdict(3, &[2, 9], &[2, 3]), Verdict::Split, "the third has no valid state");
        assert_eq!(verdict(3, &[2, 3], &[2, 3]), Verdict::Split);
        assert_eq!(verdict(2, &[2], &[2]), Verdict::Split);
        assert_eq!(verdict(4, &[1, 2, 2], &[2, 3, 4]), Verdict::Split, "half is no majority");
        assert_eq!(verdict(5, &[2, 2, 0, 1], &[2, 3, 4, 5]), Verdict::Disputed);
        assert_eq!(verdict(5, &[2, 2, 2, 1], &[2, 3, 4, 5]), outvoted(&[2, 3, 4]));
    }

    #[test]
    fn only_digests_at_one_index_are_compared_and_few_are_kept() {
        let mut digests = Digests::default();
        let membership = Membership::of_voters((1..=3).map(NodeId));
        let judge = |digests: &Digests, index| {
            digests.judge(NodeId(1), &membership, |_| true, DigestKind::Running, index)
        };
        for index in 1..=1000 {
            let index = LogIndex(index);
            digests.add_own(DigestKind::Running, StateDigest { index, digest: 1 });
            digests.add_own(DigestKind::Content, StateDigest { index, digest: 2 });
            digests.add(NodeId(2), DigestKind::Running, StateDigest { index: index.next(), digest: 2 });
        }
        assert_eq!([digests.own.running.len(), digests.own.content.len()], [DIGESTS_MAX, DIGESTS_MAX]);
        assert_eq!(judge(&digests, LogIndex(1000)), Verdict::Disputed);
        assert_eq!(judge(&digests, LogIndex(1)), Verdict::Open, "old digests are dropped");
        assert_eq!(judge(&digests, LogIndex(1001)), Verdict::Open, "this server has not applied that index");
        digests.forget(NodeId(2));
        assert_eq!(judge(&digests, LogIndex(1000)), Verdict::Open);
    }

    #[test]
    fn a_dispute_ends_when_all_that_have_a_state_agree() {
        let verdict_after = |reports: &[Option<(u64, u128)>]| {
            let mut digests = Digests::default();
            let at = |index, digest| StateDigest { index: LogIndex(index), digest };
            [at(7, 1), at(9, 3)].into_iter().for_each(|own| digests.add_own(DigestKind::Running, own));
            for (id, report) in (2..).map(NodeId).zip(reports) {
                match report {
                    None => {}
                    Some((0, _)) => digests.add_stateless(id),
                    Some((index, digest)) => digests.add(id, DigestKind::Running, at(*index, *digest)),
                }
            }
            let membership = Membership::of_voters((1..=4).map(NodeId));
            digests.judge_previous_dispute(NodeId(1), &membership, DigestKind::Running, AT)
        };
        let (stateless, agrees) = (Some((0, 0)), Some((7, 1)));
        assert_eq!(verdict_after(&[agrees, stateless, stateless]), Verdict::Settled);
        assert_eq!(
            verdict_after(&[Some((9, 3)), stateless, stateless]),
            Verdict::Settled,
            "agrees at a later index"
        );
        assert_eq!(
            verdict_after(&[Some((6, 1)), stateless, stateless]),
            Verdict::Open,
            "agreed only at an earlier index"
        );
        assert_eq!(
            verdict_after(&[agrees, stateless, None]),
            Verdict::Open,
            "the missing server may disagree"
        );
        assert_eq!(
            verdict_after(&[stateless, stateless, stateless]),
            Verdict::Split,
            "no server confirms this state"
        );
    }

    #[test]
    fn a_learner_does_not_count_but_may_differ_from_the_majority() {
        let mut digests = Digests::default();
        let at = |digest| StateDigest { index: AT, digest };
        digests.add_own(DigestKind::Running, at(1));
        let mut membership = Membership::of_voters((2..=4).map(NodeId));
        membership.learners.extend([NodeId(1), NodeId(5)]);
        let judge =
            |digests: &Digests| digests.judge(NodeId(1), &membership, |_| true, DigestKind::Running, AT);
        digests.add(NodeId(5), DigestKind::Running, at(1));
        digests.add(NodeId(2), DigestKind::Running, at(2));
        assert_eq!(judge(&digests), Verdict::Disputed);
        digests.add(NodeId(4), DigestKind::Running, at(2));
        assert_eq!(judge(&digests), outvoted(&[2, 4]));
    }
}
