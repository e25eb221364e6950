//! The encodings of hashes.

use std::collections::HashMap;
use std::io::BufRead;

use bytes::Bytes;

use super::error::{DumpError, Result, ensure};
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

/// Since Redis 8.10, hashes can share their fields. A file lists each such *template* before its keys, with an ID.
#[derive(Default)]
pub(super) struct Templates(HashMap<u64, Vec<Bytes>>);

impl Templates {
    pub(super) fn add(&mut self, input: &mut Input<impl BufRead>) -> Result<()> {
        let (id, fields) = (input.number()?, input.list(Input::string)?);
        ensure(self.0.insert(id, fields).is_none(), "a template of hashes occurs twice")
    }

    fn fields(&self, id: u64) -> Result<&[Bytes]> {
        self.0.get(&id).map(Vec::as_slice).ok_or(DumpError::Damaged("a hash has an unknown template"))
    }

    /// Reads the ID of a template, and a value for each of its fields.
    pub(super) fn plain(&self, input: &mut Input<impl BufRead>) -> Result<Value> {
        let fields = self.fields(input.number()?)?.iter();
        fields.map(|field| Ok((field.clone(), input.string()?, None))).collect::<Result<_>>().map(Value::Hash)
    }

    /// Like [`Self::plain`], from one listpack.
    pub(super) fn packed(&self, input: &mut Input<impl BufRead>) -> Result<Value> {
        let elements = input.packed(listpack)?;
        let (id, values) = elements.split_first().ok_or(DumpError::Damaged("a hash has no template"))?;
        let fields = self.fields(parse(id)?)?;
        ensure(fields.len() == values.len(), "a hash does not fit its template")?;
        let pairs = fields.iter().cloned().zip(values.iter().cloned());
        Ok(Value::Hash(pairs.map(|(field, value)| (field, value, None)).collect()))
    }
}
