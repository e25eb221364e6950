//! The fields in the value of a collection with rows. Decoding returns `None` for what is cut off.
//!
//! ```text
//! type and layout | length | due time | the fields of the type      `Layout::Rows` ends after the length
//! ```

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes};

use super::codec::{put_bytes, put_each, take_bytes, take_count, take_each, take_u64};
use super::kind::{HEADER_BYTES, Kind, Layout, Type, is_unlimited, parse_header};

pub(crate) const LEN_END: usize = HEADER_BYTES + size_of::<u64>();
const DUE_END: usize = LEN_END + size_of::<u64>();

/// The number of items.
pub fn len(value: &[u8]) -> Option<usize> {
    take_count(&mut value.get(HEADER_BYTES..)?)
}

/// When fields expire or rows are to be removed, in cluster time.
pub fn due_ms(value: &[u8]) -> Option<u64> {
    parse_header(value).filter(|(_, layout)| layout.is_extended())?;
    take_u64(&mut value.get(LEN_END..)?).filter(|due_ms| *due_ms > 0)
}

/// Encodes what precedes the fields of the type.
pub fn start(kind: Type, layout: Layout, len: usize, due_ms: Option<u64>) -> Vec<u8> {
    let mut out = kind.header(layout).to_vec();
    out.put_u64_le(len as u64);
    if layout.is_extended() {
        out.put_u64_le(due_ms.unwrap_or(0));
    }
    out
}

/// Of a hash: the number of fields with an expiry time.
pub fn expiring_fields(value: &[u8]) -> Option<usize> {
    take_count(&mut value.get(DUE_END..)?)
}

pub fn encode_hash(len: usize, due_ms: Option<u64>, expiring_fields: usize) -> Vec<u8> {
    let mut out = start(Type::Collection(Kind::Hash), Layout::Extended, len, due_ms);
    out.put_u64_le(expiring_fields as u64);
    out
}

/// Of a sorted set: a range of positions (score, then member) whose `len` members are all removed, but still have rows.
#[derive(Clone, Debug)]
pub struct Hidden {
    pub start: Bytes,
    pub end: Bytes,
    pub len: usize,
}

pub fn hidden_ranges(value: &Bytes) -> Option<Vec<Hidden>> {
    take_each(&mut value.slice_ref(value.get(DUE_END..)?), |rest| {
        Some(Hidden { start: take_bytes(rest)?, end: take_bytes(rest)?, len: take_count(rest)? })
    })
}

pub fn encode_sorted_set(len: usize, due_ms: Option<u64>, hidden: &[Hidden], has_long: bool) -> Vec<u8> {
    let mut out = start(Type::Collection(Kind::SortedSet), Layout::extended(has_long), len, due_ms);
    put_each(&mut out, hidden, |out, Hidden { start, end, len }| {
        [start, end].into_iter().for_each(|position| put_bytes(out, position));
        out.put_u64_le(*len as u64);
    });
    out
}

/// The start and the end of a range of rows that wait for their removal.
pub type Garbage = (Bytes, Bytes);

fn take_garbage(rest: &mut Bytes) -> Option<Garbage> {
    take_bytes(rest).zip(take_bytes(rest))
}

fn put_garbage(out: &mut Vec<u8>, (start, end): &Garbage) {
    [start, end].into_iter().for_each(|name| put_bytes(out, name));
}

/// Consecutive positions of a list. The first and the last one are items; others can be *holes*, left by removed items.
#[derive(Clone, Debug)]
pub struct Run {
    pub positions: Range<u64>,
    /// The number of items.
    pub len: usize,
}

pub fn len_of(positions: &Range<u64>) -> usize {
    usize::try_from(positions.end.saturating_sub(positions.start)).unwrap_or(usize::MAX)
}

impl Run {
    pub fn dense(positions: Range<u64>) -> Self {
        Self { len: len_of(&positions), positions }
    }

    pub fn has_holes(&self) -> bool {
        self.len < len_of(&self.positions)
    }
}

#[derive(Debug)]
pub struct ListHeader {
    pub len: usize,
    pub runs: Vec<Run>,
    pub garbage: Vec<Garbage>,
    /// The holes among these positions may still have the rows of their items.
    pub unswept: Option<Range<u64>>,
}

impl ListHeader {
    pub fn decode(value: &Bytes) -> Option<Self> {
        let (rest, has_holes) = (&mut value.slice_ref(value.get(DUE_END..)?), is_unlimited(value));
        let positions = |rest: &mut Bytes| Some(take_u64(rest)?..take_u64(rest)?);
        let runs = take_each(rest, |rest| match has_holes {
            true => Some(Run { positions: positions(rest)?, len: take_count(rest).unwrap_or(0) }),
            false => positions(rest).map(Run::dense),
        })?;
        let garbage = take_each(rest, take_garbage)?;
        let unswept = if has_holes { positions(rest) } else { Some(0..0) };
        Some(Self { len: len(value)?, runs, garbage, unswept })
    }
}

pub fn encode_list(due_ms: Option<u64>, runs: &[Run], garbage: &[Garbage], unswept: &Range<u64>) -> Vec<u8> {
    let has_holes = !unswept.is_empty() || runs.iter().any(Run::has_holes);
    let len = runs.iter().map(|run| run.len).sum();
    let mut out = start(Type::List, Layout::extended(has_holes), len, due_ms);
    put_each(&mut out, runs, |out, Run { positions, len }| {
        let numbers = [positions.start, positions.end].into_iter().chain(has_holes.then_some(*len as u64));
        numbers.for_each(|number| out.put_u64_le(number));
    });
    put_each(&mut out, garbage, put_garbage);
    if has_holes {
        [unswept.start, unswept.end].into_iter().for_each(|position| out.put_u64_le(position));
    }
    out
}

/// What follows the [`Head`] of a stream.
#[derive(Debug)]
pub struct StreamRemovals {
    pub garbage: Vec<Garbage>,
    pub deleted: Option<Vec<DeletedConsumer>>,
}

/// The counts and IDs of a stream.
#[derive(Clone, Copy, Debug, Default)]
pub struct Head {
    pub len: usize,
    /// That of the first entry; 0 without entries. Rows before it are garbage.
    pub first_id: u128,
    /// The highest ID that it has had.
    pub last_id: u128,
    /// The highest ID that `XDEL` has deleted.
    pub max_deleted_id: u128,
    /// The number of entries that were ever added.
    pub added: u64,
    /// The next number for a group, or for the mark of a deleted consumer.
    pub next_number: u64,
}

/// A consumer that was deleted with many pending entries, whose rows are removed in steps.
///
/// A new consumer can take its name meanwhile. Each pending entry has a row in an index by consumer, and the new
/// consumer's rows have `mark` as their value. Entries with this name but without the mark are not pending.
#[derive(Clone, Debug)]
pub struct DeletedConsumer {
    /// The number of its group.
    pub group: u64,
    pub name: Bytes,
    pub mark: Bytes,
    /// The row of that index at which the removal continues.
    pub next: Bytes,
}

impl Head {
    /// Also returns the rest of the value.
    pub fn decode(value: &[u8]) -> Option<(Self, &[u8])> {
        let mut rest = value.get(DUE_END..)?;
        let mut id = || rest.try_get_u128().ok();
        let (first_id, last_id, max_deleted_id) = (id()?, id()?, id()?);
        let (added, next_number) = (take_u64(&mut rest)?, take_u64(&mut rest)?);
        Some((Self { len: len(value)?, first_id, last_id, max_deleted_id, added, next_number }, rest))
    }

    pub fn encode(&self, due_ms: Option<u64>, garbage: &[Garbage], deleted: &[DeletedConsumer]) -> Vec<u8> {
        let mut out = start(Type::Stream, Layout::extended(!deleted.is_empty()), self.len, due_ms);
        [self.first_id, self.last_id, self.max_deleted_id].into_iter().for_each(|id| out.put_u128(id));
        [self.added, self.next_number].into_iter().for_each(|number| out.put_u64_le(number));
        put_each(&mut out, garbage, put_garbage);
        if !deleted.is_empty() {
            put_each(&mut out, deleted, |out, DeletedConsumer { group, name, mark, next }| {
                out.put_u64_le(*group);
                [name, mark, next].into_iter().for_each(|bytes| put_bytes(out, bytes));
            });
        }
        out
    }
}

impl StreamRemovals {
    pub fn decode(value: &Bytes) -> Option<Self> {
        let (_, rest) = Head::decode(value)?;
        let rest = &mut value.slice_ref(rest);
        let garbage = take_each(rest, take_garbage)?;
        let consumer = |rest: &mut Bytes| {
            let (group, name) = (take_u64(rest)?, take_bytes(rest)?);
            Some(DeletedConsumer { group, name, mark: take_bytes(rest)?, next: take_bytes(rest)? })
        };
        let deleted = if is_unlimited(value) { take_each(rest, consumer) } else { Some(Vec::new()) };
        Some(Self { garbage, deleted })
    }
}
