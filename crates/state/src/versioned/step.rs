//! Changes the keys of the versioned map, within one log entry.

use std::cell::Cell;

use bytes::Bytes;

use super::answer::{Rejection, TxnOutcome};
use super::counters::Counters;
use super::lease_table::{LeaseRow, Leases};
use super::replaced::Pending;
use super::request::{Compare, Keys, Operation, Put, Txn};
use super::version::{Change, Deletion, Position, Version};
use crate::engine::{Engine, Row};
use crate::error::StateError;
use crate::format::versioned::{key as row_key, put_position};
use crate::overlay::Overlay;

/// How many rows of a range are read at once.
const ROWS_PER_READ: usize = 1024;

/// The result of a request. The outer error stops the server.
pub(super) type Applied<T> = Result<Result<T, Rejection>, StateError>;

/// The versioned map while one request is applied. What is in memory changes only when the request is kept, because
/// its session can still refuse it.
pub(super) struct Step<'a, 'o, E: Engine> {
    pub(super) overlay: &'a mut Overlay<'o, E>,
    pub(super) leases: &'a Leases,
    pub(super) log_time_ms: u64,
    pub(super) counters: Counters,
    /// The leases that were set or removed.
    pub(super) changed_leases: Vec<(i64, Option<LeaseRow>)>,
    pub(super) replaced: Pending,
    /// The number of changes in the next revision so far.
    pub(super) changes: u64,
}

impl<E: Engine> Step<'_, '_, E> {
    pub(super) fn txn(&mut self, txn: &Txn) -> Applied<TxnOutcome> {
        let mut outcome = TxnOutcome { revision_before: self.counters.revision, ..TxnOutcome::default() };
        let mut operations = Vec::new();
        let compared = Cell::new(None);
        txn.choose(&|compare| self.holds(compare, &compared), &mut outcome.branches, &mut |next| {
            operations.push(next)
        })?;
        for operation in operations {
            let result = match operation {
                Operation::Put(put) => match compared.take() {
                    Some((key, old)) if key == put.key && self.changes == 0 => self.put(put, old),
                    _ => self.put(put, self.current(&put.key)?),
                },
                Operation::Delete(keys) => {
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

    /// Leaves a single key in `compared`, with its version. Most transactions then put that key, and need no second read.
    fn holds(
        &self,
        compare: &Compare,
        compared: &Cell<Option<(Bytes, Option<Version>)>>,
    ) -> Result<bool, StateError> {
        let range = match &compare.keys {
            Keys::One(key) => {
                let found = self.current(key)?;
                compared.set(Some((key.clone(), found.clone())));
                return compare.holds(found.map(|version| Ok(version.into_key_value(key.clone()))));
            }
            Keys::Range(range) => range,
        };
        let (mut rows, mut unread) = (Vec::new().into_iter(), Some(row_key::current_range(range)));
        let mut next = || -> Result<_, StateError> {
            if rows.len() == 0 {
                rows = self.next_rows(&mut unread)?.into_iter();
            }
            let Some((key, row)) = rows.next() else { return Ok(None) };
            Ok(Some(Version::decode(row)?.into_key_value(row_key::client_key(&key))))
        };
        compare.holds(std::iter::from_fn(|| next().transpose()))
    }

    /// Reads the first rows of `unread`, and removes them from it.
    pub(super) fn next_rows(&self, unread: &mut Option<(Bytes, Bytes)>) -> Result<Vec<Row>, StateError> {
        let Some((start, end)) = unread.take() else { return Ok(Vec::new()) };
        let rows = self.overlay.first_rows(&start, &end, ROWS_PER_READ)?;
        let last = rows.last().filter(|_| rows.len() == ROWS_PER_READ);
        *unread = last.map(|(key, _)| ([key, &[0][..]].concat().into(), end));
        Ok(rows)
    }

    pub(super) fn current(&self, key: &[u8]) -> Result<Option<Version>, StateError> {
        Ok(self.overlay.get(&row_key::current(key))?.map(Version::decode).transpose()?)
    }

    fn put(&mut self, Put { key, value, lease }: &Put, old: Option<Version>) -> Result<(), Rejection> {
        let value = value.clone().or_else(|| Some(old.as_ref()?.value.clone()));
        let (Some(value), Some(lease)) = (value, lease.or_else(|| Some(old.as_ref()?.lease))) else {
            return Err(Rejection::KeyNotFound);
        };
        if lease != 0 && self.leases.get(lease).is_none() {
            return Err(Rejection::LeaseNotFound);
        }
        let version = Version::next(old.as_ref(), self.next_position(), value, lease);
        self.set(key, old.as_ref(), version);
        Ok(())
    }

    /// Writes all rows of a new version.
    pub(super) fn set(&mut self, key: &Bytes, old: Option<&Version>, version: Version) {
        if old.is_none() {
            let created = self.overlay.encode(Position::BYTES_MAX, |out| put_position(out, version.created));
            self.overlay.set(row_key::name(key), created);
        }
        self.move_to_lease(key, old.map_or(0, |old| old.lease), version.lease);
        let row = self.overlay.encode(version.bytes_max(), |out| version.put(out));
        self.overlay.set(row_key::current(key), row);
        self.record(version.written, key, old, Some(version));
    }

    /// Deletes keys, and returns their number.
    fn delete(&mut self, keys: &Keys) -> Result<u64, StateError> {
        let changes_before = self.changes;
        match keys {
            Keys::One(key) => {
                if let Some(old) = self.current(key)? {
                    self.remove(key, &old);
                }
            }
            Keys::Range(range) => {
                let mut unread = Some(row_key::current_range(range));
                while unread.is_some() {
                    for (key, row) in self.next_rows(&mut unread)? {
                        self.remove(&row_key::client_key(&key), &Version::decode(row)?);
                    }
                }
            }
        }
        Ok(self.changes - changes_before)
    }

    /// Deletes a key whose current version is `old`.
    pub(super) fn remove(&mut self, key: &Bytes, old: &Version) {
        let position = self.next_position();
        self.overlay.remove(row_key::current(key));
        self.overlay.remove(row_key::name(key));
        self.move_to_lease(key, old.lease, 0);
        self.record(position, key, Some(old), None);
        let deletion = Deletion { created: old.created, written: old.written, key: key.clone() };
        let row = self.overlay.encode(deletion.bytes_max(), |out| deletion.put(out));
        self.overlay.set(row_key::deletion(position), row);
    }

    fn record(&mut self, at: Position, key: &Bytes, old: Option<&Version>, version: Option<Version>) {
        if let Some(old) = old {
            self.replaced.add(at, old);
        }
        let previous = old.map(|old| old.written);
        let change = Change { log_time_ms: self.log_time_ms, key: key.clone(), previous, version };
        let row = self.overlay.encode(change.bytes_max(), |out| change.put(out));
        self.overlay.set(row_key::change(at), row);
    }

    fn move_to_lease(&mut self, key: &[u8], from: i64, to: i64) {
        if from != to && from != 0 {
            self.overlay.remove(row_key::leased(from, key));
        }
        if from != to && to != 0 {
            self.overlay.set(row_key::leased(to, key), Bytes::new());
        }
    }

    fn next_position(&mut self) -> Position {
        self.changes += 1;
        Position { revision: self.counters.revision + 1, step: self.changes - 1 }
    }

    /// Raises the revision, if a key has changed.
    pub(super) fn end_revision(&mut self) {
        if std::mem::take(&mut self.changes) > 0 {
            self.counters.add_revision(self.log_time_ms);
        }
    }
}
