//! Divides keys and leases into requests.
//!
//! A lease that expires in the map deletes its keys, and the cluster then rejects all further parts. So a lease starts
//! with the first part that has one of its keys, and later parts renew it.

use std::collections::BTreeSet;
use std::io;
use std::iter::Peekable;
use std::time::{Duration, Instant};

use raftmap_proto::v1::{EtcdEntry, EtcdLease};

use crate::client::etcd::source::Leases;

/// The size of a part, unless one entry is larger. Servers accept 4 MiB by default.
const PART_BYTES: usize = 1 << 20;
/// The number of keys, and of leases that start. With the renewals, a part is below the servers' default of 10,000.
const PART_KEYS: usize = 1000;
const PART_RENEWALS: usize = 7000;

/// A lease is renewed after its time to live divided by this.
const RENEWALS_PER_TTL: u32 = 4;

/// The content of one request.
#[derive(Default)]
pub(super) struct Part {
    pub(super) leases: Vec<EtcdLease>,
    pub(super) entries: Vec<EtcdEntry>,
}

/// The parts that remain to be sent.
pub(super) struct Parts<'a, E: Iterator> {
    entries: Peekable<E>,
    leases: &'a Leases,
    /// The leases that no part has had yet.
    unsent: BTreeSet<i64>,
    /// The leases with keys in the map, by the time of their next renewal.
    renewals: BTreeSet<(Instant, i64)>,
    /// How many keys were left out because their lease has expired.
    pub(super) expired: u64,
}

impl<'a, E: Iterator<Item = io::Result<EtcdEntry>>> Parts<'a, E> {
    pub(super) fn new(entries: E, leases: &'a Leases) -> Self {
        let unsent = leases.keys().copied().collect();
        Self { entries: entries.peekable(), leases, unsent, renewals: BTreeSet::new(), expired: 0 }
    }

    /// The part to send at `now`; `None` after the last.
    pub(super) fn next(&mut self, now: Instant) -> io::Result<Option<Part>> {
        let entries = self.next_entries()?;
        let mut ids: Vec<i64> =
            entries.iter().map(|entry| entry.lease).filter(|lease| self.unsent.remove(lease)).collect();
        let keyless: Vec<i64> = match entries.is_empty() {
            true => std::iter::from_fn(|| self.unsent.pop_first()).take(PART_KEYS).collect(),
            false => Vec::new(),
        };
        if entries.is_empty() && keyless.is_empty() {
            return Ok(None);
        }
        let due = self.renewals.extract_if(..=(now, i64::MAX), |_| true);
        ids.extend(due.take(PART_RENEWALS).map(|(_, id)| id));
        let renewal = |id: &i64| (now + Duration::from_secs(self.leases[id]) / RENEWALS_PER_TTL, *id);
        self.renewals.extend(ids.iter().map(renewal));
        let lease = |id| EtcdLease { id, ttl_seconds: self.leases[&id] };
        Ok(Some(Part { leases: ids.into_iter().chain(keyless).map(lease).collect(), entries }))
    }

    fn next_entries(&mut self) -> io::Result<Vec<EtcdEntry>> {
        let size = |entry: &EtcdEntry| entry.key.len() + entry.value.len();
        let (mut entries, mut bytes) = (Vec::new(), 0);
        while entries.len() < PART_KEYS {
            let fits = |entry: &io::Result<_>| bytes + entry.as_ref().map_or(0, size) <= PART_BYTES;
            let Some(entry) = self.entries.next_if(|entry| entries.is_empty() || fits(entry)) else { break };
            let entry = entry?;
            if entry.lease == 0 || self.leases.contains_key(&entry.lease) {
                bytes += size(&entry);
                entries.push(entry);
            } else {
                self.expired += 1;
            }
        }
        Ok(entries)
    }
}

#[cfg(test)]
mod tests {
    use raftmap_state::validate::RequestLimits;

    use super::*;

    fn entry(value_bytes: usize, lease: i64) -> io::Result<EtcdEntry> {
        Ok(EtcdEntry { key: "k".into(), value: vec![0; value_bytes].into(), lease, ..EtcdEntry::default() })
    }

    /// The number of keys and the leases of each part, if the parts are `pause` apart.
    fn shapes(
        parts: &mut Parts<'_, impl Iterator<Item = io::Result<EtcdEntry>>>,
        pause: Duration,
    ) -> Vec<(usize, Vec<i64>)> {
        let mut now = Instant::now();
        let mut shapes = Vec::new();
        while let Some(Part { leases, entries }) = parts.next(now).unwrap() {
            shapes.push((entries.len(), leases.iter().map(|lease| lease.id).collect()));
            now += pause;
        }
        shapes
    }

    #[test]
    fn a_large_value_has_a_part_of_its_own() {
        let (entries, leases) = ([1, 1, 3 << 19, 1].map(|bytes| entry(bytes, 0)), Leases::new());
        let shapes = shapes(&mut Parts::new(entries.into_iter(), &leases), Duration::ZERO);
        assert_eq!(shapes, [(2, vec![]), (1, vec![]), (1, vec![])]);
    }

    #[test]
    fn leases_start_with_their_keys_and_are_renewed_in_time() {
        let leases = Leases::from([(1, 8), (2, 600), (3, 8)]);
        let entries = [1, 9, 2, 2, 1].map(|lease| entry(PART_BYTES, lease));
        let mut parts = Parts::new(entries.into_iter(), &leases);
        let expected = [(1, vec![1]), (1, vec![2]), (1, vec![1]), (1, vec![]), (0, vec![1, 3])];
        assert_eq!(shapes(&mut parts, Duration::from_secs(1)), expected);
        assert_eq!(parts.expired, 1);
    }

    #[test]
    fn many_short_leases_stay_within_the_limit_of_a_request() {
        let leases: Leases = (1..=30_000).map(|id| (id, 2)).collect();
        let mut parts = Parts::new((1..=25_000).map(|lease| entry(1, lease)), &leases);
        let shapes = shapes(&mut parts, Duration::from_secs(1));
        let limit = RequestLimits::default().operations_max;
        assert!(shapes.iter().all(|(keys, leases)| keys + leases.len() <= limit));
        assert_eq!(shapes.iter().flat_map(|(_, leases)| leases).collect::<BTreeSet<_>>().len(), 30_000);
    }
}
