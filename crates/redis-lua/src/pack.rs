//! The `cmsgpack` library: MessagePack.

use mlua::{Lua, MultiValue, Table, Value, Variadic};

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
        let mut out = Vec::new();
        values.iter().try_for_each(|value| encode(&mut out, value, 0))?;
        build(lua, out.len(), || lua.create_string(out))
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

/// Writes the type and the length of a value: in one byte if the length is below the limit in `small`, otherwise as a
/// type byte from `large` and 1, 2 or 4 bytes.
fn put_length(
    out: &mut Vec<u8>,
    length: usize,
    small: (u8, usize),
    large: [Option<u8>; 3],
) -> mlua::Result<()> {
    let (base, room) = small;
    let length = u32::try_from(length).map_err(|_| mlua::Error::runtime("too long to be packed"))?;
    let bytes = length.to_be_bytes();
    match (length, large) {
        (length, _) if (length as usize) < room => out.push(base | bytes[3]),
        (0..0x100, [Some(kind), ..]) => out.extend([kind, bytes[3]]),
        (0..0x1_0000, [_, Some(kind), _]) => out.extend([kind, bytes[2], bytes[3]]),
        (_, [.., kind]) => {
            out.extend(kind);
            out.extend(bytes);
        }
    }
    Ok(())
}

fn encode(out: &mut Vec<u8>, value: &Value, depth: usize) -> mlua::Result<()> {
    budget::check_buffer(out.len())?;
    match value {
        Value::Boolean(is_true) => out.push(if *is_true { 0xc3 } else { 0xc2 }),
        Value::Integer(number) => put_integer(out, *number),
        // All other whole numbers that fit 64 bits are integers to `mlua`.
        Value::Number(number) if *number == 0.0 => put_integer(out, 0),
        Value::Number(number) => put_float(out, *number),
        Value::String(text) => {
            put_length(out, text.as_bytes().len(), (0xa0, 32), [Some(0xd9), Some(0xda), Some(0xdb)])?;
            out.extend(&text.as_bytes()[..]);
        }
        Value::Table(table) if depth < ENCODE_DEPTH_MAX => {
            let pairs = table.pairs::<Value, Value>().count();
            // Lua's own length does not tell whether a table has gaps.
            if (1..=pairs).all(|index| table.raw_get::<Value>(index).is_ok_and(|value| !value.is_nil())) {
                put_length(out, pairs, (0x90, 16), [None, Some(0xdc), Some(0xdd)])?;
                return (1..=pairs).try_for_each(|index| encode(out, &table.raw_get(index)?, depth + 1));
            }
            put_length(out, pairs, (0x80, 16), [None, Some(0xde), Some(0xdf)])?;
            for pair in table.pairs::<Value, Value>() {
                let (key, value) = pair?;
                encode(out, &key, depth + 1)?;
                encode(out, &value, depth + 1)?;
            }
        }
        _ => out.push(0xc0),
    }
    Ok(())
}

/// Writes four bytes if that loses nothing, and eight otherwise.
fn put_float(out: &mut Vec<u8>, number: f64) {
    #[expect(clippy::cast_possible_truncation, reason = "it is compared below")]
    let short = number as f32;
    if !number.is_nan() && f64::from(short).to_bits() == number.to_bits() {
        out.push(0xca);
        out.extend(short.to_be_bytes());
    } else {
        out.push(0xcb);
        out.extend(number.to_be_bytes());
    }
}

fn put_integer(out: &mut Vec<u8>, number: i64) {
    let bytes = number.to_be_bytes();
    match number {
        -32..0x80 => out.push(bytes[7]),
        0x80..0x100 => out.extend([0xcc, bytes[7]]),
        0x100..0x1_0000 => out.extend([0xcd, bytes[6], bytes[7]]),
        0x1_0000..0x1_0000_0000 => {
            out.push(0xce);
            out.extend(&bytes[4..]);
        }
        -0x80..-32 => out.extend([0xd0, bytes[7]]),
        -0x8000..-0x80 => out.extend([0xd1, bytes[6], bytes[7]]),
        -0x8000_0000..-0x8000 => {
            out.push(0xd2);
            out.extend(&bytes[4..]);
        }
        _ => {
            out.push(if number < 0 { 0xd3 } else { 0xcf });
            out.extend(bytes);
        }
    }
}

fn missing_bytes() -> mlua::Error {
    mlua::Error::runtime("Missing bytes in input.")
}

fn bytes<'a>(rest: &mut &'a [u8], count: usize) -> mlua::Result<&'a [u8]> {
    let (head, tail) = rest.split_at_checked(count).ok_or_else(missing_bytes)?;
    *rest = tail;
    Ok(head)
}

/// Reads a big-endian number of 1, 2, 4 or 8 bytes.
fn unsigned(rest: &mut &[u8], count: usize) -> mlua::Result<u64> {
    Ok(bytes(rest, count)?.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
}

fn length(rest: &mut &[u8], count: usize) -> mlua::Result<usize> {
    unsigned(rest, count).map(|length| usize::try_from(length).unwrap_or(usize::MAX))
}

#[expect(clippy::cast_precision_loss, reason = "all Lua 5.1 numbers are f64")]
fn decode(lua: &Lua, rest: &mut &[u8], depth: usize) -> mlua::Result<Value> {
    if depth > DECODE_DEPTH_MAX {
        return Err(budget::stop(&format!(
            "ERR the input is nested too deeply: cmsgpack takes {DECODE_DEPTH_MAX} levels"
        )));
    }
    let kind = bytes(rest, 1)?[0];
    let text = |rest: &mut &[u8], length| Ok(Value::String(lua.create_string(bytes(rest, length)?)?));
    let signed = |rest: &mut &[u8], count: usize| {
        let unused = 64 - 8 * count;
        Ok(Value::Number((unsigned(rest, count)?.cast_signed() << unused >> unused) as f64))
    };
    match kind {
        0..0x80 => Ok(Value::Number(kind.into())),
        0xe0.. => Ok(Value::Number(kind.cast_signed().into())),
        0xc0 => Ok(Value::Nil),
        0xc2 | 0xc3 => Ok(Value::Boolean(kind == 0xc3)),
        0xa0..0xc0 => text(rest, usize::from(kind & 0x1f)),
        0xc4..=0xc6 | 0xd9..=0xdb => {
            let length = length(rest, 1 << if kind < 0xd9 { kind - 0xc4 } else { kind - 0xd9 })?;
            text(rest, length)
        }
        // As in Redis, those from 2⁶³ on become negative.
        0xcc..=0xcf => Ok(Value::Number(unsigned(rest, 1 << (kind - 0xcc))?.cast_signed() as f64)),
        0xd0..=0xd3 => signed(rest, 1 << (kind - 0xd0)),
        0xca => Ok(Value::Number(f32::from_bits(u32::try_from(unsigned(rest, 4)?).unwrap_or(0)).into())),
        0xcb => Ok(Value::Number(f64::from_bits(unsigned(rest, 8)?))),
        0x90..0xa0 => array(lua, rest, usize::from(kind & 0xf), depth),
        0xdc | 0xdd => {
            let length = length(rest, 2 << (kind - 0xdc))?;
            array(lua, rest, length, depth)
        }
        0x80..0x90 => map(lua, rest, usize::from(kind & 0xf), depth),
        0xde | 0xdf => {
            let length = length(rest, 2 << (kind - 0xde))?;
            map(lua, rest, length, depth)
        }
        _ => Err(mlua::Error::runtime("Bad data format in input.")),
    }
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
