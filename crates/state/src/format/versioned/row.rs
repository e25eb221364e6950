//! The rows of the versioned map that hold no versions, and the check of all its rows. Their numbers are varints.

use bytes::{BufMut, Bytes, BytesMut};

use super::level9::{OldChange, OldDeletion};
use super::position::{decode_position_row, put_optional, put_position};
use super::version::Holder;
use super::{key, put_signed};
use crate::format::table::VersionedTable;
use crate::format::{DecodeError, Decoder, VARINT_BYTES_MAX, put_varint};
use crate::model::versioned::counters::Counters;
use crate::model::versioned::lease::LeaseRow;
use crate::model::versioned::version::{Position, Sweep, Version};

impl Sweep {
    pub(crate) fn bytes_max(&self) -> usize {
        4 * VARINT_BYTES_MAX + self.rest.range.start.len() + self.rest.range.end.len()
    }

    pub(crate) fn put(&self, out: &mut BytesMut) {
        self.rest.put(out);
        put_varint(out, self.imported);
    }

    pub(crate) fn decode(row_key: &Bytes, row: Bytes) -> Result<Self, DecodeError> {
        const WHAT: &str = "unfinished bulk deletion";
        // A copy, since a sweep stays in memory and must not keep the engine's block there.
        let mut decoder = Decoder::new(Bytes::copy_from_slice(&row));
        let (rest, imported) = (decoder.bulk(WHAT)?, decoder.varint(WHAT)?);
        decoder.end(WHAT)?;
        Ok(Self { at: key::decode_position(row_key)?, rest, imported })
    }
}

impl LeaseRow {
    pub(crate) const BYTES_MAX: usize = 2 * VARINT_BYTES_MAX + 1;

    pub(crate) fn put(&self, out: &mut BytesMut) {
        put_varint(out, self.ttl_seconds);
        put_varint(out, self.deadline_ms);
        out.put_u8(self.is_extended.into());
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        const WHAT: &str = "lease";
        let mut decoder = Decoder::new(bytes);
        let lease = Self {
            ttl_seconds: decoder.varint(WHAT)?,
            deadline_ms: decoder.varint(WHAT)?,
            is_extended: decoder.bool(WHAT)?,
        };
        decoder.end(WHAT)?;
        Ok(lease)
    }
}

impl Counters {
    pub(crate) const BYTES_MAX: usize = 15 * VARINT_BYTES_MAX + 3 * Position::BYTES_MAX;

    pub(crate) fn put(&self, out: &mut BytesMut) {
        for revision in [self.revision, self.compacted, self.kept_from, self.next_kept_from] {
            put_signed(out, revision);
        }
        put_position(out, self.removed_to);
        for number in [
            self.grace_ends_ms,
            self.oldest_ms,
            self.history_seconds,
            self.imported,
            self.resumed_ms,
            self.spared_until_ms,
            self.import_part,
        ] {
            put_varint(out, number);
        }
        if self.has_level_10() {
            put_signed(out, self.history_from);
            put_varint(out, self.keys);
            put_optional(out, self.first_sweep);
            put_optional(out, self.old_rows_from);
            if self.outage_ms > 0 {
                put_varint(out, self.outage_ms);
            }
        }
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        const WHAT: &str = "counters of the versioned map";
        let mut decoder = Decoder::new(bytes);
        let mut counters = Self {
            revision: decoder.signed(WHAT)?,
            compacted: decoder.signed(WHAT)?,
            kept_from: decoder.signed(WHAT)?,
            next_kept_from: decoder.signed(WHAT)?,
            removed_to: decoder.position(WHAT)?,
            grace_ends_ms: decoder.varint(WHAT)?,
            oldest_ms: decoder.varint(WHAT)?,
            history_seconds: decoder.varint(WHAT)?,
            imported: decoder.varint(WHAT)?,
            resumed_ms: decoder.varint(WHAT)?,
            spared_until_ms: decoder.varint(WHAT)?,
            import_part: decoder.varint(WHAT)?,
            ..Self::default()
        };
        if !decoder.is_empty() {
            (counters.history_from, counters.keys) = (decoder.signed(WHAT)?, decoder.varint(WHAT)?);
            counters.first_sweep = decoder.optional_position(WHAT)?;
            counters.old_rows_from = decoder.optional_position(WHAT)?;
            if !decoder.is_empty() {
                counters.outage_ms = decoder.varint(WHAT)?;
                if counters.outage_ms == 0 {
                    return Err(DecodeError::Malformed { what: WHAT });
                }
            }
            if !(1..=counters.revision.saturating_add(1)).contains(&counters.history_from) {
                return Err(DecodeError::Malformed { what: WHAT });
            }
        }
        decoder.end(WHAT)?;
        let Self { revision, compacted, kept_from, next_kept_from, .. } = counters;
        let is_valid = [0, compacted, revision, i64::MAX - 1].is_sorted()
            && [0, kept_from, next_kept_from, compacted + 1].is_sorted();
        if is_valid { Ok(counters) } else { Err(DecodeError::Malformed { what: WHAT }) }
    }
}

/// Checks that a row of the versioned map is valid in a snapshot with these counters.
pub(crate) fn check_row(
    table: VersionedTable,
    row_key: &Bytes,
    value: Bytes,
    counters: &Counters,
) -> Result<(), DecodeError> {
    const MALFORMED: DecodeError = DecodeError::Malformed { what: "row of the versioned map" };
    let is_kept = |at: Position| {
        let from = Position::start_of(counters.kept_from.max(counters.history_from));
        let is_kept = counters.has_level_10() && (from..Position::after(counters.revision)).contains(&at);
        if is_kept { Ok(()) } else { Err(MALFORMED) }
    };
    let is_portable = || match Holder::decode(row_key, value.clone())? {
        Some(holder) if counters.has_level_10() && holder.is_portable() => Ok(()),
        Some(_) => Err(MALFORMED),
        None => Version::decode(value.clone()).map(drop),
    };
    match table {
        VersionedTable::Counters => Counters::decode(value).map(drop),
        VersionedTable::Current => is_portable(),
        VersionedTable::Names => decode_position_row(value).map(drop),
        VersionedTable::Changes => key::decode_position(row_key).and(OldChange::decode(value)).map(drop),
        VersionedTable::Deletions => key::decode_position(row_key).and(OldDeletion::decode(value)).map(drop),
        VersionedTable::Leases => key::decode_lease(row_key).and(LeaseRow::decode(value)).map(drop),
        VersionedTable::LeasedKeys => key::decode_leased(row_key).and(Decoder::new(value).end("leased key")),
        VersionedTable::Deleted => is_kept(key::decode_deleted(row_key)?.1).and(is_portable()),
        VersionedTable::Sweeps => Sweep::decode(row_key, value).map(drop),
        VersionedTable::History => is_kept(key::decode_position(row_key)?).and(is_portable()),
    }
}
