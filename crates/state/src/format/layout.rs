//! What the engines must know about rows to store them well: which ones are history, which ones can have their value
//! in a value file, and which ones are no longer needed.
//!
//! A row of a map that is *large* goes to a value file as a whole, and the table gets a *pointer*. From
//! [`LEVEL_OF_HEADS`] on, the start of the row follows the pointer, and overrides the start in the file. So the state
//! machine can look at a key, change its expiry and rename it without its value; see [`super::Head`].
//!
//! The versioned map [files](crate::Engine::file_value) its values itself, and keeps the addresses in its rows,
//! because a value moves from one row to another when it is replaced.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::DecodeError;
use super::table::{self, CURRENT, DELETED, HISTORY, MAP, ROWS_OF_MAPS};
use super::versioned::{Holder, key as row_key};
use crate::model::address::Address;
use crate::model::level::{LEVEL_OF_HEADS, LEVEL_OF_VALUE_FILES};
use crate::model::versioned::counters::Counters;
use crate::model::versioned::version::{FILED_BYTES_MIN, Position, Value};

/// Rows of maps go to value files from this size on. A smaller one costs merges less than its reads would lose.
const LARGE_ROW_BYTES: usize = 1024;

/// The start of a pointer. No row of a map has it, since its revision would be impossible.
const POINTER_TAG: [u8; 8] = [u8::MAX; 8];
pub const POINTER_BYTES: usize = 20;
/// How much of a row follows its pointer: the longest header, and the start of the value, which has the type of a Redis
/// key and the time of its timer.
const START_BYTES: usize = ROW_HEADER_BYTES_MAX + 32;
pub const ROW_HEADER_BYTES_MAX: usize = 24;

const HISTORY_KEY_BYTES: usize = 17;

/// Whose values a sequence of value files holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Owner {
    Maps,
    Versions,
}

impl Owner {
    pub const ALL: [Self; 2] = [Self::Maps, Self::Versions];
}

/// The two kinds of rows, which are stored apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    Rows,
    /// These rows are added in the order of their keys, and are never changed or removed by a commit.
    History,
}

pub fn is_history(key: &[u8]) -> bool {
    key.len() == HISTORY_KEY_BYTES && key[0] == HISTORY
}

/// The parts that can have rows in a range; none if it is empty.
pub fn parts_of(start: &[u8], end: &[u8]) -> impl Iterator<Item = Part> + use<> {
    let has_rows = start < end && !(is_history(start) && is_history(end));
    let has_history = start < end && *start < [HISTORY + 1][..] && *end > [HISTORY][..];
    has_rows.then_some(Part::Rows).into_iter().chain(has_history.then_some(Part::History))
}

/// The feature level in a row of [`super::Applied`].
pub fn level_in(applied: &[u8]) -> u8 {
    applied.first().copied().unwrap_or_default()
}

pub fn is_large_map_row(level: u8, key: &[u8], row: &[u8]) -> bool {
    level >= LEVEL_OF_VALUE_FILES && row.len() >= LARGE_ROW_BYTES && table::is_of_map(key)
}

/// Whether the row is that of a key, an element, or a version that a compaction has made obsolete.
pub fn may_have_filed_value(key: &[u8]) -> bool {
    table::is_of_map(key) || key.first().is_some_and(|table| [CURRENT, DELETED].contains(table))
}

pub fn put_pointer(out: &mut impl BufMut, address: Address) {
    out.put_slice(&POINTER_TAG);
    out.put_u64_le(address.start);
    out.put_u32_le(address.bytes);
}

/// What the table gets for a large row that is filed at this address.
pub fn pointer(level: u8, address: Address, row: &[u8]) -> Vec<u8> {
    let mut pointer = Vec::with_capacity(POINTER_BYTES + START_BYTES);
    put_pointer(&mut pointer, address);
    if level >= LEVEL_OF_HEADS {
        pointer.put_slice(&row[..START_BYTES]);
    }
    pointer
}

/// The address in a stored row, if it is a pointer.
pub fn pointer_of(key: &[u8], stored: &[u8]) -> Option<Address> {
    address_in(stored).filter(|_| table::is_of_map(key))
}

/// Like [`pointer_of`], if the start of the row is missing.
pub fn bare_pointer_of(key: &[u8], stored: &[u8]) -> Option<Address> {
    pointer_of(key, stored).filter(|_| stored.len() == POINTER_BYTES)
}

/// Like [`pointer_of`], for a row that is known to belong to a map.
pub fn address_in(stored: &[u8]) -> Option<Address> {
    let mut rest = stored.strip_prefix(&POINTER_TAG)?;
    Some(Address { start: rest.try_get_u64_le().ok()?, bytes: rest.try_get_u32_le().ok()? })
}

/// A stored row of a map without its pointer, if it has one.
pub fn start_of(mut stored: Bytes) -> Bytes {
    stored.advance(address_in(&stored).map_or(0, |_| POINTER_BYTES));
    stored
}

/// The row that a pointer stands for, from the one in the file.
pub fn row_of(pointer: &[u8], filed: Bytes) -> Bytes {
    let start = &pointer[POINTER_BYTES..];
    if filed.starts_with(start) {
        return filed;
    }
    let mut row = BytesMut::from(filed);
    row.iter_mut().zip(start).for_each(|(byte, newer)| *byte = *newer);
    row.freeze()
}

/// Moves the value in a row of a snapshot to a value file, if the versioned map would have put it there.
pub fn stored_row(key: &[u8], row: Bytes, file: impl FnOnce(&[u8]) -> Address) -> Bytes {
    if row.len() < FILED_BYTES_MIN {
        return row;
    }
    // Snapshots with invalid rows were rejected before.
    let Ok(Some(mut holder)) = Holder::decode(key, row.clone()) else { return row };
    if let Some(value) = holder.value_mut() {
        value.file_if_large(|value| Some(file(value)));
    }
    holder.encode()
}

/// The history that must stay. Earlier rows of history, and earlier deleted versions, are *obsolete*: nothing reads
/// them, snapshots and digests leave them out, and each engine removes them when it likes.
#[derive(Clone, Copy, Debug)]
pub struct Kept(Position);

impl Kept {
    /// From the row of the counters, if it exists.
    pub fn of(counters: Option<Bytes>) -> Result<Self, DecodeError> {
        let counters = counters.map(Counters::decode).transpose()?.unwrap_or_default();
        Ok(Self(Position::start_of(counters.kept_from)))
    }

    pub fn revision(&self) -> i64 {
        self.0.revision
    }

    /// The first key of the history.
    pub fn first_key(&self) -> Bytes {
        row_key::history(self.0)
    }

    /// Whether a row outside of the history is obsolete.
    pub fn is_obsolete(&self, key: &[u8]) -> bool {
        key.first() == Some(&DELETED) && row_key::deleted_position(key).is_some_and(|at| at < self.0)
    }
}

/// What a stored row means to the cleaner.
pub enum Use {
    /// It holds this value. No other row does, although the change that wrote it has a copy of the address.
    Value {
        owner: Owner,
        address: Address,
        is_current: bool,
    },
    Obsolete,
    Nothing,
}

/// The ranges of all rows that are of any [`Use`], if only the owners that `has_values` have any.
pub fn referring_ranges(kept: &Kept, has_values: impl Fn(Owner) -> bool) -> Vec<(Bytes, Bytes)> {
    let span = |table: u8| (table::key(table, &[]), table::key(table + 1, &[]));
    let mut ranges = vec![span(DELETED)];
    if has_values(Owner::Maps) {
        ranges.extend([span(MAP), span(ROWS_OF_MAPS)]);
    }
    if has_values(Owner::Versions) {
        ranges.extend([span(CURRENT), (kept.first_key(), span(HISTORY).1)]);
    }
    ranges
}

pub fn use_of(key: &[u8], stored: Bytes, kept: &Kept) -> Result<Use, DecodeError> {
    if let Some(address) = pointer_of(key, &stored) {
        return Ok(Use::Value { owner: Owner::Maps, address, is_current: true });
    }
    if kept.is_obsolete(key) {
        return Ok(Use::Obsolete);
    }
    let address = Holder::decode(key, stored)?.and_then(|holder| holder.value().and_then(Value::address));
    let is_current = key.first() == Some(&CURRENT);
    Ok(address.map_or(Use::Nothing, |address| Use::Value { owner: Owner::Versions, address, is_current }))
}
