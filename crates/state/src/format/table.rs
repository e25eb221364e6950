//! The keys of rows: one byte for the table, then the sort key, with big-endian numbers.
//!
//! The rows of the default map and their deadlines have tables of their own, whose keys contain no map ID.
//! All other maps share two tables, in which the ID of the map comes before the client's key. A key can have
//! *elements*, such as the fields of a Redis hash. They are stored in these tables too, as a map without a name.

use bytes::{BufMut, Bytes, BytesMut};
use raftmap_raft::NodeId;

use super::DecodeError;
use crate::model::command::StageId;
use crate::model::map_name::{MapId, MapName};
use crate::model::request::SessionId;

const APPLIED: u8 = 1;
pub(super) const MAP: u8 = 2;
const DEADLINES: u8 = 3;
const SESSIONS: u8 = 4;
const ANSWERS: u8 = 5;
const LARGE_ANSWERS: u8 = 6;
const MEMBERS: u8 = 7;
const MEMBERSHIP: u8 = 8;
const REMOVED: u8 = 9;
const MEMBER_ADDRESSES: u8 = 10;
const RECORDS: u8 = 11;
const SCANNED: u8 = 12;
/// No row has this prefix. Digests use it to distinguish published messages from rows.
const MESSAGES: u8 = 13;
const MAPS: u8 = 14;
pub(super) const ROWS_OF_MAPS: u8 = 15;
const DEADLINES_OF_MAPS: u8 = 16;
const DROPPED_MAPS: u8 = 17;
/// Like [`MESSAGES`], with the name of the map and a zero byte before the key.
const MESSAGES_OF_MAPS: u8 = 18;
const ELEMENT_ID_COUNT: u8 = 19;

// The tables of the versioned map; see [`crate::versioned`].
const COUNTERS: u8 = 20;
pub(super) const CURRENT: u8 = 21;
pub(super) const NAMES: u8 = 22;
pub(super) const LEASES: u8 = 23;
pub(super) const LEASED_KEYS: u8 = 24;
pub(super) const DELETIONS: u8 = 25;
pub(super) const CHANGES: u8 = 26;
pub(super) const DELETED: u8 = 27;
pub(super) const SWEEPS: u8 = 28;
pub(super) const HISTORY: u8 = 29;

const STAGES: u8 = 30;
const TERMS: u8 = 31;
const EXPIRY_HOLDS: u8 = 32;

/// The table that a row belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Table {
    Applied,
    Map,
    Deadlines,
    Sessions,
    Answers,
    LargeAnswers,
    Members,
    Membership,
    Removed,
    MemberAddresses,
    Records,
    Scanned,
    Maps,
    RowsOfMaps,
    DeadlinesOfMaps,
    DroppedMaps,
    ElementIdCount,
    Stages,
    Terms,
    ExpiryHolds,
    Versioned(VersionedTable),
}

/// A table of the versioned map.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum VersionedTable {
    Counters,
    Current,
    Names,
    Leases,
    LeasedKeys,
    Deletions,
    Changes,
    Deleted,
    Sweeps,
    History,
}

/// The table of a row, from its key. Tables with a single row allow only one key.
pub(crate) fn of(row_key: &Bytes) -> Result<Table, DecodeError> {
    let table = match row_key.first() {
        None => return Err(DecodeError::Truncated { what: "row key" }),
        Some(&APPLIED) => Table::Applied,
        Some(&MAP) => Table::Map,
        Some(&DEADLINES) => Table::Deadlines,
        Some(&SESSIONS) => Table::Sessions,
        Some(&ANSWERS) => Table::Answers,
        Some(&LARGE_ANSWERS) => Table::LargeAnswers,
        Some(&MEMBERS) => Table::Members,
        Some(&MEMBERSHIP) => Table::Membership,
        Some(&REMOVED) => Table::Removed,
        Some(&MEMBER_ADDRESSES) => Table::MemberAddresses,
        Some(&RECORDS) => Table::Records,
        Some(&SCANNED) => Table::Scanned,
        Some(&MAPS) => Table::Maps,
        Some(&ROWS_OF_MAPS) => Table::RowsOfMaps,
        Some(&DEADLINES_OF_MAPS) => Table::DeadlinesOfMaps,
        Some(&DROPPED_MAPS) => Table::DroppedMaps,
        Some(&ELEMENT_ID_COUNT) => Table::ElementIdCount,
        Some(&COUNTERS) => Table::Versioned(VersionedTable::Counters),
        Some(&CURRENT) => Table::Versioned(VersionedTable::Current),
        Some(&NAMES) => Table::Versioned(VersionedTable::Names),
        Some(&LEASES) => Table::Versioned(VersionedTable::Leases),
        Some(&LEASED_KEYS) => Table::Versioned(VersionedTable::LeasedKeys),
        Some(&DELETIONS) => Table::Versioned(VersionedTable::Deletions),
        Some(&CHANGES) => Table::Versioned(VersionedTable::Changes),
        Some(&DELETED) => Table::Versioned(VersionedTable::Deleted),
        Some(&SWEEPS) => Table::Versioned(VersionedTable::Sweeps),
        Some(&HISTORY) => Table::Versioned(VersionedTable::History),
        Some(&STAGES) => Table::Stages,
        Some(&TERMS) => Table::Terms,
        Some(&EXPIRY_HOLDS) => Table::ExpiryHolds,
        Some(&value) => return Err(DecodeError::Unknown { what: "table", value }),
    };
    if [APPLIED, MEMBERSHIP, SCANNED, ELEMENT_ID_COUNT, COUNTERS, TERMS, EXPIRY_HOLDS].contains(&row_key[0]) {
        check_end(row_key, 1)?;
    }
    Ok(table)
}

/// The key range of a table: its prefix, and the next one.
pub(crate) type Span = ([u8; 1], [u8; 1]);

pub(crate) const DEADLINES_SPAN: Span = ([DEADLINES], [DEADLINES + 1]);
pub(crate) const DEADLINES_OF_MAPS_SPAN: Span = ([DEADLINES_OF_MAPS], [DEADLINES_OF_MAPS + 1]);
pub(crate) const MAPS_SPAN: Span = ([MAPS], [MAPS + 1]);
pub(crate) const DROPPED_MAPS_SPAN: Span = ([DROPPED_MAPS], [DROPPED_MAPS + 1]);
pub(crate) const SESSIONS_SPAN: Span = ([SESSIONS], [SESSIONS + 1]);
pub(crate) const ANSWERS_SPAN: Span = ([ANSWERS], [ANSWERS + 1]);
pub(crate) const LARGE_ANSWERS_SPAN: Span = ([LARGE_ANSWERS], [LARGE_ANSWERS + 1]);
pub(crate) const MEMBERS_SPAN: Span = ([MEMBERS], [MEMBERS + 1]);
pub(crate) const REMOVED_SPAN: Span = ([REMOVED], [REMOVED + 1]);
pub(crate) const MEMBER_ADDRESSES_SPAN: Span = ([MEMBER_ADDRESSES], [MEMBER_ADDRESSES + 1]);
pub(crate) const RECORDS_SPAN: Span = ([RECORDS], [RECORDS + 1]);
pub(crate) const LEASES_SPAN: Span = ([LEASES], [LEASES + 1]);
pub(crate) const DELETIONS_SPAN: Span = ([DELETIONS], [DELETIONS + 1]);
pub(crate) const CHANGES_SPAN: Span = ([CHANGES], [CHANGES + 1]);
pub(crate) const SWEEPS_SPAN: Span = ([SWEEPS], [SWEEPS + 1]);
pub(crate) const HISTORY_SPAN: Span = ([HISTORY], [HISTORY + 1]);
pub(crate) const STAGES_SPAN: Span = ([STAGES], [STAGES + 1]);
pub(crate) const ALL_SPAN: Span = ([0], [u8::MAX]);

/// The only row of [`super::Applied`].
pub const APPLIED_KEY: [u8; 1] = [APPLIED];

/// The only row of [`super::encode_membership`].
pub(crate) const MEMBERSHIP_KEY: [u8; 1] = [MEMBERSHIP];

/// The only row of [`super::encode_scanned`].
pub(crate) const SCANNED_KEY: [u8; 1] = [SCANNED];

/// The only row of [`super::encode_terms`].
pub(crate) const TERMS_KEY: [u8; 1] = [TERMS];

/// The only row of [`super::encode_expiry_holds`].
pub(crate) const EXPIRY_HOLDS_KEY: [u8; 1] = [EXPIRY_HOLDS];

/// The only row of [`super::encode_element_id_count`].
pub(crate) const ELEMENT_ID_COUNT_KEY: [u8; 1] = [ELEMENT_ID_COUNT];

/// The only row of the counters of the versioned map.
pub(crate) const COUNTERS_KEY: [u8; 1] = [COUNTERS];

fn put_key(out: &mut impl BufMut, table: u8, parts: &[&[u8]]) {
    out.put_u8(table);
    for part in parts {
        out.put_slice(part);
    }
}

pub(super) fn key(table: u8, parts: &[&[u8]]) -> Bytes {
    let mut out = BytesMut::with_capacity(1 + parts.iter().map(|part| part.len()).sum::<usize>());
    put_key(&mut out, table, parts);
    out.freeze()
}

/// The row key of a client's key. A range of a map's keys is `map_key(map, start)..map_key(map, end)`.
pub fn map_key(map: MapId, client_key: &[u8]) -> Bytes {
    let mut out = BytesMut::with_capacity(map_key_bytes(map, client_key));
    put_map_key(&mut out, map, client_key);
    out.freeze()
}

/// The length of [`map_key`].
pub(crate) fn map_key_bytes(map: MapId, client_key: &[u8]) -> usize {
    1 + if map == MapId::ORIGINAL { 0 } else { size_of::<u64>() } + client_key.len()
}

/// Writes [`map_key`].
pub(crate) fn put_map_key(out: &mut BytesMut, map: MapId, client_key: &[u8]) {
    match map {
        MapId::ORIGINAL => put_key(out, MAP, &[client_key]),
        MapId(id) => put_key(out, ROWS_OF_MAPS, &[&id.to_be_bytes(), client_key]),
    }
}

/// The end of a map's key range.
pub fn map_end(map: MapId) -> Bytes {
    match map {
        MapId::ORIGINAL => Bytes::from_static(&[MAP + 1]),
        MapId(u64::MAX) => Bytes::from_static(&[ROWS_OF_MAPS + 1]),
        MapId(id) => map_key(MapId(id + 1), &[]),
    }
}

/// Whether the row belongs to a map.
pub(crate) fn is_of_map(row_key: &[u8]) -> bool {
    matches!(row_key.first(), Some(&(MAP | ROWS_OF_MAPS)))
}

/// Whether the row belongs to a map or to the versioned map. Most changed rows do, and few entries read their ranges.
pub(crate) fn is_of_any_map(row_key: &[u8]) -> bool {
    is_of_map(row_key) || row_key.first() >= Some(&COUNTERS)
}

/// Whether the row is in an index of deadlines.
pub(crate) fn is_of_deadlines(row_key: &[u8]) -> bool {
    matches!(row_key.first(), Some(&(DEADLINES | DEADLINES_OF_MAPS)))
}

/// The map and the client's key, from [`map_key`]. `None`: the row belongs to no map.
pub fn decode_map_key(row_key: &[u8]) -> Option<(MapId, &[u8])> {
    match row_key.split_first()? {
        (&MAP, key) => Some((MapId::ORIGINAL, key)),
        (&ROWS_OF_MAPS, rest) => {
            let (id, key) = rest.split_first_chunk()?;
            Some((MapId(u64::from_be_bytes(*id)), key)).filter(|(map, _)| *map != MapId::ORIGINAL)
        }
        _ => None,
    }
}

/// Writes the key that stands for a message to the watchers of a client's key. No row has it.
pub(crate) fn put_message_key(out: &mut Vec<u8>, map: &MapName, client_key: &[u8]) {
    if map.is_default() {
        put_key(out, MESSAGES, &[client_key]);
    } else {
        put_key(out, MESSAGES_OF_MAPS, &[map.as_bytes(), &[0], client_key]);
    }
}

/// The row with the ID of a map.
pub(crate) fn name_key(name: &MapName) -> Bytes {
    key(MAPS, &[name.as_bytes()])
}

/// The name of a map, from [`name_key`].
pub(crate) fn decode_name(row_key: &Bytes) -> Result<MapName, DecodeError> {
    let name = std::str::from_utf8(&row_key[1..]).ok().and_then(|name| MapName::new(name).ok());
    name.filter(|name| !name.is_default()).ok_or(DecodeError::Malformed { what: "name of a map" })
}

/// The row of a map that was dropped, and whose rows are being removed; it has no value.
pub(crate) fn dropped_key(map: MapId) -> Bytes {
    key(DROPPED_MAPS, &[&map.0.to_be_bytes()])
}

/// The map, from [`dropped_key`].
pub(crate) fn decode_dropped(row_key: &Bytes) -> Result<MapId, DecodeError> {
    decode_id(row_key).map(MapId)
}

/// The row for the deadline of a client's key; it has no value.
pub(crate) fn deadline_key(map: MapId, deadline_ms: u64, client_key: &[u8]) -> Bytes {
    let deadline = deadline_ms.to_be_bytes();
    match map {
        MapId::ORIGINAL => key(DEADLINES, &[&deadline, client_key]),
        MapId(id) => key(DEADLINES_OF_MAPS, &[&deadline, &id.to_be_bytes(), client_key]),
    }
}

/// The least key after all rows of [`deadline_key`] with this map and deadline.
pub(crate) fn deadline_end(map: MapId, deadline_ms: u64) -> Bytes {
    match map {
        MapId::ORIGINAL => deadline_key(map, deadline_ms + 1, &[]),
        MapId(id) => deadline_key(MapId(id + 1), deadline_ms, &[]),
    }
}

/// The deadline in milliseconds, the map and the client's key, from [`deadline_key`].
pub(crate) fn decode_deadline(row_key: &Bytes) -> Result<(u64, MapId, Bytes), DecodeError> {
    let (deadline_ms, next) = big_endian(row_key, 1)?;
    if row_key.first() == Some(&DEADLINES) {
        return Ok((deadline_ms, MapId::ORIGINAL, row_key.slice(next..)));
    }
    match big_endian(row_key, next)? {
        (0, _) => Err(DecodeError::Malformed { what: "deadline row" }),
        (id, next) => Ok((deadline_ms, MapId(id), row_key.slice(next..))),
    }
}

pub(crate) fn session_key(id: SessionId) -> Bytes {
    key(SESSIONS, &[&id.0.to_be_bytes()])
}

/// Writes [`session_key`].
pub(crate) fn put_session_key(out: &mut impl BufMut, id: SessionId) {
    put_key(out, SESSIONS, &[&id.0.to_be_bytes()]);
}

pub(crate) fn decode_session_key(row_key: &Bytes) -> Result<SessionId, DecodeError> {
    decode_id(row_key).map(SessionId)
}

/// The row with the small results of the sequences from `first` on.
pub(crate) fn answers_key(id: SessionId, first: u64) -> Bytes {
    key(ANSWERS, &[&id.0.to_be_bytes(), &first.to_be_bytes()])
}

/// Writes [`answers_key`].
pub(crate) fn put_answers_key(out: &mut impl BufMut, id: SessionId, first: u64) {
    put_key(out, ANSWERS, &[&id.0.to_be_bytes(), &first.to_be_bytes()]);
}

pub(crate) fn large_answer_key(id: SessionId, sequence: u64) -> Bytes {
    key(LARGE_ANSWERS, &[&id.0.to_be_bytes(), &sequence.to_be_bytes()])
}

/// The session and the sequence, from [`answers_key`] or [`large_answer_key`].
pub(crate) fn decode_answers_key(row_key: &Bytes) -> Result<(SessionId, u64), DecodeError> {
    let (id, next) = big_endian(row_key, 1)?;
    let (sequence, next) = big_endian(row_key, next)?;
    check_end(row_key, next)?;
    Ok((SessionId(id), sequence))
}

pub(crate) fn stage_key(id: StageId) -> Bytes {
    key(STAGES, &[&id.0.to_be_bytes()])
}

pub(crate) fn decode_stage_key(row_key: &Bytes) -> Result<StageId, DecodeError> {
    let id = row_key[1..].try_into().map_err(|_| DecodeError::Malformed { what: "row key" })?;
    Ok(StageId(u128::from_be_bytes(id)))
}

pub(crate) fn member_key(id: NodeId) -> Bytes {
    key(MEMBERS, &[&id.0.to_be_bytes()])
}

/// The row of a removed member; it has no value.
pub(crate) fn removed_key(id: NodeId) -> Bytes {
    key(REMOVED, &[&id.0.to_be_bytes()])
}

pub(crate) fn member_address_key(id: NodeId) -> Bytes {
    key(MEMBER_ADDRESSES, &[&id.0.to_be_bytes()])
}

pub(crate) fn record_key(record: &[u8]) -> Bytes {
    key(RECORDS, &[record])
}

/// The node ID, from [`member_key`], [`removed_key`] or [`member_address_key`].
pub(crate) fn decode_node_key(row_key: &Bytes) -> Result<NodeId, DecodeError> {
    decode_id(row_key).map(NodeId)
}

/// The number in a key that has nothing else.
pub(super) fn decode_id(row_key: &Bytes) -> Result<u64, DecodeError> {
    let (id, next) = big_endian(row_key, 1)?;
    check_end(row_key, next).map(|()| id)
}

/// Checks that the key ends here: a longer one would be a second row for the same thing.
pub(super) fn check_end(row_key: &Bytes, at: usize) -> Result<(), DecodeError> {
    match row_key.len() - at {
        0 => Ok(()),
        bytes => Err(DecodeError::Trailing { what: "row key", bytes }),
    }
}

/// Reads the number at offset `at`. Returns it with the offset after it.
pub(super) fn big_endian(row_key: &Bytes, at: usize) -> Result<(u64, usize), DecodeError> {
    match row_key.get(at..).and_then(|rest| rest.first_chunk()) {
        Some(bytes) => Ok((u64::from_be_bytes(*bytes), at + 8)),
        None => Err(DecodeError::Truncated { what: "row key" }),
    }
}
