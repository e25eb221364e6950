//! A list with a row for each item.
//!
//! **Invariant:** a row is named by a position, and the value of the key lists *runs* of consecutive positions in the order
//! of the items. So a change in the middle splits a run, and moves no row.
//!
//! For example, the items `a b c d e` have the positions 100 to 104, which is one run. Removing `c` deletes row 102, and
//! leaves the runs 100 to 101 and 103 to 104. A queue always has one run, so its pushes and pops are point operations.
//!
//! Above 128 runs, short ones are joined. A removal with more than 128 gaps leaves [holes] in its runs instead of splitting
//! them.

use std::ops::Range;

use bytes::{Buf, Bytes};
use raftmap_state::redis::header::{ListHeader, Run, encode_list, len_of};
use raftmap_state::redis::kind::DUE_NOW;

use super::holes::{self, BLOCK_LEN, Positions};
use crate::collection::rows::{Encoded, REMOVED_MAX, Rows, STEP_ROWS};

/// Above this number of runs, short ones are joined.
const RUNS_MAX: usize = 128;
/// A run up to this length is always short. The joins of one draft move at most so many bytes.
const SHORT_LEN: usize = 64;
const MOVED_BYTES_MAX: usize = 512 << 10;
/// The size of a moved item in a transaction, besides its bytes.
const ITEM_BYTES: usize = 32;
/// Reading so many rows by name is faster than starting to read a range.
const POINT_READS: usize = 8;

pub(crate) type Items<'a> = Box<dyn Iterator<Item = Bytes> + 'a>;

#[derive(Default)]
pub(super) struct Runs {
    /// None is empty.
    runs: Vec<Run>,
    pub(super) rows: Rows,
    /// The holes among these positions may still have the rows of their items.
    unswept: Positions,
    moved_bytes: usize,
}

fn name(position: u64) -> [u8; 9] {
    let mut name = [0; 9];
    name[1..].copy_from_slice(&position.to_be_bytes());
    name
}

fn row(position: u64) -> Bytes {
    Bytes::copy_from_slice(&name(position))
}

fn position_of(name: &[u8]) -> u64 {
    name.get(1..).unwrap_or_default().try_get_u64().unwrap_or(0)
}

/// The position of an item that exists.
fn item_position(run: &Run, rows: &Rows, index: usize) -> u64 {
    let (Range { start, end }, later) = (run.positions.clone(), run.len - 1 - index);
    if index == 0 || !run.has_holes() {
        start + index as u64
    } else if later == 0 {
        end - 1
    } else {
        holes::nth_item(rows, start..end, later < index, later.min(index)).unwrap_or(start)
    }
}

/// The part with these indexes, as far as they exist.
fn part_of(run: &Run, rows: &Rows, indexes: Range<usize>) -> Option<Run> {
    let (start, end) = (indexes.start, indexes.end.min(run.len));
    (start < end).then(|| Run {
        positions: item_position(run, rows, start)..item_position(run, rows, end - 1) + 1,
        len: end - start,
    })
}

/// Appends items, as a part of the last run if they continue it.
fn append(runs: &mut Vec<Run>, more: Run) {
    match runs.last_mut() {
        _ if more.len == 0 => {}
        Some(last) if last.positions.end == more.positions.start => {
            (last.positions.end, last.len) = (more.positions.end, last.len + more.len);
        }
        _ => runs.push(more),
    }
}

impl Runs {
    pub(super) fn decode(value: &Bytes, mut rows: Rows) -> Option<Self> {
        let ListHeader { len, runs, garbage, unswept } = ListHeader::decode(value)?;
        rows.garbage = garbage;
        // Any client of the map can write such a value.
        let is_valid = |run: &Run| run.positions.start > 0 && (1..=len_of(&run.positions)).contains(&run.len);
        let sum = runs.iter().try_fold(0_usize, |sum, run| sum.checked_add(run.len));
        let are_valid = runs.iter().all(is_valid) && sum == Some(len) && len <= u32::MAX as usize * 256;
        are_valid.then_some(Self { runs, rows, unswept: unswept?, moved_bytes: 0 })
    }

    pub(super) fn encode(&mut self) -> Encoded {
        self.rows.encode(encode_list(self.due_ms(), &self.runs, &self.rows.garbage, &self.unswept))
    }

    pub(super) fn len(&self) -> usize {
        self.runs.iter().map(|run| run.len).sum()
    }

    pub(super) fn due_ms(&self) -> Option<u64> {
        if self.unswept.is_empty() { self.rows.due_ms() } else { Some(DUE_NOW) }
    }

    /// Removes some of the rows that are no longer items.
    pub(super) fn sweep(&mut self) {
        if self.unswept.is_empty() {
            return self.rows.sweep();
        }
        let step: Vec<u64> = holes::within(&self.rows, self.unswept.clone()).take(STEP_ROWS).collect();
        self.unswept.start = step.get(STEP_ROWS - 1).map_or(self.unswept.end, |last| last + 1);
        step.into_iter().for_each(|position| self.rows.remove(row(position)));
    }

    /// The items with these indexes.
    fn parts(&self, indexes: Range<usize>) -> Vec<Run> {
        let (mut found, mut first) = (Vec::new(), 0);
        for run in &self.runs {
            found.extend(part_of(
                run,
                &self.rows,
                indexes.start.saturating_sub(first)..indexes.end.saturating_sub(first),
            ));
            first += run.len;
        }
        found
    }

    fn read(&self, run: Run, reverse: bool) -> Items<'_> {
        if run.has_holes() {
            let positions = holes::items(&self.rows, run.positions, reverse).take(run.len);
            return Box::new(positions.map_while(|position| self.rows.get(&name(position))));
        }
        let run = run.positions;
        let near = POINT_READS.min(len_of(&run)) as u64;
        let (near, far): (Box<dyn Iterator<Item = u64>>, _) = match reverse {
            true => (Box::new((run.end - near..run.end).rev()), run.start..run.end - near),
            false => (Box::new(run.start..run.start + near), run.start + near..run.end),
        };
        let far = std::iter::once_with(move || self.rows.range(&name(far.start), &name(far.end), reverse));
        let near = near.filter_map(|position| self.rows.get(&name(position)));
        Box::new(near.chain(far.flatten().map(|(_, item)| item)))
    }

    pub(super) fn range(&self, indexes: Range<usize>, reverse: bool) -> Items<'_> {
        let mut runs = self.parts(indexes);
        if reverse {
            runs.reverse();
        }
        Box::new(runs.into_iter().flat_map(move |run| self.read(run, reverse)))
    }

    pub(super) fn set(&mut self, index: usize, item: Bytes) {
        if let Some(run) = self.parts(index..index + 1).first() {
            self.rows.set(row(run.positions.start), item);
        }
    }

    /// All positions that have rows.
    fn used(&self) -> impl Iterator<Item = Positions> {
        let garbage = self.rows.garbage.iter().map(|(start, end)| position_of(start)..position_of(end));
        self.runs.iter().map(|run| run.positions.clone()).chain(garbage)
    }

    fn is_free(&self, position: u64) -> bool {
        (1..u64::MAX).contains(&position) && !self.used().any(|used| used.contains(&position))
    }

    /// The middle of the largest gap, where a new run can grow in both directions.
    fn free_position(&self) -> u64 {
        let mut used: Vec<_> = self.used().chain([0..0, u64::MAX..u64::MAX]).collect();
        used.sort_unstable_by_key(|used| (used.start, used.end));
        let gaps = used.windows(2).map(|pair| pair[0].end..pair[1].start);
        gaps.max_by_key(|gap| gap.end.saturating_sub(gap.start)).map_or(1, |gap| gap.start.midpoint(gap.end))
    }

    /// Makes a run begin with the item `index`. Returns the number of runs before it.
    fn split(&mut self, mut index: usize) -> usize {
        let mut nth = 0;
        while let Some(run) = self.runs.get(nth).filter(|run| run.len <= index) {
            (index, nth) = (index - run.len, nth + 1);
        }
        let halves = |run: &Run| {
            Some([part_of(run, &self.rows, 0..index)?, part_of(run, &self.rows, index..run.len)?])
        };
        let Some([first, second]) = self.runs.get(nth).and_then(halves) else { return nth };
        self.free(first.positions.end..second.positions.start, true, SHORT_LEN);
        self.runs.splice(nth..=nth, [first, second]);
        nth + 1
    }

    pub(super) fn insert(&mut self, index: usize, item: Bytes) {
        let nth = self.split(index);
        let after_previous =
            self.runs[..nth].last().map(|run| run.positions.end).filter(|end| self.is_free(*end));
        let before_next =
            self.runs.get(nth).map(|run| run.positions.start - 1).filter(|start| self.is_free(*start));
        if let Some(position) = after_previous {
            self.runs[nth - 1].positions.end += 1;
            self.runs[nth - 1].len += 1;
            self.rows.set(row(position), item);
        } else if let Some(position) = before_next {
            self.runs[nth].positions.start = position;
            self.runs[nth].len += 1;
            self.rows.set(row(position), item);
        } else {
            let position = self.free_position();
            self.runs.insert(nth, Run::dense(position..position + 1));
            self.rows.set(row(position), item);
            self.join_short_runs();
        }
    }

    /// Removes the rows of positions that have left their run; later if they are more than `rows_max`.
    fn free(&mut self, gone: Positions, has_holes: bool, rows_max: usize) {
        if has_holes && !gone.is_empty() {
            holes::clear(&mut self.rows, gone.clone());
        }
        if len_of(&gone) > rows_max {
            self.rows.garbage.push((row(gone.start), row(gone.end)));
        } else {
            gone.for_each(|position| self.rows.remove(row(position)));
        }
    }

    pub(super) fn remove(&mut self, removed: &[Range<usize>]) {
        let rows_max = match removed.iter().map(Range::len).sum::<usize>() {
            ..=REMOVED_MAX => REMOVED_MAX,
            // A range of garbage takes about as much space as the removal of two rows.
            _ => 2,
        };
        let leaves_holes = removed.len() > RUNS_MAX;
        let starts = [0].into_iter().chain(removed.iter().map(|indexes| indexes.end));
        let ends = removed.iter().map(|indexes| indexes.start).chain([usize::MAX]);
        let mut kept = starts.zip(ends).filter(|(start, end)| start < end).peekable();
        let (mut new_holes, mut first) = (Vec::new(), 0);
        for run in std::mem::take(&mut self.runs) {
            // `rest` begins with the item `first`. The positions before `done` are dealt with.
            let (mut rest, mut done, run_end) = (run.clone(), run.positions.start, first + run.len);
            while let Some(&(start, end)) = kept.peek()
                && let Some(from_start) = part_of(&rest, &self.rows, start.saturating_sub(first)..rest.len)
                && let Some(mut part) = part_of(&from_start, &self.rows, 0..end - start.max(first))
            {
                (rest, first) = (from_start, start.max(first));
                let gone = done..part.positions.start;
                if leaves_holes && done > run.positions.start && (len_of(&gone) as u64) < BLOCK_LEN {
                    part.positions.start = done;
                    new_holes.push(gone);
                } else {
                    self.free(gone, run.has_holes(), rows_max);
                }
                done = part.positions.end;
                append(&mut self.runs, part);
                if kept.next_if(|_| end <= run_end).is_none() {
                    break;
                }
            }
            self.free(done..run.positions.end, run.has_holes(), rows_max);
            first = run_end;
        }
        let unswept = new_holes.iter().chain([&self.unswept]).filter(|holes| !holes.is_empty()).cloned();
        self.unswept =
            unswept.reduce(|all, one| all.start.min(one.start)..all.end.max(one.end)).unwrap_or_default();
        holes::add(&mut self.rows, new_holes);
        self.join_short_runs();
    }

    /// Moves short runs that follow each other together, if there are too many runs.
    fn join_short_runs(&mut self) {
        if self.runs.len() <= RUNS_MAX || self.moved_bytes > MOVED_BYTES_MAX {
            return;
        }
        // That limits the runs to about the square root of the length.
        let short_len = SHORT_LEN.max(self.runs.len() / 8);
        let is_short = |run: &Run| run.len <= short_len;
        let (mut next, mut bytes) = (self.free_position(), self.moved_bytes);
        for group in std::mem::take(&mut self.runs).chunk_by(|one, other| is_short(one) && is_short(other)) {
            for run in group {
                let moves = group.len() > 1 && bytes <= MOVED_BYTES_MAX;
                let fits = |item: &Bytes| {
                    bytes += ITEM_BYTES + item.len();
                    bytes <= MOVED_BYTES_MAX
                };
                let items = moves.then(|| self.read(run.clone(), false).take_while(fits));
                let items: Vec<_> = items.into_iter().flatten().collect();
                let (rest, start) = (part_of(run, &self.rows, items.len()..run.len), next);
                let moved_end = rest.as_ref().map_or(run.positions.end, |rest| rest.positions.start);
                self.free(run.positions.start..moved_end, run.has_holes(), items.len());
                for item in items {
                    self.rows.set(row(next), item);
                    next += 1;
                }
                append(&mut self.runs, Run::dense(start..next));
                rest.into_iter().for_each(|rest| append(&mut self.runs, rest));
            }
        }
        self.moved_bytes = bytes;
    }
}
