//! The encodings of commands, results and rows. `docs/format.md` shows them in detail.
//!
//! All encodings are *canonical*: each value has exactly one, and other bytes fail to decode. Numbers are LEB128
//! varints in their shortest form. Byte strings are a varint length and the bytes; lists are a varint count and the
//! items. Decoding returns slices of the input without copying. It never trusts a length or count beyond the bytes that
//! exist.

mod answer;
mod block;
mod command;
mod elements;
mod head;
pub mod layout;
mod operation;
pub mod redis;
mod row;
mod splice;
mod stage;
pub mod table;
mod turn;
pub mod versioned;
mod written;

pub(crate) use answer::put_result;
pub use answer::{decode_result, encode_result};
pub(crate) use block::{Block, OpenBlock};
pub use command::{DecodedCommand, RequestBytes};
pub use elements::ELEMENT_NAME_BYTES_MAX;
pub use head::Head;
pub use row::{Applied, MapRow};
pub(crate) use row::{
    MapIdRow, SessionRow, decode_element_id_count, decode_member, decode_member_address_row,
    decode_membership, decode_record, decode_scanned, decode_terms, encode_element_id_count, encode_member,
    encode_member_address, encode_membership, encode_record, encode_scanned, encode_terms,
};
pub(crate) use splice::{Piece, SPLICED_BYTES_MAX, Splice};
pub(crate) use stage::StageRow;
pub(crate) use turn::{decode_expiry_holds, encode_expiry_holds};

use bytes::{BufMut, Bytes};

use crate::model::level::{LEVEL, LEVEL_FIRST};

/// Bytes that this version cannot decode. If they are in the log or the engine, the server stops.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// A newer version of the format.
    #[error("{what} has the unknown version {version}: a newer version of raftmap may have written it")]
    UnknownVersion {
        /// The part that was read.
        what: &'static str,
        /// The version byte.
        version: u8,
    },
    /// A feature level above [`LEVEL`].
    #[error(
        "{what} needs feature level {level}, but this version of raftmap supports at most level {LEVEL}: \
         start the newer version that wrote it"
    )]
    TooNew {
        /// The part that was read.
        what: &'static str,
        /// The feature level.
        level: u8,
    },
    /// A kind, flag or variant that this version does not know.
    #[error("{what} has the unknown value {value}: a newer version of raftmap may have written it")]
    Unknown {
        /// The part that was read.
        what: &'static str,
        /// The unknown byte.
        value: u8,
    },
    /// The bytes end early.
    #[error("the bytes end in the middle of {what}")]
    Truncated {
        /// The part that was read.
        what: &'static str,
    },
    /// There are bytes after the end.
    #[error("{bytes} bytes follow the end of {what}")]
    Trailing {
        /// The part that was read.
        what: &'static str,
        /// The number of extra bytes.
        bytes: usize,
    },
    /// The content is contradictory.
    #[error("{what} is malformed")]
    Malformed {
        /// The part that was read.
        what: &'static str,
    },
    /// A number that is out of range, or not in its shortest form.
    #[error("{what} is not a valid number")]
    Number {
        /// The part that was read.
        what: &'static str,
    },
}

/// The bits of a flags byte. Decoding fails if any other bit is set.
pub(crate) const FLAG_0: u8 = 1;
pub(crate) const FLAG_1: u8 = 2;
pub(crate) const FLAG_2: u8 = 4;
pub(crate) const FLAG_3: u8 = 8;
pub(crate) const FLAG_4: u8 = 16;
pub(crate) const FLAG_5: u8 = 32;
pub(crate) const FLAG_6: u8 = 64;
pub(crate) const FLAG_7: u8 = 128;

/// The longest varint, in bytes.
const VARINT_BYTES_MAX: usize = 10;

#[inline]
pub(crate) fn put_varint(out: &mut impl BufMut, value: u64) {
    match value {
        0..0x80 => out.put_u8((value & 0x7f) as u8),
        _ => put_long_varint(out, value),
    }
}

fn put_long_varint(out: &mut impl BufMut, mut value: u64) {
    let (mut bytes, mut last) = ([0; VARINT_BYTES_MAX], 0);
    while value >= 0x80 {
        bytes[last] = (value & 0x7f) as u8 | 0x80;
        value >>= 7;
        last += 1;
    }
    bytes[last] = (value & 0x7f) as u8;
    out.put_slice(&bytes[..=last]);
}

pub(crate) fn put_bytes(out: &mut impl BufMut, bytes: &[u8]) {
    put_varint(out, bytes.len() as u64);
    out.put_slice(bytes);
}

pub(crate) fn put_list<B: BufMut, T>(out: &mut B, items: &[T], mut put: impl FnMut(&mut B, &T)) {
    put_varint(out, items.len() as u64);
    for item in items {
        put(out, item);
    }
}

/// Decodes values one after another. The argument `what` of its methods names the value in errors.
pub(crate) struct Decoder {
    bytes: Bytes,
    /// The number of decoded bytes.
    read: usize,
}

impl Decoder {
    pub(crate) fn new(bytes: Bytes) -> Self {
        Self { bytes, read: 0 }
    }

    /// The remaining bytes.
    pub(crate) fn rest(&self) -> Bytes {
        self.bytes.slice(self.read..)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.read == self.bytes.len()
    }

    fn array<const LEN: usize>(&mut self, what: &'static str) -> Result<[u8; LEN], DecodeError> {
        let array = self.bytes[self.read..].first_chunk().ok_or(DecodeError::Truncated { what })?;
        self.read += LEN;
        Ok(*array)
    }

    pub(crate) fn u8(&mut self, what: &'static str) -> Result<u8, DecodeError> {
        self.array(what).map(|[byte]| byte)
    }

    pub(crate) fn version(&mut self, what: &'static str, known: u8) -> Result<(), DecodeError> {
        match self.u8(what)? {
            version if version == known => Ok(()),
            version => Err(DecodeError::UnknownVersion { what, version }),
        }
    }

    /// Decodes a feature level that this program supports.
    pub(crate) fn level(&mut self, what: &'static str) -> Result<u8, DecodeError> {
        match self.u8(what)? {
            level @ LEVEL_FIRST..=LEVEL => Ok(level),
            0 => Err(DecodeError::UnknownVersion { what, version: 0 }),
            level => Err(DecodeError::TooNew { what, level }),
        }
    }

    /// Decodes a flags byte. Only the bits in `known` may be set.
    pub(crate) fn flags(&mut self, what: &'static str, known: u8) -> Result<u8, DecodeError> {
        match self.u8(what)? {
            flags if flags & !known == 0 => Ok(flags),
            value => Err(DecodeError::Unknown { what, value }),
        }
    }

    pub(crate) fn bool(&mut self, what: &'static str) -> Result<bool, DecodeError> {
        Ok(self.flags(what, FLAG_0)? != 0)
    }

    pub(crate) fn u32_le(&mut self, what: &'static str) -> Result<u32, DecodeError> {
        self.array(what).map(u32::from_le_bytes)
    }

    pub(crate) fn u64_le(&mut self, what: &'static str) -> Result<u64, DecodeError> {
        self.array(what).map(u64::from_le_bytes)
    }

    pub(crate) fn i64_le(&mut self, what: &'static str) -> Result<i64, DecodeError> {
        self.array(what).map(i64::from_le_bytes)
    }

    pub(crate) fn u128_le(&mut self, what: &'static str) -> Result<u128, DecodeError> {
        self.array(what).map(u128::from_le_bytes)
    }

    /// Decodes a varint. The case of one byte is inlined: most numbers are small lengths and counts, and a command has
    /// about ten of them.
    #[inline]
    pub(crate) fn varint(&mut self, what: &'static str) -> Result<u64, DecodeError> {
        match self.bytes.get(self.read) {
            Some(&byte) if byte < 0x80 => {
                self.read += 1;
                Ok(byte.into())
            }
            _ => self.long_varint(what),
        }
    }

    fn long_varint(&mut self, what: &'static str) -> Result<u64, DecodeError> {
        let mut value = 0;
        for (nth, &byte) in self.bytes[self.read..].iter().take(VARINT_BYTES_MAX).enumerate() {
            value |= u64::from(byte & 0x7f) << (7 * nth);
            let overflows = nth == VARINT_BYTES_MAX - 1 && byte > 1;
            // A last byte of zero would be padding, which the shortest form does not have.
            if overflows || byte == 0 {
                return Err(DecodeError::Number { what });
            }
            if byte < 0x80 {
                self.read += nth + 1;
                return Ok(value);
            }
        }
        Err(DecodeError::Truncated { what })
    }

    pub(crate) fn varint_u32(&mut self, what: &'static str) -> Result<u32, DecodeError> {
        u32::try_from(self.varint(what)?).map_err(|_| DecodeError::Number { what })
    }

    /// Decodes a byte string, as a slice of the input.
    pub(crate) fn bytes(&mut self, what: &'static str) -> Result<Bytes, DecodeError> {
        let len = self.varint(what)?;
        self.take(len, what)
    }

    /// The next `len` bytes, as a slice of the input.
    fn take(&mut self, len: u64, what: &'static str) -> Result<Bytes, DecodeError> {
        match usize::try_from(len) {
            Ok(len) if len <= self.bytes.len() - self.read => {
                let start = self.read;
                self.read += len;
                Ok(self.bytes.slice(start..self.read))
            }
            _ => Err(DecodeError::Truncated { what }),
        }
    }

    /// Decodes a list. Memory is allocated item by item, since the count may be wrong.
    pub(crate) fn list<T>(
        &mut self,
        what: &'static str,
        mut item: impl FnMut(&mut Self) -> Result<T, DecodeError>,
    ) -> Result<Vec<T>, DecodeError> {
        let count = self.varint(what)?;
        // Most lists have one item.
        let mut items = Vec::with_capacity(usize::from(count > 0));
        for _ in 0..count {
            items.push(item(self)?);
        }
        Ok(items)
    }

    /// Checks that all bytes were decoded.
    pub(crate) fn end(self, what: &'static str) -> Result<(), DecodeError> {
        match self.bytes.len() - self.read {
            0 => Ok(()),
            bytes => Err(DecodeError::Trailing { what, bytes }),
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;

    fn varint(bytes: &[u8]) -> Result<u64, DecodeError> {
        let mut decoder = Decoder::new(Bytes::copy_from_slice(bytes));
        let value = decoder.varint("it")?;
        decoder.end("it")?;
        Ok(value)
    }

    #[test]
    fn varints_have_one_form_each() {
        for value in [0, 1, 127, 128, 300, u64::from(u32::MAX), u64::MAX - 1, u64::MAX] {
            let mut out = BytesMut::new();
            put_varint(&mut out, value);
            assert_eq!(varint(&out), Ok(value));
        }
        let number = Err(DecodeError::Number { what: "it" });
        assert_eq!(varint(&[0x80, 0x00]), number, "0 in two bytes");
        assert_eq!(
            varint(&[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x02]),
            number,
            "2^64 and more"
        );
        assert_eq!(varint(&[0xff; 11]), number, "too long");
        assert_eq!(varint(&[0xff]), Err(DecodeError::Truncated { what: "it" }));
    }

    #[test]
    fn a_length_beyond_the_end_takes_no_memory() {
        let mut out = BytesMut::new();
        put_varint(&mut out, u64::MAX);
        assert_eq!(
            Decoder::new(out.clone().freeze()).bytes("it"),
            Err(DecodeError::Truncated { what: "it" })
        );
        let list = Decoder::new(out.freeze()).list("it", |decoder| decoder.u8("it"));
        assert_eq!(list, Err(DecodeError::Truncated { what: "it" }));
    }
}
