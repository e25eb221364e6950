//! The rows of a large collection: the stored elements of its key, with the changes that are not committed yet.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use raftmap::state::{ElementChanges, ElementsId};

use crate::source::{Pairs, Source};

#[derive(Default)]
pub(super) struct Rows {
    stored: Option<(Arc<dyn Source>, ElementsId)>,
    /// New values by name; `None` removes a row.
    changes: BTreeMap<Bytes, Change>,
    /// Whether the rows are stored under the key, or will be once the result of [`Self::take_changes`] is committed.
    is_stored: bool,
}

struct Change {
    value: Option<Bytes>,
    is_taken: bool,
}

impl Rows {
    pub(super) fn stored(source: Arc<dyn Source>, id: ElementsId) -> Self {
        Self { stored: Some((source, id)), changes: BTreeMap::new(), is_stored: true }
    }

    pub(super) fn is_stored(&self) -> bool {
        self.is_stored
    }

    /// About the memory for the changes.
    pub(super) fn held_bytes(&self) -> usize {
        let bytes = |(name, change): (&Bytes, &Change)| {
            size_of::<(Bytes, Change)>() + name.len() + change.value.as_ref().map_or(0, Bytes::len)
        };
        self.changes.iter().map(bytes).sum()
    }

    pub(super) fn get(&self, name: &[u8]) -> Option<Bytes> {
        match self.changes.get(name) {
            Some(change) => change.value.clone(),
            None => self.stored.as_ref().and_then(|(source, id)| source.element(*id, name)),
        }
    }

    pub(super) fn set(&mut self, name: Bytes, value: Bytes) {
        self.changes.insert(name, Change { value: Some(value), is_taken: false });
    }

    pub(super) fn remove(&mut self, name: Bytes) {
        if self.is_stored {
            self.changes.insert(name, Change { value: None, is_taken: false });
        } else {
            self.changes.remove(&name);
        }
    }

    /// The rows from `start` (inclusive) to `end` (exclusive).
    pub(super) fn range<'a>(&'a self, start: &[u8], end: &[u8], reverse: bool) -> Pairs<'a> {
        if start >= end {
            return Box::new(std::iter::empty());
        }
        let changes = self.changes.range::<[u8], _>((Bound::Included(start), Bound::Excluded(end)));
        let changes: Box<dyn Iterator<Item = _>> =
            if reverse { Box::new(changes.rev()) } else { Box::new(changes) };
        let stored = self.stored.as_ref().map(|(source, id)| source.elements(*id, (start, end), reverse));
        let (mut changes, mut stored) = (changes.peekable(), stored.into_iter().flatten().peekable());
        Box::new(std::iter::from_fn(move || {
            loop {
                let Some(&(changed, change)) = changes.peek() else { return stored.next() };
                let is_before =
                    |(name, _): &(Bytes, Bytes)| if reverse { name > changed } else { name < changed };
                if let Some(row) = stored.next_if(is_before) {
                    return Some(row);
                }
                stored.next_if(|(name, _)| name == changed);
                changes.next();
                if let Some(value) = &change.value {
                    return Some((changed.clone(), value.clone()));
                }
            }
        }))
    }

    /// The changes since the last call, for the transaction. They stay visible here.
    pub(super) fn take_changes(&mut self) -> ElementChanges {
        self.is_stored = true;
        let new = self.changes.iter_mut().filter_map(|(name, change)| {
            (!std::mem::replace(&mut change.is_taken, true)).then_some((name, change.value.as_ref()))
        });
        ElementChanges::new(new)
    }
}
