//! The order of a large sorted set, as a skip list in its rows.
//!
//! Level 0 has a row for each member, named by its position: the score, then the member. Each higher level has about
//! one in 32 of the rows below it. Such a row counts the members from its position up to the next row of its level. So
//! a rank takes a few short reads, and a change updates one or two rows of each level. Each higher level also has a row
//! with the empty position, which counts the members before its first one.

use bytes::{Buf, Bytes};

use super::rows::Rows;

/// The highest level. It has about 30 rows for a million members.
const TOP: u8 = 3;
/// Each level has one in 2⁵ of the rows below it.
const BITS_PER_LEVEL: u32 = 5;
/// The first byte of the rows of level 0. The rows of fields come before it.
const FIRST_PREFIX: u8 = 1;

/// Sorts after all positions, because no score has this encoding.
pub(crate) const LAST_POSITION: &[u8] = &[0xff; 8];

/// The highest level that has a row for the member with this digest.
pub(super) fn height(digest: u128) -> u8 {
    u8::try_from(digest.trailing_zeros() / BITS_PER_LEVEL).map_or(TOP, |height| height.min(TOP))
}

fn row_name(level: u8, position: &[u8]) -> Bytes {
    [&[FIRST_PREFIX + level], position].concat().into()
}

fn decode_count(mut value: Bytes) -> usize {
    // Rows of level 0 have no value.
    value.try_get_u64_le().map_or(1, |count| usize::try_from(count).unwrap_or(usize::MAX))
}

fn set_count(rows: &mut Rows, level: u8, position: &[u8], count: usize) {
    rows.set(row_name(level, position), Bytes::copy_from_slice(&(count as u64).to_le_bytes()));
}

/// The positions of a level from `start` (inclusive) to `end` (exclusive), with their counts.
pub(super) fn level<'a>(
    rows: &'a Rows,
    level: u8,
    (start, end): (&[u8], &[u8]),
    reverse: bool,
) -> impl Iterator<Item = (Bytes, usize)> + use<'a> {
    let rows = rows.range(&row_name(level, start), &row_name(level, end), reverse);
    rows.map(|(name, count)| (name.slice(1..), decode_count(count)))
}

/// The last row of a level before `position`.
fn before(rows: &Rows, at: u8, position: &[u8]) -> (Bytes, usize) {
    level(rows, at, (&[], position), true).next().unwrap_or_default()
}

pub(super) fn insert(rows: &mut Rows, position: &[u8], height: u8) {
    rows.set(row_name(0, position), Bytes::new());
    for at in 1..=TOP {
        let (previous, count) = before(rows, at, position);
        if at > height {
            set_count(rows, at, &previous, count + 1);
            continue;
        }
        // The new row splits the count of the previous one.
        let kept = level(rows, at - 1, (&previous, position), false).map(|(_, count)| count).sum();
        set_count(rows, at, &previous, kept);
        set_count(rows, at, position, (count + 1).saturating_sub(kept));
    }
}

pub(super) fn remove(rows: &mut Rows, position: &[u8], height: u8) {
    rows.remove(row_name(0, position));
    for at in 1..=TOP {
        let (previous, mut count) = before(rows, at, position);
        if at <= height {
            count += rows.get(&row_name(at, position)).map_or(0, decode_count);
            rows.remove(row_name(at, position));
        }
        set_count(rows, at, &previous, count.saturating_sub(1));
    }
}

/// The number of members before `position`.
pub(super) fn rank(rows: &Rows, position: &[u8]) -> usize {
    let (mut start, mut rank) = (Bytes::new(), 0);
    for at in (1..=TOP).rev() {
        // The last row before the position can also count members after it, so the level below splits it.
        let mut last_count = 0;
        for (next, count) in level(rows, at, (&start.clone(), position), false) {
            (start, rank, last_count) = (next, rank + last_count, count);
        }
    }
    rank + level(rows, 0, (&start, position), false).count()
}

/// The position of the member with this rank, which must exist.
pub(super) fn position_at(rows: &Rows, mut rank: usize) -> Bytes {
    let mut start = Bytes::new();
    for at in (0..=TOP).rev() {
        for (next, count) in level(rows, at, (&start.clone(), LAST_POSITION), false) {
            start = next;
            if rank < count {
                break;
            }
            rank -= count;
        }
    }
    start
}
