//! The rows that feature level 9 writes, and their removal.
//!
//! Until a cluster's level rises, its servers must write exactly these rows. There, the table of *changes* has each
//! version, which points to the one before it, and the table of *deletions* lists the deleted keys. A rise of the level
//! rewrites nothing: these tables serve the earlier revisions until they are compacted.

use bytes::Bytes;

use super::step::Step;
use crate::engine::{Engine, Row};
use crate::error::StateError;
use crate::format::table;
use crate::format::versioned::{OldChange, OldDeletion, key as row_key, put_old_version};
use crate::model::key_range::KeyRange;
use crate::model::versioned::version::{Position, Version};

/// Every this many versions of a key, one becomes the target of the shortcut of those after it.
const SHORTCUT_VERSIONS: i64 = 128;

/// From level 10 on, a removal stops after it has read this much. A constant of the format.
const REMOVED_BYTES_MAX: usize = 4 << 20;

impl<E: Engine> Step<'_, '_, E> {
    /// Writes all rows of a new version.
    pub(crate) fn set_at_level_9(&mut self, key: &Bytes, old: Option<&Version>, mut version: Version) {
        let shortcut = |old: &Version| match old.number % SHORTCUT_VERSIONS {
            0 => vec![old.written],
            _ => old.shortcuts.clone(),
        };
        version.shortcuts = old.map(shortcut).unwrap_or_default();
        self.set_name_and_lease(key, old, &version);
        let (at, previous) = (version.written, old.map(|old| old.written));
        let bytes_max = version.bytes_max() + Position::BYTES_MAX;
        let row = self.overlay.encode(bytes_max, |out| put_old_version(out, &version, previous));
        self.overlay.set(row_key::current(key), row);
        self.record_at_level_9(at, key, previous, Some(version));
    }

    pub(crate) fn delete_at_level_9(&mut self, key: &Bytes, old: &Version, at: Position) {
        self.remove_rows(key, old);
        self.record_at_level_9(at, key, Some(old.written), None);
        let deletion = OldDeletion { created: old.created, written: old.written, key: key.clone() };
        let row = self.overlay.encode(deletion.bytes_max(), |out| deletion.put(out));
        self.overlay.set(row_key::old_deletion(at), row);
    }

    fn record_at_level_9(
        &mut self,
        at: Position,
        key: &Bytes,
        previous: Option<Position>,
        version: Option<Version>,
    ) {
        let change = OldChange { log_time_ms: self.log_time_ms, key: key.clone(), previous, version };
        let row = self.overlay.encode(change.bytes_max(), |out| change.put(out));
        self.overlay.set(row_key::old_change(at), row);
    }

    /// Writes all later revisions in the form of level 10.
    pub(crate) fn leave_level_9(&mut self) -> Result<(), StateError> {
        if self.counters.revision > 1 {
            self.overlay.order_maps();
            self.counters.keys = self.count(&KeyRange::default())?;
            // Imported versions can have revision 1.
            self.counters.old_rows_from = Some(Position::start_of(1));
        }
        self.counters.history_from = self.counters.revision + 1;
        Ok(())
    }

    /// Visits up to `max` changes before the kept revisions, and removes the rows that are no longer needed.
    pub(crate) fn remove_old_changes(&mut self, max: usize) -> Result<(), StateError> {
        if max == 0 || !self.counters.has_rows_to_remove() {
            return Ok(());
        }
        self.overlay.order_maps();
        match self.counters.old_rows_from.filter(|_| !self.counters.is_old(self.counters.kept_from)) {
            Some(from) => self.remove_any_old_changes(from, max),
            None => self.remove_replaced_versions(max),
        }
    }

    /// The row of a put stays until its successor is visited, because the key may still have that version.
    fn remove_replaced_versions(&mut self, max: usize) -> Result<(), StateError> {
        let end = Position::start_of(self.counters.kept_from);
        let (rows, next) = self.old_changes(self.counters.removed_to, &row_key::old_change(end), max)?;
        for (key, row) in rows {
            let change = OldChange::decode(row)?;
            if let Some(previous) = change.previous {
                self.overlay.remove(row_key::old_change(previous));
            }
            if change.version.is_none() {
                self.overlay.remove(row_key::old_deletion(row_key::decode_position(&key)?));
                self.overlay.remove(key);
            }
        }
        self.counters.removed_to = next.unwrap_or(end);
        Ok(())
    }

    /// For when all kept revisions are of level 10, which need no earlier change.
    fn remove_any_old_changes(&mut self, from: Position, max: usize) -> Result<(), StateError> {
        let (rows, next) = self.old_changes(from, &table::CHANGES_SPAN.1, max)?;
        for (key, row) in rows {
            if OldChange::decode(row)?.version.is_none() {
                self.overlay.remove(row_key::old_deletion(row_key::decode_position(&key)?));
            }
            self.overlay.remove(key);
        }
        self.counters.old_rows_from = next;
        Ok(())
    }

    /// The first changes of a range, and the position of the next one.
    fn old_changes(
        &self,
        from: Position,
        end: &[u8],
        max: usize,
    ) -> Result<(Vec<Row>, Option<Position>), StateError> {
        let bytes_max = if self.counters.has_level_10() { REMOVED_BYTES_MAX } else { usize::MAX };
        let (mut rows, mut bytes) = (Vec::new(), 0);
        for row in self.overlay.range(&row_key::old_change(from), end) {
            let (key, row) = row?;
            if rows.len() == max || bytes >= bytes_max {
                return Ok((rows, Some(row_key::decode_position(&key)?)));
            }
            bytes += row.len();
            rows.push((key, row));
        }
        Ok((rows, None))
    }
}
