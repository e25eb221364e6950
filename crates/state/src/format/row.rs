//! The rows of the engine. Keys sort in the order in which they are read; values have fixed little-endian fields.

use std::num::NonZeroU64;

use bytes::{BufMut, Bytes, BytesMut};
use raftmap_raft::{GroupId, LogIndex, LogPosition, Membership, MembershipError, NodeId, Term};

use super::command::{decode_member_address, put_member_address};
use super::{DecodeError, Decoder, put_list, put_varint, table};
use crate::model::command::{Member, MemberAddress};
use crate::model::expiry_time::ExpiryTime;
use crate::model::level::{LEVEL_FIRST, LEVEL_OF_MAPS, LEVEL_OF_RENEWALS, LEVEL_OF_TIME_OFFSETS};
use crate::model::map_name::MapId;
use crate::model::record::Record;
use crate::model::term_history::{TermHistory, TermStart};
use crate::model::time_offset::TimeOffset;

/// The progress of the state machine. It is committed atomically with the rows that it describes (scenario 47).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Applied {
    /// The cluster's feature level. It is the version of all rows, since this row is always read first.
    pub level: u8,
    pub(crate) group: GroupId,
    pub position: LogPosition,
    pub log_time_ms: u64,
    pub(crate) running_digest: u128,
    /// At lower levels this equals log time and is not stored.
    pub expiry: ExpiryTime,
    /// Not stored at lower levels.
    pub offset: TimeOffset,
    /// The ID of the default map. Not stored at lower levels.
    pub default_map: MapId,
}

impl Applied {
    /// The length of the encoding at a feature level.
    pub(crate) fn bytes(level: u8) -> usize {
        const BASE_BYTES: usize = 49;
        const OFFSET_BYTES: usize = size_of::<i64>();
        const MAP_ID_BYTES: usize = size_of::<u64>();
        match level {
            ..LEVEL_OF_RENEWALS => BASE_BYTES,
            LEVEL_OF_RENEWALS..LEVEL_OF_TIME_OFFSETS => BASE_BYTES + ExpiryTime::BYTES,
            LEVEL_OF_TIME_OFFSETS..LEVEL_OF_MAPS => BASE_BYTES + ExpiryTime::BYTES + OFFSET_BYTES,
            _ => BASE_BYTES + ExpiryTime::BYTES + OFFSET_BYTES + MAP_ID_BYTES,
        }
    }

    /// The state before the first entry.
    pub(crate) fn start(group: GroupId) -> Self {
        Self {
            level: LEVEL_FIRST,
            group,
            position: LogPosition::default(),
            log_time_ms: 0,
            running_digest: 0,
            expiry: ExpiryTime::default(),
            offset: TimeOffset::default(),
            default_map: MapId::ORIGINAL,
        }
    }

    pub(crate) fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(Self::bytes(self.level));
        out.put_u8(self.level);
        out.put_u64_le(self.group.0);
        out.put_u64_le(self.position.term.0);
        out.put_u64_le(self.position.index.0);
        out.put_u64_le(self.log_time_ms);
        out.put_u128_le(self.running_digest);
        if self.level >= LEVEL_OF_RENEWALS {
            self.expiry.put(&mut out);
        }
        if self.level >= LEVEL_OF_TIME_OFFSETS {
            out.put_i64_le(self.offset.0);
        }
        if self.level >= LEVEL_OF_MAPS {
            out.put_u64_le(self.default_map.0);
        }
        out.freeze()
    }

    pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        const WHAT: &str = "applied row";
        let mut decoder = Decoder::new(bytes);
        let mut applied = Self {
            level: decoder.level("state machine")?,
            group: GroupId(decoder.u64_le(WHAT)?),
            position: LogPosition {
                term: Term(decoder.u64_le(WHAT)?),
                index: LogIndex(decoder.u64_le(WHAT)?),
            },
            log_time_ms: decoder.u64_le(WHAT)?,
            running_digest: decoder.u128_le(WHAT)?,
            expiry: ExpiryTime::default(),
            offset: TimeOffset::default(),
            default_map: MapId::ORIGINAL,
        };
        applied.expiry = if applied.level < LEVEL_OF_RENEWALS {
            ExpiryTime::at(applied.log_time_ms)
        } else {
            ExpiryTime::decode(&mut decoder)?
        };
        if applied.level >= LEVEL_OF_TIME_OFFSETS {
            applied.offset = TimeOffset(decoder.i64_le(WHAT)?);
        }
        if applied.level >= LEVEL_OF_MAPS {
            applied.default_map = MapId(decoder.u64_le(WHAT)?);
        }
        decoder.end(WHAT)?;
        Ok(applied)
    }
}

/// The row of a client's key: revision, deadline (0: none), the ID of its elements if it has any, value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MapRow {
    pub revision: LogIndex,
    /// A log time.
    pub(crate) deadline_ms: Option<NonZeroU64>,
    pub elements: Option<MapId>,
    pub(crate) value: Bytes,
}

impl MapRow {
    /// The bit of the stored revision that marks a key with elements. No log index has it.
    const HAS_ELEMENTS: u64 = 1 << 63;

    /// An encoded row without a deadline, elements or value.
    pub(crate) const BLANK: &[u8] = &[0; 16];

    /// The length of the encoding.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<u64>() * (2 + usize::from(self.elements.is_some())) + self.value.len()
    }

    pub(crate) fn put(&self, out: &mut impl BufMut) {
        out.put_u64_le(self.revision.0 | self.elements.map_or(0, |_| Self::HAS_ELEMENTS));
        out.put_u64_le(self.deadline_ms.map_or(0, NonZeroU64::get));
        if let Some(id) = self.elements {
            out.put_u64_le(id.0);
        }
        out.put_slice(&self.value);
    }

    /// The value is a slice of `bytes`.
    pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        const WHAT: &str = "map row";
        let mut decoder = Decoder::new(bytes);
        let (revision, deadline_ms) = (decoder.u64_le(WHAT)?, NonZeroU64::new(decoder.u64_le(WHAT)?));
        let elements =
            if revision & Self::HAS_ELEMENTS == 0 { None } else { Some(MapId(decoder.u64_le(WHAT)?)) };
        if elements.is_some_and(|id| !id.is_of_elements()) {
            return Err(DecodeError::Malformed { what: WHAT });
        }
        Ok(Self {
            revision: LogIndex(revision & !Self::HAS_ELEMENTS),
            deadline_ms,
            elements,
            value: decoder.rest(),
        })
    }

    /// Whether the key exists for clients. It is absent from its deadline on.
    pub(crate) fn is_live(&self, time: ExpiryTime) -> bool {
        self.deadline_ms.is_none_or(|deadline| deadline.get() > time.reached_ms())
    }

    /// The record that clients see.
    pub(crate) fn into_record(self, key: Bytes, offset: TimeOffset) -> Record {
        let expires_at_ms = self.deadline_ms.map(|deadline| offset.shown(deadline));
        Record { key, value: self.value, revision: self.revision, expires_at_ms }
    }
}

/// The row of a map's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MapIdRow {
    /// The group whose servers hold the map's rows. At present, this is always the group of this row.
    pub(crate) group: GroupId,
    pub(crate) id: MapId,
}

impl MapIdRow {
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(16);
        out.put_u64_le(self.group.0);
        out.put_u64_le(self.id.0);
        out.freeze()
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        const WHAT: &str = "row of a map";
        let mut decoder = Decoder::new(bytes);
        let row = Self { group: GroupId(decoder.u64_le(WHAT)?), id: MapId(decoder.u64_le(WHAT)?) };
        decoder.end(WHAT)?;
        match row.id {
            MapId::ORIGINAL | MapId::NONE => Err(DecodeError::Malformed { what: WHAT }),
            _ => Ok(row),
        }
    }
}

/// The row of a session. Its results have rows of their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SessionRow {
    pub(crate) idle_expiry_ms: u64,
    pub(crate) in_flight_max: u32,
    pub(crate) kept_bytes_max: u64,
    pub(crate) acknowledged_below: u64,
    pub(crate) last_used_ms: u64,
    pub(crate) last_used: LogIndex,
}

impl SessionRow {
    /// The length of the encoding.
    pub(crate) const BYTES: usize = 44;

    pub(crate) fn put(&self, out: &mut impl BufMut) {
        out.put_u64_le(self.idle_expiry_ms);
        out.put_u32_le(self.in_flight_max);
        out.put_u64_le(self.kept_bytes_max);
        out.put_u64_le(self.acknowledged_below);
        out.put_u64_le(self.last_used_ms);
        out.put_u64_le(self.last_used.0);
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        const WHAT: &str = "session row";
        let mut decoder = Decoder::new(bytes);
        let row = Self {
            idle_expiry_ms: decoder.u64_le(WHAT)?,
            in_flight_max: decoder.u32_le(WHAT)?,
            kept_bytes_max: decoder.u64_le(WHAT)?,
            acknowledged_below: decoder.u64_le(WHAT)?,
            last_used_ms: decoder.u64_le(WHAT)?,
            last_used: LogIndex(decoder.u64_le(WHAT)?),
        };
        decoder.end(WHAT)?;
        Ok(row)
    }
}

pub(crate) fn encode_member_address(index: LogIndex, member_address: &MemberAddress) -> Bytes {
    let mut out = BytesMut::new();
    out.put_u64_le(index.0);
    put_member_address(&mut out, member_address);
    out.freeze()
}

pub(crate) fn decode_member_address_row(
    row_key: &Bytes,
    value: Bytes,
) -> Result<(LogIndex, MemberAddress), DecodeError> {
    let mut decoder = Decoder::new(value);
    let index = LogIndex(decoder.u64_le("member address")?);
    let member_address = decode_member_address(&mut decoder, table::decode_node_key(row_key)?)?;
    decoder.end("member address")?;
    Ok((index, member_address))
}

pub(crate) fn encode_member(member: &Member) -> Bytes {
    let mut out = BytesMut::with_capacity(40);
    out.put_u64_le(member.node_id.0);
    out.put_u128_le(member.incarnation);
    out.put_u128_le(member.founding_hash);
    out.freeze()
}

pub(crate) fn decode_member(bytes: Bytes) -> Result<Member, DecodeError> {
    const WHAT: &str = "member row";
    let mut decoder = Decoder::new(bytes);
    let member = Member {
        node_id: NodeId(decoder.u64_le(WHAT)?),
        incarnation: decoder.u128_le(WHAT)?,
        founding_hash: decoder.u128_le(WHAT)?,
    };
    decoder.end(WHAT)?;
    Ok(member)
}

/// The log time of the last integrity scan, in milliseconds.
pub(crate) fn encode_scanned(log_time_ms: u64) -> Bytes {
    Bytes::copy_from_slice(&log_time_ms.to_le_bytes())
}

pub(crate) fn decode_scanned(bytes: Bytes) -> Result<u64, DecodeError> {
    const WHAT: &str = "row of the last scan";
    let mut decoder = Decoder::new(bytes);
    let log_time_ms = decoder.u64_le(WHAT)?;
    decoder.end(WHAT)?;
    Ok(log_time_ms)
}

pub(crate) fn encode_terms(history: &TermHistory) -> Bytes {
    let mut out = BytesMut::new();
    put_list(&mut out, history.starts(), |out, start| {
        put_varint(out, start.term.0);
        put_varint(out, start.first.0);
        out.put_u64_le(start.time_ms);
    });
    out.freeze()
}

pub(crate) fn decode_terms(bytes: Bytes) -> Result<TermHistory, DecodeError> {
    const WHAT: &str = "row of terms";
    let mut decoder = Decoder::new(bytes);
    let starts = decoder.list(WHAT, |decoder| {
        let term = Term(decoder.varint(WHAT)?);
        let first = LogIndex(decoder.varint(WHAT)?);
        Ok(TermStart { term, first, time_ms: decoder.u64_le(WHAT)? })
    })?;
    decoder.end(WHAT)?;
    TermHistory::new(starts).ok_or(DecodeError::Malformed { what: WHAT })
}

/// The number of keys that have ever had elements. The next such key takes its ID from this count.
pub(crate) fn encode_element_id_count(count: u64) -> Bytes {
    Bytes::copy_from_slice(&count.to_le_bytes())
}

pub(crate) fn decode_element_id_count(bytes: Bytes) -> Result<u64, DecodeError> {
    const WHAT: &str = "number of keys with elements";
    let mut decoder = Decoder::new(bytes);
    let count = decoder.u64_le(WHAT)?;
    decoder.end(WHAT)?;
    if count < 1 << 62 { Ok(count) } else { Err(DecodeError::Number { what: WHAT }) }
}

/// The members, and the index of the entry that set them.
pub(crate) fn encode_membership(index: LogIndex, membership: &Membership) -> Bytes {
    let mut out = BytesMut::with_capacity(8 + membership.encoded_len());
    out.put_u64_le(index.0);
    out.put_slice(&membership.encode());
    out.freeze()
}

pub(crate) fn decode_membership(bytes: Bytes) -> Result<(LogIndex, Membership), DecodeError> {
    const WHAT: &str = "membership row";
    let mut decoder = Decoder::new(bytes);
    let index = LogIndex(decoder.u64_le(WHAT)?);
    let membership = Membership::decode(&decoder.rest()).map_err(|error| match error {
        MembershipError::UnknownVersion(version) => DecodeError::UnknownVersion { what: WHAT, version },
        MembershipError::Malformed => DecodeError::Malformed { what: WHAT },
    })?;
    Ok((index, membership))
}

/// The row of a record that the entry at `index` has set.
pub(crate) fn encode_record(index: LogIndex, value: &[u8]) -> Bytes {
    [&index.0.to_le_bytes()[..], value].concat().into()
}

pub(crate) fn decode_record(bytes: Bytes) -> Result<(LogIndex, Bytes), DecodeError> {
    let mut decoder = Decoder::new(bytes);
    Ok((LogIndex(decoder.u64_le("record")?), decoder.rest()))
}

impl ExpiryTime {
    /// The size of the encoding that [`Self::put`] writes.
    pub(crate) const BYTES: usize = 16;

    pub(crate) fn put(&self, out: &mut impl BufMut) {
        out.put_u64_le(self.reached_ms);
        out.put_u64_le(self.resumes_ms);
    }

    pub(crate) fn decode(decoder: &mut Decoder) -> Result<Self, DecodeError> {
        const WHAT: &str = "expiry time";
        Ok(Self { reached_ms: decoder.u64_le(WHAT)?, resumes_ms: decoder.u64_le(WHAT)? })
    }
}
