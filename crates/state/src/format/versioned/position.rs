//! Positions in the rows of the versioned map.

use bytes::{BufMut, Bytes};

use super::put_signed;
use crate::format::{DecodeError, Decoder, VARINT_BYTES_MAX, put_varint};
use crate::model::versioned::version::Position;

impl Position {
    pub(crate) const BYTES_MAX: usize = 2 * VARINT_BYTES_MAX;
}

pub(crate) fn put_position(out: &mut impl BufMut, position: Position) {
    put_signed(out, position.revision);
    put_varint(out, position.step);
}

/// No change has revision 0, so that stands for `None`.
pub(super) fn put_optional(out: &mut impl BufMut, position: Option<Position>) {
    put_position(out, position.unwrap_or_default());
}

impl Decoder {
    pub(super) fn position(&mut self, what: &'static str) -> Result<Position, DecodeError> {
        Ok(Position { revision: self.signed(what)?, step: self.varint(what)? })
    }

    pub(super) fn optional_position(&mut self, what: &'static str) -> Result<Option<Position>, DecodeError> {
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
