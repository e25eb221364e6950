//! Bounds the memory of the tables' indexes. lsm-tree keeps the top level of each index in memory, with a whole key for
//! each index block, so long keys are expensive.
//!
//! For example, a block of 4 KiB takes four keys of 1,000 bytes. So 16 such rows share an entry of the top level, and
//! each costs 62 bytes. A key of 4 KiB has its own data block and index block, and costs 4 KiB.
//!
//! A removed or replaced row counts until a merge drops it, and so does its tombstone.

/// The size of data blocks and index blocks.
const BLOCK_BYTES: usize = 4096;
/// An entry of an index block besides its key.
const ENTRY_BYTES: usize = 48;
/// Shorter keys cost only a few bytes each, and are not counted.
const LONG_KEY_BYTES: usize = 512;
/// Less than this fraction of the limit is not worth a flush or a merge.
const NEGLIGIBLE_DIVISOR: usize = 64;

/// Estimates the bytes that a row will add to the indexes.
pub(crate) fn of_row(key: &[u8]) -> usize {
    if key.len() < LONG_KEY_BYTES {
        return 0;
    }
    let rows_per_block = BLOCK_BYTES.div_ceil(key.len() + ENTRY_BYTES);
    key.len() / (rows_per_block * rows_per_block)
}

/// The memory of the indexes, and its limit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IndexSize {
    pub(crate) tables_bytes: usize,
    /// What the rows in memory will add.
    pub(crate) unwritten_bytes: usize,
    pub(crate) bytes_max: usize,
}

impl IndexSize {
    fn room_bytes(&self) -> usize {
        self.bytes_max.saturating_sub(self.tables_bytes + self.unwritten_bytes)
    }

    /// Whether the map must not grow.
    pub(crate) fn is_full(&self) -> bool {
        self.room_bytes() == 0
    }

    /// Whether to write the rows in memory, which may remove or replace others.
    pub(crate) fn needs_flush(&self) -> bool {
        self.is_full() && self.unwritten_bytes >= self.bytes_max / NEGLIGIBLE_DIVISOR
    }

    /// Whether to merge all tables. `upper_bytes` is the index of those above the last level, whose rows may remove or
    /// replace others. Merging begins below the limit, so that overwrites alone do not reach it.
    pub(crate) fn needs_merge(&self, upper_bytes: usize) -> bool {
        upper_bytes >= self.room_bytes().max(self.bytes_max / NEGLIGIBLE_DIVISOR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_closer_the_limit_the_less_is_left_unmerged() {
        let size = |tables_bytes| IndexSize { tables_bytes, unwritten_bytes: 400, bytes_max: 6400 };
        assert!(!size(3000).needs_merge(2999) && size(3000).needs_merge(3000));
        assert!(!size(5999).is_full() && !size(5999).needs_flush());
        assert!(size(6000).is_full() && size(6000).needs_flush());
        assert!(!size(9000).needs_merge(99) && size(9000).needs_merge(100));
    }
}
