//! Finds the versions that a read sees at a position: it starts at the current version of a key, or at a deleted one,
//! and follows the changes back.

use std::iter::Peekable;

use bytes::Bytes;

use super::view::View;
use crate::engine::{Engine, Row, Snapshot};
use crate::error::{EngineError, StateError};
use crate::format::table;
use crate::format::versioned::{OldChange, OldDeletion, decode_position_row, key as row_key};
use crate::model::key_range::KeyRange;
use crate::model::versioned::request::Keys;
use crate::model::versioned::version::{Change, Effect, Position, Version};
use crate::rows::scan::Rows;
use crate::versioned::write::step::Found;

/// Keys with their versions.
pub(crate) type Versions = Box<dyn Iterator<Item = Found> + Send>;

const MISSING: StateError = StateError::Inconsistent("an earlier version of a key is missing");

impl<E: Engine> View<E> {
    /// The version of a key that a read at `at` sees.
    pub(crate) fn version(&self, key: &Bytes, at: Position) -> Result<Option<Version>, StateError> {
        let stored = self.snapshot.get(&row_key::current(key))?.map(Version::decode).transpose()?;
        let latest = match stored.filter(|stored| stored.created < at) {
            Some(stored) if self.sweeps.deleted_at(key, &stored).is_some_and(|deleted| deleted < at) => None,
            Some(stored) => Some(stored),
            None => self.deleted_version(key, at)?,
        };
        latest.map(|latest| self.go_back(latest, at)).transpose()
    }

    /// The versions that a read at `at` sees, in the order of their keys.
    pub(crate) fn versions(&self, keys: &Keys, at: Position, reverse: bool) -> Result<Versions, StateError> {
        let range = match keys {
            Keys::One(key) => {
                let found = self.version(key, at)?.map(|version| Ok((key.clone(), version)));
                return Ok(Box::new(found.into_iter()));
            }
            Keys::Range(range) => range,
        };
        let remaining = self.remaining_since(range, at, reverse);
        if at >= self.end() {
            return Ok(remaining);
        }
        let deleted = merge(
            self.deleted_since(range, at, reverse),
            self.deleted_at_level_9(keys, at, reverse)?,
            reverse,
        );
        let view = self.clone();
        let go_back =
            move |found: Found| found.and_then(|(key, latest)| Ok((key, view.go_back(latest, at)?)));
        Ok(Box::new(merge(remaining, deleted, reverse).map(go_back)))
    }

    /// Counts the keys of a range that a read at `at` sees.
    pub(crate) fn count_range(&self, range: &KeyRange, at: Position) -> Result<u64, StateError> {
        fn count<T>(mut items: impl Iterator<Item = Result<T, StateError>>) -> Result<u64, StateError> {
            items.try_fold(0, |count, next| next.map(|_| count + 1))
        }
        let keys = Keys::Range(range.clone());
        let mut total = count(self.deleted_since(range, at, false))? + count(self.old_deletions(&keys, at))?;
        if !self.sweeps.within(range).list().is_empty() {
            return Ok(total + count(self.remaining_since(range, at, false))?);
        }
        let (start, end) = row_key::name_range(range);
        for row in self.snapshot.range(&start, &end) {
            total += u64::from(decode_position_row(row?.1)? < at);
        }
        Ok(total)
    }

    /// The latest versions of the keys that existed at `at` and still have the rows of current keys.
    fn remaining_since(&self, range: &KeyRange, at: Position, reverse: bool) -> Versions {
        let sweeps = self.sweeps.within(range);
        self.decoded(row_key::current_range(range), reverse, move |(key, row)| {
            let (key, version) = (row_key::client_key(&key), Version::decode(row)?);
            let existed =
                version.created < at && sweeps.deleted_at(&key, &version).is_none_or(|deleted| deleted >= at);
            Ok(existed.then_some((key, version)))
        })
    }

    /// The last versions of the other keys that existed at `at`. This visits only the deletions in the range.
    fn deleted_since(&self, range: &KeyRange, at: Position, reverse: bool) -> Versions {
        if at >= self.end() || !self.counters.has_level_10() {
            return Box::new(std::iter::empty());
        }
        self.decoded(row_key::deleted_range(range), reverse, move |(key, row)| {
            if row_key::deleted_position(&key).is_some_and(|deleted| deleted < at) {
                return Ok(None);
            }
            let version = Version::decode(row)?;
            Ok(if version.created < at { Some((row_key::decode_deleted(&key)?.0, version)) } else { None })
        })
    }

    fn decoded(
        &self,
        (start, end): (Bytes, Bytes),
        reverse: bool,
        decode: impl Fn(Row) -> Result<Option<(Bytes, Version)>, StateError> + Send + 'static,
    ) -> Versions {
        let decode =
            move |row: Result<Row, EngineError>| row.map_err(StateError::from).and_then(&decode).transpose();
        let rows = self.snapshot.range(&start, &end).filter_map(decode);
        if reverse { Box::new(rows.rev()) } else { Box::new(rows) }
    }

    /// The last version of a key that existed at `at`, and was deleted since.
    fn deleted_version(&self, key: &Bytes, at: Position) -> Result<Option<Version>, StateError> {
        if at >= self.end() {
            return Ok(None);
        }
        if let Some(deletion) = self.old_deletions(&Keys::One(key.clone()), at).next() {
            return self.old_version(deletion?.written).map(Some);
        }
        let next = self.snapshot.range(&row_key::deleted(key, at), &row_key::deleted(key, self.end())).next();
        let version = next.transpose()?.map(|(_, row)| Version::decode(row)).transpose()?;
        Ok(version.filter(|version| version.created < at))
    }

    /// The version that a read at `at` sees, from a later one of a key that existed then.
    fn go_back(&self, mut version: Version, at: Position) -> Result<Version, StateError> {
        while version.written >= at {
            let change = version.earliest_unseen(at);
            version =
                Some(self.replaced_by(change)?).filter(|earlier| earlier.written < change).ok_or(MISSING)?;
        }
        Ok(version)
    }

    /// The version that the put at a position has replaced.
    fn replaced_by(&self, put: Position) -> Result<Version, StateError> {
        if self.counters.is_old(put.revision) {
            return self.old_version(self.old_change(put)?.previous.ok_or(MISSING)?);
        }
        match Change::decode(self.snapshot.get(&row_key::history(put))?.ok_or(MISSING)?)?.effect {
            Effect::Put { previous: Some(previous), .. } => Ok(previous),
            _ => Err(MISSING),
        }
    }

    /// The version that the deletion of one key at a position has deleted.
    pub(crate) fn deleted_by(&self, key: &[u8], deletion: Position) -> Result<Version, StateError> {
        Ok(Version::decode(self.snapshot.get(&row_key::deleted(key, deletion))?.ok_or(MISSING)?)?)
    }

    // The revisions of feature level 9.

    fn old_change(&self, at: Position) -> Result<OldChange, StateError> {
        Ok(OldChange::decode(self.snapshot.get(&row_key::old_change(at))?.ok_or(MISSING)?)?)
    }

    pub(crate) fn old_version(&self, written: Position) -> Result<Version, StateError> {
        self.old_change(written)?.version.ok_or(MISSING)
    }

    /// The deletions of the keys that existed at `at`: one for each key. This visits all deletions since, of any key.
    fn old_deletions(
        &self,
        keys: &Keys,
        at: Position,
    ) -> impl Iterator<Item = Result<OldDeletion, StateError>> {
        let open = || -> Rows {
            Box::new(self.snapshot.range(&row_key::old_deletion(at), &table::DELETIONS_SPAN.1))
        };
        let rows = (at < self.end() && self.counters.is_old(at.revision)).then(open);
        let deletions = rows.into_iter().flatten().map(|row| Ok(OldDeletion::decode(row?.1)?));
        deletions.filter(move |deletion: &Result<OldDeletion, _>| {
            deletion.as_ref().map_or(true, |deletion| deletion.created < at && keys.contains(&deletion.key))
        })
    }

    fn deleted_at_level_9(&self, keys: &Keys, at: Position, reverse: bool) -> Result<Versions, StateError> {
        // Only keys and positions, copied so that they do not keep the engine's blocks in memory.
        let copy = |deletion: OldDeletion| (Bytes::copy_from_slice(&deletion.key), deletion.written);
        let mut deleted: Vec<_> =
            self.old_deletions(keys, at).map(|next| next.map(copy)).collect::<Result<_, _>>()?;
        deleted.sort_unstable_by(|a, b| if reverse { b.cmp(a) } else { a.cmp(b) });
        let view = self.clone();
        Ok(Box::new(deleted.into_iter().map(move |(key, written)| Ok((key, view.old_version(written)?)))))
    }
}

/// Merges two sorted sequences that have no key in common.
fn merge(first: Versions, second: Versions, reverse: bool) -> Versions {
    let (mut first, mut second): (Peekable<_>, Peekable<_>) = (first.peekable(), second.peekable());
    Box::new(std::iter::from_fn(move || {
        let takes_second = match (first.peek(), second.peek()) {
            (Some(Ok((first, _))), Some(Ok((second, _)))) => (second < first) != reverse,
            (None, _) | (_, Some(Err(_))) => true,
            _ => false,
        };
        if takes_second { second.next() } else { first.next() }
    }))
}
