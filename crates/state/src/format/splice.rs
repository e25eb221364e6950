//! A put that takes most of its value from the key's previous value, so that a small change logs few bytes.
//!
//! A small Redis collection is one value, which keeps the order of its fields and takes little space. Logging all of it
//! would make these collections the most expensive ones to change.
//!
//! Each server reads the previous value to apply a splice, so a server whose copy is corrupted needs a snapshot.

use std::num::NonZeroU64;
use std::ops::Range;

use bytes::{Bytes, BytesMut};

use super::{DecodeError, Decoder, put_bytes, put_list, put_varint};
use crate::model::request::{Operation, PutEntry};

/// The limit for the previous and for the new value. The log is paced and compacted by its size, so a small entry must
/// not take long to apply.
pub(crate) const SPLICED_BYTES_MAX: usize = 16 << 10;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Splice {
    pub(crate) key: Bytes,
    pub(crate) pieces: Vec<Piece>,
    pub(crate) ttl_ms: Option<NonZeroU64>,
}

/// A part of the new value: some new bytes, and then some of the previous value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Piece {
    pub(crate) added: Bytes,
    pub(crate) kept: Range<usize>,
}

impl Splice {
    /// The size of the new value.
    pub(crate) fn value_bytes(&self) -> usize {
        self.pieces.iter().map(|piece| piece.added.len() + piece.kept.len()).sum()
    }

    /// The put with the whole value. `None`: the pieces do not fit the previous value.
    pub(crate) fn onto(&self, previous: &[u8]) -> Option<Operation> {
        let mut value = Vec::with_capacity(self.value_bytes());
        for Piece { added, kept } in &self.pieces {
            value.extend_from_slice(added);
            value.extend_from_slice(previous.get(kept.clone())?);
        }
        Some(self.put_of(value.into()))
    }

    /// A put of the same key with the same expiry.
    pub(crate) fn put_of(&self, value: Bytes) -> Operation {
        Operation::Put(PutEntry { key: self.key.clone(), value, ttl_ms: self.ttl_ms })
    }

    pub(super) fn encode(&self, out: &mut BytesMut) {
        put_bytes(out, &self.key);
        put_list(out, &self.pieces, |out, Piece { added, kept }| {
            put_bytes(out, added);
            put_varint(out, kept.start as u64);
            put_varint(out, kept.len() as u64);
        });
        put_varint(out, self.ttl_ms.map_or(0, NonZeroU64::get));
    }

    pub(super) fn decode(decoder: &mut Decoder) -> Result<Self, DecodeError> {
        let key = decoder.bytes("key")?;
        let pieces = decoder.list("pieces", |decoder| {
            let (added, start) = (decoder.bytes("piece")?, decoder.varint_u32("start of a piece")? as usize);
            Ok(Piece { added, kept: start..start + decoder.varint_u32("length of a piece")? as usize })
        })?;
        let splice = Self { key, pieces, ttl_ms: NonZeroU64::new(decoder.varint("time to live")?) };
        let fits = splice.value_bytes() <= SPLICED_BYTES_MAX;
        fits.then_some(splice).ok_or(DecodeError::Malformed { what: "splice" })
    }
}
