//! Decides when leases can end, and which revisions that explains.

use std::collections::BTreeMap;

use super::history::{Call, Operation, Outcome, Reply, Request};
use super::store::Store;
use super::timeline::Timeline;

/// Whether the servers' clocks can be trusted to measure the time to live of a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Clocks {
    /// A lease must not expire before its time.
    Correct,
    /// A lease can expire at any time.
    Wrong,
}

/// The least that a second of a time to live lasts, in microseconds. A new leader only estimates the time.
const SECOND_MIN_US: u64 = 900_000;

/// The earliest time at which each granted lease can end.
pub(super) struct Leases(BTreeMap<i64, u64>);

impl Leases {
    pub(super) fn new(calls: &[&Call], clocks: Clocks) -> Self {
        let second_us = if clocks == Clocks::Correct { SECOND_MIN_US } else { 0 };
        let mut ends = BTreeMap::new();
        for call in calls {
            if let Outcome::Done(Reply::Lease { id, ttl_seconds }) = call.outcome {
                let end: &mut u64 = ends.entry(id).or_default();
                *end = call.start.saturating_add(ttl_seconds.saturating_mul(second_us)).max(*end);
            }
        }
        for call in calls {
            if let Request::Revoke(id) = call.request {
                ends.entry(id).and_modify(|end| *end = call.start.min(*end));
            }
        }
        Self(ends)
    }

    fn earliest_end(&self, lease: i64) -> u64 {
        self.0.get(&lease).copied().unwrap_or(0)
    }

    /// Whether the request uses a lease that can have ended by this time.
    pub(super) fn can_be_missing(&self, request: &Request, time: u64) -> bool {
        match request {
            Request::Kv(operation) => self.uses_ended(operation, time),
            Request::Renew(lease) | Request::Revoke(lease) => self.earliest_end(*lease) <= time,
            Request::Grant(_) => false,
        }
    }

    fn uses_ended(&self, operation: &Operation, time: u64) -> bool {
        match operation {
            Operation::Put { lease, .. } => *lease != 0 && self.earliest_end(*lease) <= time,
            Operation::Txn { then, otherwise, .. } => {
                then.iter().chain(otherwise).any(|step| self.uses_ended(step, time))
            }
            Operation::Range(_) | Operation::Delete { .. } => false,
        }
    }

    /// Whether a revision deletes exactly the keys of one lease, which can have ended by then and is never used again.
    pub(super) fn explain(&self, store: &Store<'_>, timeline: &Timeline, revision: i64) -> bool {
        let mut leases = store.events(revision).iter().map(|event| match &event.previous {
            Some(previous) if event.deleted => previous.lease,
            _ => 0,
        });
        let lease = leases.next().unwrap_or(0);
        lease != 0
            && leases.all(|other| other == lease)
            && !store.is_lease_used_from(lease, revision)
            && timeline.revision_before(self.earliest_end(lease)) < revision
    }
}
