//! Whether a member votes.

use buffa::EnumValue;
use raftmap_proto::v1;

/// The role of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Role {
    /// It votes, and its copy of the log counts towards the majority.
    Voter,
    /// It receives the log, but does not vote.
    Learner,
    /// Not known to the server that responded.
    Unknown,
}

impl Role {
    pub(super) fn of(role: EnumValue<v1::member::Role>) -> Self {
        match role.as_known() {
            Some(v1::member::Role::VOTER) => Self::Voter,
            Some(v1::member::Role::LEARNER) => Self::Learner,
            Some(v1::member::Role::ROLE_UNSPECIFIED) | None => Self::Unknown,
        }
    }
}
