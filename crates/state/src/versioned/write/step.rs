//! Runs transactions on the versioned map, within one log entry.

use std::cell::Cell;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_128;

use crate::engine::Engine;
use crate::error::StateError;
use crate::format::versioned::{Values, key as row_key, put_position};
use crate::model::key_range::KeyRange;
use crate::model::versioned::answer::{Rejection, TxnOutcome};
use crate::model::versioned::counters::Counters;
use crate::model::versioned::lease::LeaseRow;
use crate::model::versioned::request::{Compare, Keys, Operand, Operation, Put, Txn};
use crate::model::versioned::version::{Change, Effect, KeyValue, Position, Value, Version};
use crate::rows::overlay::Overlay;
use crate::versioned::lease_table::Leases;
use crate::versioned::sweeps::Sweeps;

/// The result of a request. The outer error stops the server.
pub(crate) type Applied<T> = Result<Result<T, Rejection>, StateError>;

/// A key, and the version in its row.
pub(crate) type Found = Result<(Bytes, Version), StateError>;

/// The versioned map while one request is applied. What is in memory changes only when the request is kept, because
/// its session can still refuse it.
pub(crate) struct Step<'a, 'o, E: Engine> {
    pub(crate) overlay: &'a mut Overlay<'o, E>,
    pub(crate) leases: &'a Leases,
    pub(crate) log_time_ms: u64,
    pub(crate) counters: Counters,
    pub(crate) sweeps: Sweeps,
    /// The leases that were set or removed.
    pub(crate) changed_leases: Vec<(i64, Option<LeaseRow>)>,
    /// The number of changes in the next revision so far.
    pub(crate) changes: u64,
    /// How much more work on ranges the request may do key by key; see [`super::delete`].
    pub(crate) room_bytes: usize,
}

impl<E: Engine> Step<'_, '_, E> {
    pub(crate) fn txn(&mut self, txn: &Txn) -> Applied<TxnOutcome> {
        if txn.has_ranges() {
            self.overlay.order_maps();
        }
        let mut outcome = TxnOutcome { revision_before: self.counters.revision, ..TxnOutcome::default() };
        let mut operations = Vec::new();
        let compared = Cell::new(None);
        txn.choose(&|compare| self.holds(compare, &compared), &mut outcome.branches, &mut |next| {
            operations.push(next)
        })?;
        for operation in operations {
            let result = match operation {
                Operation::Put(put) => match compared.take() {
                    Some((key, stored)) if key == put.key => self.put(put, stored)?,
                    _ => self.put(put, self.stored(&put.key)?)?,
                },
                Operation::Delete(keys) => {
                    compared.take();
                    outcome.deleted.push(self.delete(keys)?);
                    Ok(())
                }
                Operation::CheckRevision(revision) => self.counters.check_readable(*revision),
                Operation::Txn(_) => unreachable!("`choose` resolves nested transactions"),
            };
            if let Err(rejection) = result {
                return Ok(Err(rejection));
            }
        }
        Ok(Ok(outcome))
    }

    /// Leaves a single key in `compared`, with its row. Most transactions then put that key, and need no second read.
    fn holds(
        &self,
        compare: &Compare,
        compared: &Cell<Option<(Bytes, Option<Version>)>>,
    ) -> Result<bool, StateError> {
        let key_value = |found: Found| {
            let (key, version) = found?;
            match compare.operand {
                Operand::Value(_) => self.with_value(key, version),
                _ => Ok(version.into_key_value(key)),
            }
        };
        match &compare.keys {
            Keys::One(key) => {
                let stored = self.stored(key)?;
                compared.set(Some((key.clone(), stored.clone())));
                let found = stored.filter(|version| self.sweeps.deleted_at(key, version).is_none());
                compare.holds(found.map(|version| key_value(Ok((key.clone(), version)))))
            }
            Keys::Range(range) => compare.holds(self.existing(range).map(key_value)),
        }
    }

    /// The version in the row of a key. A bulk deletion may have deleted it.
    pub(crate) fn stored(&self, key: &[u8]) -> Result<Option<Version>, StateError> {
        Ok(self.overlay.get(&row_key::current(key))?.map(Version::decode).transpose()?)
    }

    /// Like [`Self::stored`], for a range.
    pub(crate) fn stored_in(&self, range: &KeyRange) -> impl Iterator<Item = Found> {
        let (start, end) = row_key::current_range(range);
        self.overlay.range(&start, &end).map(|row| {
            let (key, row) = row?;
            Ok((row_key::client_key(&key), Version::decode(row)?))
        })
    }

    /// The keys of a range that exist.
    pub(crate) fn existing(&self, range: &KeyRange) -> impl Iterator<Item = Found> {
        let sweeps = self.sweeps.within(range);
        let exists = move |(key, version): &(Bytes, Version)| sweeps.deleted_at(key, version).is_none();
        self.stored_in(range).filter(move |found| found.as_ref().map_or(true, &exists))
    }

    pub(crate) fn with_value(&self, key: Bytes, version: Version) -> Result<KeyValue, StateError> {
        Ok(KeyValue { value: self.read_value(&version.value)?, ..version.into_key_value(key) })
    }

    fn read_value(&self, value: &Value) -> Result<Bytes, StateError> {
        match value {
            Value::Inline(value) => Ok(value.clone()),
            Value::Filed(address) => Ok(self.overlay.read_value(*address)?),
            Value::Omitted { .. } => unreachable!("a version without its value cannot be decoded"),
        }
    }

    fn put(&mut self, Put { key, value, lease }: &Put, stored: Option<Version>) -> Applied<()> {
        let old = self.remove_if_deleted(key, stored);
        let Some(lease) = lease.or_else(|| Some(old.as_ref()?.lease)) else {
            return Ok(Err(Rejection::KeyNotFound));
        };
        // A value that is kept is stored again, so that each value belongs to one version.
        let value = match (value, &old) {
            (Some(value), _) => value.clone(),
            (None, Some(old)) => self.read_value(&old.value)?,
            (None, None) => return Ok(Err(Rejection::KeyNotFound)),
        };
        if lease != 0 && self.leases.get(lease).is_none() {
            return Ok(Err(Rejection::LeaseNotFound));
        }
        let mut version = Version::next(old.as_ref(), self.next_position(), Value::Inline(value), lease);
        if !self.counters.has_level_10() {
            self.set_at_level_9(key, old.as_ref(), version);
            return Ok(Ok(()));
        }
        self.set(key, old.as_ref(), &mut version);
        let previous = old.map(|old| self.with_filed_value(old));
        self.record(version.written, Effect::Put { key: key.clone(), lease, value: version.value, previous });
        Ok(Ok(()))
    }

    /// Writes the rows of a current key. The value must be inline; a large one is moved to a value file.
    pub(crate) fn set(&mut self, key: &Bytes, old: Option<&Version>, version: &mut Version) {
        self.set_name_and_lease(key, old, version);
        self.counters.keys += u64::from(old.is_none());
        let Value::Inline(value) = &version.value else { unreachable!("a new value is inline") };
        let hash = xxh3_128(value);
        version.value.file_if_large(|value| self.overlay.file_value(value));
        let row = self.overlay.encode(version.bytes_max(), |out| version.put(out, Values::AsStored));
        self.overlay.set_digested_as(row_key::current(key), row, |out| {
            version.put(out, Values::Omitted);
            out.extend_from_slice(&hash.to_le_bytes());
        });
    }

    pub(crate) fn set_name_and_lease(&mut self, key: &[u8], old: Option<&Version>, version: &Version) {
        if old.is_none() {
            let created = self.overlay.encode(Position::BYTES_MAX, |out| put_position(out, version.created));
            self.overlay.set(row_key::name(key), created);
        }
        let (from, to) = (old.map_or(0, |old| old.lease), version.lease);
        if from != to && from != 0 {
            self.overlay.remove(row_key::leased(from, key));
        }
        if from != to && to != 0 {
            self.overlay.set(row_key::leased(to, key), Bytes::new());
        }
    }

    /// A version of feature level 9 gets its place in a value file when it leaves its row.
    pub(crate) fn with_filed_value(&self, mut version: Version) -> Version {
        version.value.file_if_large(|value| self.overlay.file_value(value));
        version
    }

    /// Adds a change to the history.
    pub(crate) fn record(&mut self, at: Position, effect: Effect) {
        let change = Change { log_time_ms: self.log_time_ms, effect };
        let row = self.overlay.encode(change.bytes_max(), |out| change.put(out, Values::AsStored));
        self.overlay.append_history(row_key::history(at), row, |out| change.put(out, Values::Omitted));
    }

    pub(crate) fn next_position(&mut self) -> Position {
        self.changes += 1;
        Position { revision: self.counters.revision + 1, step: self.changes - 1 }
    }

    /// Raises the revision, if a key has changed.
    pub(crate) fn end_revision(&mut self) {
        if std::mem::take(&mut self.changes) > 0 {
            self.counters.add_revision(self.log_time_ms);
        }
    }
}
