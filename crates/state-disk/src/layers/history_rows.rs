//! The rows of history in one layer. They are only appended, so a list is enough.

use std::ops::Bound;

use bytes::{Bytes, BytesMut};

/// Rows are copied to shared buffers of this size.
const BUFFER_BYTES: usize = 32 << 10;

#[derive(Debug, Default)]
pub(super) struct HistoryRows {
    rows: Vec<HistoryRow>,
    buffer: BytesMut,
    /// The size of all keys and values.
    pub(super) bytes: usize,
}

#[derive(Debug)]
pub(super) struct HistoryRow {
    /// The commit that added it.
    since: u64,
    key_bytes: usize,
    /// The key, then the value.
    content: Bytes,
}

impl HistoryRow {
    pub(super) fn key(&self) -> &[u8] {
        &self.content[..self.key_bytes]
    }

    pub(super) fn value(&self) -> &[u8] {
        &self.content[self.key_bytes..]
    }

    /// Key and value, without a copy.
    pub(super) fn shared(&self) -> (Bytes, Bytes) {
        (self.content.slice(..self.key_bytes), self.content.slice(self.key_bytes..))
    }
}

impl HistoryRows {
    pub(super) fn all(&self) -> &[HistoryRow] {
        &self.rows
    }

    /// The memory that the rows take, in bytes.
    pub(super) fn memory_bytes(&self) -> usize {
        self.bytes + size_of_val(&self.rows[..])
    }

    pub(super) fn push(&mut self, key: &[u8], value: &[u8], since: u64) {
        assert!(self.rows.last().is_none_or(|last| last.key() < key), "the keys of history must ascend");
        let bytes = key.len() + value.len();
        if self.buffer.capacity() < bytes {
            self.buffer = BytesMut::with_capacity(bytes.max(BUFFER_BYTES));
        }
        self.buffer.extend_from_slice(key);
        self.buffer.extend_from_slice(value);
        self.rows.push(HistoryRow { since, key_bytes: key.len(), content: self.buffer.split().freeze() });
        self.bytes += bytes;
    }

    /// The rows of a range that existed at commit `at`.
    pub(super) fn range(&self, (start, end): (Bound<&[u8]>, Bound<&[u8]>), at: u64) -> &[HistoryRow] {
        let rows = &self.rows[self.rows.partition_point(|row| match start {
            Bound::Included(start) => row.key() < start,
            Bound::Excluded(start) => row.key() <= start,
            Bound::Unbounded => false,
        })..];
        let is_before_end = |row: &HistoryRow| match end {
            Bound::Included(end) => row.key() <= end,
            Bound::Excluded(end) => row.key() < end,
            Bound::Unbounded => true,
        };
        &rows[..rows.partition_point(|row| row.since <= at && is_before_end(row))]
    }

    pub(super) fn get(&self, key: &[u8], at: u64) -> Option<Bytes> {
        let row = &self.rows[self.rows.binary_search_by(|row| row.key().cmp(key)).ok()?];
        (row.since <= at).then(|| row.content.slice(row.key_bytes..))
    }
}
