//! Applies requests to the versioned map, and does the work that is due at each entry.

use std::sync::Arc;

use bytes::Bytes;
use raftmap_raft::LogIndex;

use super::answer::{Answer, Outcome};
use super::counters::Counters;
use super::lease_table::{LeaseRow, Leases};
use super::replaced::{Pending, Replaced};
use super::request::{Request, Write};
use super::step::Step;
use crate::engine::{Engine, Snapshot};
use crate::error::StateError;
use crate::expiry_time::ExpiryTime;
use crate::format::table;
use crate::limits::EXPIRED_KEYS_PER_ENTRY;
use crate::overlay::Overlay;

/// What the state machine keeps of the versioned map in memory.
pub(crate) struct VersionedMap {
    counters: Counters,
    leases: Leases,
    replaced: Arc<Replaced>,
}

/// What a request changes in memory; see [`VersionedMap::keep`].
pub(crate) struct Update {
    counters: Counters,
    leases: Vec<(i64, Option<LeaseRow>)>,
    replaced: Pending,
}

impl VersionedMap {
    pub(crate) fn load(snapshot: &impl Snapshot) -> Result<Self, StateError> {
        Ok(Self {
            counters: Counters::read(snapshot)?,
            leases: Leases::load(snapshot)?,
            replaced: Arc::default(),
        })
    }

    /// Keeps up to `bytes_max` bytes of the versions that were replaced last.
    pub(crate) fn keep_replaced(&self, bytes_max: usize) {
        self.replaced.set_limit(bytes_max);
    }

    pub(crate) fn replaced(&self) -> Arc<Replaced> {
        Arc::clone(&self.replaced)
    }

    pub(crate) fn history_seconds(&self) -> u64 {
        self.counters.history_seconds
    }

    /// The log time from which [`Self::do_due_work`] has work; `None`: it has none.
    pub(crate) fn due_ms(&self, expiry: ExpiryTime) -> Option<u64> {
        let lease = self.leases.next_to_expire().map(|(deadline_ms, _)| expiry.effective_ms(deadline_ms));
        lease.into_iter().chain(self.counters.due_ms()).min()
    }

    /// Changes the rows for a request. Pass the update to [`Self::keep`], or roll the rows back.
    pub(crate) fn write<E: Engine>(
        &self,
        overlay: &mut Overlay<'_, E>,
        write: &Write,
        index: LogIndex,
        log_time_ms: u64,
    ) -> Result<(Answer, Option<Update>), StateError> {
        let before = overlay.mark();
        let mut step = self.step(overlay, log_time_ms);
        let result = match &write.request {
            Request::Txn(txn) => step.txn(txn)?.map(Outcome::Txn),
            Request::Compact(revision) => step.compact(*revision)?,
            Request::Purge(revision) => Ok(step.purge(*revision)?),
            Request::Grant { lease, ttl_seconds } => step.grant(*lease, *ttl_seconds),
            Request::Renew(lease) => step.renew(*lease),
            Request::Revoke(lease) => step.revoke(*lease)?,
            Request::Import(import) => step.import(import)?,
        };
        if result.is_err() {
            overlay.roll_back(before);
            return Ok((Answer { index, revision: self.counters.revision, result }, None));
        }
        step.counters.history_seconds = write.history_seconds;
        let update = self.finish(step);
        Ok((Answer { index, revision: update.counters.revision, result }, Some(update)))
    }

    pub(crate) fn keep(&mut self, Update { counters, leases, replaced }: Update) {
        self.counters = counters;
        self.replaced.add(replaced);
        for (id, lease) in leases {
            self.leases.set(id, lease);
        }
    }

    /// Ends expired leases, each in a revision of its own, and trims the history. The work of one entry is limited,
    /// but a lease always ends with all its keys.
    pub(crate) fn do_due_work<E: Engine>(
        &mut self,
        overlay: &mut Overlay<'_, E>,
        index: LogIndex,
        log_time_ms: u64,
        expiry: ExpiryTime,
    ) -> Result<(), StateError> {
        if let Some((resumed_ms, length_ms)) = expiry.interruption_ms().filter(|_| self.leases.count() > 0) {
            let mut step = self.step(overlay, log_time_ms);
            step.note_interruption(resumed_ms, length_ms);
            self.keep(self.finish(step));
        }
        let rows_max = overlay.entry_changes() + EXPIRED_KEYS_PER_ENTRY;
        while let Some((deadline_ms, lease)) = self.leases.next_to_expire()
            && deadline_ms <= expiry.reached_ms()
            && overlay.entry_changes() < rows_max
        {
            let mut step = self.step(overlay, log_time_ms);
            step.expire(lease, expiry.reached_ms())?;
            self.keep(self.finish(step));
        }
        if self.counters.due_ms().is_some_and(|due_ms| due_ms <= log_time_ms) {
            let mut step = self.step(overlay, log_time_ms);
            step.trim_history(index)?;
            self.keep(self.finish(step));
        }
        Ok(())
    }

    fn step<'a, 'o, E: Engine>(
        &'a self,
        overlay: &'a mut Overlay<'o, E>,
        log_time_ms: u64,
    ) -> Step<'a, 'o, E> {
        let Self { counters, leases, replaced } = self;
        let (counters, replaced) = (*counters, replaced.pending());
        Step { overlay, leases, log_time_ms, counters, changed_leases: Vec::new(), replaced, changes: 0 }
    }

    fn finish<E: Engine>(&self, mut step: Step<'_, '_, E>) -> Update {
        step.end_revision();
        let Step { overlay, counters, changed_leases, replaced, .. } = step;
        if counters != self.counters {
            let row = overlay.encode(Counters::BYTES_MAX, |out| counters.put(out));
            overlay.set(Bytes::from_static(&table::COUNTERS_KEY), row);
        }
        Update { counters, leases: changed_leases, replaced }
    }
}

impl Counters {
    pub(super) fn read(snapshot: &impl Snapshot) -> Result<Self, StateError> {
        Ok(snapshot.get(&table::COUNTERS_KEY)?.map(Self::decode).transpose()?.unwrap_or_default())
    }
}
