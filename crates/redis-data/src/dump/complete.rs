//! Checks that a copy of a collection has the rows that its header counts (`docs/format.md`, "Redis collections").
//!
//! Copies have their rows in the order of the names, so one that was cut off lacks the last ones. Items come first, so
//! counting them is not enough: each type also checks the rows that follow.

use bytes::Bytes;
use raftmap_state::internal::needs_elements;
use raftmap_state::redis::header::{self, Garbage, ListHeader, StreamRemovals};
use raftmap_state::redis::row;

use crate::codec::take_count;
use crate::collection::{Kind, Type};

/// Whether `elements`, the names and values of rows, include all that the header in `value` requires.
pub fn is_complete(value: &Bytes, elements: impl Iterator<Item = (Bytes, Bytes)>) -> bool {
    !needs_elements(value) || has_all_rows(value, elements) == Some(true)
}

/// `None` if the header or a row is malformed.
fn has_all_rows(value: &Bytes, rows: impl Iterator<Item = (Bytes, Bytes)>) -> Option<bool> {
    let (kind, len) = (Type::of(value), header::len(value)?);
    let mut garbage = match kind {
        Type::List => ListHeader::decode(value)?.garbage,
        Type::Stream => StreamRemovals::decode(value)?.garbage,
        _ => Vec::new(),
    };
    garbage.sort_unstable();
    let mut found = Found::default();
    for (name, value) in rows.filter(|(name, _)| !is_garbage(&garbage, name)) {
        found.count(kind, *name.first()?, value)?;
    }
    let has_other_rows = match kind {
        Type::String => false,
        Type::Collection(Kind::Set) => true,
        Type::Collection(Kind::Hash) => {
            found.expiries_by_field.min(found.expiries_by_time) >= header::expiring_fields(value).unwrap_or(0)
        }
        Type::Collection(Kind::SortedSet) => {
            found.ordered.min(found.ranked) >= found.items && found.long_members >= found.long_members_needed
        }
        Type::List => found.holes >= positions_of_list(value)?.checked_sub(len as u64)?,
        Type::Stream => found.rows_of_groups >= found.rows_of_groups_needed,
    };
    Some(found.items >= len && has_other_rows)
}

/// Whether a row is in one of the ranges that wait for their removal. The header does not count such rows.
fn is_garbage(sorted: &[Garbage], name: &Bytes) -> bool {
    let started = sorted.partition_point(|(start, _)| start <= name);
    sorted[..started].last().is_some_and(|(_, end)| name < end)
}

/// The number of positions. Each has an item, or is a *hole* that a removed item has left.
fn positions_of_list(value: &Bytes) -> Option<u64> {
    let mut runs = ListHeader::decode(value)?.runs.into_iter().map(|run| run.positions);
    runs.try_fold(0_u64, |sum, run| sum.checked_add(run.end.checked_sub(run.start)?))
}

/// What the rows of a copy hold, and how many other rows they refer to.
#[derive(Default)]
struct Found {
    items: usize,
    expiries_by_field: usize,
    expiries_by_time: usize,
    ordered: usize,
    ranked: usize,
    long_members: usize,
    long_members_needed: usize,
    holes: u64,
    rows_of_groups: usize,
    rows_of_groups_needed: usize,
}

impl Found {
    fn count(&mut self, kind: Type, first_byte: u8, mut value: Bytes) -> Option<()> {
        const SORTED_SET: Type = Type::Collection(Kind::SortedSet);
        match (kind, first_byte) {
            (_, row::ITEMS) => self.items += 1,
            (Type::Collection(Kind::Hash), row::BY_FIELD) => self.expiries_by_field += 1,
            (Type::Collection(Kind::Hash), row::BY_TIME) => self.expiries_by_time += 1,
            (SORTED_SET, row::ORDER) => {
                self.ordered += 1;
                self.long_members_needed += usize::from(!value.is_empty());
            }
            (SORTED_SET, row::TOP_RANKS) => self.ranked = self.ranked.checked_add(take_count(&mut value)?)?,
            (SORTED_SET, row::LONG_MEMBERS) => self.long_members += 1,
            (Type::List, row::HOLES) => {
                self.holes += value.iter().map(|byte| u64::from(byte.count_ones())).sum::<u64>()
            }
            (Type::Stream, row::GROUPS) => {
                let [_number, _read, pending, consumers] = [(); 4].map(|()| take_count(&mut value));
                // A pending entry has two rows: by its ID, and by its consumer.
                let needed = pending?.checked_mul(2)?.checked_add(consumers?)?;
                self.rows_of_groups_needed = self.rows_of_groups_needed.checked_add(needed)?;
            }
            (Type::Stream, row::OF_GROUPS) => self.rows_of_groups += 1,
            _ => {}
        }
        Some(())
    }
}
