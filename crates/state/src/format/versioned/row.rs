//! The rows of the versioned map. Their numbers are varints.

use bytes::{BufMut, Bytes, BytesMut};

use super::{key, put_signed};
use crate::format::table::VersionedTable;
use crate::format::{DecodeError, Decoder, VARINT_BYTES_MAX, put_bytes, put_varint};
use crate::versioned::{Change, Counters, Deletion, LeaseRow, Position, Version};

impl Position {
    pub(crate) const BYTES_MAX: usize = 2 * VARINT_BYTES_MAX;
}

pub(crate) fn put_position(out: &mut BytesMut, position: Position) {
    put_signed(out, position.revision);
    put_varint(out, position.step);
}

/// No change has revision 0, so that stands for `None`.
fn put_optional(out: &mut BytesMut, position: Option<Position>) {
    put_position(out, position.unwrap_or_default());
}

impl Decoder {
    fn position(&mut self, what: &'static str) -> Result<Position, DecodeError> {
        Ok(Position { revision: self.signed(what)?, step: self.varint(what)? })
    }

    fn optional_position(&mut self, what: &'static str) -> Result<Option<Position>, DecodeError> {
        Ok(Some(self.position(what)?).filter(|position| *position != Position::default()))
    }
}

/// Decodes a row of the table of names.
pub(crate) fn decode_position_row(bytes: Bytes) -> Result<Position, DecodeError> {
    const WHAT: &str = "name of a versioned key";
    let mut decoder = Decoder::new(bytes);
    let position = decoder.position(WHAT)?;
    decoder.end(WHAT)?;
    Ok(position)
}

impl Version {
    pub(crate) fn bytes_max(&self) -> usize {
        4 * Position::BYTES_MAX + 2 * VARINT_BYTES_MAX + self.value.len()
    }

    pub(crate) fn put(&self, out: &mut BytesMut) {
        put_position(out, self.created);
        put_position(out, self.written);
        put_signed(out, self.number);
        put_signed(out, self.lease);
        put_optional(out, self.previous);
        put_optional(out, self.shortcut);
        out.put_slice(&self.value);
    }

    /// The value is a slice of `bytes`.
    pub(crate) fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        const WHAT: &str = "version of a key";
        let mut decoder = Decoder::new(bytes);
        let version = Self {
            created: decoder.position(WHAT)?,
            written: decoder.position(WHAT)?,
            number: decoder.signed(WHAT)?,
            lease: decoder.signed(WHAT)?,
            previous: decoder.optional_position(WHAT)?,
            shortcut: decoder.optional_position(WHAT)?,
            value: decoder.rest(),
        };
        // Following such a pointer would never end.
        if version.previous.max(version.shortcut) >= Some(version.written) {
            return Err(DecodeError::Malformed { what: WHAT });
        }
        Ok(version)
    }
}

impl Change {
    pub(crate) fn bytes_max(&self) -> usize {
        let rest = self.version.as_ref().map_or(Position::BYTES_MAX, Version::bytes_max);
        2 * VARINT_BYTES_MAX + self.key.len() + 1 + rest
    }

    pub(crate) fn put(&self, out: &mut BytesMut) {
        put_varint(out, self.log_time_ms);
        put_bytes(out, &self.key);
        out.put_u8(self.version.is_some().into());
        match &self.version {
            Some(version) => version.put(out),
            None => put_optional(out, self.previous),
        }
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        const WHAT: &str = "change of a versioned key";
        let mut decoder = Decoder::new(bytes);
        let (log_time_ms, key) = (decoder.varint(WHAT)?, decoder.bytes(WHAT)?);
        if decoder.bool(WHAT)? {
            let version = Version::decode(decoder.rest())?;
            return Ok(Self { log_time_ms, key, previous: version.previous, version: Some(version) });
        }
        let previous = decoder.optional_position(WHAT)?;
        decoder.end(WHAT)?;
        Ok(Self { log_time_ms, key, previous, version: None })
    }
}

impl Deletion {
    pub(crate) fn bytes_max(&self) -> usize {
        2 * Position::BYTES_MAX + self.key.len()
    }

    pub(crate) fn put(&self, out: &mut BytesMut) {
        put_position(out, self.created);
        put_position(out, self.written);
        out.put_slice(&self.key);
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        const WHAT: &str = "deletion of a versioned key";
        let mut decoder = Decoder::new(bytes);
        Ok(Self { created: decoder.position(WHAT)?, written: decoder.position(WHAT)?, key: decoder.rest() })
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
    pub(crate) const BYTES_MAX: usize = 11 * VARINT_BYTES_MAX + Position::BYTES_MAX;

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
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        const WHAT: &str = "counters of the versioned map";
        let mut decoder = Decoder::new(bytes);
        let counters = Self {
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
        };
        decoder.end(WHAT)?;
        let Self { revision, compacted, kept_from, next_kept_from, .. } = counters;
        let is_valid = [0, kept_from, next_kept_from, compacted, revision].is_sorted() && revision < i64::MAX;
        if is_valid { Ok(counters) } else { Err(DecodeError::Malformed { what: WHAT }) }
    }
}

/// Checks that a row of the versioned map is valid.
pub(crate) fn check_row(table: VersionedTable, row_key: &Bytes, value: Bytes) -> Result<(), DecodeError> {
    match table {
        VersionedTable::Counters => Counters::decode(value).map(drop),
        VersionedTable::Current => Version::decode(value).map(drop),
        VersionedTable::Names => decode_position_row(value).map(drop),
        VersionedTable::Changes => key::decode_position(row_key).and(Change::decode(value)).map(drop),
        VersionedTable::Deletions => key::decode_position(row_key).and(Deletion::decode(value)).map(drop),
        VersionedTable::Leases => key::decode_lease(row_key).and(LeaseRow::decode(value)).map(drop),
        VersionedTable::LeasedKeys => key::decode_leased(row_key).and(Decoder::new(value).end("leased key")),
    }
}
