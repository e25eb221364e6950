//! Decides for which keys some units ask for a turn, after their transaction has conflicted. It has no I/O and no clock.
//!
//! **Invariant:** the claim only grows, until it covers the whole database. In a turn, the claimed keys neither change nor
//! expire, whichever port writes them. So while the leader stays, an attempt can only conflict on a key that no earlier
//! attempt has used.
//!
//! For example, a script reads the name of a job from `queue`, and changes that job:
//!
//! | attempt | its turn has | it uses | result |
//! |---|---|---|---|
//! | 1 | no turn | `queue`, `job1` | conflict on `queue` |
//! | 2 | `queue`, `job1` | `queue`, `job2` | conflict on `job2` |
//! | 3 | `queue`, `job1`, `job2` | `queue`, `job3` | conflict on `job3` |
//! | 4 | the whole database | `queue`, `job4` | success |

use std::sync::Arc;

use bytes::Bytes;
use raftmap_redis_data::source::map_name;
use raftmap_state::{Claim, MapName, Scope};

/// After so many conflicts, the turn has the whole database.
pub(super) const CONFLICTS_MAX: usize = 3;

/// What a draft has used.
#[derive(Default)]
pub(super) struct Used {
    pub(super) database: usize,
    /// The first ones, if there are many, each with whether it was changed.
    pub(super) keys: Vec<(Bytes, bool)>,
    pub(super) has_more_keys: bool,
    pub(super) absences: Scope,
    pub(super) first_expiry_ms: Option<u64>,
}

#[derive(Default)]
pub(super) struct Contention {
    conflicts: usize,
    claim: Claim,
    /// Those of the last attempt.
    pub(super) keys: Arc<[(MapName, Bytes)]>,
}

impl Contention {
    pub(super) fn add_conflict(&mut self, used: &Used) {
        self.conflicts += 1;
        let (claim, map) = (&mut self.claim, map_name(used.database));
        self.keys = used.keys.iter().map(|(key, _)| (map.clone(), key.clone())).collect();
        claim.read.add_keys(&map, used.keys.iter().map(|(key, _)| key));
        claim.read.add(&used.absences);
        claim
            .written
            .add_keys(&map, used.keys.iter().filter_map(|(key, is_changed)| is_changed.then_some(key)));
        if let Some(time_ms) = used.first_expiry_ms {
            // A script can list other databases than the one that it changes.
            let maps: Vec<_> = claim.read.maps().cloned().collect();
            maps.iter().for_each(|map| claim.add_expiry(map, time_ms));
        }
        // With many keys, the first turn at least stops their expiry, and their reservation stops the Redis port.
        if self.conflicts >= if used.has_more_keys { CONFLICTS_MAX - 1 } else { CONFLICTS_MAX } {
            claim.read.widen();
            *claim = Claim::exclusive(std::mem::take(&mut claim.read));
        }
    }

    /// The turn for the next attempt, if it needs one.
    pub(super) fn turn(&self) -> Option<&Claim> {
        (self.conflicts > 0).then_some(&self.claim)
    }
}
