//! Lists. A short one is one value of the map; a longer one has a row for each item, and is never converted back.
//!
//! Items have runs of positions. With consecutive positions, each `LREM` would move up to half of the items.

mod holes;
mod runs;

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use raftmap_state::redis::kind::{HEADER_BYTES, Layout, Type, parse_header};

use self::runs::{Items, Runs};
use super::rows::{Encoded, Rows, Stored};
use super::{SMALL_BYTES_MAX, SMALL_LEN_MAX};
use crate::codec::{LENGTH_BYTES, put_bytes, take_bytes};
use crate::memory::meter;
use crate::refusal::{Refusal, WRONG_TYPE};

pub struct List {
    form: Form,
    /// Whether an item has changed since [`super::Structure::take_is_changed`].
    pub(super) is_changed: bool,
}

enum Form {
    Small(VecDeque<Bytes>),
    Large(Runs),
}

fn small_bytes(items: &VecDeque<Bytes>) -> usize {
    items.iter().map(|item| LENGTH_BYTES + item.len()).sum()
}

impl List {
    pub(crate) const fn new() -> Self {
        Self { form: Form::Small(VecDeque::new()), is_changed: false }
    }

    /// Decodes the value of a key.
    pub(crate) fn decode(value: &Bytes, stored: Stored<'_>) -> Result<Self, Refusal> {
        let Some((Type::List, layout)) = parse_header(value) else { return Err(WRONG_TYPE) };
        let mut rest = value.slice(HEADER_BYTES..);
        let form = match layout {
            Layout::Inline => Form::Small(std::iter::from_fn(|| take_bytes(&mut rest)).collect()),
            _ => Form::Large(Runs::decode(value, Rows::stored(stored)?).ok_or(WRONG_TYPE)?),
        };
        Ok(Self { form, is_changed: false })
    }

    /// Encodes the list; of a large one, only the rows that have changed since the last call.
    pub(crate) fn encode(&mut self) -> Encoded {
        match &mut self.form {
            Form::Small(items) => {
                let mut out = Type::List.header(Layout::Inline).to_vec();
                out.reserve(small_bytes(items));
                items.iter().for_each(|item| put_bytes(&mut out, item));
                Encoded::Value(out.into())
            }
            Form::Large(runs) => runs.encode(),
        }
    }

    pub(super) fn rows_mut(&mut self) -> Option<&mut Rows> {
        if let Form::Large(runs) = &mut self.form { Some(&mut runs.rows) } else { None }
    }

    pub(super) fn rows(&self) -> Option<&Rows> {
        if let Form::Large(runs) = &self.form { Some(&runs.rows) } else { None }
    }

    /// About the memory for its items; of a large one, for those that have changed.
    pub(super) fn held_bytes(&self) -> usize {
        match &self.form {
            Form::Small(items) => small_bytes(items) + items.len() * size_of::<Bytes>(),
            Form::Large(runs) => runs.rows.held_bytes(),
        }
    }

    pub(super) fn due_ms(&self) -> Option<u64> {
        if let Form::Large(runs) = &self.form { runs.due_ms() } else { None }
    }

    /// Removes some of the rows that are no longer items.
    pub(super) fn sweep(&mut self) {
        if let Form::Large(runs) = &mut self.form {
            runs.sweep();
        }
    }

    #[expect(clippy::len_without_is_empty, reason = "no other crate asks that")]
    pub fn len(&self) -> usize {
        match &self.form {
            Form::Small(items) => items.len(),
            Form::Large(runs) => runs.len(),
        }
    }

    /// The items with these indexes, which must exist.
    pub fn range(&self, indexes: Range<usize>, reverse: bool) -> Items<'_> {
        match &self.form {
            Form::Small(items) if reverse => Box::new(items.range(indexes).rev().cloned()),
            Form::Small(items) => Box::new(items.range(indexes).cloned()),
            Form::Large(runs) => runs.range(indexes, reverse),
        }
    }

    /// Inserts an item, so that it has this index.
    pub(crate) fn insert(&mut self, index: usize, item: Bytes) {
        match &mut self.form {
            Form::Small(items) => items.insert(index, item),
            Form::Large(_) if meter::is_short() => {}
            Form::Large(runs) => runs.insert(index, item),
        }
        self.changed();
    }

    pub(crate) fn push(&mut self, is_left: bool, item: Bytes) {
        self.insert(if is_left { 0 } else { self.len() }, item);
    }

    /// Replaces an item that exists.
    pub(crate) fn set(&mut self, index: usize, item: Bytes) {
        match &mut self.form {
            Form::Small(items) => items[index] = item,
            Form::Large(runs) => runs.set(index, item),
        }
        self.changed();
    }

    /// Removes the items in these ranges of indexes, which ascend and do not overlap.
    pub(crate) fn remove(&mut self, removed: &[Range<usize>]) {
        match &mut self.form {
            Form::Small(items) => removed.iter().rev().for_each(|indexes| drop(items.drain(indexes.clone()))),
            Form::Large(runs) => runs.remove(removed),
        }
        self.is_changed = true;
    }

    fn changed(&mut self) {
        self.is_changed = true;
        if let Form::Small(items) = &mut self.form
            && (items.len() > SMALL_LEN_MAX || small_bytes(items) > SMALL_BYTES_MAX)
        {
            let mut runs = Runs::default();
            items.drain(..).enumerate().for_each(|(index, item)| runs.insert(index, item));
            self.form = Form::Large(runs);
        }
    }
}
