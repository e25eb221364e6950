//! The canonical form of a node, for the exhaustive search in `testing/explore`.
//!
//! The search recognizes a state by its [`Hash`]. Timers, random numbers and counters would make equal states look
//! different, so each part resets its own in a file of this name. The parts list all of their fields: a new timer or
//! counter that is not reset makes the search much larger.

use super::{Raft, Role};

impl Raft {
    /// After [`Self::take_actions`]: restarts all timers, and resets what only affects timing. A follower's next request
    /// for a read index gets `next_read_id`, which this node must not have used before.
    pub fn canonicalize(&mut self, next_read_id: u64) {
        let Self { core, role, invariants: _ } = self;
        match role {
            Role::Follower(role) => role.canonicalize(core, next_read_id),
            Role::PreCandidate(role) => role.canonicalize(core),
            Role::Candidate(role) => role.canonicalize(core),
            Role::Leader(role) => role.canonicalize(core),
        }
        core.canonicalize();
    }
}
