//! Decides which membership follows from a request to add or remove a server, and which learners become voters.
//!
//! Consensus knows only server IDs. An ordinary command before the change, the *member address entry*, says where the
//! new server is and which member it replaces. So a new address never changes a quorum, and the next leader can
//! complete an abandoned change.
//!
//! A replacement gets a new ID. Servers check data directories against the entries that they have applied, but count
//! votes by entries that they have only logged. In between, with the same ID, the old disk and the new one could both
//! vote.

use std::collections::BTreeSet;

use raftmap_raft::{Membership, NodeId};
use raftmap_state::MemberAddress;

use crate::failure::Reason;
use crate::state::view::StateView;

/// The voters and learners after a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NextMembers {
    pub(crate) voters: BTreeSet<NodeId>,
    pub(crate) learners: BTreeSet<NodeId>,
}

/// How to add a server.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Addition {
    /// It is already a member, so only its addresses change.
    Addresses(MemberAddress),
    /// It becomes a learner. Its addresses come first in the log, so that every server that learns of the member can
    /// connect to it.
    Learner(MemberAddress, NextMembers),
}

/// How to remove a server.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Removal {
    /// An earlier request removed it.
    Done,
    Change(NextMembers),
}

impl NextMembers {
    fn of(membership: &Membership) -> Self {
        Self { voters: membership.voters.clone(), learners: membership.learners.clone() }
    }
}

/// Handles a request to add a server.
pub(crate) fn add(
    mut member_address: MemberAddress,
    membership: &Membership,
    view: &StateView,
) -> Result<Addition, Reason> {
    let mut next = NextMembers::of(membership);
    let (id, replaces) = (member_address.node_id, member_address.replaces);
    let votes = next.voters.contains(&id);
    if view.removed.contains(&id) {
        return Err(Reason::MemberRemoved { id });
    }
    match replaces {
        // An earlier request replaced it, or is about to.
        Some(replaced)
            if votes && (view.removed.contains(&replaced) || replaced_by(id, view) == replaces) => {}
        Some(_) if votes => return Err(Reason::VotesAlready { id }),
        Some(replaced) if !next.voters.contains(&replaced) => {
            return Err(Reason::NotAMember { id: replaced });
        }
        _ => {}
    }
    if votes || next.learners.contains(&id) {
        // If only the addresses of a learner change, it still replaces the same voter.
        member_address.replaces = replaces.or(replaced_by(id, view));
        return Ok(Addition::Addresses(member_address));
    }
    next.learners.insert(id);
    Ok(Addition::Learner(member_address, next))
}

pub(crate) fn remove(id: NodeId, membership: &Membership, view: &StateView) -> Result<Removal, Reason> {
    let mut next = NextMembers::of(membership);
    if next.voters.remove(&id) || next.learners.remove(&id) {
        Ok(Removal::Change(next))
    } else if view.removed.contains(&id) {
        Ok(Removal::Done)
    } else {
        Err(Reason::NotAMember { id })
    }
}

/// The members after the `ready` learners become voters, each in place of the voter that it replaces. `None` if
/// nothing changes or another change is pending.
pub(crate) fn promote(
    ready: impl IntoIterator<Item = NodeId>,
    membership: &Membership,
    view: &StateView,
) -> Option<NextMembers> {
    if membership.is_joint() {
        return None;
    }
    let mut next = NextMembers::of(membership);
    for id in ready {
        next.learners.remove(&id);
        next.voters.insert(id);
        if let Some(replaced) = replaced_by(id, view) {
            next.voters.remove(&replaced);
        }
    }
    (next.learners != membership.learners).then_some(next)
}

/// The voter that the server `id` was added to replace, if any.
fn replaced_by(id: NodeId, view: &StateView) -> Option<NodeId> {
    view.member_addresses.iter().find(|member_address| member_address.node_id == id)?.replaces
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(ids: &[u64]) -> BTreeSet<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    fn next(voters: &[u64], learners: &[u64]) -> NextMembers {
        NextMembers { voters: ids(voters), learners: ids(learners) }
    }

    fn member_address(id: u64, replaces: Option<u64>) -> MemberAddress {
        MemberAddress {
            node_id: NodeId(id),
            peer_address: String::new(),
            client_address: String::new(),
            replaces: replaces.map(NodeId),
        }
    }

    /// Three voters and two learners. Server 5 will replace server 3. Server 9 was removed.
    fn cluster() -> (Membership, StateView) {
        let membership = Membership { learners: ids(&[4, 5]), ..Membership::of_voters(ids(&[1, 2, 3])) };
        let member_addresses = vec![member_address(4, None), member_address(5, Some(3))];
        (membership, StateView { removed: vec![NodeId(9)], member_addresses, ..StateView::default() })
    }

    #[test]
    fn a_server_is_added_as_a_learner_or_only_changes_its_addresses() {
        let (membership, view) = cluster();
        let learner = |server: MemberAddress, learners: &[u64]| {
            Ok(Addition::Learner(server, next(&[1, 2, 3], learners)))
        };
        let cases = [
            ((6, None), learner(member_address(6, None), &[4, 5, 6])),
            ((6, Some(3)), learner(member_address(6, Some(3)), &[4, 5, 6])),
            ((6, Some(4)), Err(Reason::NotAMember { id: NodeId(4) })),
            ((9, None), Err(Reason::MemberRemoved { id: NodeId(9) })),
            ((2, None), Ok(Addition::Addresses(member_address(2, None)))),
            ((2, Some(3)), Err(Reason::VotesAlready { id: NodeId(2) })),
            // It has already replaced that server.
            ((2, Some(9)), Ok(Addition::Addresses(member_address(2, Some(9))))),
            ((5, None), Ok(Addition::Addresses(member_address(5, Some(3))))),
            ((5, Some(2)), Ok(Addition::Addresses(member_address(5, Some(2))))),
        ];
        for ((id, replaces), expected) in cases {
            let added = add(member_address(id, replaces), &membership, &view);
            assert_eq!(added, expected, "server {id}, replaces {replaces:?}");
        }
    }

    #[test]
    fn a_replacement_can_be_requested_again_while_it_is_under_way() {
        let joint = Membership { voters_outgoing: ids(&[1, 2, 3]), ..Membership::of_voters(ids(&[1, 2, 5])) };
        let again = |replaced| add(member_address(5, Some(replaced)), &joint, &cluster().1);
        assert_eq!(again(3), Ok(Addition::Addresses(member_address(5, Some(3)))));
        assert_eq!(again(2), Err(Reason::VotesAlready { id: NodeId(5) }));
    }

    #[test]
    fn a_server_is_removed_once() {
        let (membership, view) = cluster();
        let cases = [
            (3, Ok(Removal::Change(next(&[1, 2], &[4, 5])))),
            (4, Ok(Removal::Change(next(&[1, 2, 3], &[5])))),
            (9, Ok(Removal::Done)),
            (6, Err(Reason::NotAMember { id: NodeId(6) })),
        ];
        for (id, expected) in cases {
            assert_eq!(remove(NodeId(id), &membership, &view), expected, "server {id}");
        }
    }

    #[test]
    fn learners_replace_voters_one_change_at_a_time() {
        let (mut membership, view) = cluster();
        let cases: [(&[u64], _); 4] = [
            (&[], None),
            (&[4], Some(next(&[1, 2, 3, 4], &[5]))),
            (&[5], Some(next(&[1, 2, 5], &[4]))),
            (&[4, 5], Some(next(&[1, 2, 4, 5], &[]))),
        ];
        for (ready, expected) in cases {
            assert_eq!(promote(ids(ready), &membership, &view), expected, "{ready:?}");
        }
        membership.voters_outgoing = ids(&[1]);
        assert_eq!(promote(ids(&[4]), &membership, &view), None);
    }
}
