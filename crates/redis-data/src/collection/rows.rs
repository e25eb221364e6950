//! The rows of a large collection: the stored elements of its key, with the changes that are not committed yet.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use raftmap_state::redis::kind::DUE_NOW;
use raftmap_state::{ElementChanges, ElementsId};

use super::skipped::Skipped;
use crate::memory::{memory_of_rows, meter};
use crate::refusal::Refusal;
use crate::source::{Pairs, Source};

/// A command removes up to this many rows itself. More are hidden at once, and removed in steps.
pub(super) const REMOVED_MAX: usize = 1024;
/// The limits of one such step.
pub(super) const STEP_ROWS: usize = 2048;
const STEP_BYTES: usize = 512 << 10;
/// Reading a small row is the fastest way to see that it exists. After values of this total size, only names are read.
const PROBED_BYTES_MAX: usize = 1 << 20;
/// The encoding of a change, besides its name and value.
const LENGTHS_BYTES_MAX: usize = 8;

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

#[derive(Default)]
pub(super) struct Rows {
    stored: Option<(Arc<dyn Source>, ElementsId)>,
    written: BTreeMap<Bytes, Written>,
    /// Each with whether [`Self::encode`] has taken it. They are apart from `written`, so that ranges need not pass them.
    removed: BTreeMap<Bytes, bool>,
    /// The size of the names and values in both.
    changed_bytes: usize,
    skipped: Skipped,
    probed_bytes: AtomicUsize,
    /// Whether the rows are stored under the key, or will be once the result of [`Self::encode`] is committed.
    is_stored: bool,
    /// Ranges of rows that wait for their removal. Their owner neither reads nor writes there.
    pub(super) garbage: Vec<(Bytes, Bytes)>,
}

struct Written {
    value: Bytes,
    is_taken: bool,
}

/// The first rows, as many as one step may remove. There is at least one, if any exists.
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

    /// About the memory for the changes. This takes constant time.
    pub(super) fn held_bytes(&self) -> usize {
        self.changed_bytes
            + self.written.len() * size_of::<(Bytes, Written)>()
            + self.removed.len() * size_of::<(Bytes, bool)>()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        memory_of_rows(self.written.len() + self.removed.len(), self.changed_bytes)
    }

    pub(super) fn get(&self, name: &[u8]) -> Option<Bytes> {
        match self.written.get(name) {
            Some(written) => Some(written.value.clone()),
            None if self.removed.contains_key(name) => None,
            None => self.stored.as_ref().and_then(|(source, id)| source.element(*id, name)),
        }
    }

    pub(super) fn contains(&self, name: &[u8]) -> bool {
        if self.probed_bytes.load(Ordering::Relaxed) > PROBED_BYTES_MAX {
            return self.names(name, &after(name), false).next().is_some();
        }
        self.get(name)
            .inspect(|value| _ = self.probed_bytes.fetch_add(value.len(), Ordering::Relaxed))
            .is_some()
    }

    pub(super) fn set(&mut self, name: Bytes, value: Bytes) {
        let (name_bytes, memory_before) = (name.len(), self.memory_bytes());
        self.changed_bytes += value.len() + if self.removed.remove(&name).is_some() { 0 } else { name_bytes };
        let before = self.written.insert(name, Written { value, is_taken: false });
        self.changed_bytes -= before.map_or(0, |before| name_bytes + before.value.len());
        meter::add_change(self.memory_bytes().saturating_sub(memory_before));
    }

    pub(super) fn remove(&mut self, name: Bytes) {
        let (name_bytes, memory_before) = (name.len(), self.memory_bytes());
        self.changed_bytes -= self.written.remove(&name).map_or(0, |before| name_bytes + before.value.len());
        if self.is_stored && self.removed.insert(name, false).is_none() {
            self.changed_bytes += name_bytes;
        }
        meter::add_change(self.memory_bytes().saturating_sub(memory_before));
    }

    /// The rows from `start` (inclusive) to `end` (exclusive).
    pub(super) fn range<'a>(&'a self, start: &[u8], end: &[u8], reverse: bool) -> Pairs<'a> {
        self.merged((start, end), reverse, true)
    }

    /// Like [`Self::range`], without reading values.
    pub(super) fn names<'a>(
        &'a self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
    ) -> impl Iterator<Item = Bytes> + use<'a> {
        self.merged((start, end), reverse, false).map(|(name, _)| name)
    }

    fn read<'a>(&'a self, range: (&[u8], &[u8]), reverse: bool, with_values: bool) -> Pairs<'a> {
        match self.stored.as_ref().filter(|_| range.0 < range.1) {
            Some((source, id)) if with_values => source.elements(*id, range, reverse),
            Some((source, id)) => source.element_names(*id, range, reverse),
            None => Box::new(std::iter::empty()),
        }
    }

    fn merged<'a>(&'a self, (start, end): (&[u8], &[u8]), reverse: bool, with_values: bool) -> Pairs<'a> {
        let mut stored = self.read((start, end), reverse, with_values);
        if start >= end || (self.written.is_empty() && self.removed.is_empty()) {
            return stored;
        }
        let written = self.written.range::<[u8], _>((Bound::Included(start), Bound::Excluded(end)));
        let written: Box<dyn Iterator<Item = _>> =
            if reverse { Box::new(written.rev()) } else { Box::new(written) };
        let limit = if reverse { start.to_vec() } else { end.to_vec() };
        let unchanged = std::iter::from_fn(move || {
            let is_changed = |name: &[u8]| self.removed.contains_key(name) || self.written.contains_key(name);
            self.skipped.next(&mut stored, reverse, is_changed, |name| match reverse {
                true => self.read((&limit, name), true, with_values),
                false => self.read((&after(name), &limit), false, with_values),
            })
        });
        let (mut written, mut unchanged) = (written.peekable(), unchanged.peekable());
        Box::new(std::iter::from_fn(move || {
            let Some(&(next, _)) = written.peek() else { return unchanged.next() };
            unchanged
                .next_if(|(name, _)| if reverse { name > next } else { name < next })
                .or_else(|| written.next().map(|(name, written)| (name.clone(), written.value.clone())))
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
        let (mut rows, mut bytes) = (0, 0);
        while rows < STEP_ROWS
            && bytes < STEP_BYTES
            && let Some((start, end)) = self.garbage.pop()
        {
            let (mut step, mut rest) = (Vec::new(), None);
            for name in self.names(&start, &end, false) {
                if rows + step.len() >= STEP_ROWS || bytes >= STEP_BYTES {
                    rest = Some((name, end));
                    break;
                }
                bytes += name.len();
                step.push(name);
            }
            rows += step.len().max(1);
            self.garbage.extend(rest);
            step.into_iter().for_each(|name| self.remove(name));
        }
    }

    /// The key's `value` with the changes since the last call, for the transaction. They stay visible here.
    pub(super) fn encode(&mut self, value: Vec<u8>) -> Encoded {
        let is_new = !std::mem::replace(&mut self.is_stored, true);
        let removed = self.removed.iter().filter(|(_, is_taken)| !**is_taken).map(|(name, _)| name.len());
        let written =
            self.written.iter().filter(|(_, it)| !it.is_taken).map(|(name, it)| name.len() + it.value.len());
        let bytes = removed.chain(written).map(|bytes| LENGTHS_BYTES_MAX + bytes).sum();
        let removed = self.removed.iter_mut().map(|(name, is_taken)| (name, None, is_taken));
        let written = self.written.iter_mut().map(|(name, it)| (name, Some(&it.value), &mut it.is_taken));
        let new = removed.chain(written).filter_map(|(name, value, is_taken)| {
            (!std::mem::replace(is_taken, true)).then_some((name, value))
        });
        Encoded::Rows { value: value.into(), changes: ElementChanges::with_capacity(bytes, new), is_new }
    }
}
