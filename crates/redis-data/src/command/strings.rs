//! Commands on strings and on numbers in them.

use bytes::Bytes;

use super::definition::Outcome;
use super::expiry::{ExpiryOption, TimeFormat, expire_and_notify, remove_expiry};
use super::words::{bulk, is, number};
use crate::collection::Type;
use crate::decimal;
use crate::draft::{Draft, Expires};
use crate::notification::Class;
use crate::refusal::{NOT_A_FLOAT, NOT_AN_INTEGER, OFFSET, OVERFLOW, RESERVED, Refusal, SYNTAX};
use crate::reply::{OK, Reply};
use crate::request::integer;

/// A copy of a string, padded with zeros to at least this length. The limit is checked before it takes memory.
pub(super) fn padded(draft: &Draft, value: &[u8], length: usize) -> Result<Vec<u8>, Refusal> {
    let length = length.max(value.len());
    draft.limits().check_value(length)?;
    let mut padded = vec![0; length];
    padded[..value.len()].copy_from_slice(value);
    Ok(padded)
}

/// Checks that a value from a client is not in the format of a collection.
pub(super) fn string(value: &Bytes) -> Result<Bytes, Refusal> {
    if Type::of(value) != Type::String { Err(RESERVED) } else { Ok(value.clone()) }
}

/// Sets a string, with the events of `SET`.
fn set_and_notify(draft: &mut Draft, key: &Bytes, value: Bytes, expires: Expires) {
    draft.set(key, value, expires);
    draft.notify(Class::String, "set", key);
    if expires != Expires::Never {
        draft.notify(Class::Generic, "expire", key);
    }
    if draft.remaining_ms(expires) == Some(0) {
        draft.notify(Class::Expired, "expired", key);
    }
}

/// Sets a string, which keeps its expiry time.
pub(super) fn replace(draft: &mut Draft, key: &Bytes, value: Bytes, event: &'static str) {
    draft.replace(key, value);
    draft.notify(Class::String, event, key);
}

pub(super) fn get(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    draft.string(&words[0]).map(bulk)
}

pub(super) fn get_many(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    Ok(Reply::Array(words.iter().map(|key| bulk(draft.string(key).unwrap_or_default())).collect()))
}

pub(super) fn get_set(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let before = draft.string(&words[0])?;
    set_and_notify(draft, &words[0], string(&words[1])?, Expires::Never);
    Ok(bulk(before))
}

pub(super) fn get_del(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let before = draft.string(&words[0])?;
    draft.delete_and_notify(&words[0]);
    Ok(bulk(before))
}

pub(super) fn get_ex(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let (mut expiry, mut options) = (ExpiryOption::Unset, words[1..].iter());
    while let Some(option) = options.next() {
        if !expiry.parse(&mut options, option, "PERSIST", "getex")? {
            return Err(SYNTAX);
        }
    }
    let value = draft.string(&words[0])?;
    match expiry {
        ExpiryOption::Unset => {}
        // For `GETEX`, this option is `PERSIST`, which removes the expiry time.
        ExpiryOption::Keep => drop(remove_expiry(draft, &words[0])),
        ExpiryOption::Expires(expires) => drop(expire_and_notify(draft, &words[0], expires)),
    }
    Ok(bulk(value))
}

pub(super) fn set(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let (key, value) = (&words[0], string(&words[1])?);
    let (mut absent, mut present, mut returns, mut expiry) = (false, false, false, ExpiryOption::Unset);
    let mut options = words[2..].iter();
    while let Some(option) = options.next() {
        let flags = [("NX", &mut absent), ("XX", &mut present), ("GET", &mut returns)];
        match flags.into_iter().find(|(name, _)| is(option, name)) {
            Some((_, flag)) => *flag = true,
            None if expiry.parse(&mut options, option, "KEEPTTL", "set")? => {}
            None => return Err(SYNTAX),
        }
    }
    if absent && present {
        return Err(SYNTAX);
    }
    let before = if returns { draft.string(key)? } else { None };
    let is_written = (!absent || !draft.exists(key)) && (!present || draft.exists(key));
    if is_written {
        match expiry {
            ExpiryOption::Unset => set_and_notify(draft, key, value, Expires::Never),
            ExpiryOption::Keep => replace(draft, key, value, "set"),
            ExpiryOption::Expires(expires) => set_and_notify(draft, key, value, expires),
        }
    }
    Ok(match (returns, is_written) {
        (true, _) => bulk(before),
        (false, true) => OK,
        (false, false) => Reply::Null,
    })
}

pub(super) fn set_new(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let is_new = !draft.exists(&words[0]);
    if is_new {
        set_and_notify(draft, &words[0], string(&words[1])?, Expires::Never);
    }
    Ok(Reply::bool(is_new))
}

/// `SETEX` and `PSETEX`.
pub(super) fn set_ex(draft: &mut Draft, words: &[Bytes], format: TimeFormat, command: &str) -> Outcome {
    let expires = format.parse_expiry(&words[1], command)?;
    set_and_notify(draft, &words[0], string(&words[2])?, expires);
    Ok(OK)
}

pub(super) fn set_many(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let values = words.chunks(2).map(|pair| string(&pair[1])).collect::<Result<Vec<_>, _>>()?;
    for (pair, value) in words.chunks(2).zip(values) {
        set_and_notify(draft, &pair[0], value, Expires::Never);
    }
    Ok(OK)
}

pub(super) fn set_many_new(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    // Check every key, so that the transaction depends on all of them.
    if words.chunks(2).filter(|pair| draft.exists(&pair[0])).count() > 0 {
        return Ok(Reply::Integer(0));
    }
    set_many(draft, words).map(|_| Reply::Integer(1))
}

pub(super) fn append(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let before = draft.string(&words[0])?.unwrap_or_default();
    draft.limits().check_value(before.len() + words[1].len())?;
    let after = Bytes::from([&before[..], &words[1]].concat());
    let length = after.len();
    replace(draft, &words[0], string(&after)?, "append");
    Ok(Reply::count(length))
}

pub(super) fn str_len(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    Ok(Reply::count(draft.string_bytes(&words[0])?.unwrap_or(0)))
}

pub(super) fn get_range(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let (first, last) = (number(&words[1])?, number(&words[2])?);
    let value = draft.string(&words[0])?.unwrap_or_default();
    let length = i64::try_from(value.len()).unwrap_or(i64::MAX);
    let position =
        |position: i64| if position < 0 { position.saturating_add(length).max(0) } else { position };
    // Both are counted from the end, and the range is empty.
    if first < 0 && last < 0 && first > last {
        return Ok(Reply::Bulk(Bytes::new()));
    }
    let (first, end) = (position(first), position(last).saturating_add(1).min(length));
    let range = usize::try_from(first).unwrap_or(0)..usize::try_from(end).unwrap_or(0);
    Ok(Reply::Bulk(if range.start < range.end { value.slice(range) } else { Bytes::new() }))
}

pub(super) fn set_range(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let offset = usize::try_from(number(&words[1])?).map_err(|_| OFFSET)?;
    let before = draft.string(&words[0])?;
    if words[2].is_empty() {
        return Ok(Reply::count(before.map_or(0, |value| value.len())));
    }
    let end = offset.saturating_add(words[2].len());
    let mut after = padded(draft, &before.unwrap_or_default(), end)?;
    after[offset..end].copy_from_slice(&words[2]);
    let length = after.len();
    replace(draft, &words[0], string(&after.into())?, "setrange");
    Ok(Reply::count(length))
}

pub(super) fn incr_by(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    add(draft, &words[0], number(&words[1])?)
}

pub(super) fn decr_by(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let amount = number(&words[1])?.checked_neg();
    add(draft, &words[0], amount.ok_or(Refusal("ERR decrement would overflow".into()))?)
}

pub(super) fn add(draft: &mut Draft, key: &Bytes, amount: i64) -> Outcome {
    let before = draft.string(key)?.map_or(Ok(0), |digits| integer(&digits).ok_or(NOT_AN_INTEGER))?;
    let sum = before.checked_add(amount).ok_or(OVERFLOW)?;
    replace(draft, key, sum.to_string().into(), "incrby");
    Ok(Reply::Integer(sum))
}

pub(super) fn incr_by_float(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let before = draft.string(&words[0])?.unwrap_or_else(|| "0".into());
    let sum = Bytes::from(sum(&before, &words[1], NOT_A_FLOAT)?);
    replace(draft, &words[0], sum.clone(), "incrbyfloat");
    Ok(Reply::Bulk(sum))
}

/// Adds to a decimal number. Returns the error `wrong` if `before` is not a number.
pub(super) fn sum(before: &[u8], amount: &[u8], wrong: Refusal) -> Result<String, Refusal> {
    decimal::sum(b"0", amount, NOT_A_FLOAT)?;
    decimal::sum(before, amount, wrong)
}
