//! Commands on the bits of strings. Bits are numbered from the highest one of the first byte.

use std::ops::Range;

use bytes::Bytes;

use super::definition::Outcome;
use super::strings::{padded, replace, string};
use super::words::{is, number};
use crate::draft::{Draft, Expires};
use crate::notification::Class;
use crate::refusal::{BIT, BIT_OFFSET, Refusal, SYNTAX};
use crate::reply::Reply;
use crate::request::integer;

/// As in Redis, an offset has 32 bits. Only a write must also stay within the limit of values.
pub(super) fn offset(number: Option<i64>) -> Result<usize, Refusal> {
    number.and_then(|number| u32::try_from(number).ok()).map(|offset| offset as usize).ok_or(BIT_OFFSET)
}

fn is_set(value: &[u8], offset: usize) -> bool {
    value.get(offset / 8).is_some_and(|byte| byte & (0x80 >> (offset % 8)) != 0)
}

pub(super) fn get(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let offset = offset(integer(&words[1]))?;
    Ok(Reply::bool(is_set(&draft.string(&words[0])?.unwrap_or_default(), offset)))
}

pub(super) fn set(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let offset = offset(integer(&words[1]))?;
    let bit = match &words[2][..] {
        b"0" => false,
        b"1" => true,
        _ => return Err(BIT),
    };
    let before = draft.string(&words[0])?.unwrap_or_default();
    let was_set = is_set(&before, offset);
    if bit != was_set || offset / 8 >= before.len() {
        let mut value = padded(draft, &before, offset / 8 + 1)?;
        value[offset / 8] ^= u8::from(bit != was_set) << (7 - offset % 8);
        replace(draft, &words[0], string(&value.into())?, "setbit");
    }
    Ok(Reply::bool(was_set))
}

/// The arguments `[start [end [BYTE | BIT]]]`. Negative positions count from the end.
struct Span {
    first: i64,
    last: i64,
    unit_bits: usize,
}

impl Span {
    fn parse(words: &[Bytes]) -> Result<Self, Refusal> {
        let position = |nth: usize, default| words.get(nth).map_or(Ok(default), |word| number(word));
        let (first, last) = (position(0, 0)?, position(1, -1)?);
        let unit_bits = match words.get(2..).unwrap_or_default() {
            [] => 8,
            [unit] if is(unit, "BYTE") => 8,
            [unit] if is(unit, "BIT") => 1,
            _ => return Err(SYNTAX),
        };
        Ok(Self { first, last, unit_bits })
    }

    fn bits(&self, value: &[u8]) -> Range<usize> {
        let units = value.len() * 8 / self.unit_bits;
        let index = |position: i64| {
            let distance = usize::try_from(position.unsigned_abs()).unwrap_or(units).min(units);
            if position < 0 { units - distance } else { distance }
        };
        index(self.first) * self.unit_bits..(index(self.last) + 1).min(units) * self.unit_bits
    }
}

pub(super) fn count(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    if words.len() == 2 {
        return Err(SYNTAX);
    }
    let span = Span::parse(&words[1..])?;
    let value = draft.string(&words[0])?.unwrap_or_default();
    let bits = span.bits(&value);
    if bits.is_empty() || (span.last < span.first && span.first < 0) {
        return Ok(Reply::Integer(0));
    }
    let bytes = bits.start / 8..bits.end.div_ceil(8);
    let outside = (bytes.start * 8..bits.start).chain(bits.end..bytes.end * 8);
    let in_bytes: usize = value[bytes].iter().map(|byte| byte.count_ones() as usize).sum();
    Ok(Reply::count(in_bytes - outside.filter(|offset| is_set(&value, *offset)).count()))
}

pub(super) fn position(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let (bit, byte_without) = match number(&words[1])? {
        0 => (false, 0xff),
        1 => (true, 0),
        _ => return Err(Refusal::new("ERR The bit argument must be 1 or 0.")),
    };
    let span = Span::parse(&words[2..])?;
    let Some(value) = draft.string(&words[0])? else { return Ok(Reply::Integer(-i64::from(bit))) };
    let bits = span.bits(&value);
    let found = (bits.start / 8..bits.end.div_ceil(8))
        .filter(|byte| value[*byte] != byte_without)
        .flat_map(|byte| byte * 8..byte * 8 + 8)
        .find(|offset| bits.contains(offset) && is_set(&value, *offset) == bit);
    // Without an end, zeros follow the string.
    let beyond = (!bit && words.len() < 4 && !bits.is_empty()).then_some(bits.end);
    Ok(found.or(beyond).map_or(Reply::Integer(-1), Reply::count))
}

/// Combines each byte with those of the other values, which are padded with zeros.
fn fold(mut result: Vec<u8>, values: &[Bytes], combine: impl Fn(u8, u8) -> u8) -> Vec<u8> {
    for value in values {
        let (within, beyond) = result.split_at_mut(value.len());
        within.iter_mut().zip(value.iter()).for_each(|(byte, other)| *byte = combine(*byte, *other));
        beyond.iter_mut().for_each(|byte| *byte = combine(*byte, 0));
    }
    result
}

/// The bits that are set in exactly one value.
fn exactly_one(mut once: Vec<u8>, others: &[Bytes]) -> Vec<u8> {
    let mut seen = once.clone();
    for value in others {
        for ((once, seen), byte) in once.iter_mut().zip(&mut seen).zip(value.iter()) {
            *once = (*once & !byte) | (byte & !*seen);
            *seen |= byte;
        }
    }
    once
}

/// Combines each byte of the first value with the union of the others.
fn with_union(first: Vec<u8>, others: &[Bytes], combine: impl Fn(u8, u8) -> u8) -> Vec<u8> {
    let union = fold(vec![0; first.len()], others, |a, b| a | b);
    fold(first, &[union.into()], combine)
}

/// Takes the first value, padded to the length of the longest one, and the other values.
type Operator = fn(Vec<u8>, &[Bytes]) -> Vec<u8>;

const OPERATORS: [(&str, Operator); 8] = [
    ("AND", |first, others| fold(first, others, |a, b| a & b)),
    ("OR", |first, others| fold(first, others, |a, b| a | b)),
    ("XOR", |first, others| fold(first, others, |a, b| a ^ b)),
    ("NOT", |first, _| first.into_iter().map(|byte| !byte).collect()),
    ("DIFF", |first, others| with_union(first, others, |a, b| a & !b)),
    ("DIFF1", |first, others| with_union(first, others, |a, b| !a & b)),
    ("ANDOR", |first, others| with_union(first, others, |a, b| a & b)),
    ("ONE", exactly_one),
];

/// `BITOP`.
pub(super) fn combine(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let (name, operator) = OPERATORS.into_iter().find(|(name, _)| is(&words[0], name)).ok_or(SYNTAX)?;
    let (target, sources) = (&words[1], &words[2..]);
    let needs = |keys| Err(Refusal(format!("ERR BITOP {name} must be called with {keys}.").into()));
    match (name, sources.len()) {
        ("NOT", 2..) => return needs("a single source key"),
        ("DIFF" | "DIFF1" | "ANDOR", 1) => return needs("at least two source keys"),
        _ => {}
    }
    let values = sources.iter().map(|key| draft.string(key).map(Option::unwrap_or_default));
    let values = values.collect::<Result<Vec<_>, _>>()?;
    let length = values.iter().map(Bytes::len).max().unwrap_or(0);
    if length == 0 {
        draft.delete_and_notify(target);
    } else {
        let result = operator(padded(draft, &values[0], length)?, &values[1..]);
        draft.set(target, string(&result.into())?, Expires::Never);
        draft.notify(Class::String, "set", target);
    }
    Ok(Reply::count(length))
}
