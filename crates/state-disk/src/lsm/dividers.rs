//! The keys of filler tombstones, which make lsm-tree start a new table.

use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;

/// What a divider adds to the key before it. A longer one would fill a block alone, and so be repeated in the index,
/// whose upper level stays in memory.
const FILLER_BYTES: usize = 1 << 10;
/// Within a block of this size, lsm-tree stores a common prefix once. A table only grows by whole blocks.
const BLOCK_BYTES: usize = 4 << 10;
/// No row has a longer key, but a divider can.
const PREFIX_BYTES_MAX: usize = 60_000;

/// The same for all dividers, so that later ones replace earlier ones.
static RANDOM: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// Ascending keys directly after `key`, which take at least `bytes` in a table. They have 128 random bits, so that no
/// row has one of them.
pub(super) fn after(key: &[u8], bytes: u64) -> impl Iterator<Item = Vec<u8>> {
    let prefix = [&key[..key.len().min(PREFIX_BYTES_MAX)], &[0; 16]].concat();
    let mut filler = [0, 1].map(|half| RANDOM.hash_one(half).to_be_bytes()).concat();
    filler.resize(FILLER_BYTES, 0);
    let stored_bytes =
        FILLER_BYTES + if prefix.len() + FILLER_BYTES < BLOCK_BYTES { 0 } else { prefix.len() };
    let count = (bytes + BLOCK_BYTES as u64).div_ceil(stored_bytes as u64);
    (0..count).map(move |number| [&prefix[..], &number.to_be_bytes(), &filler].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dividers_lie_between_neighbors_and_replace_earlier_ones() {
        for key in [vec![7; 10], vec![7; 30_000]] {
            let dividers = Vec::from_iter(after(&key, 1 << 20));
            let next = [&key[..], &[0, 1]].concat();
            assert!([&key].into_iter().chain(&dividers).chain([&next]).is_sorted_by(|a, b| a < b));
            assert!((1 << 20..1_100_000).contains(&dividers.concat().len()));
            assert_eq!(after(&key, 0).next().as_ref(), dividers.first());
        }
    }
}
