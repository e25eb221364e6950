//! The *holes* of a list: positions within a run whose items were removed. They are bits in rows of their own, so that
//! one `LREM` can remove millions of scattered items. No bit is set outside of the runs.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::{Buf, Bytes};
use raftmap_state::redis::row::HOLES;

use crate::collection::rows::Rows;

/// A row has the bits of a *block* of this many positions. A block without holes has no row.
pub(super) const BLOCK_LEN: u64 = WORDS as u64 * WORD_LEN;
const WORDS: usize = 64;
const WORD_LEN: u64 = u64::BITS as u64;

pub(super) type Positions = Range<u64>;

struct Block([u64; WORDS]);

fn row(block: u64) -> Bytes {
    [&[HOLES][..], &block.to_be_bytes()].concat().into()
}

/// Splits positions at the multiples of `len`.
fn parts(Range { start, end }: Positions, len: u64) -> impl DoubleEndedIterator<Item = Positions> {
    let all = (start / len..end.div_ceil(len))
        .map(move |nth| start.max(nth * len)..end.min((nth + 1).saturating_mul(len)));
    all.filter(|part| !part.is_empty())
}

fn directed<T>(mut all: impl DoubleEndedIterator<Item = T>, reverse: bool) -> impl Iterator<Item = T> {
    std::iter::from_fn(move || if reverse { all.next_back() } else { all.next() })
}

/// For positions within one word: its index in the block, and their bits.
fn mask(part: &Positions) -> (usize, u64) {
    let index = usize::try_from(part.start % BLOCK_LEN / WORD_LEN).unwrap_or(0);
    (index, (u64::MAX >> (WORD_LEN - (part.end - part.start))) << (part.start % WORD_LEN))
}

impl Block {
    fn read(rows: &Rows, block: u64) -> Self {
        let mut bytes = rows.get(&row(block)).unwrap_or_default();
        Self(std::array::from_fn(|_| bytes.try_get_u64_le().unwrap_or(0)))
    }

    fn is_hole(&self, position: u64) -> bool {
        let (index, bit) = mask(&(position..position + 1));
        self.0[index] & bit != 0
    }
}

/// The positions that are not holes.
pub(super) fn items(rows: &Rows, positions: Positions, reverse: bool) -> impl Iterator<Item = u64> {
    directed(parts(positions, BLOCK_LEN), reverse).flat_map(move |part| {
        let block = Block::read(rows, part.start / BLOCK_LEN);
        directed(part, reverse).filter(move |position| !block.is_hole(*position))
    })
}

/// The nth of [`items`]. It counts whole words.
pub(super) fn nth_item(rows: &Rows, positions: Positions, reverse: bool, mut nth: usize) -> Option<u64> {
    for part in directed(parts(positions, BLOCK_LEN), reverse) {
        let block = Block::read(rows, part.start / BLOCK_LEN);
        for word in directed(parts(part, WORD_LEN), reverse) {
            let (index, bits) = mask(&word);
            match nth.checked_sub((bits & !block.0[index]).count_ones() as usize) {
                Some(rest) => nth = rest,
                None => return directed(word, reverse).filter(|position| !block.is_hole(*position)).nth(nth),
            }
        }
    }
    None
}

/// The parts of some positions that are in blocks with holes.
fn parts_with_holes(rows: &Rows, Range { start, end }: Positions) -> impl Iterator<Item = Positions> {
    let names = rows.names(&row(start / BLOCK_LEN), &row(end.div_ceil(BLOCK_LEN)), false);
    names.filter_map(move |name| {
        let first = u64::from_be_bytes(*name.last_chunk()?).checked_mul(BLOCK_LEN)?;
        Some(start.max(first)..end.min(first.saturating_add(BLOCK_LEN)))
    })
}

/// The positions that are holes.
pub(super) fn within(rows: &Rows, positions: Positions) -> impl Iterator<Item = u64> {
    parts_with_holes(rows, positions).flat_map(|part| {
        let block = Block::read(rows, part.start / BLOCK_LEN);
        part.filter(move |position| block.is_hole(*position))
    })
}

pub(super) fn add(rows: &mut Rows, holes: Vec<Positions>) {
    change(rows, holes, |word, bits| word | bits);
}

/// Forgets the holes among positions that no longer belong to a run.
pub(super) fn clear(rows: &mut Rows, positions: Positions) {
    let parts = parts_with_holes(rows, positions).collect();
    change(rows, parts, |word, bits| word & !bits);
}

fn change(rows: &mut Rows, ranges: Vec<Positions>, new: fn(u64, u64) -> u64) {
    let mut blocks = BTreeMap::new();
    for word in ranges.into_iter().flat_map(|range| parts(range, WORD_LEN)) {
        let block =
            blocks.entry(word.start / BLOCK_LEN).or_insert_with_key(|block| Block::read(rows, *block));
        let (index, bits) = mask(&word);
        block.0[index] = new(block.0[index], bits);
    }
    for (block, Block(words)) in blocks {
        if words == [0; WORDS] {
            rows.remove(row(block));
        } else {
            rows.set(row(block), words.map(u64::to_le_bytes).concat().into());
        }
    }
}
