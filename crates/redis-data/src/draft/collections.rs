//! The collections, lists and streams of a draft's keys.

use std::sync::LazyLock;

use bytes::Bytes;
use raftmap_state::{Operation, RenameEntry};

use super::slot::{Content, Current, Expires, Read, STRUCTURE_BYTES};
use super::{Draft, KeptRanks};
use crate::collection::{Collection, Kind, List, Stream, Structure, Type};
use crate::notification::Class;
use crate::refusal::{Refusal, WRONG_TYPE};

/// What an absent key is read as.
static EMPTY: LazyLock<Collection> = LazyLock::new(|| Collection::new(Kind::SortedSet));
static EMPTY_LIST: List = List::new();

impl Draft {
    /// Decodes the value of a slot, unless it is absent. It must not be a string.
    pub(super) fn decode(&mut self, index: usize) -> Result<Option<&mut Structure>, Refusal> {
        self.read_value(index);
        let (key, slot) = self.slots.get_index(index).expect("slots are never removed");
        let Some(Current { content, expires }) = slot.now.as_deref() else { return Ok(None) };
        let (value, elements) = match content {
            Content::Unread(..) => unreachable!("the value was just read"),
            Content::Value(value, elements) => (value, *elements),
            Content::Changes(value, _) => {
                (value, self.source.head(self.database, key).and_then(|head| head.elements))
            }
            Content::Structure(_) => return Ok(self.slots[index].structure()),
        };
        let mut structure = Structure::decode(value, (&self.source, elements))?;
        if let Content::Changes(_, changes) = content {
            structure.restore(changes);
        } else if let (Structure::Collection(set), Some(kept), false) =
            (&mut structure, &self.kept_ranks, slot.is_replaced)
            && let Some(ranks) = set.ranks()
        {
            let get = if self.takes_ranks { KeptRanks::take } else { KeptRanks::lend };
            *ranks = get(kept, self.database, key, slot.before.revision);
        }
        let (bytes, expires) = (STRUCTURE_BYTES + value.len(), *expires);
        self.count_got(bytes)?;
        self.slots[index].now =
            Some(Box::new(Current { content: Content::Structure(Box::new(structure)), expires }));
        self.decoded.add(index, bytes);
        Ok(self.slots[index].structure())
    }

    /// The structure of a key, if that exists. It must have a type that `accepts`.
    pub(crate) fn structure(
        &mut self,
        key: &Bytes,
        accepts: impl Fn(Type) -> bool,
    ) -> Result<Option<&Structure>, Refusal> {
        let index = self.read_index(key, Read::Value);
        if self.slots[index].now.as_ref().is_some_and(|current| !accepts(current.content.kind())) {
            return Err(WRONG_TYPE);
        }
        Ok(self.decode(index)?.map(|structure| &*structure))
    }

    /// Decodes the collection of a key, if it exists. It must have one of these types.
    pub(crate) fn load(&mut self, key: &Bytes, kinds: &[Kind]) -> Result<(), Refusal> {
        self.structure(key, |kind| matches!(kind, Type::Collection(kind) if kinds.contains(&kind))).map(drop)
    }

    /// The collection of a key after [`Self::load`]; empty if the key is absent.
    pub(crate) fn loaded(&self, key: &Bytes) -> &Collection {
        if let Some(Current { content: Content::Structure(structure), .. }) =
            self.slots.get(key).and_then(|slot| slot.now.as_deref())
            && let Structure::Collection(collection) = &**structure
        {
            return collection;
        }
        &EMPTY
    }

    /// The collection of a key; empty if the key is absent.
    pub(crate) fn collection(&mut self, key: &Bytes, kind: Kind) -> Result<&Collection, Refusal> {
        self.load(key, &[kind])?;
        Ok(self.loaded(key))
    }

    /// The list of a key; empty if the key is absent.
    pub fn list(&mut self, key: &Bytes) -> Result<&List, Refusal> {
        Ok(match self.structure(key, |kind| kind == Type::List)? {
            Some(Structure::List(list)) => list,
            _ => &EMPTY_LIST,
        })
    }

    pub(crate) fn stream(&mut self, key: &Bytes) -> Result<Option<&Stream>, Refusal> {
        Ok(match self.structure(key, |kind| kind == Type::Stream)? {
            Some(Structure::Stream(stream)) => Some(stream),
            _ => None,
        })
    }

    /// Changes or creates the structure of a key, which keeps its expiry time. If `change` returns an error, it must not
    /// have changed anything. A key is only created if `change` changes it, and an empty collection or list is deleted.
    fn change_structure<T>(
        &mut self,
        key: &Bytes,
        kind: Type,
        change: impl FnOnce(&mut Structure) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        self.structure(key, |found| found == kind)?;
        let index = self.read_index(key, Read::Value);
        let (result, is_changed) = if let Some(structure) = self.slots[index].structure() {
            (change(structure), structure.take_is_changed())
        } else {
            let mut new = match kind {
                Type::Collection(of) => Structure::Collection(Collection::new(of)),
                Type::List => Structure::List(List::new()),
                Type::Stream | Type::String => Structure::Stream(Stream::default()),
            };
            let (result, is_changed) = (change(&mut new), new.take_is_changed());
            if is_changed {
                self.check_settable(key)?;
                self.note_created(key);
                self.slots[index].now = Some(Box::new(Current {
                    content: Content::Structure(Box::new(new)),
                    expires: Expires::Never,
                }));
                self.decoded.add(index, STRUCTURE_BYTES);
            }
            (result, is_changed)
        };
        if is_changed {
            let slot = &mut self.slots[index];
            slot.changed();
            let written =
                slot.now.as_ref().map_or(0, |_| slot.written_bytes + self.running.adding_bytes.take());
            self.set_written(index, written);
            self.note_change(key);
        }
        result
    }

    /// See [`Self::change_structure`].
    pub(crate) fn change<T>(
        &mut self,
        key: &Bytes,
        kind: Kind,
        change: impl FnOnce(&mut Collection) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        self.change_structure(key, Type::Collection(kind), |structure| match structure {
            Structure::Collection(collection) => change(collection),
            _ => Err(WRONG_TYPE),
        })
    }

    /// See [`Self::change_structure`].
    pub(crate) fn change_list<T>(
        &mut self,
        key: &Bytes,
        change: impl FnOnce(&mut List) -> T,
    ) -> Result<T, Refusal> {
        self.change_structure(key, Type::List, |structure| match structure {
            Structure::List(list) => Ok(change(list)),
            _ => Err(WRONG_TYPE),
        })
    }

    /// See [`Self::change_structure`].
    pub(crate) fn change_stream<T>(
        &mut self,
        key: &Bytes,
        change: impl FnOnce(&mut Stream) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        self.change_structure(key, Type::Stream, |structure| match structure {
            Structure::Stream(stream) => change(stream),
            _ => Err(WRONG_TYPE),
        })
    }

    /// Builds a collection. Fails early if it is too large for one transaction.
    pub(crate) fn build(
        &self,
        kind: Kind,
        elements: impl Iterator<Item = (Bytes, Bytes)>,
    ) -> Result<Collection, Refusal> {
        let mut collection = Collection::new(kind);
        for (name, value) in elements {
            self.reserve(1, name.len() + value.len())?;
            collection.set(name, value);
        }
        Ok(collection)
    }

    /// Replaces a key by a collection, or deletes it if that is empty. Returns the number of elements.
    pub(crate) fn store(&mut self, key: &Bytes, collection: Collection, event: &'static str) -> usize {
        let (len, class) = (collection.len(), Class::of(collection.kind()));
        if len == 0 {
            self.delete_and_notify(key);
        } else {
            self.store_structure(key, Structure::Collection(collection), Expires::Never);
            self.notify(class, event, key);
        }
        len
    }

    /// Replaces a key by a structure that is not empty.
    pub(crate) fn store_structure(&mut self, key: &Bytes, mut structure: Structure, expires: Expires) {
        structure.take_is_changed();
        let now = Current { content: Content::Structure(Box::new(structure)), expires };
        let index = self.replace_slot(key, Some(now), self.running.adding_bytes.take());
        self.decoded.add(index, STRUCTURE_BYTES);
        self.note_change(key);
    }

    /// Replaces the key `to` by a copy of `key`, if that exists.
    pub(crate) fn copy(&mut self, key: &Bytes, to: &Bytes) -> Result<(), Refusal> {
        let Some(expires) = self.expires(key) else { return Ok(()) };
        if let Ok(value) = self.string(key) {
            self.put(to, value.unwrap_or_default(), expires);
            return Ok(());
        }
        self.structure(key, |_| true)?;
        if let Some(Current { content: Content::Structure(structure), .. }) = self.slots[key].now.as_deref() {
            let copy = structure.copy(|bytes| self.reserve(1, bytes))?;
            self.store_structure(to, copy, expires);
        }
        Ok(())
    }

    /// Moves a key that exists. What is stored but not read is not copied: the state machine gives it to the new key.
    pub(crate) fn rename(&mut self, key: &Bytes, to: &Bytes) {
        let index = self.read_index(key, Read::ValueAndExpiry);
        if key == to {
            return;
        }
        // Encoded changes can only be decoded under their own key.
        if matches!(self.slots[index].now.as_deref(), Some(Current { content: Content::Changes(..), .. }))
            && let Err(refusal) = self.decode(index)
        {
            return self.refuse(refusal);
        }
        let slot = &mut self.slots[index];
        let moves_rows = slot.now.as_ref().is_some_and(|current| current.content.has_stored_rows());
        // A new expiry time is set after the move. If it passed before, there would be nothing to move.
        let is_expiry_changed = std::mem::take(&mut slot.is_expiry_changed);
        if moves_rows {
            slot.flush(key, &mut self.operations);
            self.operations.push(Operation::Rename(RenameEntry { key: key.clone(), to: to.clone() }));
        }
        let (moved, written) = (slot.now.take().map(|now| *now), slot.written_bytes);
        for (key, now, written) in [(key, None, 0), (to, moved, written)] {
            let index = self.replace_slot(key, now, written);
            let slot = &mut self.slots[index];
            (slot.is_content_changed, slot.is_expiry_changed) = (!moves_rows, is_expiry_changed);
            self.note_change(key);
        }
    }
}
