//! The versions, changes and deletions that feature level 9 writes. Each of these rows holds its value.

use bytes::{BufMut, Bytes, BytesMut};

use super::position::{put_optional, put_position};
use super::put_signed;
use crate::format::{DecodeError, Decoder, VARINT_BYTES_MAX, put_bytes, put_varint};
use crate::model::versioned::version::{Position, Value, Version};

/// A row of the table of changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OldChange {
    pub(crate) log_time_ms: u64,
    pub(crate) key: Bytes,
    /// The change that wrote the version which this one replaced or deleted.
    pub(crate) previous: Option<Position>,
    /// `None`: the key was deleted.
    pub(crate) version: Option<Version>,
}

/// A row of the table of deletions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OldDeletion {
    pub(crate) created: Position,
    /// The deleted version.
    pub(crate) written: Position,
    pub(crate) key: Bytes,
}

pub(crate) fn put_old_version(out: &mut BytesMut, version: &Version, previous: Option<Position>) {
    let Value::Inline(value) = &version.value else { unreachable!("feature level 9 has no value files") };
    put_position(out, version.created);
    put_position(out, version.written);
    put_signed(out, version.number);
    put_signed(out, version.lease);
    put_optional(out, previous);
    put_optional(out, version.shortcuts.first().copied());
    out.put_slice(value);
}

/// Also returns the position of the previous version. The value is a slice of `bytes`.
pub(super) fn decode_old_version(bytes: Bytes) -> Result<(Version, Option<Position>), DecodeError> {
    const WHAT: &str = "version of a key";
    let mut decoder = Decoder::new(bytes);
    let (created, written) = (decoder.position(WHAT)?, decoder.position(WHAT)?);
    let (number, lease) = (decoder.signed(WHAT)?, decoder.signed(WHAT)?);
    let (previous, shortcut) = (decoder.optional_position(WHAT)?, decoder.optional_position(WHAT)?);
    // Following such a pointer would never end.
    if previous.max(shortcut) >= Some(written) {
        return Err(DecodeError::Malformed { what: WHAT });
    }
    let (shortcuts, value) = (Vec::from_iter(shortcut), Value::Inline(decoder.rest()));
    Ok((Version { created, written, number, lease, shortcuts, value, is_of_level_9: true }, previous))
}

impl OldChange {
    pub(crate) fn bytes_max(&self) -> usize {
        let version_bytes = self.version.as_ref().map_or(0, |version| version.value.len());
        2 * VARINT_BYTES_MAX + self.key.len() + 1 + 5 * Position::BYTES_MAX + version_bytes
    }

    pub(crate) fn put(&self, out: &mut BytesMut) {
        put_varint(out, self.log_time_ms);
        put_bytes(out, &self.key);
        out.put_u8(self.version.is_some().into());
        match &self.version {
            Some(version) => put_old_version(out, version, self.previous),
            None => put_optional(out, self.previous),
        }
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        const WHAT: &str = "change of a versioned key";
        let mut decoder = Decoder::new(bytes);
        let (log_time_ms, key) = (decoder.varint(WHAT)?, decoder.bytes(WHAT)?);
        if decoder.bool(WHAT)? {
            let (version, previous) = decode_old_version(decoder.rest())?;
            return Ok(Self { log_time_ms, key, previous, version: Some(version) });
        }
        let previous = decoder.optional_position(WHAT)?;
        decoder.end(WHAT)?;
        Ok(Self { log_time_ms, key, previous, version: None })
    }
}

impl OldDeletion {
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
