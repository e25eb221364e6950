//! The encodings of hashes.

use std::io::BufRead;

use bytes::Bytes;

use super::error::Result;
use super::input::{Input, parse};
use super::packed::{listpack, tuples};
use super::value::Value;

pub(super) fn plain(input: &mut Input<impl BufRead>) -> Result<Value> {
    input.list(|input| Ok((input.string()?, input.string()?, None))).map(Value::Hash)
}

pub(super) fn packed(elements: &[Bytes]) -> Result<Value> {
    Ok(Value::Hash(tuples(elements)?.iter().cloned().map(|[field, value]| (field, value, None)).collect()))
}

/// Valkey writes the expiry time after each value.
pub(super) fn expiring_valkey(input: &mut Input<impl BufRead>) -> Result<Value> {
    input.list(|input| Ok((input.string()?, input.string()?, input.time_ms()?))).map(Value::Hash)
}

/// Redis writes a number before each field: 0 for no expiry, 1 for `base_ms`, 2 for a millisecond later.
pub(super) fn expiring_redis(input: &mut Input<impl BufRead>, base_ms: u64) -> Result<Value> {
    let fields = input.list(|input| {
        // The sum wraps because Redis subtracts without a sign, and a field may expire before the base.
        let expires_at_ms = input.number()?.checked_sub(1).map(|offset| base_ms.wrapping_add(offset));
        Ok((input.string()?, input.string()?, expires_at_ms))
    });
    fields.map(Value::Hash)
}

/// Each value is followed by its expiry time, or 0.
pub(super) fn expiring_packed(input: &mut Input<impl BufRead>) -> Result<Value> {
    let elements = input.packed(listpack)?;
    let fields = tuples(&elements)?.iter().cloned().map(|[field, value, time]| {
        let time_ms = parse(&time)?;
        Ok((field, value, (time_ms != 0).then_some(time_ms)))
    });
    fields.collect::<Result<_>>().map(Value::Hash)
}
