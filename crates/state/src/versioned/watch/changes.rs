//! Reads the history in order, across the forms of both feature levels.

use crate::engine::{Engine, Snapshot};
use crate::error::StateError;
use crate::format::versioned::key as row_key;
use crate::model::versioned::version::{Change, Effect, Position};
use crate::rows::scan::Rows;
use crate::versioned::change_row::{ChangeRow, ChangeRows};
use crate::versioned::read::view::View;

impl<E: Engine> View<E> {
    /// The changes from `start` to before `end`.
    pub(super) fn changes(&self, start: Position, end: Position) -> ChangeRows<'_> {
        let first_new =
            if self.counters.has_level_10() { Position::start_of(self.counters.history_from) } else { end };
        let parts = [(true, start..end.min(first_new)), (false, start.max(first_new)..end)];
        Box::new(parts.into_iter().filter(|(_, part)| !part.is_empty()).flat_map(|(is_old, part)| {
            let [start, end] =
                [part.start, part.end].map(if is_old { row_key::old_change } else { row_key::history });
            let rows: Rows = Box::new(self.snapshot.range(&start, &end));
            rows.map(move |row| {
                let (key, row) = row?;
                Ok(ChangeRow { at: row_key::decode_position(&key)?, is_old, row })
            })
        }))
    }

    /// Whether the compacted revision has deleted or replaced so much that it is worth giving up its changes. Only a
    /// watch that starts at that revision can read them.
    pub fn keeps_much_for_compacted(&self) -> Result<bool, StateError> {
        const MUCH_BYTES: usize = 1 << 20;
        let revision = self.compacted();
        if self.kept_from() > revision || self.counters.is_old(revision) {
            return Ok(false);
        }
        let mut bytes = 0;
        for change in self.changes(Position::start_of(revision), Position::after(revision)) {
            let ChangeRow { at, row, .. } = change?;
            bytes += match Change::decode(row)?.effect {
                Effect::Put { previous, .. } => previous.map_or(0, |previous| previous.value.len()),
                Effect::Delete(key) => key.len() + self.deleted_by(&key, at)?.value.len(),
                Effect::Bulk(_) => return Ok(true),
            };
        }
        Ok(bytes >= MUCH_BYTES)
    }

    pub(super) fn change(&self, at: Position) -> Result<ChangeRow, StateError> {
        let is_old = self.counters.is_old(at.revision);
        let row = self.snapshot.get(&if is_old { row_key::old_change(at) } else { row_key::history(at) })?;
        Ok(ChangeRow { at, is_old, row: row.ok_or(StateError::Inconsistent("a marked change is missing"))? })
    }
}
