//! Majorities of a [`Membership`]. A joint configuration requires a majority of each set of voters (section 6), not
//! of their union (scenario 30).

use std::collections::BTreeSet;

use crate::ids::NodeId;
use crate::membership::Membership;

/// The number of voters up to which [`quorum_value`] does not allocate.
const VOTERS_INLINE_MAX: usize = 8;

/// The result of a vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tally {
    /// A quorum granted its vote.
    Won,
    /// A quorum is no longer possible.
    Lost,
    /// More votes are needed.
    Open,
}

impl Membership {
    /// Whether the nodes for which `holds` returns true form a quorum: a majority of the voters and, in a joint
    /// configuration, also of the previous voters.
    pub fn is_quorum(&self, holds: impl Fn(NodeId) -> bool) -> bool {
        halves(self).all(|voters| voters.iter().filter(|id| holds(**id)).count() >= majority(voters))
    }
}

/// Scenario 14: a majority of four is three.
fn majority(voters: &BTreeSet<NodeId>) -> usize {
    voters.len() / 2 + 1
}

fn halves(membership: &Membership) -> impl Iterator<Item = &BTreeSet<NodeId>> {
    std::iter::once(&membership.voters)
        .chain(Some(&membership.voters_outgoing).filter(|outgoing| !outgoing.is_empty()))
}

/// Counts the votes: `Some(true)`, `Some(false)` or `None` if a node has not replied yet. Only voters count, each
/// once (scenario 10).
pub(crate) fn tally(membership: &Membership, vote: impl Fn(NodeId) -> Option<bool>) -> Tally {
    let mut all_won = true;
    for voters in halves(membership) {
        let yes = voters.iter().filter(|id| vote(**id) == Some(true)).count();
        let no = voters.iter().filter(|id| vote(**id) == Some(false)).count();
        if voters.len() - no < majority(voters) {
            return Tally::Lost;
        }
        all_won &= yes >= majority(voters);
    }
    if all_won { Tally::Won } else { Tally::Open }
}

/// The greatest value that a quorum has reached, given the value of each node. Computes the commit index from match
/// indexes, and the confirmed round from acknowledged rounds.
pub(crate) fn quorum_value<T: Copy + Ord + Default>(
    membership: &Membership,
    value: impl Fn(NodeId) -> T,
) -> T {
    // Runs with every acknowledgement, so it allocates only for many voters.
    let (mut few, mut many) = ([T::default(); VOTERS_INLINE_MAX], Vec::new());
    halves(membership)
        .map(|voters| {
            let values = match few.get_mut(..voters.len()) {
                Some(values) => values,
                None => {
                    many.resize(voters.len(), T::default());
                    &mut many[..]
                }
            };
            values.iter_mut().zip(voters).for_each(|(slot, id)| *slot = value(*id));
            values.sort_unstable_by(|a, b| b.cmp(a));
            // An empty set of voters must never count as a quorum, so it yields the default value.
            values.get(majority(voters) - 1).copied().unwrap_or_default()
        })
        .min()
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn ids(ids: &[u64]) -> BTreeSet<NodeId> {
        ids.iter().map(|id| NodeId(*id)).collect()
    }

    /// Scenario 14.
    #[test]
    fn half_of_an_even_cluster_is_no_quorum() {
        let four = Membership::of_voters(ids(&[1, 2, 3, 4]));
        assert!(!four.is_quorum(|id| id.0 <= 2));
        assert!(four.is_quorum(|id| id.0 <= 3));
        assert_eq!(quorum_value(&four, |id| [0, 9, 9, 5, 5][usize::try_from(id.0).unwrap()]), 5);
        assert_eq!(quorum_value(&four, |id| [0, 9, 9, 5, 4][usize::try_from(id.0).unwrap()]), 5);
        assert_eq!(quorum_value(&four, |id| [0, 9, 9, 3, 4][usize::try_from(id.0).unwrap()]), 4);
    }

    /// Scenario 30.
    #[test]
    fn a_joint_configuration_needs_a_majority_of_each_half() {
        let joint =
            Membership { voters: ids(&[3, 4, 5]), voters_outgoing: ids(&[1, 2, 3]), ..Membership::default() };
        assert!(!joint.is_quorum(|id| id.0 >= 3), "three of five in total, but only one outgoing voter");
        assert!(joint.is_quorum(|id| id.0 >= 2 && id.0 <= 4));
    }

    /// Scenarios 10 and 34.
    #[test]
    fn learners_and_unknown_nodes_do_not_count() {
        let membership =
            Membership { voters: ids(&[1, 2, 3]), learners: ids(&[4, 5]), ..Membership::default() };
        assert!(!membership.is_quorum(|id| id.0 == 1 || id.0 >= 4));
        assert_eq!(tally(&membership, |id| (id.0 != 2 && id.0 != 3).then_some(true)), Tally::Open);
    }

    #[test]
    fn an_empty_set_of_voters_is_no_quorum() {
        let nobody = Membership::default();
        assert!(!nobody.is_quorum(|_| true));
        assert_eq!(quorum_value(&nobody, |_| 7), 0);
    }

    proptest! {
        /// Scenario 13: sorting gives the same result as counting.
        #[test]
        fn quorum_value_is_the_greatest_value_of_a_quorum(
            voters in prop::collection::btree_set(1u64..8, 1..6),
            outgoing in prop::collection::btree_set(1u64..8, 0..6),
            values in prop::collection::vec(0u64..6, 8),
        ) {
            let membership = Membership {
                voters: voters.into_iter().map(NodeId).collect(),
                voters_outgoing: outgoing.into_iter().map(NodeId).collect(),
                ..Membership::default()
            };
            let value = |id: NodeId| values[usize::try_from(id.0).unwrap()];
            let by_counting = (0..6).rev().find(|v| membership.is_quorum(|id| value(id) >= *v));
            prop_assert_eq!(Some(quorum_value(&membership, value)), by_counting);
        }
    }
}
