//! Changes of members that any server accepts. A follower forwards them to the leader.

use raftmap_raft::NodeId;
use raftmap_state::MemberAddress;

/// A change of members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberCall {
    /// As [`crate::RequestKind::AddMember`].
    Add(MemberAddress),
    /// As [`crate::RequestKind::RemoveMember`].
    Remove(NodeId),
    /// Makes a learner a voter, if it has caught up. This is for those with the record
    /// [`raftmap_state::Records::WAITS_FOR_PROMOTION`].
    Promote(NodeId),
}
