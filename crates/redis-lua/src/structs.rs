//! The `struct` library: numbers and strings in the layout of C.

use mlua::{Lua, MultiValue, Table, Value};

use super::budget;
use super::tables::{build, push_result, table};

/// One element of a format.
enum Part {
    Integer {
        bytes: usize,
        is_signed: bool,
    },
    Float,
    Double,
    /// A string of this length; 0: the length is the previous number.
    Text(usize),
    /// A string that ends with a zero byte.
    ZeroEnded,
    Padding,
}

/// Parses a format. `>`, `<` and `=` set the byte order, `!` the maximum alignment.
struct Format<'a> {
    rest: &'a [u8],
    is_big_endian: bool,
    align_max: usize,
}

impl<'a> Format<'a> {
    fn new(format: &'a [u8]) -> Self {
        Self { rest: format, is_big_endian: false, align_max: 1 }
    }

    fn number(&mut self) -> Option<usize> {
        let digits = self.rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        let (number, rest) = self.rest.split_at(digits);
        self.rest = rest;
        // A number that overflows becomes the largest one, which every option refuses.
        (digits > 0).then(|| {
            std::str::from_utf8(number).ok().and_then(|text| text.parse().ok()).unwrap_or(usize::MAX)
        })
    }

    /// The next element and its alignment.
    fn next(&mut self) -> mlua::Result<Option<(Part, usize)>> {
        let refused = |reason: String| Err(mlua::Error::runtime(reason));
        while let Some((option, rest)) = self.rest.split_first() {
            self.rest = rest;
            let integer = |bytes, is_signed| Part::Integer { bytes, is_signed };
            let part = match option {
                b' ' => continue,
                b'>' | b'<' | b'=' => {
                    self.is_big_endian = *option == b'>';
                    continue;
                }
                b'!' => {
                    self.align_max = self.number().unwrap_or(8);
                    if !self.align_max.is_power_of_two() {
                        return refused("alignment is not a power of 2".to_owned());
                    }
                    continue;
                }
                b'b' | b'B' => integer(1, *option == b'b'),
                b'h' | b'H' => integer(2, *option == b'h'),
                b'l' | b'L' | b'T' => integer(8, *option == b'l'),
                b'i' | b'I' => match self.number().unwrap_or(4) {
                    bytes @ 1..=8 => integer(bytes, *option == b'i'),
                    bytes => return refused(format!("integral size {bytes} is not between 1 and 8")),
                },
                b'f' => Part::Float,
                b'd' | b'n' => Part::Double,
                b'x' => Part::Padding,
                b's' => Part::ZeroEnded,
                b'c' => match self.number().unwrap_or(1) {
                    bytes if i32::try_from(bytes).is_ok() => Part::Text(bytes),
                    _ => return refused("integer overflow in option".to_owned()),
                },
                other => return refused(format!("invalid format option '{}'", other.escape_ascii())),
            };
            let size = match part {
                Part::Integer { bytes, .. } => bytes,
                Part::Float => 4,
                Part::Double => 8,
                _ => 1,
            };
            return Ok(Some((part, size.min(self.align_max))));
        }
        Ok(None)
    }
}

/// The offset after the padding for an alignment. For 3, 5, 6 or 7 bytes, it is no multiple of the alignment, but it is
/// where Redis puts the value.
fn aligned(offset: usize, align: usize) -> usize {
    let mask = align - 1;
    offset + ((align - (offset & mask)) & mask)
}

/// The bits of an integer. Signed and unsigned options accept the same numbers.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the fraction is dropped, as in C"
)]
fn integer_bits(number: f64) -> u64 {
    if number < 0.0 { (number as i64).cast_unsigned() } else { number as u64 }
}

fn too_short() -> mlua::Error {
    mlua::Error::runtime("data string too short")
}

pub(super) fn library(lua: &Lua) -> mlua::Result<Table> {
    let pack = lua.create_function(|lua, arguments: MultiValue| {
        let mut arguments = arguments.into_iter();
        let format = arguments.next().and_then(|format| format.as_string().cloned());
        let format = format.ok_or_else(|| mlua::Error::runtime("bad argument #1 (string expected)"))?;
        let out = packed(lua, &format.as_bytes(), arguments)?;
        build(lua, out.len(), || lua.create_string(out))
    })?;
    let unpack = lua.create_function(
        |lua, (format, data, from): (mlua::LuaString, mlua::LuaString, Option<usize>)| {
            unpacked(lua, &format.as_bytes(), &data.as_bytes(), from.unwrap_or(1).max(1) - 1)
        },
    )?;
    let size = lua.create_function(|_, format: mlua::LuaString| {
        let (format, mut size) = (format.as_bytes(), 0_usize);
        let mut format = Format::new(&format);
        while let Some((part, align)) = format.next()? {
            size = aligned(size, align)
                + match part {
                    Part::Integer { bytes, .. } => bytes,
                    Part::Float => 4,
                    Part::Double => 8,
                    Part::Padding => 1,
                    Part::Text(bytes) if bytes > 0 => bytes,
                    _ => return Err(mlua::Error::runtime("variable-size format in sizeof")),
                };
        }
        Ok(size)
    })?;
    table(lua, [("pack", pack), ("unpack", unpack), ("size", size)])
}

fn packed(lua: &Lua, format: &[u8], mut values: impl Iterator<Item = Value>) -> mlua::Result<Vec<u8>> {
    let (mut format, mut out) = (Format::new(format), Vec::new());
    while let Some((part, align)) = format.next()? {
        budget::check_buffer(out.len())?;
        out.resize(aligned(out.len(), align), 0);
        if let Part::Padding = part {
            out.push(0);
            continue;
        }
        let value = values.next().ok_or_else(|| mlua::Error::runtime("bad argument (no value)"))?;
        let number =
            || lua.coerce_number(value.clone())?.ok_or_else(|| mlua::Error::runtime("number expected"));
        let mut bytes = match part {
            Part::Integer { bytes, .. } => integer_bits(number()?).to_le_bytes()[..bytes].to_vec(),
            #[expect(clippy::cast_possible_truncation, reason = "as the format says")]
            Part::Float => (number()? as f32).to_le_bytes().to_vec(),
            Part::Double => number()?.to_le_bytes().to_vec(),
            part => {
                let text =
                    lua.coerce_string(value)?.ok_or_else(|| mlua::Error::runtime("string expected"))?;
                let text = text.as_bytes();
                match part {
                    Part::Text(0) => out.extend(&text[..]),
                    Part::Text(bytes) => {
                        out.extend(text.get(..bytes).ok_or_else(|| mlua::Error::runtime("string too short"))?)
                    }
                    _ => {
                        out.extend(&text[..]);
                        out.push(0);
                    }
                }
                continue;
            }
        };
        if format.is_big_endian {
            bytes.reverse();
        }
        out.extend(bytes);
    }
    Ok(out)
}

/// Decodes the values. The last one is the position after them.
fn unpacked(lua: &Lua, format: &[u8], data: &[u8], from: usize) -> mlua::Result<MultiValue> {
    let (mut format, mut offset, mut values) = (Format::new(format), from, Vec::new());
    while let Some((part, align)) = format.next()? {
        offset = aligned(offset, align);
        let rest = data.get(offset..).ok_or_else(too_short)?;
        let ordered = |count: usize| {
            let mut bytes = rest.get(..count).ok_or_else(too_short)?.to_vec();
            if format.is_big_endian {
                bytes.reverse();
            }
            bytes.resize(8, 0);
            Ok::<_, mlua::Error>(u64::from_le_bytes(bytes.try_into().unwrap_or_default()))
        };
        let (value, taken) = match part {
            #[expect(clippy::cast_precision_loss, reason = "all Lua 5.1 numbers are f64")]
            Part::Integer { bytes, is_signed } => {
                let (number, unused) = (ordered(bytes)?, 64 - 8 * bytes);
                let number =
                    if is_signed { (number.cast_signed() << unused >> unused) as f64 } else { number as f64 };
                (Value::Number(number), bytes)
            }
            Part::Float => (Value::Number(f32::from_bits(u32::try_from(ordered(4)?).unwrap_or(0)).into()), 4),
            Part::Double => (Value::Number(f64::from_bits(ordered(8)?)), 8),
            Part::Padding if rest.is_empty() => return Err(too_short()),
            Part::Padding => {
                offset += 1;
                continue;
            }
            Part::Text(0) => {
                #[expect(
                    clippy::cast_possible_truncation,
                    clippy::cast_sign_loss,
                    reason = "it is compared below"
                )]
                let length = match lua.coerce_number(values.pop().unwrap_or_default())? {
                    Some(length) if length >= 0.0 => length as usize,
                    _ => return Err(mlua::Error::runtime("format 'c0' needs a previous size")),
                };
                (Value::String(lua.create_string(rest.get(..length).ok_or_else(too_short)?)?), length)
            }
            Part::Text(length) => {
                (Value::String(lua.create_string(rest.get(..length).ok_or_else(too_short)?)?), length)
            }
            Part::ZeroEnded => {
                let end = rest.iter().position(|byte| *byte == 0);
                let end = end.ok_or_else(|| mlua::Error::runtime("unfinished string in data"))?;
                (Value::String(lua.create_string(&rest[..end])?), end + 1)
            }
        };
        push_result(&mut values, value)?;
        offset += taken;
    }
    #[expect(clippy::cast_precision_loss, reason = "all Lua 5.1 numbers are f64")]
    values.push(Value::Number((offset + 1) as f64));
    Ok(MultiValue::from_iter(values))
}
