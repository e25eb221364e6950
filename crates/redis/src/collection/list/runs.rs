//! A list with a row for each item.
//!
//! A row is named by a position. The value of the key lists *runs* of consecutive positions, in the order of the items.
//! A queue has one run, so its pushes and pops are point operations. A change in the middle splits a run, and moves no
//! row. When there are many runs, short ones are joined.

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes};

use crate::codec::{put_len, take_count, take_each, take_u64};
use crate::collection::kind::Type;
use crate::collection::rows::{Encoded, REMOVED_MAX, Rows};

/// Above this number of runs, short ones are joined.
const RUNS_MAX: usize = 128;
/// A run up to this length is always short. One join moves at most so many bytes.
const SHORT_LEN: usize = 64;
const MOVED_BYTES_MAX: usize = 512 << 10;
/// The size of a moved item in a transaction, besides its bytes.
const ITEM_BYTES: usize = 32;
/// Reading so many rows by name is faster than starting to read a range.
const POINT_READS: usize = 8;

pub(crate) type Items<'a> = Box<dyn Iterator<Item = Bytes> + 'a>;

type Positions = Range<u64>;

#[derive(Default)]
pub(super) struct Runs {
    /// None is empty.
    runs: Vec<Positions>,
    pub(super) rows: Rows,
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

fn len_of(run: &Positions) -> usize {
    usize::try_from(run.end - run.start).unwrap_or(usize::MAX)
}

/// Appends positions, as a part of the last run if they continue it.
fn append(runs: &mut Vec<Positions>, more: Positions) {
    match runs.last_mut() {
        _ if more.is_empty() => {}
        Some(last) if last.end == more.start => last.end = more.end,
        _ => runs.push(more),
    }
}

impl Runs {
    /// Decodes a value after its header.
    pub(super) fn decode(mut rest: Bytes, mut rows: Rows) -> Option<Self> {
        let (len, _due_ms) = (take_count(&mut rest)?, take_u64(&mut rest)?);
        let run = |rest: &mut Bytes| {
            Some(take_u64(rest)?..take_u64(rest)?).filter(|run| 0 < run.start && !run.is_empty())
        };
        let runs = take_each(&mut rest, run)?;
        rows.take_garbage(&mut rest)?;
        // Any client of the map can write such a value.
        let sum = runs.iter().try_fold(0_usize, |sum, run| sum.checked_add(len_of(run)));
        (sum == Some(len) && len <= u32::MAX as usize * 256).then_some(Self { runs, rows })
    }

    pub(super) fn encode(&mut self) -> Encoded {
        let mut out = Type::List.extended_header(self.len(), self.rows.due_ms());
        put_len(&mut out, self.runs.len());
        self.runs.iter().flat_map(|run| [run.start, run.end]).for_each(|position| out.put_u64_le(position));
        self.rows.put_garbage(&mut out);
        self.rows.encode(out)
    }

    pub(super) fn len(&self) -> usize {
        self.runs.iter().map(len_of).sum()
    }

    /// The positions of the items with these indexes.
    fn positions(&self, indexes: Range<usize>) -> Vec<Positions> {
        let (mut found, mut first) = (Vec::new(), 0);
        for run in &self.runs {
            let at = |index: usize| run.start + index.saturating_sub(first).min(len_of(run)) as u64;
            append(&mut found, at(indexes.start)..at(indexes.end));
            first += len_of(run);
        }
        found
    }

    fn read(&self, run: Positions, reverse: bool) -> Items<'_> {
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
        let mut runs = self.positions(indexes);
        if reverse {
            runs.reverse();
        }
        Box::new(runs.into_iter().flat_map(move |run| self.read(run, reverse)))
    }

    pub(super) fn set(&mut self, index: usize, item: Bytes) {
        if let Some(run) = self.positions(index..index + 1).first() {
            self.rows.set(row(run.start), item);
        }
    }

    /// All positions that have rows.
    fn used(&self) -> impl Iterator<Item = Positions> {
        let garbage = self.rows.garbage.iter().map(|(start, end)| position_of(start)..position_of(end));
        self.runs.iter().cloned().chain(garbage)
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
        for (nth, run) in self.runs.iter_mut().enumerate() {
            if index == 0 {
                return nth;
            }
            if index < len_of(run) {
                let second = run.start + index as u64..run.end;
                run.end = second.start;
                self.runs.insert(nth + 1, second);
                return nth + 1;
            }
            index -= len_of(run);
        }
        self.runs.len()
    }

    pub(super) fn insert(&mut self, index: usize, item: Bytes) {
        let nth = self.split(index);
        let after_previous = self.runs[..nth].last().map(|run| run.end).filter(|end| self.is_free(*end));
        let before_next = self.runs.get(nth).map(|run| run.start - 1).filter(|start| self.is_free(*start));
        if let Some(position) = after_previous {
            self.runs[nth - 1].end += 1;
            self.rows.set(row(position), item);
        } else if let Some(position) = before_next {
            self.runs[nth].start = position;
            self.rows.set(row(position), item);
        } else {
            let position = self.free_position();
            self.runs.insert(nth, position..position + 1);
            self.rows.set(row(position), item);
            self.join_short_runs();
        }
    }

    pub(super) fn remove(&mut self, removed: &[Range<usize>]) {
        let is_large = removed.iter().map(Range::len).sum::<usize>() > REMOVED_MAX;
        let (mut removed, mut first) = (removed.iter().peekable(), 0);
        for run in std::mem::take(&mut self.runs) {
            let (end, mut kept_from) = (first + len_of(&run), run.start);
            let at = |index: usize| run.start + (index.clamp(first, end) - first) as u64;
            while let Some(indexes) = removed.peek().filter(|indexes| indexes.start < end) {
                let gone = at(indexes.start)..at(indexes.end);
                append(&mut self.runs, kept_from..gone.start);
                kept_from = gone.end;
                if is_large && len_of(&gone) > SHORT_LEN {
                    self.rows.garbage.push((row(gone.start), row(gone.end)));
                } else {
                    gone.for_each(|position| self.rows.remove(row(position)));
                }
                if removed.next_if(|indexes| indexes.end <= end).is_none() {
                    break;
                }
            }
            append(&mut self.runs, kept_from..run.end);
            first = end;
        }
        self.join_short_runs();
    }

    /// Moves short runs that follow each other together, if there are too many runs.
    fn join_short_runs(&mut self) {
        if self.runs.len() <= RUNS_MAX {
            return;
        }
        // That limits the runs to about the square root of the length.
        let short_len = SHORT_LEN.max(self.runs.len() / 8);
        let is_short = |run: &Positions| len_of(run) <= short_len;
        let (mut next, mut bytes) = (self.free_position(), 0);
        for group in std::mem::take(&mut self.runs).chunk_by(|one, other| is_short(one) && is_short(other)) {
            for run in group {
                let fits = |item: &Bytes| {
                    bytes += ITEM_BYTES + item.len();
                    bytes <= MOVED_BYTES_MAX
                };
                let items = (group.len() > 1).then(|| self.read(run.clone(), false).take_while(fits));
                let items: Vec<_> = items.into_iter().flatten().collect();
                let (moved_end, start) = (run.start + items.len() as u64, next);
                for (position, item) in run.clone().zip(items) {
                    self.rows.remove(row(position));
                    self.rows.set(row(next), item);
                    next += 1;
                }
                append(&mut self.runs, start..next);
                append(&mut self.runs, moved_end..run.end);
            }
        }
    }
}
