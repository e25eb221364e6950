//! Bounds the memory of the tables' indexes. lsm-tree keeps the top level of each index in memory, with a whole key for
//! each index block, so long keys are expensive.
//!
//! For example, a block of 4 KiB takes four keys of 1,000 bytes. So 16 such rows share an entry of the top level, and
//! each costs 62 bytes. A key of 4 KiB has its own data block and index block, and costs 4 KiB.
//!
//! A removed or replaced row counts until a merge drops it, and so does its tombstone. So an index at its limit
//! is full only once all of its long rows are merged into the last level.

use raftmap_state::LONG_KEY_BYTES;

/// The size of data blocks and index blocks.
const BLOCK_BYTES: usize = 4096;
/// An entry of an index block besides its key.
const ENTRY_BYTES: usize = 48;
/// Less than this fraction of the limit is not worth a flush or a merge.
const NEGLIGIBLE_DIVISOR: usize = 64;
/// Shorter keys are never refused at the limit. Hundreds of millions of them can take this many times as much.
const OVERFULL_FACTOR: usize = 3;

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
pub struct IndexSize {
    /// Of the last level, which has only one row for each key.
    pub(crate) merged_bytes: usize,
    /// Of the tables above it, whose rows may remove or replace others.
    pub(crate) upper_bytes: usize,
    /// What the rows in memory will add.
    pub(crate) unwritten_bytes: usize,
    pub bytes_max: usize,
}

/// Whether the index can take long keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IndexRoom {
    Free,
    /// It is at its limit, but a flush or a merge is due, and may make room.
    Merging,
    Full,
}

impl IndexSize {
    pub fn bytes(&self) -> usize {
        self.merged_bytes + self.upper_bytes + self.unwritten_bytes
    }

    fn negligible_bytes(&self) -> usize {
        self.bytes_max / NEGLIGIBLE_DIVISOR
    }

    pub fn room(&self) -> IndexRoom {
        if self.bytes() < self.bytes_max {
            IndexRoom::Free
        } else if self.needs_flush() || self.needs_merge() {
            IndexRoom::Merging
        } else {
            IndexRoom::Full
        }
    }

    /// Whether the last merge has left no room. Unlike [`Self::room`], this stays while long keys are overwritten.
    pub fn is_full(&self) -> bool {
        self.bytes() >= self.bytes_max && self.merged_bytes + 2 * self.negligible_bytes() >= self.bytes_max
    }

    /// Whether the map must not grow at all.
    pub fn is_overfull(&self) -> bool {
        self.merged_bytes / OVERFULL_FACTOR >= self.bytes_max
    }

    /// Whether to write the rows in memory, which may remove or replace others.
    pub(crate) fn needs_flush(&self) -> bool {
        self.bytes() >= self.bytes_max && self.unwritten_bytes >= self.negligible_bytes()
    }

    /// Whether to merge the upper tables into the last level. That begins below the limit, so that writes rarely wait.
    pub(crate) fn needs_merge(&self) -> bool {
        self.upper_bytes >= self.bytes_max.saturating_sub(self.bytes()).max(self.negligible_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn size(merged_bytes: usize, upper_bytes: usize, unwritten_bytes: usize) -> IndexSize {
        IndexSize { merged_bytes, upper_bytes, unwritten_bytes, bytes_max: 6400 }
    }

    #[test]
    fn the_closer_the_limit_the_less_is_left_unmerged() {
        assert!(!size(0, 2999, 400).needs_merge() && size(0, 3000, 400).needs_merge());
        assert!(!size(5999, 0, 400).needs_flush() && size(6000, 0, 400).needs_flush());
        assert!(!size(9000, 99, 0).needs_merge() && size(9000, 100, 0).needs_merge());
    }

    #[test]
    fn only_merged_rows_fill_the_index() {
        for (size, room, is_full) in [
            (size(1600, 4000, 799), IndexRoom::Free, false),
            (size(1600, 4000, 800), IndexRoom::Merging, false),
            (size(6202, 99, 99), IndexRoom::Full, true),
            (size(6400, 0, 100), IndexRoom::Merging, true),
        ] {
            assert_eq!((size.room(), size.is_full(), size.is_overfull()), (room, is_full, false), "{size:?}");
        }
        assert!(size(3 * 6400, 0, 0).is_overfull());
    }
}
