//! All rows of one table in memory, with a hash table over their keys.
//!
//! A get in a file searches a filter, an index and a block, each in the block cache. Here, it takes one hash lookup.

use std::hash::BuildHasher;
use std::ops::Range;

use bytes::{Buf, BufMut, Bytes};
use foldhash::fast::RandomState;
use hashbrown::HashTable;

use raftmap_state::engine::RowChange;

/// Each row begins with the u16 size of its key, and the u32 size of its value.
const HEADER_BYTES: usize = 6;
/// In place of the size of a value.
const REMOVED: u32 = u32::MAX;
/// The most that a row takes in `starts` and `by_key`.
const INDEX_BYTES: usize = 16;

pub(super) struct LoadedTable {
    /// Sorted by key.
    rows: Bytes,
    /// Where the rows begin.
    starts: Vec<u32>,
    by_key: HashTable<u32>,
    hasher: RandomState,
}

/// Collects the rows of a [`LoadedTable`].
pub(super) struct Builder {
    rows: Vec<u8>,
    starts: Vec<u32>,
}

/// The places of a row's key and value; `None`: the row is removed.
fn places(rows: &[u8], start: u32) -> (Range<usize>, Option<Range<usize>>) {
    let mut header = &rows[start as usize..];
    let (key_bytes, value_bytes) = (header.get_u16_le(), header.get_u32_le());
    let key_start = start as usize + HEADER_BYTES;
    let key_end = key_start + usize::from(key_bytes);
    (key_start..key_end, (value_bytes != REMOVED).then(|| key_end..key_end + value_bytes as usize))
}

fn key_at(rows: &[u8], start: u32) -> &[u8] {
    &rows[places(rows, start).0]
}

impl Builder {
    pub(super) fn with_capacity(rows: usize, bytes: usize) -> Self {
        Self { rows: Vec::with_capacity(bytes), starts: Vec::with_capacity(rows) }
    }

    /// Adds a row whose key is not less than the last one. Of equal keys, the first counts. Returns `None` if the row
    /// or the table is too large.
    pub(super) fn add(&mut self, key: &[u8], value: Option<&[u8]>) -> Option<()> {
        if self.starts.last().is_some_and(|last| key_at(&self.rows, *last) == key) {
            return Some(());
        }
        let value_bytes = value.map_or(Some(REMOVED), |value| u32::try_from(value.len()).ok())?;
        let key_bytes = u16::try_from(key.len()).ok()?;
        self.starts.push(u32::try_from(self.rows.len()).ok()?);
        let bytes = HEADER_BYTES + key.len() + value.map_or(0, <[u8]>::len);
        if self.rows.capacity() - self.rows.len() < bytes {
            // Doubling would waste up to half, since an allocator need not shrink a block.
            self.rows.reserve_exact(bytes.max(self.rows.len() / 4));
        }
        self.rows.put_u16_le(key_bytes);
        self.rows.put_u32_le(value_bytes);
        self.rows.put_slice(key);
        self.rows.put_slice(value.unwrap_or_default());
        Some(())
    }

    /// The memory that the table will take.
    pub(super) fn bytes(&self) -> u64 {
        (self.rows.capacity() + self.starts.capacity() * INDEX_BYTES) as u64
    }

    pub(super) fn finish(self) -> LoadedTable {
        let (rows, starts) = (Bytes::from(self.rows), self.starts);
        let (mut by_key, hasher) = (HashTable::with_capacity(starts.len()), RandomState::default());
        let hash = |start: &u32| hasher.hash_one(key_at(&rows, *start));
        for start in &starts {
            by_key.insert_unique(hash(start), *start, hash);
        }
        LoadedTable { rows, starts, by_key, hasher }
    }
}

impl LoadedTable {
    /// The value of a key, if the table has a row for it; `Some(None)`: the row is removed.
    pub(super) fn get(&self, key: &[u8]) -> Option<Option<&[u8]>> {
        let start = self.by_key.find(self.hasher.hash_one(key), |start| key_at(&self.rows, *start) == key)?;
        Some(places(&self.rows, *start).1.map(|value| &self.rows[value]))
    }

    /// The numbers of the rows from `start` (inclusive) to `end` (exclusive).
    pub(super) fn numbers(&self, start: &[u8], end: &[u8]) -> Range<usize> {
        let before = |bound| self.starts.partition_point(|start| key_at(&self.rows, *start) < bound);
        before(start)..before(end)
    }

    /// The row with this number. It is a copy, since a slice would keep the whole table in memory.
    pub(super) fn row(&self, number: usize) -> RowChange {
        let (key, value) = places(&self.rows, self.starts[number]);
        let copy = |place: Range<usize>| Bytes::copy_from_slice(&self.rows[place]);
        (copy(key), value.map(copy))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_row_of_each_key_is_found_by_key_and_by_bounds() {
        let mut builder = Builder::with_capacity(0, 0);
        for (key, value) in
            [("a", Some("new")), ("a", Some("old")), ("b", None), ("b", Some("old")), ("c", Some(""))]
        {
            builder.add(key.as_bytes(), value.map(str::as_bytes)).unwrap();
        }
        let table = builder.finish();
        let [a, b, c, d] = [b"a", b"b", b"c", b"d"].map(|key| &key[..]);
        assert_eq!(
            [a, b, c, d].map(|key| table.get(key)),
            [Some(Some(&b"new"[..])), Some(None), Some(Some(&b""[..])), None]
        );
        assert_eq!(
            [(a, c), (b, d), (d, d)].map(|(start, end)| table.numbers(start, end)),
            [0..2, 1..3, 3..3]
        );
        assert_eq!([table.row(0), table.row(1)], [("a".into(), Some("new".into())), ("b".into(), None)]);
    }
}
