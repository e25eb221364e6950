//! A *hold* stops the [expiry time](ExpiryTime) of one map at a ceiling, so that the keys of a [turn](super::turn) do
//! not expire. Other maps, sessions and leases continue to expire.
//!
//! **Invariant:** expiry never moves back, so a key that was absent stays absent.
//!
//! For example, a map has expired up to 120. A hold at 100 then becomes a hold at 120. A key with the deadline 110
//! stays absent, and one with the deadline 130 stays present until the hold ends.
//!
//! A turn ends with its leader, but the next term inherits its holds until the pause of that term ends. So a client has
//! time to send the new leader a renewal that the turn has delayed.

use super::expiry_time::ExpiryTime;
use super::map_name::{MapId, MapName};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ExpiryHold {
    pub(crate) name: MapName,
    pub(crate) id: MapId,
    /// Keys whose deadline is after this log time do not expire.
    pub(crate) ceiling_ms: u64,
    /// Whether the leader of an earlier term set this hold.
    pub(crate) is_inherited: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ExpiryHolds(pub(crate) Vec<ExpiryHold>);

impl ExpiryHolds {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the expiry time of `map`: the cluster's `time`, or the map's lowest ceiling if that is earlier.
    pub(crate) fn time_in(&self, map: MapId, time: ExpiryTime) -> ExpiryTime {
        let ceilings_ms = self.0.iter().filter(|hold| hold.id == map).map(|hold| hold.ceiling_ms);
        ExpiryTime { reached_ms: ceilings_ms.fold(time.reached_ms, u64::min), ..time }
    }

    pub(crate) fn has_inherited(&self) -> bool {
        self.0.iter().any(|hold| hold.is_inherited)
    }

    /// Returns the holds that the next term inherits: the lowest one of each map.
    pub(crate) fn inherited(&self) -> Self {
        let mut holds =
            Vec::from_iter(self.0.iter().map(|hold| ExpiryHold { is_inherited: true, ..hold.clone() }));
        holds.sort_by_key(|hold| (hold.id.0, hold.ceiling_ms));
        holds.dedup_by_key(|hold| hold.id);
        Self(holds)
    }

    pub(crate) fn without_inherited(&self) -> Self {
        Self(self.0.iter().filter(|hold| !hold.is_inherited).cloned().collect())
    }

    /// Replaces the current leader's holds. A new ceiling rises to the time up to which its map has already expired.
    pub(crate) fn replaced_by(&self, holds: impl Iterator<Item = ExpiryHold>, time: ExpiryTime) -> Self {
        let reachable = |hold: ExpiryHold| {
            let ceiling_ms = hold.ceiling_ms.max(self.time_in(hold.id, time).reached_ms);
            ExpiryHold { ceiling_ms, ..hold }
        };
        Self(self.0.iter().filter(|hold| hold.is_inherited).cloned().chain(holds.map(reachable)).collect())
    }
}
