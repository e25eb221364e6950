//! The rows of a large collection: the stored elements of its key, with the changes that are not committed yet.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use raftmap::state::{ElementChanges, ElementsId};

use super::kind::DUE_NOW;
use crate::codec::{put_bytes, put_len, take_bytes, take_each};
use crate::refusal::Refusal;
use crate::source::{Pairs, Source};

/// A command removes up to this many rows itself. More are hidden at once, and removed in steps.
pub(crate) const REMOVED_MAX: usize = 1024;
/// The limits of one such step.
const STEP_ROWS: usize = 2048;
const STEP_BYTES: usize = 512 << 10;

/// Sorts after the names of all rows.
const END: &[u8] = &[u8::MAX];

const NO_ELEMENTS: Refusal = Refusal::new(
    "ERR the key has the value of a large collection, but it was copied without its elements: delete it",
);

/// Where the rows of a key are stored, if it has any.
pub(crate) type Stored<'a> = (&'a Arc<dyn Source>, Option<ElementsId>);

/// How a key is written.
pub(crate) enum Encoded {
    Value(Bytes),
    /// `is_new`: the changes are all the elements, so they replace those that the key has.
    Rows {
        value: Bytes,
        changes: ElementChanges,
        is_new: bool,
    },
}

impl Encoded {
    /// The value of the key and, if it has rows, their changes.
    pub(crate) fn into_parts(self) -> (Bytes, Option<ElementChanges>) {
        match self {
            Self::Value(value) => (value, None),
            Self::Rows { value, changes, .. } => (value, Some(changes)),
        }
    }
}

#[derive(Default)]
pub(super) struct Rows {
    stored: Option<(Arc<dyn Source>, ElementsId)>,
    /// New values by name; `None` removes a row.
    changes: BTreeMap<Bytes, Change>,
    /// Whether the rows are stored under the key, or will be once the result of [`Self::encode`] is committed.
    is_stored: bool,
    /// Ranges of rows that wait for their removal. Their owner neither reads nor writes there.
    pub(super) garbage: Vec<(Bytes, Bytes)>,
}

struct Change {
    value: Option<Bytes>,
    is_taken: bool,
}

/// The first rows, as many as one step may remove.
pub(super) fn one_step(rows: impl Iterator<Item = (Bytes, Bytes)>) -> Vec<(Bytes, Bytes)> {
    let mut bytes = 0;
    let fits = |(name, value): &(Bytes, Bytes)| {
        let before = bytes;
        bytes += name.len() + value.len();
        before < STEP_BYTES
    };
    rows.take(STEP_ROWS).take_while(fits).collect()
}

/// The name that directly follows another one.
pub(super) fn after(name: &[u8]) -> Bytes {
    [name, &[0]].concat().into()
}

impl Rows {
    pub(super) fn stored((source, id): Stored<'_>) -> Result<Self, Refusal> {
        Ok(Self {
            stored: Some((Arc::clone(source), id.ok_or(NO_ELEMENTS)?)),
            is_stored: true,
            ..Self::default()
        })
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

    /// A copy for another key. `reserve` gets the size of each row, and may refuse it.
    pub(super) fn copy(
        &self,
        mut reserve: impl FnMut(usize) -> Result<(), Refusal>,
    ) -> Result<Self, Refusal> {
        let mut copy = Self { garbage: self.garbage.clone(), ..Self::default() };
        for (name, value) in self.range(&[], END, false) {
            reserve(name.len() + value.len())?;
            copy.set(name, value);
        }
        Ok(copy)
    }

    pub(super) fn due_ms(&self) -> Option<u64> {
        (!self.garbage.is_empty()).then_some(DUE_NOW)
    }

    /// Removes a part of the garbage.
    pub(super) fn sweep(&mut self) {
        let Some((start, end)) = self.garbage.pop() else { return };
        let step = one_step(self.range(&start, &end, false));
        let rest = step.last().map(|(last, _)| (after(last), end));
        let rest = rest.filter(|(start, end)| self.range(start, end, false).next().is_some());
        self.garbage.extend(rest);
        step.into_iter().for_each(|(name, _)| self.remove(name));
    }

    pub(super) fn put_garbage(&self, out: &mut Vec<u8>) {
        put_len(out, self.garbage.len());
        self.garbage.iter().flat_map(|(start, end)| [start, end]).for_each(|name| put_bytes(out, name));
    }

    pub(super) fn take_garbage(&mut self, rest: &mut Bytes) -> Option<()> {
        self.garbage = take_each(rest, |rest| take_bytes(rest).zip(take_bytes(rest)))?;
        Some(())
    }

    /// The key's `value` with the changes since the last call, for the transaction. They stay visible here.
    pub(super) fn encode(&mut self, value: Vec<u8>) -> Encoded {
        let is_new = !std::mem::replace(&mut self.is_stored, true);
        let new = self.changes.iter_mut().filter_map(|(name, change)| {
            (!std::mem::replace(&mut change.is_taken, true)).then_some((name, change.value.as_ref()))
        });
        Encoded::Rows { value: value.into(), changes: ElementChanges::new(new), is_new }
    }
}
