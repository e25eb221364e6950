//! Elements: an ordered map of names and values that belongs to a key, and is removed with it.
//!
//! They let a large collection, such as a Redis hash, be changed without rewriting it. Their rows are those of a map
//! without a name, whose ID is in the row of the key. So a key is renamed or deleted in constant time, and its elements
//! are removed later, like the rows of any dropped map.

use super::{MapStep, WriteError};
use crate::engine::Engine;
use crate::error::StateError;
use crate::format::{MapRow, table};
use crate::model::answer::Refusal;
use crate::model::level::LEVEL_OF_LARGE_WRITES;
use crate::model::request::{ElementsEntry, Operation, RenameEntry};

/// A transaction whose changes take this much memory cannot rename another key. This is part of the format.
const RENAMED_BYTES_MAX: usize = 128 << 20;

impl<E: Engine> MapStep<'_, '_, E> {
    /// Sets the value of a key and changes its elements. The key keeps its expiry.
    pub(super) fn change_elements(&mut self, entry: ElementsEntry) -> Result<(), StateError> {
        let ElementsEntry { key, value, changes } = entry;
        let row_key = table::map_key(self.id, &key);
        let old = self.head(&row_key)?;
        let live = old.as_ref().map(|old| &old.start).filter(|row| row.is_live(self.expiry));
        let elements = match live.and_then(|row| row.elements) {
            Some(id) => id,
            None => self.overlay.allocate_elements_id()?,
        };
        for (name, value) in changes.iter() {
            let key_bytes = table::map_key_bytes(elements, &name);
            let element_key = self.overlay.encode(key_bytes, |out| table::put_map_key(out, elements, &name));
            let Some(value) = value else {
                self.overlay.remove(element_key);
                continue;
            };
            let row = MapRow { revision: self.index, deadline_ms: None, elements: None, value };
            let encoded = self.overlay.encode(row.bytes(), |out| row.put(out));
            self.overlay.set(element_key, encoded);
        }
        let deadline_ms = live.and_then(|row| row.deadline_ms);
        let row = MapRow { revision: self.index, deadline_ms, elements: Some(elements), value };
        self.set(&key, row_key, old.as_ref(), &row);
        Ok(())
    }

    /// A rename may copy a value, but does not return it. So a tiny request could fill the memory of all servers.
    pub(super) fn check_rename(&self, operation: &Operation, changed_bytes: usize) -> Result<(), WriteError> {
        if changed_bytes > RENAMED_BYTES_MAX
            && self.level >= LEVEL_OF_LARGE_WRITES
            && matches!(operation, Operation::Rename(_))
        {
            return Err(WriteError::Refused(Refusal::AnswerTooLarge { limit: RENAMED_BYTES_MAX as u64 }));
        }
        Ok(())
    }

    /// Moves the value, expiry and elements of a key to another one, which is replaced.
    pub(super) fn rename(&mut self, RenameEntry { key, to }: RenameEntry) -> Result<(), StateError> {
        let row_key = table::map_key(self.id, &key);
        let Some(mut head) = self.live_head(&row_key)?.filter(|_| key != to) else { return Ok(()) };
        self.overlay.remove(row_key);
        self.move_deadline(&key, head.start.deadline_ms, None);
        let target_key = table::map_key(self.id, &to);
        let replaced = self.head(&target_key)?;
        head.start.revision = self.index;
        self.set_head(&to, target_key, replaced.as_ref(), head)
    }
}
