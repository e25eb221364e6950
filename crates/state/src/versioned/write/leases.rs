//! Leases: groups of keys that are deleted together unless a client renews them in time.
//!
//! Each renewal is a log entry, so a new leader knows all deadlines. They use the same time as the expiry of other
//! keys: [`ExpiryTime`](crate::ExpiryTime).
//!
//! No client can renew while there is no leader, and one may wait for a frozen leader long after the election. So after
//! a new term's first command, a lease has its whole time to live; below feature level 11, at most as long as the
//! interruption took. It gets this extension only once for each renewal: frequent elections must not keep abandoned
//! leases alive. But it gets one after each outage, since wrong wall clocks may then have advanced log time too far.

use super::step::{Applied, Step};
use crate::engine::Engine;
use crate::error::StateError;
use crate::format::versioned::key as row_key;
use crate::model::versioned::answer::{Outcome, Rejection};
use crate::model::versioned::counters::Counters;
use crate::model::versioned::lease::{LEASES_MAX, LeaseRow};

/// The longest time to live, as in etcd.
pub const TTL_SECONDS_MAX: u64 = 9_000_000_000;

impl Counters {
    /// The deadline that a lease gets when it expires, if any. It may have passed.
    pub(crate) fn extension_ms(&self, lease: LeaseRow) -> Option<u64> {
        let whole_ttl_from = |start_ms: u64| start_ms.saturating_add(lease.ttl_seconds * 1000);
        match lease.is_extended {
            true => (self.outage_ms > 0).then(|| whole_ttl_from(self.outage_ms)),
            false => Some(whole_ttl_from(self.resumed_ms).min(self.spared_until_ms)),
        }
    }
}

impl<E: Engine> Step<'_, '_, E> {
    pub(crate) fn grant(&mut self, id: i64, ttl_seconds: u64) -> Result<Outcome, Rejection> {
        if self.leases.get(id).is_some() {
            return Err(Rejection::LeaseExists);
        }
        self.check_room_for_leases(1)?;
        Ok(self.start_lease(id, ttl_seconds))
    }

    pub(crate) fn check_room_for_leases(&self, count: usize) -> Result<(), Rejection> {
        if self.leases.count() + count > LEASES_MAX { Err(Rejection::TooManyLeases) } else { Ok(()) }
    }

    pub(crate) fn renew(&mut self, id: i64) -> Result<Outcome, Rejection> {
        let lease = self.leases.get(id).ok_or(Rejection::LeaseNotFound)?;
        Ok(self.start_lease(id, lease.ttl_seconds))
    }

    /// Starts the time to live of a lease.
    pub(crate) fn start_lease(&mut self, id: i64, ttl_seconds: u64) -> Outcome {
        let deadline_ms = self.log_time_ms.saturating_add(ttl_seconds * 1000);
        self.set_lease(id, LeaseRow { ttl_seconds, deadline_ms, is_extended: false });
        Outcome::Lease { ttl_seconds }
    }

    fn set_lease(&mut self, id: i64, lease: LeaseRow) {
        let row = self.overlay.encode(LeaseRow::BYTES_MAX, |out| lease.put(out));
        self.overlay.set(row_key::lease(id), row);
        self.changed_leases.push((id, Some(lease)));
    }

    /// Notes that commands have resumed at a log time, after an interruption of some length.
    pub(crate) fn note_interruption(&mut self, resumed_ms: u64, length_ms: u64) {
        self.counters.resumed_ms = resumed_ms;
        self.counters.spared_until_ms =
            self.counters.spared_until_ms.max(resumed_ms.saturating_add(length_ms));
    }

    /// Extends or ends a lease whose deadline has passed at `reached_ms`.
    pub(crate) fn expire(&mut self, id: i64, reached_ms: u64) -> Result<(), StateError> {
        let lease = self.leases.get(id).ok_or(StateError::Inconsistent("an expired lease is missing"))?;
        let Some(deadline_ms) = self.counters.extension_ms(lease).filter(|ms| *ms > reached_ms) else {
            return self.end_lease(id);
        };
        self.set_lease(id, LeaseRow { deadline_ms, is_extended: true, ..lease });
        Ok(())
    }

    pub(crate) fn revoke(&mut self, id: i64) -> Applied<Outcome> {
        if self.leases.get(id).is_none() {
            return Ok(Err(Rejection::LeaseNotFound));
        }
        self.end_lease(id)?;
        Ok(Ok(Outcome::Done))
    }

    /// Removes a lease, and deletes its keys.
    fn end_lease(&mut self, id: i64) -> Result<(), StateError> {
        self.delete_leased(id)?;
        self.overlay.remove(row_key::lease(id));
        self.changed_leases.push((id, None));
        Ok(())
    }
}
