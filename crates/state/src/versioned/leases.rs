//! Leases: groups of keys that are deleted together unless a client renews them in time.
//!
//! Each renewal is a log entry, so a new leader knows all deadlines. They use the same time as the expiry of other
//! keys: [`ExpiryTime`](crate::ExpiryTime).

use std::collections::{BTreeMap, BTreeSet};

use super::answer::{Outcome, Rejection};
use super::step::{Applied, Step};
use crate::engine::{Engine, Snapshot};
use crate::error::StateError;
use crate::format::table;
use crate::format::versioned::key as row_key;

/// The maximum number of leases. Each takes about 100 bytes of memory on every server.
pub const LEASES_MAX: usize = 1_000_000;

/// The longest time to live, as in etcd.
pub const TTL_SECONDS_MAX: u64 = 9_000_000_000;

/// The row of a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LeaseRow {
    pub(crate) ttl_seconds: u64,
    /// A log time.
    pub(crate) deadline_ms: u64,
}

/// A copy of all leases in memory.
#[derive(Debug, Default)]
pub(super) struct Leases {
    by_id: BTreeMap<i64, LeaseRow>,
    by_deadline: BTreeSet<(u64, i64)>,
}

impl Leases {
    pub(super) fn load(snapshot: &impl Snapshot) -> Result<Self, StateError> {
        let mut leases = Self::default();
        let (start, end) = table::LEASES_SPAN;
        for row in snapshot.range(&start, &end) {
            let (key, value) = row?;
            leases.set(row_key::decode_lease(&key)?, Some(LeaseRow::decode(value)?));
        }
        Ok(leases)
    }

    pub(super) fn get(&self, id: i64) -> Option<LeaseRow> {
        self.by_id.get(&id).copied()
    }

    /// The deadline and the ID of the lease that expires next.
    pub(super) fn next_to_expire(&self) -> Option<(u64, i64)> {
        self.by_deadline.first().copied()
    }

    /// Sets a lease, or removes it.
    pub(super) fn set(&mut self, id: i64, lease: Option<LeaseRow>) {
        let old = match lease {
            Some(lease) => self.by_id.insert(id, lease),
            None => self.by_id.remove(&id),
        };
        if let Some(old) = old {
            self.by_deadline.remove(&(old.deadline_ms, id));
        }
        self.by_deadline.extend(lease.map(|lease| (lease.deadline_ms, id)));
    }
}

impl<E: Engine> Step<'_, '_, E> {
    pub(super) fn grant(&mut self, id: i64, ttl_seconds: u64) -> Result<Outcome, Rejection> {
        if self.leases.get(id).is_some() {
            return Err(Rejection::LeaseExists);
        }
        self.check_room_for_leases(1)?;
        Ok(self.start_lease(id, ttl_seconds))
    }

    pub(super) fn check_room_for_leases(&self, count: usize) -> Result<(), Rejection> {
        if self.leases.by_id.len() + count > LEASES_MAX { Err(Rejection::TooManyLeases) } else { Ok(()) }
    }

    pub(super) fn renew(&mut self, id: i64) -> Result<Outcome, Rejection> {
        let lease = self.leases.get(id).ok_or(Rejection::LeaseNotFound)?;
        Ok(self.start_lease(id, lease.ttl_seconds))
    }

    /// Starts the time to live of a lease.
    pub(super) fn start_lease(&mut self, id: i64, ttl_seconds: u64) -> Outcome {
        let lease =
            LeaseRow { ttl_seconds, deadline_ms: self.log_time_ms.saturating_add(ttl_seconds * 1000) };
        let row = self.overlay.encode(LeaseRow::BYTES_MAX, |out| lease.put(out));
        self.overlay.set(row_key::lease(id), row);
        self.changed_leases.push((id, Some(lease)));
        Outcome::Lease { ttl_seconds }
    }

    pub(super) fn revoke(&mut self, id: i64) -> Applied<Outcome> {
        if self.leases.get(id).is_none() {
            return Ok(Err(Rejection::LeaseNotFound));
        }
        self.end_lease(id)?;
        Ok(Ok(Outcome::Done))
    }

    /// Removes a lease, and deletes its keys.
    pub(super) fn end_lease(&mut self, id: i64) -> Result<(), StateError> {
        let mut unread = Some(row_key::leased_range(id));
        while unread.is_some() {
            for (leased, _) in self.next_rows(&mut unread)? {
                let (_, key) = row_key::decode_leased(&leased)?;
                let old = self.current(&key)?.ok_or(StateError::Inconsistent("a leased key is missing"))?;
                self.remove(&key, &old);
            }
        }
        self.overlay.remove(row_key::lease(id));
        self.changed_leases.push((id, None));
        Ok(())
    }
}
