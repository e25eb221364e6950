//! The rows that hold versions of keys: current ones, deleted ones, and the changes in the history.

use bytes::{BufMut, Bytes, BytesMut};

use super::level9::decode_old_version;
use super::position::put_position;
use super::put_signed;
use crate::format::table::{CURRENT, DELETED, HISTORY};
use crate::format::{DecodeError, Decoder, VARINT_BYTES_MAX, put_bytes, put_varint};
use crate::model::address::Address;
use crate::model::key_range::KeyRange;
use crate::model::versioned::version::{
    Bulk, Change, Effect, FILED_BYTES_MIN, Position, SHORTCUTS_MAX, Value, Version,
};

/// The first byte of a version. One of feature level 9 starts with a revision, which is never 0.
const VERSION_TAG: u8 = 0;

/// The kinds of values, in the two lowest bits beside their size.
const INLINE: u64 = 0;
const FILED: u64 = 1;
const OMITTED: u64 = 2;

/// The kinds of changes.
const CREATE: u8 = 1;
const UPDATE: u8 = 2;
const DELETE: u8 = 3;
const BULK: u8 = 4;

/// How values are written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Values {
    AsStored,
    /// Only their sizes, which are the same on all servers.
    Omitted,
}

fn put_value(out: &mut impl BufMut, value: &Value, values: Values) {
    let size = (value.len() as u64) << 2;
    match (value, values) {
        (Value::Omitted { .. }, _) | (_, Values::Omitted) => put_varint(out, size | OMITTED),
        (Value::Inline(bytes), Values::AsStored) => {
            put_varint(out, size | INLINE);
            out.put_slice(bytes);
        }
        (Value::Filed(address), Values::AsStored) => {
            put_varint(out, size | FILED);
            put_varint(out, address.start);
        }
    }
}

fn value_bytes_max(value: &Value) -> usize {
    2 * VARINT_BYTES_MAX + if let Value::Inline(bytes) = value { bytes.len() } else { 0 }
}

impl Decoder {
    fn value(&mut self, what: &'static str) -> Result<Value, DecodeError> {
        let head = self.varint(what)?;
        let bytes = u32::try_from(head >> 2).map_err(|_| DecodeError::Number { what })?;
        match head & 3 {
            INLINE => self.take(bytes.into(), what).map(Value::Inline),
            FILED => Ok(Value::Filed(Address { start: self.varint(what)?, bytes })),
            OMITTED => Ok(Value::Omitted { bytes }),
            _ => Err(DecodeError::Malformed { what }),
        }
    }

    fn key_version(&mut self) -> Result<Version, DecodeError> {
        const WHAT: &str = "version of a key";
        self.version(WHAT, VERSION_TAG)?;
        let (created, written) = (self.position(WHAT)?, self.position(WHAT)?);
        let (number, lease) = (self.signed(WHAT)?, self.signed(WHAT)?);
        let shortcuts = self.list(WHAT, |decoder| {
            let revision = written.revision.wrapping_sub(decoder.signed(WHAT)?);
            Ok(Position { revision, step: decoder.varint(WHAT)? })
        })?;
        let value = self.value(WHAT)?;
        // Following a shortcut that leads forward would never end.
        let are_valid =
            shortcuts.len() <= SHORTCUTS_MAX && shortcuts.iter().all(|shortcut| *shortcut < written);
        if !are_valid || matches!(value, Value::Omitted { .. }) {
            return Err(DecodeError::Malformed { what: WHAT });
        }
        Ok(Version { created, written, number, lease, shortcuts, value, is_of_level_9: false })
    }
}

impl Version {
    pub(crate) fn bytes_max(&self) -> usize {
        (3 + self.shortcuts.len()) * Position::BYTES_MAX + 2 + value_bytes_max(&self.value)
    }

    pub(crate) fn put(&self, out: &mut impl BufMut, values: Values) {
        out.put_u8(VERSION_TAG);
        put_position(out, self.created);
        put_position(out, self.written);
        put_signed(out, self.number);
        put_signed(out, self.lease);
        put_varint(out, self.shortcuts.len() as u64);
        for shortcut in &self.shortcuts {
            put_signed(out, self.written.revision.wrapping_sub(shortcut.revision));
            put_varint(out, shortcut.step);
        }
        put_value(out, &self.value, values);
    }

    /// Decodes a version of any feature level. An inline value is a slice of `bytes`.
    pub(crate) fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        if bytes.first() != Some(&VERSION_TAG) {
            return decode_old_version(bytes).map(|(version, _)| version);
        }
        let mut decoder = Decoder::new(bytes);
        let version = decoder.key_version()?;
        decoder.end("version of a key")?;
        Ok(version)
    }
}

impl Change {
    pub(crate) fn bytes_max(&self) -> usize {
        4 * VARINT_BYTES_MAX
            + 1
            + match &self.effect {
                Effect::Put { key, value, previous, .. } => {
                    key.len() + value_bytes_max(value) + previous.as_ref().map_or(0, Version::bytes_max)
                }
                Effect::Delete(key) => key.len(),
                Effect::Bulk(Bulk { range, .. }) => range.start.len() + range.end.len(),
            }
    }

    pub(crate) fn put(&self, out: &mut impl BufMut, values: Values) {
        put_varint(out, self.log_time_ms);
        match &self.effect {
            Effect::Put { key, lease, value, previous } => {
                out.put_u8(if previous.is_some() { UPDATE } else { CREATE });
                put_bytes(out, key);
                put_signed(out, *lease);
                put_value(out, value, values);
                previous.iter().for_each(|previous| previous.put(out, values));
            }
            Effect::Delete(key) => {
                out.put_u8(DELETE);
                put_bytes(out, key);
            }
            Effect::Bulk(bulk) => {
                out.put_u8(BULK);
                bulk.put(out);
            }
        }
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        const WHAT: &str = "change of a versioned key";
        let mut decoder = Decoder::new(bytes);
        let log_time_ms = decoder.varint(WHAT)?;
        let effect = match decoder.u8(WHAT)? {
            kind @ (CREATE | UPDATE) => Effect::Put {
                key: decoder.bytes(WHAT)?,
                lease: decoder.signed(WHAT)?,
                value: decoder.value(WHAT)?,
                previous: (kind == UPDATE).then(|| decoder.key_version()).transpose()?,
            },
            DELETE => Effect::Delete(decoder.bytes(WHAT)?),
            BULK => Effect::Bulk(decoder.bulk(WHAT)?),
            value => return Err(DecodeError::Unknown { what: WHAT, value }),
        };
        decoder.end(WHAT)?;
        Ok(Self { log_time_ms, effect })
    }

    /// Decodes only the log time, from a change of any feature level.
    pub(crate) fn log_time_of(bytes: Bytes) -> Result<u64, DecodeError> {
        Decoder::new(bytes).varint("change of a versioned key")
    }

    /// Decodes only the key. `None`: the change is a bulk deletion.
    pub(crate) fn key_of(bytes: Bytes) -> Result<Option<Bytes>, DecodeError> {
        const WHAT: &str = "change of a versioned key";
        let mut decoder = Decoder::new(bytes);
        decoder.varint(WHAT)?;
        (decoder.u8(WHAT)? != BULK).then(|| decoder.bytes(WHAT)).transpose()
    }
}

impl Bulk {
    pub(super) fn put(&self, out: &mut impl BufMut) {
        put_bytes(out, &self.range.start);
        put_bytes(out, &self.range.end);
        put_signed(out, self.lease.unwrap_or(0));
    }
}

impl Decoder {
    pub(super) fn bulk(&mut self, what: &'static str) -> Result<Bulk, DecodeError> {
        let range = KeyRange { start: self.bytes(what)?, end: self.bytes(what)? };
        Ok(Bulk { range, lease: Some(self.signed(what)?).filter(|lease| *lease != 0) })
    }
}

/// A row that can hold a value which is, or could be, in a value file. Each value has one such row: that of its version
/// while it is current, and then that of the change that replaced it, or that of the deleted version.
pub enum Holder {
    Version(Version),
    Change(Change),
}

impl Holder {
    /// `None`: the row is of another kind.
    pub fn decode(key: &[u8], row: Bytes) -> Result<Option<Self>, DecodeError> {
        match (key.first(), row.first()) {
            (Some(&CURRENT), Some(&VERSION_TAG)) | (Some(&DELETED), _) => {
                Version::decode(row).map(Self::Version).map(Some)
            }
            (Some(&HISTORY), _) => Change::decode(row).map(Self::Change).map(Some),
            _ => Ok(None),
        }
    }

    pub fn value(&self) -> Option<&Value> {
        match self {
            Self::Version(version)
            | Self::Change(Change { effect: Effect::Put { previous: Some(version), .. }, .. }) => {
                Some(&version.value)
            }
            Self::Change(_) => None,
        }
    }

    pub fn value_mut(&mut self) -> Option<&mut Value> {
        match self {
            Self::Version(version)
            | Self::Change(Change { effect: Effect::Put { previous: Some(version), .. }, .. }) => {
                Some(&mut version.value)
            }
            Self::Change(_) => None,
        }
    }

    /// Omits the new value of a change if it is large, since another row holds it.
    pub fn omit_copy(&mut self) {
        if let Self::Change(Change { effect: Effect::Put { value, .. }, .. }) = self
            && let Ok(bytes) = u32::try_from(value.len())
            && value.len() >= FILED_BYTES_MIN
        {
            *value = Value::Omitted { bytes };
        }
    }

    /// Whether the row has no address, so that it is valid on any server.
    pub(crate) fn is_portable(&self) -> bool {
        let has_filed_copy =
            matches!(self, Self::Change(Change { effect: Effect::Put { value: Value::Filed(_), .. }, .. }));
        let is_old = matches!(self, Self::Version(version) if version.is_of_level_9);
        !has_filed_copy && !is_old && self.value().and_then(Value::address).is_none()
    }

    pub fn encode(&self) -> Bytes {
        let mut row = BytesMut::with_capacity(match self {
            Self::Version(version) => version.bytes_max(),
            Self::Change(change) => change.bytes_max(),
        });
        match self {
            Self::Version(version) => version.put(&mut row, Values::AsStored),
            Self::Change(change) => change.put(&mut row, Values::AsStored),
        }
        row.freeze()
    }
}
