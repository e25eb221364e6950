//! Applies requests to the versioned map, and does the work that is due at each entry.

use std::sync::Arc;

use bytes::Bytes;
use raftmap_raft::LogIndex;

use super::delete::{KEY_COST_BYTES, STEP_BYTES};
use super::step::Step;
use crate::engine::{Engine, Snapshot};
use crate::error::StateError;
use crate::format::table;
use crate::limits::EXPIRED_KEYS_PER_ENTRY;
use crate::model::expiry_time::ExpiryTime;
use crate::model::level::{LEVEL_OF_VALUE_FILES, LEVEL_OF_WHOLE_LEASES};
use crate::model::versioned::answer::{Answer, Outcome};
use crate::model::versioned::counters::Counters;
use crate::model::versioned::lease::LeaseRow;
use crate::model::versioned::request::{Request, Write};
use crate::rows::overlay::Overlay;
use crate::versioned::lease_table::Leases;
use crate::versioned::summaries::Summaries;
use crate::versioned::sweeps::Sweeps;

/// While clients write, only every this many entries remove rows of a bulk deletion, and only a part of what an idle
/// leader's entries do. Constants of the format.
const ENTRIES_PER_SWEEP: u64 = 32;
const BUSY_SWEEP_DIVISOR: usize = 8;
/// Each entry that changes this many rows removes about as many keys, so that writes cannot outpace the removal. A
/// constant of the format.
const LARGE_ENTRY_ROWS: usize = 16;

/// What the state machine keeps of the versioned map in memory.
pub(crate) struct VersionedMap {
    counters: Counters,
    leases: Leases,
    sweeps: Sweeps,
    summaries: Arc<Summaries>,
    /// The cluster's feature level. A map that was never used has no row that shows it.
    level: u8,
    pub(crate) step_bytes: usize,
    /// Whether the last sweep has copied values of feature level 9 to the history. This is not replicated.
    sweep_copies: bool,
}

/// What a request changes in memory; see [`VersionedMap::keep`].
pub(crate) struct Update {
    counters: Counters,
    leases: Vec<(i64, Option<LeaseRow>)>,
    sweeps: Sweeps,
}

impl VersionedMap {
    pub(crate) fn load(snapshot: &impl Snapshot, level: u8) -> Result<Self, StateError> {
        let counters = Counters::read(snapshot)?;
        Ok(Self {
            counters,
            leases: Leases::load(snapshot)?,
            sweeps: Sweeps::load(snapshot, &counters)?,
            summaries: Arc::default(),
            level,
            step_bytes: STEP_BYTES,
            sweep_copies: false,
        })
    }

    /// Follows a rise of the feature level.
    pub(crate) fn raise_level<E: Engine>(
        &mut self,
        overlay: &mut Overlay<'_, E>,
        level: u8,
    ) -> Result<(), StateError> {
        self.level = level;
        if self.counters != Counters::default() {
            let step = self.step(overlay, 0)?;
            self.keep(self.finish(step));
        }
        Ok(())
    }

    /// Gives all leases their whole time to live from now on, if they would expire before.
    pub(crate) fn note_outage<E: Engine>(
        &mut self,
        overlay: &mut Overlay<'_, E>,
        log_time_ms: u64,
    ) -> Result<(), StateError> {
        if self.leases.count() > 0 {
            let mut step = self.step(overlay, log_time_ms)?;
            step.counters.outage_ms = log_time_ms;
            self.keep(self.finish(step));
        }
        Ok(())
    }

    /// Keeps up to `bytes_max` bytes of summaries for watchers.
    pub(crate) fn keep_summaries(&self, bytes_max: usize) {
        self.summaries.set_limit(bytes_max);
    }

    pub(crate) fn summaries(&self) -> Arc<Summaries> {
        Arc::clone(&self.summaries)
    }

    pub(crate) fn lease_count(&self) -> usize {
        self.leases.count()
    }

    pub(crate) fn history_seconds(&self) -> u64 {
        self.counters.history_seconds
    }

    /// The log time from which [`Self::do_due_work`] has work; `None`: it has none. On a nearly full disk, a sweep that
    /// takes space waits until its deletion is compacted.
    pub(crate) fn due_ms(&self, expiry: ExpiryTime, is_nearly_full: impl FnOnce() -> bool) -> Option<u64> {
        let waits = self.sweep_copies && self.counters.keeps_sweep() && is_nearly_full();
        let sweep = self.counters.first_sweep.filter(|_| !waits).map(|_| 0);
        let lease = self.leases.next_to_expire().map(|(deadline_ms, _)| expiry.effective_ms(deadline_ms));
        lease.into_iter().chain(self.counters.due_ms()).chain(sweep).min()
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
        let mut step = self.step(overlay, log_time_ms)?;
        let result = match &write.request {
            Request::Txn(txn) => step.txn(txn)?.map(Outcome::Txn),
            Request::Compact(revision) => step.compact(*revision)?,
            Request::Purge(revision) => Ok(step.purge(*revision, self.level)?),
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

    pub(crate) fn keep(&mut self, Update { counters, leases, sweeps }: Update) {
        (self.counters, self.sweeps) = (counters, sweeps);
        for (id, lease) in leases {
            self.leases.set(id, lease);
        }
    }

    /// Ends expired leases, each in a revision of its own, trims the history, and removes rows of bulk deletions. The
    /// work of one entry is limited. `is_idle`: the entry exists only for such work.
    pub(crate) fn do_due_work<E: Engine>(
        &mut self,
        overlay: &mut Overlay<'_, E>,
        index: LogIndex,
        log_time_ms: u64,
        expiry: ExpiryTime,
        is_idle: bool,
    ) -> Result<(), StateError> {
        if let Some((resumed_ms, length_ms)) = expiry.interruption_ms().filter(|_| self.leases.count() > 0) {
            let mut step = self.step(overlay, log_time_ms)?;
            step.note_interruption(
                resumed_ms,
                if self.level >= LEVEL_OF_WHOLE_LEASES { u64::MAX } else { length_ms },
            );
            self.keep(self.finish(step));
        }
        let rows_max = overlay.entry_changes() + EXPIRED_KEYS_PER_ENTRY;
        while let Some((deadline_ms, lease)) = self.leases.next_to_expire()
            && deadline_ms <= expiry.reached_ms()
            && overlay.entry_changes() < rows_max
        {
            let mut step = self.step(overlay, log_time_ms)?;
            step.expire(lease, expiry.reached_ms())?;
            self.keep(self.finish(step));
        }
        if self.counters.due_ms().is_some_and(|due_ms| due_ms <= log_time_ms) {
            let mut step = self.step(overlay, log_time_ms)?;
            step.trim_history(index)?;
            self.keep(self.finish(step));
        }
        if self.counters.first_sweep.is_some()
            && let room_bytes @ 1.. = self.sweep_bytes(index, overlay.entry_changes(), is_idle)
        {
            let filed_bytes = overlay.filed_bytes();
            let mut step = self.step(overlay, log_time_ms)?;
            step.sweep(room_bytes)?;
            self.keep(self.finish(step));
            self.sweep_copies = overlay.filed_bytes() > filed_bytes;
        }
        Ok(())
    }

    /// How much of a bulk deletion the entry at `index` removes, if it has changed this many rows.
    fn sweep_bytes(&self, index: LogIndex, rows: usize, is_idle: bool) -> usize {
        match rows {
            _ if is_idle => self.step_bytes,
            LARGE_ENTRY_ROWS.. => rows * KEY_COST_BYTES,
            _ if index.0.is_multiple_of(ENTRIES_PER_SWEEP) => self.step_bytes.div_ceil(BUSY_SWEEP_DIVISOR),
            _ => 0,
        }
    }

    fn step<'a, 'o, E: Engine>(
        &'a self,
        overlay: &'a mut Overlay<'o, E>,
        log_time_ms: u64,
    ) -> Result<Step<'a, 'o, E>, StateError> {
        let has_level_10 = self.level >= LEVEL_OF_VALUE_FILES;
        let mut step = Step {
            overlay,
            leases: &self.leases,
            log_time_ms,
            counters: self.counters,
            sweeps: self.sweeps.clone(),
            changed_leases: Vec::new(),
            changes: 0,
            room_bytes: if has_level_10 { self.step_bytes } else { usize::MAX },
        };
        if has_level_10 && !self.counters.has_level_10() {
            step.leave_level_9()?;
        }
        Ok(step)
    }

    fn finish<E: Engine>(&self, mut step: Step<'_, '_, E>) -> Update {
        step.end_revision();
        let Step { overlay, mut counters, changed_leases, sweeps, .. } = step;
        // The feature level alone is no reason for a row.
        if [self.counters, Counters { history_from: 0, ..counters }] == [Counters::default(); 2] {
            counters = self.counters;
        }
        if counters != self.counters {
            let row = overlay.encode(Counters::BYTES_MAX, |out| counters.put(out));
            overlay.set(Bytes::from_static(&table::COUNTERS_KEY), row);
        }
        Update { counters, leases: changed_leases, sweeps }
    }
}

impl Counters {
    pub(crate) fn read(snapshot: &impl Snapshot) -> Result<Self, StateError> {
        Ok(snapshot.get(&table::COUNTERS_KEY)?.map(Self::decode).transpose()?.unwrap_or_default())
    }
}
