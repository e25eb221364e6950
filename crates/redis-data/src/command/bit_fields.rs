//! `BITFIELD`: integers of any width in a string.

use bytes::Bytes;

use super::bits;
use super::definition::Outcome;
use super::strings::{padded, string};
use super::words::{is, number};
use crate::draft::Draft;
use crate::notification::Class;
use crate::refusal::{Refusal, SYNTAX};
use crate::reply::Reply;
use crate::request::integer;

#[derive(Clone, Copy)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
    Get,
    Set(i64),
    Add(i64),
}

/// Bits are numbered from the highest one of the first byte.
struct Field {
    is_signed: bool,
    bits: usize,
    offset: usize,
}

impl Field {
    fn parse(kind: &[u8], offset: &[u8]) -> Result<Self, Refusal> {
        let (is_signed, bits) = match kind.split_first().map(|(sign, bits)| (sign, integer(bits))) {
            Some((b'i' | b'I', Some(bits @ 1..=64))) => (true, bits),
            Some((b'u' | b'U', Some(bits @ 1..=63))) => (false, bits),
            _ => {
                return Err(Refusal::new(
                    "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.",
                ));
            }
        };
        let offset =
            offset.strip_prefix(b"#").map_or_else(|| integer(offset), |nth| integer(nth)?.checked_mul(bits));
        Ok(Self { is_signed, bits: usize::try_from(bits).unwrap_or(0), offset: bits::offset(offset)? })
    }

    /// The index of the byte and the mask of each bit, from the highest one.
    fn places(&self) -> impl DoubleEndedIterator<Item = (usize, u8)> {
        (self.offset..self.offset + self.bits).map(|bit| (bit / 8, 0x80 >> (bit % 8)))
    }

    /// The number that the field holds in place of `number`.
    fn fit(&self, number: i128, overflow: Overflow) -> Option<i128> {
        let count = 1 << self.bits;
        let min = if self.is_signed { -count / 2 } else { 0 };
        match overflow {
            Overflow::Wrap => Some((number - min).rem_euclid(count) + min),
            Overflow::Saturate => Some(number.clamp(min, min + count - 1)),
            Overflow::Fail => (min..min + count).contains(&number).then_some(number),
        }
    }

    fn read(&self, value: &[u8]) -> i128 {
        let is_set = self.places().map(|(byte, mask)| value.get(byte).is_some_and(|byte| byte & mask != 0));
        self.fit(is_set.fold(0, |number, is_set| number << 1 | i128::from(is_set)), Overflow::Wrap)
            .unwrap_or(0)
    }

    fn write(&self, value: &mut [u8], number: i128) {
        for (nth, (byte, mask)) in self.places().rev().enumerate() {
            value[byte] = if number >> nth & 1 == 1 { value[byte] | mask } else { value[byte] & !mask };
        }
    }
}

fn parse(mut words: &[Bytes]) -> Result<Vec<(Field, Action, Overflow)>, Refusal> {
    let (mut all, mut overflow) = (Vec::new(), Overflow::Wrap);
    loop {
        words = match words {
            [] => return Ok(all),
            [name, kind, rest @ ..] if is(name, "OVERFLOW") => {
                let kinds = [("WRAP", Overflow::Wrap), ("SAT", Overflow::Saturate), ("FAIL", Overflow::Fail)];
                let found = kinds.into_iter().find(|(name, _)| is(kind, name));
                overflow = found.ok_or(Refusal::new("ERR Invalid OVERFLOW type specified"))?.1;
                rest
            }
            [name, kind, offset, rest @ ..] if is(name, "GET") => {
                all.push((Field::parse(kind, offset)?, Action::Get, overflow));
                rest
            }
            [name, kind, offset, value, rest @ ..] if is(name, "SET") || is(name, "INCRBY") => {
                let action = if is(name, "SET") { Action::Set } else { Action::Add };
                all.push((Field::parse(kind, offset)?, action(number(value)?), overflow));
                rest
            }
            _ => return Err(SYNTAX),
        };
    }
}

pub(super) fn run(draft: &mut Draft, words: &[Bytes], may_write: bool) -> Outcome {
    let all = parse(&words[1..])?;
    let written = all.iter().filter(|(_, action, _)| *action != Action::Get);
    let bytes = written.map(|(field, ..)| (field.offset + field.bits).div_ceil(8)).max();
    if bytes.is_some() && !may_write {
        return Err(Refusal::new("ERR BITFIELD_RO only supports the GET subcommand"));
    }
    let before = draft.string(&words[0])?.unwrap_or_default();
    let reply = |number: i128| i64::try_from(number).map_or(Reply::Null, Reply::Integer);
    let Some(bytes) = bytes else {
        return Ok(Reply::Array(all.iter().map(|(field, ..)| reply(field.read(&before))).collect()));
    };
    let mut value = padded(draft, &before, bytes)?;
    let (has_grown, mut is_changed) = (value.len() > before.len(), false);
    let apply = |(field, action, overflow): (Field, Action, Overflow)| {
        let old = field.read(&value);
        let new = match action {
            Action::Get => return Some(old),
            Action::Set(number) if field.is_signed => number.into(),
            Action::Set(number) => number.cast_unsigned().into(),
            Action::Add(amount) => old + i128::from(amount),
        };
        let new = field.fit(new, overflow)?;
        field.write(&mut value, new);
        // Redis announces nothing if all operations overflow, even if the string has grown.
        is_changed |= has_grown || new != old;
        Some(if matches!(action, Action::Set(_)) { old } else { new })
    };
    let replies = all.into_iter().map(apply).map(|number| number.map_or(Reply::Null, reply)).collect();
    if value != before {
        draft.replace(&words[0], string(&value.into())?);
    }
    if is_changed {
        draft.notify(Class::String, "setbit", &words[0]);
    }
    Ok(Reply::Array(replies))
}
