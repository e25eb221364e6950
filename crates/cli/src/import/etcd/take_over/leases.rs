//! Decides the time to live of each lease in the map during a take-over.
//!
//! No lease with keys may expire in the map before the end: only etcd knows whether its client renews it. So a lease
//! first gets a long time. It gets its own time as soon as that is safe, so that few remain for the read-only phase.

use std::collections::{BTreeMap, BTreeSet};

use crate::client::etcd::source::Leases;

/// The time to live of a lease until it gets its own.
const HELD_SECONDS: u64 = 24 * 3600;
/// A lease with at least this time to live outlasts the last steps of a take-over.
const LONG_SECONDS: u64 = 600;
/// The time to live of a lease that has ended in etcd. It has no keys, so its expiry changes no revision.
/// The exception is a key whose lease etcd does not know: it expires after this time.
const ENDED_SECONDS: u64 = 1;

/// The leases that were sent to the map, each with its granted time to live once that is known.
#[derive(Default)]
pub(super) struct SentLeases(BTreeMap<i64, Option<u64>>);

impl SentLeases {
    pub(super) fn count(&self) -> u64 {
        self.0.len() as u64
    }

    pub(super) fn contains(&self, id: i64) -> bool {
        self.0.contains_key(&id)
    }

    /// The leases to send with keys that have these.
    pub(super) fn of_keys(&mut self, ids: impl Iterator<Item = i64>) -> Leases {
        ids.filter(|id| *id != 0).map(|id| (id, for_now(*self.0.entry(id).or_default()))).collect()
    }

    /// Those of the `listed` leases whose time to live is unknown.
    pub(super) fn unknown(&self, listed: &BTreeSet<i64>) -> Vec<i64> {
        listed.iter().copied().filter(|id| !matches!(self.0.get(id), Some(Some(_)))).collect()
    }

    /// Notes the `granted` times, and returns the leases to send.
    pub(super) fn learn(&mut self, granted: Leases) -> Leases {
        self.0.extend(granted.iter().map(|(id, seconds)| (*id, Some(*seconds))));
        granted.into_iter().map(|(id, seconds)| (id, for_now(Some(seconds)))).collect()
    }

    /// Forgets the leases that are not `listed`, and returns them, to be sent after their keys are deleted.
    pub(super) fn end_others(&mut self, listed: &BTreeSet<i64>) -> Leases {
        self.0.extract_if(.., |id, _| !listed.contains(id)).map(|(id, _)| (id, ENDED_SECONDS)).collect()
    }

    /// The leases that get their own time to live last.
    pub(super) fn short(&self) -> Leases {
        let known = self.0.iter().filter_map(|(id, seconds)| Some((*id, (*seconds)?)));
        known.filter(|(_, seconds)| *seconds < LONG_SECONDS).collect()
    }
}

fn for_now(granted: Option<u64>) -> u64 {
    granted.filter(|seconds| *seconds >= LONG_SECONDS).unwrap_or(HELD_SECONDS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_short_leases_remain_for_the_end() {
        let mut sent = SentLeases::default();
        assert_eq!(sent.of_keys([0, 1, 2].into_iter()), [(1, HELD_SECONDS), (2, HELD_SECONDS)].into());
        let listed = [2, 3].into();
        assert_eq!(sent.end_others(&listed), [(1, ENDED_SECONDS)].into());
        assert_eq!(sent.unknown(&listed), [2, 3]);
        assert_eq!(sent.learn([(2, 15), (3, 3600)].into()), [(2, HELD_SECONDS), (3, 3600)].into());
        assert_eq!(sent.of_keys([2, 3].into_iter()), [(2, HELD_SECONDS), (3, 3600)].into());
        assert!(sent.unknown(&listed).is_empty());
        assert_eq!(sent.short(), [(2, 15)].into());
    }
}
