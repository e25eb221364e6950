//! What is known of a key without reading a value file.
//!
//! Each server decides when it writes its tables, so the location of a value differs between servers, and must not
//! affect a result. The digest of a rename or a new expiry therefore covers the size of the value, and limits count the
//! whole row.
//!
//! A value that was stored below level 16 has only its pointer in the table, until it is written again or comes in a
//! snapshot.

use bytes::{Bytes, BytesMut};

use super::{DecodeError, MapRow, layout};
use crate::model::address::Address;

/// The row of a key, or its start if the rest is in a value file. That differs between servers, and changes with time.
/// So nothing that is replicated may depend on more than the header, the size, and the start of the value.
#[derive(Clone, Debug)]
pub struct Head {
    /// A cut value has at least 32 bytes.
    pub start: MapRow,
    /// Where the whole row is, if `start` is cut.
    address: Option<Address>,
}

impl From<MapRow> for Head {
    fn from(start: MapRow) -> Self {
        Self { start, address: None }
    }
}

impl Head {
    /// Decodes what [`crate::Snapshot::head`] returns.
    pub fn decode(stored: Bytes) -> Result<Self, DecodeError> {
        let address = layout::address_in(&stored);
        Ok(Self { start: MapRow::decode(layout::start_of(stored))?, address })
    }

    pub(crate) fn is_cut(&self) -> bool {
        self.address.is_some()
    }

    /// The length of the whole row.
    pub(crate) fn row_bytes(&self) -> usize {
        self.address.map_or(self.start.bytes(), |address| address.bytes as usize)
    }

    /// The length of the whole value.
    pub(crate) fn value_bytes(&self) -> usize {
        self.row_bytes().saturating_sub(self.start.bytes() - self.start.value.len())
    }

    /// The length of the encoding.
    pub(crate) fn bytes(&self) -> usize {
        self.address.map_or(0, |_| layout::POINTER_BYTES) + self.start.bytes()
    }

    pub(crate) fn put(&self, out: &mut BytesMut) {
        if let Some(address) = self.address {
            layout::put_pointer(out, address);
        }
        self.start.put(out);
    }

    /// The header of the row.
    pub(crate) fn without_value(&self) -> MapRow {
        MapRow { value: Bytes::new(), ..self.start }
    }

    /// The whole row. `read` is [`crate::Snapshot::read_row`].
    pub(crate) fn into_row<E: From<DecodeError>>(
        self,
        read: impl FnOnce(&[u8]) -> Result<Bytes, E>,
    ) -> Result<MapRow, E> {
        if !self.is_cut() {
            return Ok(self.start);
        }
        let mut pointer = BytesMut::with_capacity(self.bytes());
        self.put(&mut pointer);
        Ok(MapRow::decode(read(&pointer)?)?)
    }
}
