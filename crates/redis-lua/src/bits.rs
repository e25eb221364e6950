//! The `bit` library: operations on 32-bit integers.

use mlua::{Lua, Table, Variadic};

use super::tables::table;

/// The lowest 32 bits of a number, which is rounded first.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "truncation is intended")]
fn bits(number: f64) -> u32 {
    number.round_ties_even().rem_euclid(4_294_967_296.0) as u32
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
    let hex = lua.create_function(|_, (number, digits): (f64, Option<i32>)| {
        let digits = digits.unwrap_or(8);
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
