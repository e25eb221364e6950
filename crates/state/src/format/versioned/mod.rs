//! The encodings of the versioned map: requests, results and rows.

mod answer;
pub mod key;
mod level9;
mod position;
mod request;
mod row;
mod version;

use bytes::BufMut;

pub(super) use self::answer::{decode_answer, put_answer};
pub(crate) use self::level9::{OldChange, OldDeletion, put_old_version};
pub(crate) use self::position::{decode_position_row, put_position};
pub(super) use self::request::{decode_write, put_write};
pub(crate) use self::row::check_row;
pub use self::version::{Holder, Values};
use super::{DecodeError, Decoder, put_varint};

/// Writes a signed number as the varint of its two's complement. Negative numbers are rare.
fn put_signed(out: &mut impl BufMut, number: i64) {
    put_varint(out, number.cast_unsigned());
}

impl Decoder {
    fn signed(&mut self, what: &'static str) -> Result<i64, DecodeError> {
        self.varint(what).map(u64::cast_signed)
    }
}
