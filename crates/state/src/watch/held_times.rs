//! Remembers the [expiry holds](crate::model::expiry_holds) at recent entries, for watchers that lag.
//!
//! **Invariant:** a watcher sees a key expire at the same entry as a reader of its map does.
//!
//! For example, entry 7 holds the map `jobs` at 120, and entry 9 releases it. At entry 8, other maps have expired up to
//! 150, but a watcher of `jobs` gets 120. So it reports a key with the deadline 130 only at entry 9.

use std::collections::VecDeque;

use raftmap_raft::LogIndex;

use crate::model::map_name::MapName;

/// How many changes of the holds are kept. A watcher that lags further receives all records again.
const KEPT_MAX: usize = 1024;

/// The held maps, each with the cluster time up to which its keys can expire.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct HeldTimes(pub(crate) Vec<(MapName, u64)>);

impl HeldTimes {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the time up to which `map` has expired. `expired_ms` is that time for a map without a hold.
    pub(crate) fn expired_ms_in(&self, map: &MapName, expired_ms: u64) -> u64 {
        self.0.iter().filter(|(held, _)| held == map).map(|(_, ms)| *ms).fold(expired_ms, u64::min)
    }
}

/// The latest holds, each with the entry from which it applies.
#[derive(Debug, Default)]
pub(super) struct HeldHistory(VecDeque<(LogIndex, HeldTimes)>);

impl HeldHistory {
    /// Records the holds from the entry `from` on. If that drops the oldest record, returns the first entry still known.
    pub(super) fn add(&mut self, from: LogIndex, times: HeldTimes) -> Option<LogIndex> {
        self.0.push_back((from, times));
        if self.0.len() <= KEPT_MAX {
            return None;
        }
        self.0.pop_front();
        self.0.front().map(|(from, _)| *from)
    }

    /// Returns [`HeldTimes::expired_ms_in`] for the holds at the entry `index`, or 0 if their record was dropped.
    pub(super) fn expired_ms_in(&self, map: &MapName, index: LogIndex, expired_ms: u64) -> u64 {
        match self.0.partition_point(|(from, _)| *from <= index).checked_sub(1) {
            Some(nth) => self.0[nth].1.expired_ms_in(map, expired_ms),
            None if self.0.len() == KEPT_MAX => 0,
            None => expired_ms,
        }
    }
}
