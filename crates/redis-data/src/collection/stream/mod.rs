//! Streams. Each entry is a row, named by its ID. A stream exists even without entries.

mod groups;
pub(super) mod id;

use std::ops::RangeInclusive;

use bytes::Bytes;
use raftmap_state::redis::header::{DeletedConsumer, Head, StreamRemovals};
use raftmap_state::redis::kind::DUE_NOW;
use raftmap_state::redis::row::ITEMS;

pub use self::groups::Pending;
pub(crate) use self::groups::{Consumer, Group};
use self::id::StreamId;
use super::rows::{Encoded, REMOVED_MAX, Rows, Stored, after};
use crate::codec::{encode_all, take_all};
use crate::memory::meter;
use crate::refusal::{Refusal, WRONG_TYPE};

/// An ID, and alternating fields and values.
pub(crate) type Entry = (StreamId, Vec<Bytes>);

/// Which of the first entries to remove.
#[derive(Clone, Copy)]
pub(crate) enum Trim {
    /// As many as exceed this length.
    MaxLen(usize),
    /// Those before this ID.
    MinId(StreamId),
}

#[derive(Default)]
pub(crate) struct Stream {
    head: Head,
    pub(super) rows: Rows,
    deleted: Vec<DeletedConsumer>,
    /// Whether it has changed since [`super::Structure::take_is_changed`].
    pub(super) is_changed: bool,
}

fn row(id: StreamId) -> Bytes {
    [&[ITEMS][..], &id.to_be_bytes()].concat().into()
}

/// The ID with which the name of a row ends.
fn id_of(name: &[u8]) -> StreamId {
    name.last_chunk().map_or(0, |id| StreamId::from_be_bytes(*id))
}

impl Stream {
    /// Decodes the value of a key that is a stream.
    pub(crate) fn decode(value: &Bytes, stored: Stored<'_>) -> Result<Self, Refusal> {
        let (head, _) = Head::decode(value).ok_or(WRONG_TYPE)?;
        // An export of a stream without rows has only its value.
        let mut rows =
            if head.len == 0 && stored.1.is_none() { Rows::default() } else { Rows::stored(stored)? };
        let StreamRemovals { garbage, deleted } = StreamRemovals::decode(value).ok_or(WRONG_TYPE)?;
        rows.garbage = garbage;
        Ok(Self { head, rows, deleted: deleted.ok_or(WRONG_TYPE)?, is_changed: false })
    }

    /// Encodes the value of the key, and the rows that have changed since the last call.
    pub(crate) fn encode(&mut self) -> Encoded {
        self.rows.encode(self.head.encode(self.due_ms(), &self.rows.garbage, &self.deleted))
    }

    pub(super) fn due_ms(&self) -> Option<u64> {
        if self.deleted.is_empty() { self.rows.due_ms() } else { Some(DUE_NOW) }
    }

    /// Removes some of the rows that wait for that.
    pub(super) fn sweep(&mut self) {
        match self.deleted.pop() {
            Some(consumer) => self.sweep_consumer(consumer),
            None => self.rows.sweep(),
        }
    }

    pub(super) fn copy(&self, reserve: impl FnMut(usize) -> Result<(), Refusal>) -> Result<Self, Refusal> {
        Ok(Self {
            head: self.head,
            rows: self.rows.copy(reserve)?,
            deleted: self.deleted.clone(),
            is_changed: false,
        })
    }

    pub(crate) fn head(&self) -> Head {
        self.head
    }

    /// The range of the rows of these entries.
    fn rows_of(&self, ids: &RangeInclusive<StreamId>) -> (Bytes, Bytes) {
        let (start, end) = (self.head.first_id.max(*ids.start()), self.head.last_id.min(*ids.end()));
        if self.head.len > 0 { (row(start), after(&row(end))) } else { Default::default() }
    }

    pub(crate) fn ids(
        &self,
        ids: RangeInclusive<StreamId>,
        reverse: bool,
    ) -> impl Iterator<Item = StreamId> + use<'_> {
        let (start, end) = self.rows_of(&ids);
        self.rows.names(&start, &end, reverse).map(|name| id_of(&name))
    }

    pub(crate) fn range(
        &self,
        ids: RangeInclusive<StreamId>,
        reverse: bool,
    ) -> impl Iterator<Item = Entry> + use<'_> {
        let (start, end) = self.rows_of(&ids);
        self.rows
            .range(&start, &end, reverse)
            .map(|(name, mut value)| (id_of(&name), take_all(&mut value).unwrap_or_default()))
    }

    pub(crate) fn get(&self, id: StreamId) -> Option<Vec<Bytes>> {
        take_all(&mut (self.head.len > 0 && id >= self.head.first_id).then(|| self.rows.get(&row(id)))??)
    }

    pub(crate) fn contains(&self, id: StreamId) -> bool {
        self.head.len > 0 && id >= self.head.first_id && self.rows.contains(&row(id))
    }

    /// Adds an entry, whose ID must be higher than the last one.
    pub(crate) fn add(&mut self, id: StreamId, fields: &[Bytes]) {
        self.rows.set(row(id), encode_all(fields));
        let head = &mut self.head;
        head.first_id = if head.len == 0 { id } else { head.first_id };
        (head.last_id, head.len, head.added) = (id, head.len + 1, head.added.saturating_add(1));
        self.is_changed = true;
    }

    /// Deletes an entry. Returns whether it existed.
    pub(crate) fn delete(&mut self, id: StreamId) -> bool {
        if !self.contains(id) {
            return false;
        }
        self.rows.remove(row(id));
        self.head.len -= 1;
        if id == self.head.first_id {
            let next = self.ids(id..=StreamId::MAX, false).next();
            self.head.first_id = next.unwrap_or(0);
        }
        (self.head.max_deleted_id, self.is_changed) = (self.head.max_deleted_id.max(id), true);
        true
    }

    /// Sets what `XSETID` does.
    pub(crate) fn set_ids(
        &mut self,
        last_id: StreamId,
        max_deleted_id: StreamId,
        added: u64,
    ) -> Result<(), Refusal> {
        if self
            .rows
            .garbage
            .iter()
            .any(|(start, end)| start.first() == Some(&ITEMS) && *end > after(&row(last_id)))
        {
            return Err(Refusal::new("LOADING trimmed entries with higher IDs are still being removed"));
        }
        (self.head, self.is_changed) = (Head { last_id, max_deleted_id, added, ..self.head }, true);
        Ok(())
    }

    /// The number of entries that `trim` would remove, up to `limit`.
    pub(crate) fn excess(&self, trim: Trim, limit: usize) -> usize {
        let id = match trim {
            Trim::MaxLen(len) => return self.head.len.saturating_sub(len).min(limit),
            Trim::MinId(id) if id <= self.head.first_id => return 0,
            Trim::MinId(id) => id,
        };
        // Whichever side is shorter is counted.
        let (mut before, mut kept) = (self.ids(0..=id - 1, false), self.ids(id..=StreamId::MAX, false));
        for counted in 0..limit {
            if before.next().is_none() || meter::expect_elements(counted).is_err() {
                return counted;
            }
            if kept.next().is_none() {
                return self.head.len.saturating_sub(counted).min(limit);
            }
        }
        limit
    }

    /// Removes so many of the first entries, which must exist.
    pub(crate) fn trim(&mut self, count: usize) {
        if meter::expect_elements(count).is_err() {
            return;
        }
        let (all, kept) = (0..=StreamId::MAX, self.head.len.saturating_sub(count));
        let next = if count <= REMOVED_MAX {
            let ids: Vec<_> = self.ids(all, false).take(count + 1).collect();
            ids.iter().take(count).for_each(|id| self.rows.remove(row(*id)));
            ids.get(count).copied()
        } else {
            let next = match kept {
                0 => None,
                _ if kept < count => self.ids(all, true).nth(kept - 1),
                _ => self.ids(all, false).nth(count),
            };
            let end = next.map_or_else(|| after(&row(self.head.last_id)), row);
            self.rows.garbage.push((row(self.head.first_id), end));
            next
        };
        (self.head.len, self.head.first_id, self.is_changed) = (kept, next.unwrap_or(0), true);
    }
}
