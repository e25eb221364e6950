//! The row keys of the versioned map.

use bytes::{BufMut, Bytes, BytesMut};

use crate::format::DecodeError;
use crate::format::table::{
    CHANGES, CURRENT, DELETED, DELETIONS, HISTORY, LEASED_KEYS, LEASES, NAMES, SWEEPS, big_endian, check_end,
    decode_id, key,
};
use crate::model::key_range::KeyRange;
use crate::model::versioned::version::Position;

pub(crate) fn current(client_key: &[u8]) -> Bytes {
    key(CURRENT, &[client_key])
}

pub(crate) fn name(client_key: &[u8]) -> Bytes {
    key(NAMES, &[client_key])
}

/// The client's key, from `current` or `name`.
pub fn client_key(row_key: &Bytes) -> Bytes {
    row_key.slice(1..)
}

/// The client's key, if this is the row of a current version.
pub(crate) fn current_key(row_key: &[u8]) -> Option<&[u8]> {
    row_key.strip_prefix(&[CURRENT])
}

/// The client's key, if this is the row of a deleted version.
pub fn deleted_key(row_key: &[u8]) -> Option<Bytes> {
    row_key.starts_with(&[DELETED]).then(|| decode_deleted(row_key).ok()).flatten().map(|(key, _)| key)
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

pub(crate) fn old_change(position: Position) -> Bytes {
    position_in(CHANGES, position)
}

pub(crate) fn old_deletion(position: Position) -> Bytes {
    position_in(DELETIONS, position)
}

pub(crate) fn history(position: Position) -> Bytes {
    position_in(HISTORY, position)
}

pub(crate) fn sweep(position: Position) -> Bytes {
    position_in(SWEEPS, position)
}

fn position_in(table: u8, Position { revision, step }: Position) -> Bytes {
    key(table, &[&revision.max(0).to_be_bytes(), &step.to_be_bytes()])
}

/// The position, from a key that has nothing else.
pub(crate) fn decode_position(row_key: &Bytes) -> Result<Position, DecodeError> {
    let (revision, next) = big_endian(row_key, 1)?;
    let (step, next) = big_endian(row_key, next)?;
    check_end(row_key, next)?;
    Ok(Position { revision: revision.cast_signed(), step })
}

/// In the table of deleted versions, a position follows the client's key. So that keys still sort as they should, they
/// are written in groups of this size. The last group is padded with zeros. Each is followed by its size without
/// padding, or by [`MORE_GROUPS`].
const GROUP_BYTES: usize = 8;
const MORE_GROUPS: u8 = 9;
const POSITION_BYTES: usize = 16;

/// The length of [`deleted`] for a client's key of this length.
pub(crate) const fn deleted_bytes(key_bytes: usize) -> usize {
    1 + key_bytes.div_ceil(GROUP_BYTES) * (GROUP_BYTES + 1) + POSITION_BYTES
}

fn deleted_prefix(client_key: &[u8]) -> BytesMut {
    let mut out = BytesMut::with_capacity(deleted_bytes(client_key.len()));
    out.put_u8(DELETED);
    let mut groups = client_key.chunks(GROUP_BYTES).peekable();
    while let Some(group) = groups.next() {
        out.put_slice(group);
        out.put_bytes(0, GROUP_BYTES - group.len());
        out.put_u8(if groups.peek().is_some() { MORE_GROUPS } else { group.len().to_le_bytes()[0] });
    }
    out
}

/// The row of the version that was deleted at a position. The key must not be empty.
pub(crate) fn deleted(client_key: &[u8], Position { revision, step }: Position) -> Bytes {
    let mut out = deleted_prefix(client_key);
    out.put_i64(revision.max(0));
    out.put_u64(step);
    out.freeze()
}

/// The rows of all deleted versions of these keys.
pub(crate) fn deleted_range(KeyRange { start, end }: &KeyRange) -> (Bytes, Bytes) {
    let end = if end.is_empty() { key(DELETED + 1, &[]) } else { deleted_prefix(end).freeze() };
    (deleted_prefix(start).freeze(), end)
}

/// The position, from [`deleted`].
pub(crate) fn deleted_position(row_key: &[u8]) -> Option<Position> {
    let (revision, step) = row_key.last_chunk::<POSITION_BYTES>()?.split_first_chunk()?;
    Some(Position { revision: i64::from_be_bytes(*revision), step: u64::from_be_bytes(*step.first_chunk()?) })
}

/// The client's key and the position, from [`deleted`].
pub(crate) fn decode_deleted(row_key: &[u8]) -> Result<(Bytes, Position), DecodeError> {
    let decode = || {
        let groups = row_key.get(1..row_key.len().checked_sub(POSITION_BYTES)?)?;
        let (([earlier @ .., [last @ .., last_bytes]], []), at) =
            (groups.as_chunks::<{ GROUP_BYTES + 1 }>(), deleted_position(row_key)?)
        else {
            return None;
        };
        let (last, padding) = last.split_at_checked(usize::from(*last_bytes))?;
        let mut client_key = Vec::with_capacity(groups.len());
        earlier.iter().for_each(|group| client_key.extend_from_slice(&group[..GROUP_BYTES]));
        client_key.extend_from_slice(last);
        let is_canonical = earlier.iter().all(|group| group[GROUP_BYTES] == MORE_GROUPS)
            && !last.is_empty()
            && padding.iter().all(|byte| *byte == 0);
        is_canonical.then(|| (client_key.into(), at))
    };
    decode().ok_or(DecodeError::Malformed { what: "key of a deleted version" })
}

pub(crate) fn lease(id: i64) -> Bytes {
    key(LEASES, &[&id.to_be_bytes()])
}

pub(crate) fn decode_lease(row_key: &Bytes) -> Result<i64, DecodeError> {
    decode_id(row_key).map(u64::cast_signed)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deleted_versions_sort_by_key_and_then_by_position() {
        let keys: [&[u8]; 8] = [
            b"\0",
            b"a",
            b"a\0",
            b"a\0\0\0\0\0\0\0",
            b"a\0\0\0\0\0\0\0\0",
            b"abcdefgh",
            b"abcdefghi",
            b"\xff",
        ];
        let positions = [Position::start_of(2), Position { revision: i64::MAX, step: u64::MAX }];
        let rows: Vec<_> =
            keys.iter().flat_map(|key| positions.map(|at| (deleted(key, at), *key, at))).collect();
        assert!(rows.is_sorted_by(|a, b| a.0 < b.0));
        for (row_key, key, at) in rows {
            assert_eq!(decode_deleted(&row_key), Ok((Bytes::from_static(key), at)));
            assert_eq!(row_key.len(), deleted_bytes(key.len()));
            for (start, end) in
                keys.into_iter().chain([&b""[..]]).flat_map(|start| keys.map(|end| (start, end)))
            {
                let range = KeyRange { start: start.into(), end: end.into() };
                let (from, to) = deleted_range(&range);
                assert_eq!((from..to).contains(&row_key), range.contains(key), "{range:?} {key:?}");
            }
        }
    }
}
