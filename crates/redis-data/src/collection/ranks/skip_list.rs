//! A skip list with counts, which finds the rank of a position and the position of a rank.
//!
//! Level 0 has an entry for each member. Each higher level has about one in 32 of the entries below it. Such an entry
//! counts the members from its position up to the next entry of its level. An entry with the empty position counts the
//! members before the first one.
//!
//! ```text
//! level 2   "":5                 f:3
//! level 1   "":2     c:3         f:2     h:1
//! level 0      a  b  c   d   e   f   g   h
//! ```
//!
//! A search adds up the counts that it passes, from the top down: the rank of `h` is 5 + 2. So a rank takes a few short
//! reads, and a change updates one or two entries of each level.

use bytes::Bytes;

use super::Ranks;
use super::levels::{LAST_POSITION, TOP};
use crate::collection::rows::Rows;

/// Each level has one in 2⁵ of the entries below it.
const BITS_PER_LEVEL: u32 = 5;

/// The highest level that has an entry for the member with this digest.
pub(in crate::collection) fn height(digest: u128) -> u8 {
    u8::try_from(digest.trailing_zeros() / BITS_PER_LEVEL).map_or(TOP, |height| height.min(TOP))
}

impl Ranks {
    /// Adds a member to the levels up to its [`height`], and counts it in those above.
    pub(in crate::collection) fn insert(
        &mut self,
        rows: &mut Rows,
        position: &[u8],
        link: Bytes,
        height: u8,
    ) {
        let levels = &mut self.levels;
        levels.insert_member(rows, position, link);
        for at in 1..=height {
            // The new entry splits the count of the previous one.
            let (previous, count) = levels.before(rows, at, position);
            let kept = levels.level(rows, at - 1, (&previous, position), false).map(|(_, count)| count).sum();
            levels.set_count(rows, at, &previous, kept);
            levels.set_count(rows, at, position, (count + 1).saturating_sub(kept));
        }
        (height + 1..=TOP).for_each(|at| levels.add(rows, at, position, 1));
    }

    pub(in crate::collection) fn remove(&mut self, rows: &mut Rows, position: &[u8], height: u8) {
        let levels = &mut self.levels;
        levels.remove_member(rows, position);
        for at in 1..=height {
            // The previous entry takes over the other members that this one has counted.
            let count = levels.remove_count(rows, at, position);
            levels.add(rows, at, position, count.cast_signed() - 1);
        }
        (height + 1..=TOP).for_each(|at| levels.add(rows, at, position, -1));
    }

    /// The number of members before `position`.
    pub(in crate::collection) fn rank(&self, rows: &Rows, position: &[u8]) -> usize {
        let (mut start, mut rank) = (Bytes::new(), 0);
        self.with_level(TOP, |levels| {
            for at in (1..=TOP).rev() {
                // The last entry before the position can also count members after it, so the level below splits it.
                let mut last_count = 0;
                for (next, count) in levels.level(rows, at, (&start.clone(), position), false) {
                    (start, rank, last_count) = (next, rank + last_count, count);
                }
            }
        });
        rank + self.with_level(0, |levels| levels.level(rows, 0, (&start, position), false).count())
    }

    /// The position of the member with this rank, which must exist.
    pub(in crate::collection) fn position_at(&self, rows: &Rows, mut rank: usize) -> Bytes {
        let mut start = Bytes::new();
        for at in (0..=TOP).rev() {
            self.with_level(at, |levels| {
                for (next, count) in levels.level(rows, at, (&start.clone(), LAST_POSITION), false) {
                    start = next;
                    if rank < count {
                        break;
                    }
                    rank -= count;
                }
            });
        }
        start
    }
}
