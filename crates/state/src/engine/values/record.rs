//! The record of one value.
//!
//! | Offset | Type | Content |
//! |---|---|---|
//! | 0 | u32 | size of the value |
//! | 4 | u64 | XXH3-64 of the value, XOR the start of its address |
//! | 12 | | value |
//!
//! The address in the checksum reveals a record that was written to, or read from, the wrong place.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use xxhash_rust::xxh3::xxh3_64;

use crate::model::address::Address;

pub(super) const HEADER_BYTES: usize = 12;

/// The size of the record at an address.
pub(in crate::engine) fn record_bytes(address: Address) -> u64 {
    HEADER_BYTES as u64 + u64::from(address.bytes)
}

pub(super) fn put(out: &mut BytesMut, address: Address, value: &[u8]) {
    out.put_u32_le(address.bytes);
    out.put_u64_le(xxh3_64(value) ^ address.start);
    out.put_slice(value);
}

/// The size of the value, from the header of its record.
pub(super) fn value_bytes(header: &[u8; HEADER_BYTES]) -> u32 {
    (&header[..]).get_u32_le()
}

/// Whether these bytes are the record at an address.
pub(super) fn is_valid(mut record: &[u8], address: Address) -> bool {
    record.get_u32_le() == address.bytes && record.get_u64_le() == xxh3_64(record) ^ address.start
}

/// Whether a header has the checksum of this value.
pub(super) fn has_checksum_of(header: &[u8; HEADER_BYTES], address: Address, value: &[u8]) -> bool {
    (&header[4..]).get_u64_le() == xxh3_64(value) ^ address.start
}

pub(super) fn into_value(record: Vec<u8>) -> Bytes {
    let mut value = Bytes::from(record);
    value.advance(HEADER_BYTES);
    value
}
