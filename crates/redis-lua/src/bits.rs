//! The `bit` library: operations on 32-bit integers.

use mlua::{Lua, Table, Variadic};

use super::tables::table;

/// The lowest 32 bits of a number, which is rounded first. Beyond 2⁵¹ they are others, but the same as in Redis, so hash
/// functions that multiply large numbers give the same results.
#[expect(clippy::cast_possible_truncation, reason = "truncation is intended")]
fn bits(number: f64) -> u32 {
    /// After adding 2⁵² + 2⁵¹, the last bit of the mantissa stands for 1.
    const SHIFT: f64 = 6_755_399_441_055_744.0;
    (number + SHIFT).to_bits() as u32
}

fn signed(bits: u32) -> f64 {
    bits.cast_signed().into()
}

pub(super) fn library(lua: &Lua) -> mlua::Result<Table> {
    let one = |of: fn(u32) -> u32| lua.create_function(move |_, number: f64| Ok(signed(of(bits(number)))));
    let all = |of: fn(u32, u32) -> u32| {
        lua.create_function(move |_, numbers: Variadic<f64>| {
            let reduced = numbers.iter().copied().map(bits).reduce(of);
            reduced
                .map(signed)
                .ok_or_else(|| mlua::Error::runtime("bad argument #1 (number expected, got no value)"))
        })
    };
    let by = |of: fn(u32, u32) -> u32| {
        lua.create_function(move |_, (number, by): (f64, f64)| Ok(signed(of(bits(number), bits(by) % 32))))
    };
    let hex = lua.create_function(|_, (number, digits): (f64, Option<f64>)| {
        let digits = digits.map_or(8, |digits| bits(digits).cast_signed());
        let count = usize::try_from(digits.unsigned_abs()).unwrap_or(8).min(8);
        let text = format!("{:08x}", bits(number));
        let text = &text[8 - count..];
        Ok(if digits < 0 { text.to_uppercase() } else { text.to_owned() })
    })?;
    table(
        lua,
        [
            ("tobit", one(|bits| bits)?),
            ("bnot", one(|bits| !bits)?),
            ("bswap", one(u32::swap_bytes)?),
            ("band", all(|one, other| one & other)?),
            ("bor", all(|one, other| one | other)?),
            ("bxor", all(|one, other| one ^ other)?),
            ("lshift", by(|bits, by| bits << by)?),
            ("rshift", by(|bits, by| bits >> by)?),
            ("arshift", by(|bits, by| (bits.cast_signed() >> by).cast_unsigned())?),
            ("rol", by(u32::rotate_left)?),
            ("ror", by(u32::rotate_right)?),
            ("tohex", hex),
        ],
    )
}
