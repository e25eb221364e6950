//! The work on keys that no client asks for: expiring fields, and removing hidden rows. See [`crate::timers`].

use bytes::Bytes;
use raftmap_state::{Operation, PutEntry};

use super::slot::{Read, Slot};
use super::{Draft, Invalid};
use crate::collection::{Kind, Structure, Type};
use crate::notification::Class;
use crate::timers::key_timer;

impl Draft {
    fn is_due(&self, index: usize) -> bool {
        self.slots[index].due_ms().is_some_and(|due_ms| due_ms <= self.now_ms)
    }

    /// Does one step of the work that is due. Returns whether there was any.
    fn step(&mut self, index: usize) -> bool {
        let now_ms = self.now_ms;
        let Some(Ok(Some(structure))) = self.is_due(index).then(|| self.decode(index)) else { return false };
        let count_fields = |structure: &Structure| match structure {
            Structure::Collection(hash) if hash.kind() == Kind::Hash => hash.len(),
            _ => 0,
        };
        let fields = count_fields(structure);
        structure.tend(now_ms);
        let has_expired_fields = count_fields(structure) < fields;
        let slot = &mut self.slots[index];
        slot.read = Read::ValueAndExpiry;
        slot.changed();
        if has_expired_fields && let Some(key) = self.slots.get_index(index).map(|(key, _)| key.clone()) {
            self.notify_removal(Class::Hash, "hexpired", &key);
        }
        true
    }

    /// Removes the expired fields of a key that was just read. So no client sees a field missing before its removal is
    /// committed, and no clock can bring it back.
    pub(super) fn expire_fields(&mut self, index: usize) {
        let slot = &self.slots[index];
        let is_hash =
            || slot.now.as_ref().is_some_and(|now| now.content.kind() == Type::Collection(Kind::Hash));
        if slot.timer_ms.is_some() && is_hash() && self.step(index) && self.is_due(index) {
            self.invalid = self.slots.get_index(index).map(|(key, _)| Invalid::Behind(key.clone()));
        }
    }

    /// Does one step of the work that is due for a key, and sets its timer anew.
    pub fn tend(&mut self, key: &Bytes) {
        let invalid = self.invalid.clone();
        let index = self.read_index(key, Read::Value);
        // Reading a hash is a step.
        if !self.slots[index].is_changed {
            self.step(index);
        }
        // A value that cannot be decoded stays due. A new timer for it would fire without end.
        if self.slots[index].is_changed || !self.is_due(index) {
            self.slots[index].timer_ms = None;
        }
        self.invalid = invalid;
    }
}

/// Adds the operations that give a key the timer that it needs.
pub(super) fn move_timer(key: &Bytes, slot: &Slot, operations: &mut Vec<Operation>) {
    if (slot.is_changed || slot.timer_ms.is_none()) && slot.due_ms() != slot.timer_ms {
        let timer = |time_ms| key_timer(key, time_ms);
        let put = |(key, value)| Operation::Put(PutEntry { key, value, ttl_ms: None });
        operations.extend(slot.timer_ms.map(timer).map(|(key, _)| Operation::Delete(key)));
        operations.extend(slot.due_ms().map(timer).map(put));
    }
}
