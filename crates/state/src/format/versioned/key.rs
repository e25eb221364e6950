//! The row keys of the versioned map.

use bytes::Bytes;

use crate::format::DecodeError;
use crate::format::table::{
    CHANGES, CURRENT, DELETIONS, LEASED_KEYS, LEASES, NAMES, big_endian, check_end, key,
};
use crate::key_range::KeyRange;
use crate::versioned::Position;

pub(crate) fn current(client_key: &[u8]) -> Bytes {
    key(CURRENT, &[client_key])
}

pub(crate) fn name(client_key: &[u8]) -> Bytes {
    key(NAMES, &[client_key])
}

/// The client's key, from [`current`] or [`name`].
pub(crate) fn client_key(row_key: &Bytes) -> Bytes {
    row_key.slice(1..)
}

pub(crate) fn current_range(range: &KeyRange) -> (Bytes, Bytes) {
    range_in(CURRENT, range)
}

pub(crate) fn name_range(range: &KeyRange) -> (Bytes, Bytes) {
    range_in(NAMES, range)
}

fn range_in(table: u8, KeyRange { start, end }: &KeyRange) -> (Bytes, Bytes) {
    (key(table, &[start]), if end.is_empty() { key(table + 1, &[]) } else { key(table, &[end]) })
}

pub(crate) fn change(position: Position) -> Bytes {
    position_in(CHANGES, position)
}

pub(crate) fn deletion(position: Position) -> Bytes {
    position_in(DELETIONS, position)
}

fn position_in(table: u8, Position { revision, step }: Position) -> Bytes {
    key(table, &[&revision.max(0).to_be_bytes(), &step.to_be_bytes()])
}

/// The position, from [`change`] or [`deletion`].
pub(crate) fn decode_position(row_key: &Bytes) -> Result<Position, DecodeError> {
    let (revision, next) = big_endian(row_key, 1)?;
    let (step, next) = big_endian(row_key, next)?;
    check_end(row_key, next)?;
    Ok(Position { revision: revision.cast_signed(), step })
}

pub(crate) fn lease(id: i64) -> Bytes {
    key(LEASES, &[&id.to_be_bytes()])
}

pub(crate) fn decode_lease(row_key: &Bytes) -> Result<i64, DecodeError> {
    let (id, next) = big_endian(row_key, 1)?;
    check_end(row_key, next)?;
    Ok(id.cast_signed())
}

/// The row that attaches a key to a lease; it has no value.
pub(crate) fn leased(lease: i64, client_key: &[u8]) -> Bytes {
    key(LEASED_KEYS, &[&lease.to_be_bytes(), client_key])
}

/// The rows of all keys of a lease.
pub(crate) fn leased_range(lease: i64) -> (Bytes, Bytes) {
    let next = lease.cast_unsigned().checked_add(1);
    let end = next.map_or_else(|| key(LEASED_KEYS + 1, &[]), |next| leased(next.cast_signed(), &[]));
    (leased(lease, &[]), end)
}

/// The lease and the client's key, from [`leased`].
pub(crate) fn decode_leased(row_key: &Bytes) -> Result<(i64, Bytes), DecodeError> {
    let (lease, next) = big_endian(row_key, 1)?;
    Ok((lease.cast_signed(), row_key.slice(next..)))
}
