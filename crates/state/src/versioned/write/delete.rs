//! Deletes keys, in steps of bounded memory. [`crate::versioned::sweeps`] explains how.

use bytes::Bytes;

use super::step::{Found, Step};
use crate::engine::Engine;
use crate::error::StateError;
use crate::format::versioned::{Values, key as row_key};
use crate::model::key_range::KeyRange;
use crate::model::versioned::request::Keys;
use crate::model::versioned::version::{Bulk, Effect, Position, Sweep, Version};

/// How much one request deletes key by key, and how much one entry removes of a bulk deletion. A key counts as its
/// size plus `KEY_COST_BYTES`. Constants of the format. The 1,000 keys that Kubernetes gives a lease must fit.
pub(crate) const STEP_BYTES: usize = 1 << 20;
pub(crate) const KEY_COST_BYTES: usize = 512;

/// The first keys of a range or a lease.
struct Taken {
    keys: Vec<(Bytes, Version)>,
    cost_bytes: usize,
    /// The first key that did not fit.
    next: Option<Bytes>,
}

impl Taken {
    /// Takes keys until they cost `room_bytes`.
    fn of(found: impl Iterator<Item = Found>, room_bytes: usize) -> Result<Self, StateError> {
        let mut taken = Self { keys: Vec::new(), cost_bytes: 0, next: None };
        for found in found {
            let (key, version) = found?;
            if taken.cost_bytes >= room_bytes {
                taken.next = Some(key);
                break;
            }
            // The value of such a version is in memory, and is copied.
            let value_bytes = if version.is_of_level_9 { version.value.len() } else { 0 };
            taken.cost_bytes += key.len() + KEY_COST_BYTES + value_bytes;
            taken.keys.push((key, version));
        }
        Ok(taken)
    }
}

impl<E: Engine> Step<'_, '_, E> {
    /// Deletes keys, and returns their number.
    pub(crate) fn delete(&mut self, keys: &Keys) -> Result<u64, StateError> {
        let changes_before = self.changes;
        match keys {
            Keys::One(key) => {
                if let Some(old) = self.remove_if_deleted(key, self.stored(key)?) {
                    self.delete_key(key, old);
                }
            }
            Keys::Range(range) => {
                let taken = Taken::of(self.existing(range), self.room_bytes)?;
                if let Some(next) = &taken.next {
                    let count = taken.keys.len() as u64
                        + self.count(&KeyRange { start: next.clone(), ..range.clone() })?;
                    self.delete_in_bulk(Bulk { range: range.clone(), lease: None }, count);
                } else {
                    self.delete_taken(taken);
                }
            }
        }
        Ok(self.changes - changes_before)
    }

    /// Deletes the keys of a lease.
    pub(crate) fn delete_leased(&mut self, lease: i64) -> Result<(), StateError> {
        self.overlay.order_maps();
        let exists = |(key, version): &(Bytes, Version)| self.sweeps.deleted_at(key, version).is_none();
        let existing = self.leased_from(lease, &[]).filter(|found| found.as_ref().map_or(true, exists));
        let taken = Taken::of(existing, self.room_bytes)?;
        let Some(next) = &taken.next else {
            self.delete_taken(taken);
            return Ok(());
        };
        // Watchers of keys outside of this range need not look at the change.
        let start = taken.keys.first().map_or(next, |(key, _)| key).clone();
        let (first, end) = row_key::leased_range(lease);
        let last = self
            .overlay
            .last_key(&first, &end)?
            .ok_or(StateError::Inconsistent("a leased key is missing"))?;
        let end = Keys::One(row_key::decode_leased(&last)?.1).to_range().end;
        self.delete_in_bulk(Bulk { range: KeyRange { start, end }, lease: Some(lease) }, 1);
        Ok(())
    }

    /// The keys in the rows of a lease, from `start` on.
    fn leased_from(&self, lease: i64, start: &[u8]) -> impl Iterator<Item = Found> {
        self.overlay.range(&row_key::leased(lease, start), &row_key::leased_range(lease).1).map(|row| {
            let (_, key) = row_key::decode_leased(&row?.0)?;
            let version = self.stored(&key)?.ok_or(StateError::Inconsistent("a leased key is missing"))?;
            Ok((key, version))
        })
    }

    /// Counts the keys of a range that exist.
    pub(crate) fn count(&self, range: &KeyRange) -> Result<u64, StateError> {
        if self.sweeps.within(range).list().is_empty() {
            let (start, end) = row_key::name_range(range);
            return self.overlay.range(&start, &end).try_fold(0, |count, row| Ok(row.map(|_| count + 1)?));
        }
        self.existing(range).try_fold(0, |count, found| found.map(|_| count + 1))
    }

    fn delete_taken(&mut self, Taken { keys, cost_bytes, .. }: Taken) {
        self.room_bytes = self.room_bytes.saturating_sub(cost_bytes);
        keys.into_iter().for_each(|(key, old)| self.delete_key(&key, old));
    }

    fn delete_key(&mut self, key: &Bytes, old: Version) {
        let at = self.next_position();
        if self.counters.has_level_10() {
            self.retire(key, old, at);
            self.record(at, Effect::Delete(key.clone()));
        } else {
            self.delete_at_level_9(key, &old, at);
        }
    }

    /// Records a bulk deletion, which takes this many steps of its revision.
    fn delete_in_bulk(&mut self, Bulk { range, lease }: Bulk, steps: u64) {
        let at = self.next_position();
        self.changes += steps - 1;
        self.room_bytes = 0;
        // Copies, since a sweep stays in memory and must not keep the log entry there.
        let range =
            KeyRange { start: Bytes::copy_from_slice(&range.start), end: Bytes::copy_from_slice(&range.end) };
        let sweep = Sweep { at, rest: Bulk { range, lease }, imported: self.counters.imported };
        self.record(at, Effect::Bulk(sweep.rest.clone()));
        self.write_sweep(&sweep);
        self.counters.first_sweep.get_or_insert(at);
        self.sweeps.list_mut().push(sweep);
    }

    fn write_sweep(&mut self, sweep: &Sweep) {
        let row = self.overlay.encode(sweep.bytes_max(), |out| sweep.put(out));
        self.overlay.set(row_key::sweep(sweep.at), row);
    }

    /// Removes the rows of a key if a bulk deletion has deleted it. Returns the version if the key exists.
    pub(crate) fn remove_if_deleted(&mut self, key: &[u8], stored: Option<Version>) -> Option<Version> {
        let version = stored?;
        let Some(at) = self.sweeps.deleted_at(key, &version) else { return Some(version) };
        self.retire(key, version, at);
        None
    }

    /// Moves the version that was deleted at a position to the table of deleted versions.
    fn retire(&mut self, key: &[u8], old: Version, at: Position) {
        self.remove_rows(key, &old);
        if at.revision >= self.counters.kept_from {
            let old = self.with_filed_value(old);
            let row = self.overlay.encode(old.bytes_max(), |out| old.put(out, Values::AsStored));
            self.overlay.set_digested_as(row_key::deleted(key, at), row, |out| old.put(out, Values::Omitted));
        }
    }

    /// Removes the rows of a current key.
    pub(crate) fn remove_rows(&mut self, key: &[u8], old: &Version) {
        self.overlay.remove(row_key::current(key));
        self.overlay.remove(row_key::name(key));
        if old.lease != 0 {
            self.overlay.remove(row_key::leased(old.lease, key));
        }
        self.counters.keys = self.counters.keys.saturating_sub(1);
    }

    /// Removes rows of the oldest bulk deletions, until that has cost `room_bytes`.
    pub(crate) fn sweep(&mut self, mut room_bytes: usize) -> Result<(), StateError> {
        while room_bytes > 0
            && let Some(mut sweep) = self.sweeps.list().first().cloned()
        {
            self.overlay.order_maps();
            let Taken { keys, cost_bytes, next } = match sweep.rest.lease {
                Some(lease) => Taken::of(self.leased_from(lease, &sweep.rest.range.start), room_bytes)?,
                None => Taken::of(self.stored_in(&sweep.rest.range), room_bytes)?,
            };
            room_bytes = room_bytes.saturating_sub(cost_bytes.max(KEY_COST_BYTES));
            for (key, version) in keys {
                self.remove_if_deleted(&key, Some(version));
            }
            if let Some(next) = next.filter(|next| sweep.rest.range.contains(next)) {
                sweep.rest.range.start = Bytes::copy_from_slice(&next);
                self.write_sweep(&sweep);
                self.sweeps.list_mut()[0] = sweep;
            } else {
                self.overlay.remove(row_key::sweep(sweep.at));
                self.sweeps.list_mut().remove(0);
                self.counters.first_sweep = self.sweeps.list().first().map(|sweep| sweep.at);
            }
        }
        Ok(())
    }
}
