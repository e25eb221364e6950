//! Reads the versioned map from one snapshot, at any position that is kept.

use std::sync::Arc;

use bytes::Bytes;
use raftmap_raft::LogIndex;

use crate::engine::{Engine, ReadAhead, Snapshot};
use crate::error::StateError;
use crate::format::versioned::key as row_key;
use crate::format::{Applied, table};
use crate::model::time_offset::TimeOffset;
use crate::model::versioned::answer::{Rejection, TxnOutcome};
use crate::model::versioned::counters::Counters;
use crate::model::versioned::lease::LeaseRow;
use crate::model::versioned::request::{Compare, Keys, Operand, Txn};
use crate::model::versioned::version::{KeyValue, Position, Value, Version};
use crate::rows::records::Records;
use crate::versioned::summaries::Summaries;
use crate::versioned::sweeps::Sweeps;
use crate::versioned::write::step::Found;

/// Keys with their values.
pub type Rows = Box<dyn Iterator<Item = Result<KeyValue, StateError>> + Send>;

/// The versioned map at one log index, with its history. Clones share the snapshot. Drop it soon: it keeps deleted
/// data on disk.
///
/// All methods fail if the engine fails; the node must stop then.
pub struct View<E: Engine> {
    pub(crate) snapshot: Arc<E::Snapshot>,
    pub(crate) counters: Counters,
    pub(in crate::versioned) sweeps: Sweeps,
    pub(crate) summaries: Arc<Summaries>,
    pub(crate) reads_values: bool,
    index: LogIndex,
    offset: TimeOffset,
}

/// A lease, as clients see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// The time to live that it was granted.
    pub ttl_seconds: u64,
    /// The cluster time at which it expires unless it is renewed, in milliseconds.
    pub expires_at_ms: u64,
}

impl<E: Engine> Clone for View<E> {
    fn clone(&self) -> Self {
        let (snapshot, summaries) = (Arc::clone(&self.snapshot), Arc::clone(&self.summaries));
        Self { snapshot, sweeps: self.sweeps.clone(), summaries, ..*self }
    }
}

impl<E: Engine> View<E> {
    pub(crate) fn new(
        snapshot: Arc<E::Snapshot>,
        applied: &Applied,
        summaries: Arc<Summaries>,
    ) -> Result<Self, StateError> {
        let counters = Counters::read(&*snapshot)?;
        Ok(Self {
            sweeps: Sweeps::load(&*snapshot, &counters)?,
            snapshot,
            counters,
            summaries,
            reads_values: true,
            index: applied.position.index,
            offset: applied.offset,
        })
    }

    /// The same view for readers that need no values. It returns empty ones where reading them would cost more.
    #[must_use]
    pub fn without_values(&self) -> Self {
        Self { reads_values: false, ..self.clone() }
    }

    /// The last applied log entry.
    pub fn index(&self) -> LogIndex {
        self.index
    }

    /// The current revision.
    pub fn revision(&self) -> i64 {
        self.counters.revision
    }

    /// The revision of the last compaction; 0 before the first.
    pub fn compacted(&self) -> i64 {
        self.counters.compacted
    }

    /// The first revision whose changes are still stored; see [`Self::keeps`].
    pub fn kept_from(&self) -> i64 {
        self.counters.kept_from
    }

    /// Whether the kept history has a bulk deletion whose keys still have their rows.
    pub fn keeps_sweep(&self) -> bool {
        self.counters.keeps_sweep()
    }

    /// The number of keys. It falls gradually after a deletion of many. `None` below feature level 10.
    pub fn key_count(&self) -> Option<u64> {
        (self.counters.has_level_10() || self.revision() == 1).then_some(self.counters.keys)
    }

    /// Whether the rows that only served reads before this revision are removed, or left to the engine's cleaner.
    pub fn has_removed(&self, revision: i64) -> bool {
        let counters = &self.counters;
        if counters.has_level_10() {
            counters.kept_from >= revision && !counters.has_rows_to_remove()
        } else {
            counters.removed_to.revision >= revision
        }
    }

    /// The position at which reads see the current revision.
    pub fn end(&self) -> Position {
        Position::after(self.counters.revision)
    }

    /// The position at which a client may read `revision`.
    ///
    /// # Errors
    /// If the revision is compacted, or in the future.
    pub fn position_of(&self, revision: i64) -> Result<Position, Rejection> {
        self.counters.check_readable(revision).map(|()| Position::after(revision))
    }

    /// Whether reads at this position are possible. They still are for a short time after a compaction; see
    /// [`crate::model::versioned::counters::GRACE_MS`]. Other methods must only be called with such positions.
    pub fn keeps(&self, at: Position) -> bool {
        (Position::start_of(self.counters.kept_from)..=self.end()).contains(&at)
    }

    /// Decides which branches of a transaction run, without running them.
    pub fn decide(&self, txn: &Txn) -> Result<TxnOutcome, StateError> {
        let mut outcome = TxnOutcome { revision_before: self.revision(), ..TxnOutcome::default() };
        let holds = |compare: &Compare| {
            let view = Self { reads_values: matches!(compare.operand, Operand::Value(_)), ..self.clone() };
            compare.holds(view.rows(&compare.keys, self.end())?)
        };
        txn.choose(&holds, &mut outcome.branches, &mut |_| {})?;
        Ok(outcome)
    }

    /// Reads a key.
    pub fn get(&self, key: &Bytes, at: Position) -> Result<Option<KeyValue>, StateError> {
        self.version(key, at)?.map(|version| self.key_value(key.clone(), version)).transpose()
    }

    /// Reads keys, in ascending order.
    pub fn rows(&self, keys: &Keys, at: Position) -> Result<Rows, StateError> {
        Ok(Box::new(self.with_values(self.versions(keys, at, false)?)))
    }

    /// Counts keys, without reading their values.
    pub fn count(&self, keys: &Keys, at: Position) -> Result<u64, StateError> {
        match keys {
            Keys::One(key) => Ok(self.version(key, at)?.is_some().into()),
            Keys::Range(range) => self.count_range(range, at),
        }
    }

    /// Reads a lease.
    pub fn lease(&self, id: i64) -> Result<Option<Lease>, StateError> {
        let row = self.snapshot.get(&row_key::lease(id))?.map(LeaseRow::decode).transpose()?;
        Ok(row.map(|LeaseRow { ttl_seconds, deadline_ms, .. }| Lease {
            ttl_seconds,
            expires_at_ms: self.offset.cluster_time_ms(deadline_ms),
        }))
    }

    /// The cluster time up to which the last election spares a lease, if that expires before.
    pub fn lease_spared_until_ms(&self, id: i64) -> Result<Option<u64>, StateError> {
        let row = self.snapshot.get(&row_key::lease(id))?.map(LeaseRow::decode).transpose()?;
        Ok(row.and_then(|lease| self.counters.extension_ms(lease)).map(|ms| self.offset.cluster_time_ms(ms)))
    }

    /// The keys of a lease, in order.
    pub fn leased_keys(&self, id: i64) -> Result<Vec<Bytes>, StateError> {
        let (start, end) = row_key::leased_range(id);
        let mut keys = Vec::new();
        for row in self.snapshot.range(&start, &end) {
            let (_, key) = row_key::decode_leased(&row?.0)?;
            if self.sweeps.list().is_empty() || self.version(&key, self.end())?.is_some() {
                keys.push(key);
            }
        }
        Ok(keys)
    }

    /// The first key of a lease from `start` on.
    pub fn next_leased_key(&self, id: i64, start: &[u8]) -> Result<Option<Bytes>, StateError> {
        for row in self.snapshot.range(&row_key::leased(id, start), &row_key::leased_range(id).1) {
            let (_, key) = row_key::decode_leased(&row?.0)?;
            if self.sweeps.list().is_empty() || self.version(&key, self.end())?.is_some() {
                return Ok(Some(key));
            }
        }
        Ok(None)
    }

    /// The records at the same log index.
    pub fn records(&self) -> Result<Records, StateError> {
        Records::load(&*self.snapshot)
    }

    /// The IDs of all leases.
    pub fn leases(&self) -> Result<Vec<i64>, StateError> {
        let (start, end) = table::LEASES_SPAN;
        self.snapshot.range(&start, &end).map(|row| Ok(row_key::decode_lease(&row?.0)?)).collect()
    }

    /// Reads the value of a version, if necessary.
    pub(crate) fn key_value(&self, key: Bytes, mut version: Version) -> Result<KeyValue, StateError> {
        if let Some(address) = version.value.address().filter(|_| self.reads_values) {
            version.value = Value::Inline(self.snapshot.read_values(&[address])?.remove(0));
        }
        Ok(version.into_key_value(key))
    }

    /// Like [`Self::key_value`], for many versions.
    pub(crate) fn with_values<I: Iterator<Item = Found>>(
        &self,
        versions: I,
    ) -> impl Iterator<Item = Result<KeyValue, StateError>> + use<E, I> {
        self.read_values(versions).map(|found| found.map(|(key, version)| version.into_key_value(key)))
    }

    /// Replaces the addresses in versions by their values, if this view reads values.
    pub(crate) fn read_values<I: Iterator<Item = Found>>(
        &self,
        versions: I,
    ) -> impl Iterator<Item = Found> + use<E, I> {
        type Item = (Bytes, Version);
        let address: fn(&Item) -> _ =
            if self.reads_values { |(_, version)| version.value.address() } else { |_| None };
        let snapshot = Arc::clone(&self.snapshot);
        let set_value = |(_, version): &mut Item, value| version.value = Value::Inline(value);
        ReadAhead::new(
            versions,
            address,
            move |addresses| snapshot.read_values(addresses),
            set_value,
            |(key, _)| Some(key.clone()),
        )
    }
}
