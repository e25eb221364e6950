//! The `cmsgpack` library: MessagePack.

use mlua::{Lua, MultiValue, Table, Value, Variadic};
use rmp::Marker;
use rmp::encode::{self as write, ByteBuf};

use super::budget;
use super::tables::{build, push_result, table};

/// Tables that are nested more deeply are encoded as nil, as in Redis.
const ENCODE_DEPTH_MAX: usize = 16;
/// Input that is nested more deeply is refused.
const DECODE_DEPTH_MAX: usize = 1000;

pub(super) fn library(lua: &Lua) -> mlua::Result<Table> {
    let pack = lua.create_function(|lua, values: Variadic<Value>| {
        if values.is_empty() {
            return Err(mlua::Error::runtime("MessagePack pack needs input."));
        }
        let mut out = ByteBuf::new();
        values.iter().try_for_each(|value| encode(&mut out, value, 0))?;
        build(lua, out.as_slice().len(), || lua.create_string(out.as_slice()))
    })?;
    let unpack = lua.create_function(|lua, text: mlua::LuaString| unpack_all(lua, &text.as_bytes()))?;
    let unpack_one = lua.create_function(|lua, (text, offset): (mlua::LuaString, Option<i64>)| {
        unpack_some(lua, &text.as_bytes(), 1, offset.unwrap_or(0))
    })?;
    let unpack_limit =
        lua.create_function(|lua, (text, limit, offset): (mlua::LuaString, i64, Option<i64>)| {
            match (limit, offset.unwrap_or(0)) {
                (0, 0) => unpack_all(lua, &text.as_bytes()),
                (limit, offset) => unpack_some(lua, &text.as_bytes(), limit, offset),
            }
        })?;
    table(
        lua,
        [("pack", pack), ("unpack", unpack), ("unpack_one", unpack_one), ("unpack_limit", unpack_limit)],
    )
}

fn unpack_all(lua: &Lua, mut rest: &[u8]) -> mlua::Result<MultiValue> {
    let mut all = Vec::new();
    while !rest.is_empty() {
        push_result(&mut all, build(lua, rest.len(), || decode(lua, &mut rest, 0))?)?;
    }
    Ok(MultiValue::from_iter(all))
}

/// Decodes up to `limit` values from an offset. The first result is the offset to continue from, or -1 at the end.
fn unpack_some(lua: &Lua, text: &[u8], limit: i64, offset: i64) -> mlua::Result<MultiValue> {
    let rest = usize::try_from(offset).ok().and_then(|offset| text.get(offset..));
    let (Some(mut rest), Ok(limit)) = (rest, usize::try_from(limit)) else {
        let length = text.len();
        return Err(mlua::Error::runtime(format!(
            "Invalid request to unpack with offset of {offset} and limit of {limit}; the input has {length} bytes."
        )));
    };
    let mut all = vec![Value::Nil];
    while !rest.is_empty() && all.len() <= limit {
        push_result(&mut all, decode(lua, &mut rest, 0)?)?;
    }
    let next = i64::try_from(text.len() - rest.len()).unwrap_or(i64::MAX);
    #[expect(clippy::cast_precision_loss, reason = "all Lua 5.1 numbers are f64")]
    let next = Value::Number(if rest.is_empty() { -1.0 } else { next as f64 });
    all[0] = next;
    Ok(MultiValue::from_iter(all))
}

fn encode(out: &mut ByteBuf, value: &Value, depth: usize) -> mlua::Result<()> {
    budget::check_buffer(out.as_slice().len())?;
    let length = |length| u32::try_from(length).map_err(|_| mlua::Error::runtime("too long to be packed"));
    // Writing to memory cannot fail, and the patterns below prove it.
    match value {
        Value::Boolean(is_true) => {
            out.as_mut_vec().push(if *is_true { Marker::True } else { Marker::False }.to_u8())
        }
        Value::Integer(number) => {
            let Ok(_) = write::write_sint(out, *number);
        }
        Value::Number(number) => put_float(out, *number),
        Value::String(text) => {
            let Ok(_) = write::write_str_len(out, length(text.as_bytes().len())?);
            out.as_mut_vec().extend(&text.as_bytes()[..]);
        }
        Value::Table(table) if depth < ENCODE_DEPTH_MAX => {
            let pairs = table.pairs::<Value, Value>().count();
            // Lua's own length does not tell whether a table has gaps.
            if (1..=pairs).all(|index| table.raw_get::<Value>(index).is_ok_and(|value| !value.is_nil())) {
                let Ok(_) = write::write_array_len(out, length(pairs)?);
                return (1..=pairs).try_for_each(|index| encode(out, &table.raw_get(index)?, depth + 1));
            }
            let Ok(_) = write::write_map_len(out, length(pairs)?);
            for pair in table.pairs::<Value, Value>() {
                let (key, value) = pair?;
                encode(out, &key, depth + 1)?;
                encode(out, &value, depth + 1)?;
            }
        }
        _ => out.as_mut_vec().push(Marker::Null.to_u8()),
    }
    Ok(())
}

/// Writes four bytes if that loses nothing, and eight otherwise.
fn put_float(out: &mut ByteBuf, number: f64) {
    #[expect(clippy::cast_possible_truncation, reason = "it is compared below")]
    let short = number as f32;
    let Ok(()) = match number {
        // All other whole numbers that fit 64 bits are integers to `mlua`.
        0.0 => write::write_sint(out, 0).map(drop),
        _ if f64::from(short) == number => write::write_f32(out, short),
        _ => write::write_f64(out, number),
    };
}

fn bytes<'a>(rest: &mut &'a [u8], count: usize) -> mlua::Result<&'a [u8]> {
    rest.split_off(..count).ok_or_else(|| mlua::Error::runtime("Missing bytes in input."))
}

/// Reads a big-endian number of 1, 2, 4 or 8 bytes.
fn unsigned(rest: &mut &[u8], count: usize) -> mlua::Result<u64> {
    Ok(bytes(rest, count)?.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
}

#[expect(clippy::cast_precision_loss, reason = "all Lua 5.1 numbers are f64")]
fn decode(lua: &Lua, rest: &mut &[u8], depth: usize) -> mlua::Result<Value> {
    if depth > DECODE_DEPTH_MAX {
        return Err(budget::stop(&format!(
            "ERR the input is nested too deeply: cmsgpack takes {DECODE_DEPTH_MAX} levels"
        )));
    }
    let marker = Marker::from_u8(bytes(rest, 1)?[0]);
    // The number or the length that follows the marker. A small one is a part of the marker.
    let following = match marker {
        Marker::U8 | Marker::I8 | Marker::Str8 | Marker::Bin8 => unsigned(rest, 1)?,
        Marker::U16 | Marker::I16 | Marker::Str16 | Marker::Bin16 | Marker::Array16 | Marker::Map16 => {
            unsigned(rest, 2)?
        }
        Marker::U32
        | Marker::I32
        | Marker::F32
        | Marker::Str32
        | Marker::Bin32
        | Marker::Array32
        | Marker::Map32 => unsigned(rest, 4)?,
        Marker::U64 | Marker::I64 | Marker::F64 => unsigned(rest, 8)?,
        Marker::FixPos(small) | Marker::FixStr(small) | Marker::FixArray(small) | Marker::FixMap(small) => {
            small.into()
        }
        _ => 0,
    };
    let length = usize::try_from(following).unwrap_or(usize::MAX);
    let signed = |bits: u32| Value::Number((following.cast_signed() << (64 - bits) >> (64 - bits)) as f64);
    Ok(match marker {
        Marker::Null => Value::Nil,
        Marker::True | Marker::False => Value::Boolean(marker == Marker::True),
        Marker::FixNeg(number) => Value::Number(number.into()),
        Marker::I8 => signed(8),
        Marker::I16 => signed(16),
        Marker::I32 => signed(32),
        // As in Redis, unsigned numbers from 2⁶³ on become negative.
        Marker::FixPos(_) | Marker::U8 | Marker::U16 | Marker::U32 | Marker::U64 | Marker::I64 => signed(64),
        Marker::F32 => Value::Number(f32::from_bits(u32::try_from(following).unwrap_or(0)).into()),
        Marker::F64 => Value::Number(f64::from_bits(following)),
        Marker::FixStr(_)
        | Marker::Str8
        | Marker::Str16
        | Marker::Str32
        | Marker::Bin8
        | Marker::Bin16
        | Marker::Bin32 => Value::String(lua.create_string(bytes(rest, length)?)?),
        Marker::FixArray(_) | Marker::Array16 | Marker::Array32 => array(lua, rest, length, depth)?,
        Marker::FixMap(_) | Marker::Map16 | Marker::Map32 => map(lua, rest, length, depth)?,
        _ => return Err(mlua::Error::runtime("Bad data format in input.")),
    })
}

fn array(lua: &Lua, rest: &mut &[u8], length: usize, depth: usize) -> mlua::Result<Value> {
    let table = lua.create_table()?;
    for index in 1..=length {
        table.raw_set(index, decode(lua, rest, depth + 1)?)?;
    }
    Ok(Value::Table(table))
}

fn map(lua: &Lua, rest: &mut &[u8], length: usize, depth: usize) -> mlua::Result<Value> {
    let table = lua.create_table()?;
    for _ in 0..length {
        let key = decode(lua, rest, depth + 1)?;
        table.raw_set(key, decode(lua, rest, depth + 1)?)?;
    }
    Ok(Value::Table(table))
}
