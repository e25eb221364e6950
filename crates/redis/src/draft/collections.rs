//! The collections of a draft's keys.

use std::sync::LazyLock;

use bytes::Bytes;
use raftmap::state::{Operation, RenameEntry};

use super::Draft;
use super::slot::{Content, Current, Expires, Read};
use crate::collection::{Collection, Kind};
use crate::refusal::{Refusal, WRONG_TYPE};

/// The collection that an absent key is read as.
static EMPTY: LazyLock<Collection> = LazyLock::new(|| Collection::new(Kind::SortedSet, false));

/// The minimum overhead of an element in a transaction, in addition to its name and value.
const ELEMENT_BYTES_MIN: usize = 19;

/// Servers of earlier versions would treat a set as a string, and let clients change it as one.
const NO_SETS: Refusal =
    Refusal::new("ERR sets and sorted sets cannot be created until all servers of the cluster are upgraded");

impl Draft {
    /// Whether a collection of this type may be converted to rows.
    fn may_use_rows(&self, kind: Kind) -> bool {
        self.source.supports_elements() && !(kind == Kind::Hash && self.keeps_hashes_whole)
    }

    /// Decodes the collection of a key, if it exists. It must have one of these types.
    pub(crate) fn load(&mut self, key: &Bytes, kinds: &[Kind]) -> Result<(), Refusal> {
        let index = self.read_index(key, Read::Value);
        let Some(Current { content, .. }) = &self.slots[index].now else { return Ok(()) };
        let kind = content.kind().filter(|kind| kinds.contains(kind)).ok_or(WRONG_TYPE)?;
        let may_use_rows = self.may_use_rows(kind);
        if let Some(Current { content, .. }) = &mut self.slots[index].now
            && let Content::Value(value, elements) = content
        {
            let collection = Collection::decode(value, *elements, &self.source, may_use_rows)?;
            *content = Content::Collection(Box::new(collection));
        }
        Ok(())
    }

    /// The collection of a key after [`Self::load`]; empty if the key is absent.
    pub(crate) fn loaded(&self, key: &Bytes) -> &Collection {
        match self.slots.get(key).and_then(|slot| slot.now.as_ref()) {
            Some(Current { content: Content::Collection(collection), .. }) => collection,
            _ => &EMPTY,
        }
    }

    /// The collection of a key; empty if the key is absent.
    pub(crate) fn collection(&mut self, key: &Bytes, kind: Kind) -> Result<&Collection, Refusal> {
        self.load(key, &[kind])?;
        Ok(self.loaded(key))
    }

    /// Changes or creates the collection of a key, which keeps its expiry time. If `change` returns an error, it must
    /// not have changed anything. An empty collection is deleted.
    pub(crate) fn change<T>(
        &mut self,
        key: &Bytes,
        kind: Kind,
        change: impl FnOnce(&mut Collection) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        self.load(key, &[kind])?;
        let may_use_rows = self.may_use_rows(kind);
        let slot = self.read(key, Read::ValueAndExpiry);
        let is_refused = slot.now.is_none() && kind != Kind::Hash && !may_use_rows;
        let (mut collection, expires) = match slot.now.take() {
            Some(Current { content: Content::Collection(collection), expires }) => (collection, expires),
            _ => (Box::new(Collection::new(kind, may_use_rows)), Expires::Never),
        };
        let result = change(&mut collection);
        if is_refused && !collection.is_empty() {
            return Err(NO_SETS);
        }
        if collection.take_is_changed() {
            (slot.is_changed, slot.is_content_changed) = (true, true);
        }
        slot.now =
            (!collection.is_empty()).then_some(Current { content: Content::Collection(collection), expires });
        result
    }

    /// Counts changes to elements that the request does not contain itself. Fails before they take much time or memory,
    /// if no transaction can have them.
    pub(crate) fn reserve(&self, elements: usize, bytes: usize) -> Result<(), Refusal> {
        let written = self.written_bytes.get() + elements * ELEMENT_BYTES_MIN + bytes;
        // Earlier commands have changes of their own, and may have undone some.
        let bytes_max = self.limits.request_bytes_max;
        if written > 2 * bytes_max {
            return Err(Refusal(
                format!("ERR a command or transaction can write up to {bytes_max} bytes").into(),
            ));
        }
        self.written_bytes.set(written);
        Ok(())
    }

    /// Builds a collection. Fails early if it is too large for one transaction.
    pub(crate) fn build(
        &self,
        kind: Kind,
        elements: impl Iterator<Item = (Bytes, Bytes)>,
    ) -> Result<Collection, Refusal> {
        let mut collection = Collection::new(kind, self.may_use_rows(kind));
        for (name, value) in elements {
            if kind != Kind::Hash && !self.source.supports_elements() {
                return Err(NO_SETS);
            }
            self.reserve(1, name.len() + value.len())?;
            collection.set(name, value);
        }
        collection.take_is_changed();
        Ok(collection)
    }

    /// Replaces a key by a collection, or deletes it if that is empty. Returns the number of elements.
    pub(crate) fn store(&mut self, key: &Bytes, collection: Collection) -> usize {
        let len = collection.len();
        if len == 0 {
            self.delete(key);
        } else {
            let content = Content::Collection(Box::new(collection));
            self.slot(key).replace(Some(Current { content, expires: Expires::Never }));
        }
        len
    }

    /// Replaces the key `to` by a copy of `key`, if that exists.
    pub(crate) fn copy(&mut self, key: &Bytes, to: &Bytes) -> Result<(), Refusal> {
        let Some(expires) = self.expires(key) else { return Ok(()) };
        let Some(kind) = self.kind(key).flatten() else {
            let value = self.string(key)?.unwrap_or_default();
            self.put(to, value, expires);
            return Ok(());
        };
        self.load(key, &[kind])?;
        let content = Content::Collection(Box::new(self.build(kind, self.loaded(key).iter())?));
        self.slot(to).replace(Some(Current { content, expires }));
        Ok(())
    }

    /// Moves a key that exists. Stored rows are not copied: the state machine gives them to the new key.
    pub(crate) fn rename(&mut self, key: &Bytes, to: &Bytes) {
        let index = self.read_index(key, Read::ValueAndExpiry);
        if key == to {
            return;
        }
        let slot = &mut self.slots[index];
        let moves_rows = slot.now.as_ref().is_some_and(|current| current.content.has_stored_rows());
        // A new expiry time is set after the move. If it passed before, there would be nothing to move.
        let is_expiry_changed = std::mem::take(&mut slot.is_expiry_changed);
        if moves_rows {
            slot.flush(key, &mut self.operations);
            self.operations.push(Operation::Rename(RenameEntry { key: key.clone(), to: to.clone() }));
        }
        let moved = slot.now.take();
        for (key, now) in [(key, None), (to, moved)] {
            let slot = self.slot(key);
            slot.replace(now);
            (slot.is_content_changed, slot.is_expiry_changed) = (!moves_rows, is_expiry_changed);
        }
    }
}
