//! The encoding of changes to the elements of a key.
//!
//! *Elements* are an ordered map of names and values that belongs to a key, such as the fields of a Redis hash.

use bytes::{BufMut, Bytes, BytesMut};

use super::{DecodeError, Decoder, put_bytes};
use crate::model::request::ElementChanges;

/// The longest name of an element, in bytes. It is part of a row's key.
pub const ELEMENT_NAME_BYTES_MAX: usize = 32 << 10;

const WHAT: &str = "element";

impl ElementChanges {
    /// Encodes changes: a name with its new value, or with `None` to remove it.
    ///
    /// # Panics
    /// If a name is longer than [`ELEMENT_NAME_BYTES_MAX`].
    pub fn new<N: AsRef<[u8]>, V: AsRef<[u8]>>(changes: impl IntoIterator<Item = (N, Option<V>)>) -> Self {
        Self::with_capacity(0, changes)
    }

    /// Like [`Self::new`], for an encoding of at most about this size. A buffer that grows is in memory twice.
    pub fn with_capacity<N: AsRef<[u8]>, V: AsRef<[u8]>>(
        bytes: usize,
        changes: impl IntoIterator<Item = (N, Option<V>)>,
    ) -> Self {
        let mut out = BytesMut::with_capacity(bytes);
        for (name, value) in changes {
            assert!(name.as_ref().len() <= ELEMENT_NAME_BYTES_MAX, "the name of an element is too long");
            put_bytes(&mut out, name.as_ref());
            out.put_u8(u8::from(value.is_some()));
            if let Some(value) = value {
                put_bytes(&mut out, value.as_ref());
            }
        }
        Self(out.freeze())
    }

    /// Checks encoded changes.
    ///
    /// # Errors
    /// If the bytes are malformed, or a name is too long.
    pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        let mut decoder = Decoder::new(bytes.clone());
        while !decoder.is_empty() {
            decode_change(&mut decoder)?;
        }
        Ok(Self(bytes))
    }

    /// The encoding.
    pub fn bytes(&self) -> &Bytes {
        &self.0
    }

    /// Removes and returns the first changes: as many as fit in `bytes_max`, but at least one.
    pub(crate) fn split_first(&mut self, bytes_max: usize) -> Self {
        let (mut rest, mut bytes) = (self.0.clone(), 0);
        loop {
            let mut decoder = Decoder::new(rest);
            let is_change = decode_change(&mut decoder).is_ok();
            rest = decoder.rest();
            let end = self.0.len() - rest.len();
            if !is_change || (end > bytes_max && bytes > 0) {
                return Self(self.0.split_to(bytes));
            }
            bytes = end;
        }
    }

    /// The changes: a name with its new value, or with `None` if it is removed.
    pub fn iter(&self) -> impl Iterator<Item = (Bytes, Option<Bytes>)> + use<> {
        let mut decoder = Decoder::new(self.0.clone());
        // The bytes were checked, so only their end is an error.
        std::iter::from_fn(move || decode_change(&mut decoder).ok())
    }
}

fn decode_change(decoder: &mut Decoder) -> Result<(Bytes, Option<Bytes>), DecodeError> {
    let name = decoder.bytes(WHAT)?;
    if name.len() > ELEMENT_NAME_BYTES_MAX {
        return Err(DecodeError::Malformed { what: WHAT });
    }
    let value = if decoder.bool(WHAT)? { Some(decoder.bytes(WHAT)?) } else { None };
    Ok((name, value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_split_between_elements() {
        let all = [("a", Some("a long value")), ("b", None), ("c", Some("x")), ("d", None)];
        let mut rest = ElementChanges::new(all);
        for expected in [&all[..1], &all[1..3], &all[3..], &[]] {
            assert_eq!(rest.split_first(8), ElementChanges::new(expected.iter().copied()));
        }
    }

    #[test]
    fn changes_have_the_documented_encoding_and_other_bytes_are_refused() {
        let changes = ElementChanges::new([("a", Some("xy")), ("", None)]);
        assert_eq!(changes.bytes()[..], *b"\x01a\x01\x02xy\x00\x00");
        let expected = [(Bytes::from("a"), Some(Bytes::from("xy"))), (Bytes::new(), None)];
        assert_eq!(changes.iter().collect::<Vec<_>>(), expected);
        assert_eq!(ElementChanges::decode(changes.bytes().clone()), Ok(changes.clone()));
        assert!(ElementChanges::decode(changes.bytes().slice(..7)).is_err());
        assert!(ElementChanges::decode(Bytes::from_static(b"\x01a\x02")).is_err());
        let long_name = [&[0x81, 0x80, 0x02][..], &[0; ELEMENT_NAME_BYTES_MAX + 2]].concat();
        assert_eq!(ElementChanges::decode(long_name.into()), Err(DecodeError::Malformed { what: WHAT }));
    }
}
