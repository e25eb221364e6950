//! Checks that a copy of a collection has the elements that its header counts (`docs/format.md`, "Redis collections").
//!
//! Copies have their elements in the order of the names, so one that was cut off lacks the last ones.

use bytes::{Buf, Bytes};
use raftmap_state::internal::needs_elements;

use crate::codec::{take_bytes, take_each, take_u64};
use crate::collection::{HEADER_BYTES, Kind, Type, needs_large_writes};

/// In a sorted set, the first byte of the highest level of ranks, which counts all members, and of long members.
const TOP_RANKS: u8 = 4;
const LONG_MEMBERS: usize = 5;
/// The three IDs and two counts in the header of a stream.
const STREAM_HEAD_BYTES: usize = 64;

/// Whether these names and values are all elements of a key with this value.
#[doc(hidden)]
pub fn is_complete(value: &Bytes, elements: impl Iterator<Item = (Bytes, Bytes)>) -> bool {
    !needs_elements(value) || Header::decode(value).and_then(|header| header.matches(elements)) == Some(true)
}

/// What a header says about the rows.
struct Header {
    kind: Type,
    len: u64,
    expiring_fields: u64,
    holes: u64,
    /// The sorted ranges of rows that wait for their removal.
    garbage: Vec<(Bytes, Bytes)>,
}

impl Header {
    fn decode(value: &Bytes) -> Option<Self> {
        let (kind, rest) = (Type::of(value), &mut value.slice(HEADER_BYTES..));
        let (len, _due_ms) = (take_u64(rest)?, take_u64(rest));
        let mut header = Self { kind, len, expiring_fields: 0, holes: 0, garbage: Vec::new() };
        match kind {
            Type::String => return None,
            Type::Collection(Kind::Hash) => {
                return Some(Self { expiring_fields: take_u64(rest).unwrap_or(0), ..header });
            }
            Type::Collection(_) => return Some(header),
            Type::Stream => rest.try_copy_to_slice(&mut [0; STREAM_HEAD_BYTES]).ok()?,
            Type::List => {
                let spans = take_each(rest, |run| {
                    let (first, end) = (take_u64(run)?, take_u64(run)?);
                    let _items = needs_large_writes(value).then(|| take_u64(run));
                    end.checked_sub(first)
                })?;
                header.holes = spans.into_iter().try_fold(0, u64::checked_add)?.checked_sub(len)?;
            }
        }
        header.garbage = take_each(rest, |rest| take_bytes(rest).zip(take_bytes(rest)))?;
        header.garbage.sort_unstable();
        Some(header)
    }

    fn is_garbage(&self, name: &Bytes) -> bool {
        let started = self.garbage.partition_point(|(start, _)| start <= name);
        self.garbage[..started].last().is_some_and(|(_, end)| name < end)
    }

    fn matches(&self, elements: impl Iterator<Item = (Bytes, Bytes)>) -> Option<bool> {
        // The number of rows, by the first byte of their names.
        let mut rows = [0_u64; 256];
        let [mut long_members, mut ranked, mut holes, mut rows_of_groups] = [0_u64; 4];
        for (name, mut value) in elements.filter(|(name, _)| !self.is_garbage(name)) {
            let first = *name.first()?;
            rows[usize::from(first)] += 1;
            match (self.kind, first) {
                (Type::Collection(Kind::SortedSet), 1) => long_members += u64::from(!value.is_empty()),
                (Type::Collection(Kind::SortedSet), TOP_RANKS) => {
                    ranked = ranked.checked_add(take_u64(&mut value)?)?
                }
                (Type::List, 1) => {
                    holes += value.iter().map(|byte| u64::from(byte.count_ones())).sum::<u64>()
                }
                (Type::Stream, 1) => {
                    let [_number, _read, pending, consumers] = [(); 4].map(|()| take_u64(&mut value));
                    rows_of_groups =
                        pending?.checked_mul(2)?.checked_add(consumers?)?.checked_add(rows_of_groups)?;
                }
                _ => {}
            }
        }
        let has_others = match self.kind {
            Type::Collection(Kind::Hash) => rows[1].min(rows[2]) >= self.expiring_fields,
            Type::Collection(Kind::SortedSet) => {
                rows[1].min(ranked) >= rows[0] && rows[LONG_MEMBERS] >= long_members
            }
            Type::List => holes >= self.holes,
            Type::Stream => rows[2] >= rows_of_groups,
            Type::Collection(Kind::Set) | Type::String => true,
        };
        Some(rows[0] >= self.len && has_others)
    }
}
