//! Decides for which keys some units ask for a turn, after their transaction has conflicted. It has no I/O and no clock.
//!
//! In a turn, the leader holds back all other writes to these keys, whichever port they come from, and nothing expires.
//! So the next attempt fails only if it uses other keys. The turn grows with each such attempt, and the last one has the
//! whole database.

use bytes::Bytes;
use raftmap::state::Scope;
use raftmap_redis_data::source::map_name;

/// After so many conflicts, the turn has the whole database.
pub(super) const CONFLICTS_MAX: usize = 3;

/// What a draft has used.
#[derive(Default)]
pub(super) struct Used {
    pub(super) database: usize,
    /// The first ones, if there are many.
    pub(super) keys: Vec<Bytes>,
    pub(super) has_more_keys: bool,
    pub(super) absences: Scope,
}

#[derive(Default)]
pub(super) struct Contention {
    conflicts: usize,
    scope: Scope,
}

impl Contention {
    pub(super) fn add_conflict(&mut self, used: &Used) {
        self.conflicts += 1;
        self.scope.add_keys(&map_name(used.database), &used.keys);
        self.scope.add(&used.absences);
        // With many keys, the first turn at least stops expiry, and their reservation stops the Redis port.
        if self.conflicts >= if used.has_more_keys { CONFLICTS_MAX - 1 } else { CONFLICTS_MAX } {
            self.scope.widen();
        }
    }

    /// The keys of the turn for the next attempt, if it needs one.
    pub(super) fn turn(&self) -> Option<&Scope> {
        (self.conflicts > 0).then_some(&self.scope)
    }
}
