//! Commands on the expiry times of the fields of a hash.

use bytes::Bytes;

use super::collections::at_least;
use super::definition::Outcome;
use super::expiry::{ExpiryCondition, TimeFormat};
use super::hashes::values_of;
use super::words::{is, number};
use crate::collection::Collection;
use crate::collection::Kind::Hash;
use crate::draft::Draft;
use crate::notification::Class;
use crate::refusal::Refusal;
use crate::reply::Reply;

/// The latest expiry time that Redis accepts.
const TIME_MS_MAX: i64 = (1 << 46) - 1;

/// The replies for a field.
const ABSENT: Reply = Reply::Integer(-2);
const PERMANENT: Reply = Reply::Integer(-1);

/// Parses `FIELDS`, a number, and then `each` words for so many fields.
fn fields(words: &[Bytes], each: usize) -> Result<&[Bytes], Refusal> {
    let [_, count, fields @ ..] = words.first().filter(|word| is(word, "FIELDS")).map_or(&[][..], |_| words)
    else {
        return Err(Refusal::new("ERR Mandatory argument FIELDS is missing or not at the right position"));
    };
    if at_least(1, count, "ERR Number of fields must be a positive integer")?.checked_mul(each)
        != Some(fields.len())
    {
        return Err(Refusal::new("ERR The `numfields` parameter must match the number of arguments"));
    }
    Ok(fields)
}

fn time_ms(draft: &Draft, word: &[u8], format: TimeFormat, command: &str) -> Result<u64, Refusal> {
    let number = Some(number(word)?).filter(|number| *number >= 0);
    let ms = format.in_ms(number.ok_or(Refusal::new("ERR invalid expire time, must be >= 0"))?);
    let time_ms =
        ms.and_then(|ms| ms.checked_add_unsigned(if format.is_absolute() { 0 } else { draft.now_ms() }));
    let time_ms =
        time_ms.filter(|time_ms| *time_ms <= TIME_MS_MAX).ok_or_else(|| Refusal::invalid_expiry(command))?;
    Ok(time_ms.unsigned_abs())
}

/// Sets the expiry time of a field that exists, or removes the field if that has passed. Returns whether it stays.
fn apply(hash: &mut Collection, field: &[u8], time_ms: Option<u64>, now_ms: u64) -> bool {
    let stays = time_ms.is_none_or(|time_ms| time_ms > now_ms);
    if !stays {
        hash.remove(field);
    } else if hash.expiry(field) != time_ms {
        hash.set_expiry(field, time_ms);
    }
    stays
}

/// Records the events of [`apply`], for all fields of a command together.
fn notify_applied(draft: &mut Draft, key: &Bytes, time_ms: Option<u64>) {
    let event = match time_ms {
        None => "hpersist",
        Some(time_ms) if time_ms > draft.now_ms() => "hexpire",
        Some(_) => "hdel",
    };
    draft.notify_removal(Class::Hash, event, key);
}

/// Calls `each` for the fields that exist, with their expiry times.
fn change_each(
    draft: &mut Draft,
    key: &Bytes,
    fields: &[Bytes],
    mut each: impl FnMut(&mut Collection, &Bytes, Option<u64>) -> Reply,
) -> Outcome {
    draft.change(key, Hash, |hash| {
        let reply = |field: &Bytes| match (hash.contains(field), hash.expiry(field)) {
            (true, time_ms) => each(hash, field, time_ms),
            (false, _) => ABSENT,
        };
        Ok(Reply::Array(fields.iter().map(reply).collect()))
    })
}

/// `HEXPIRE` and its forms.
pub(super) fn expire(draft: &mut Draft, words: &[Bytes], format: TimeFormat, command: &str) -> Outcome {
    draft.load(&words[0], &[Hash])?;
    let (time_ms, now_ms) = (time_ms(draft, &words[1], format, command)?, draft.now_ms());
    let (condition, rest) = match ExpiryCondition::parse(&words[2..3]) {
        Ok(condition) => (condition, &words[3..]),
        Err(_) => (ExpiryCondition::default(), &words[2..]),
    };
    let mut is_applied = false;
    let reply = change_each(draft, &words[0], fields(rest, 1)?, |hash, field, before| {
        let is_allowed = condition.allow(before.map(u64::cast_signed), time_ms.cast_signed());
        is_applied |= is_allowed;
        Reply::Integer(match is_allowed {
            false => 0,
            true if apply(hash, field, Some(time_ms), now_ms) => 1,
            true => 2,
        })
    })?;
    if is_applied {
        notify_applied(draft, &words[0], Some(time_ms));
    }
    Ok(reply)
}

pub(super) fn persist(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    draft.load(&words[0], &[Hash])?;
    let mut is_applied = false;
    let reply = change_each(draft, &words[0], fields(&words[1..], 1)?, |hash, field, before| {
        is_applied |= before.is_some();
        before.map_or(PERMANENT, |_| Reply::bool(apply(hash, field, None, 0)))
    })?;
    if is_applied {
        notify_applied(draft, &words[0], None);
    }
    Ok(reply)
}

/// `HTTL` and its forms.
pub(super) fn time(draft: &mut Draft, words: &[Bytes], format: TimeFormat) -> Outcome {
    let since_ms = if format.is_absolute() { 0 } else { draft.now_ms() };
    let (hash, unit_ms) = (draft.collection(&words[0], Hash)?, format.in_ms(1).map_or(1, i64::unsigned_abs));
    let reply = |field: &Bytes| match (hash.contains(field), hash.expiry(field)) {
        (false, _) => ABSENT,
        (_, None) => PERMANENT,
        (_, Some(time_ms)) => {
            Reply::Integer(time_ms.saturating_sub(since_ms).div_ceil(unit_ms).cast_signed())
        }
    };
    Ok(Reply::Array(fields(&words[1..], 1)?.iter().map(reply).collect()))
}

pub(super) fn get_del(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    draft.load(&words[0], &[Hash])?;
    get_and_change(draft, &words[0], fields(&words[1..], 1)?, Some(Some(0)))
}

/// Returns the values of fields, and then applies an expiry time, if there is one to apply.
fn get_and_change(draft: &mut Draft, key: &Bytes, fields: &[Bytes], time_ms: Option<Option<u64>>) -> Outcome {
    // This fails if the reply is too large.
    let (values, now_ms) =
        (values_of(draft.reply_limit(), draft.collection(key, Hash)?, fields)?, draft.now_ms());
    let Some(time_ms) = time_ms else { return Ok(Reply::Array(values)) };
    let mut is_applied = false;
    let reply = draft.change(key, Hash, |hash| {
        let reply = |(field, value): (&Bytes, Reply)| {
            if !hash.contains(field) {
                return Reply::Null;
            }
            is_applied |= time_ms.is_some() || hash.expiry(field).is_some();
            apply(hash, field, time_ms, now_ms);
            value
        };
        Ok(Reply::Array(fields.iter().zip(values).map(reply).collect()))
    })?;
    if is_applied {
        notify_applied(draft, key, time_ms);
    }
    Ok(reply)
}

pub(super) fn get_ex(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    draft.load(&words[0], &[Hash])?;
    let (time_ms, rest) = match TimeFormat::from_option(&words[1]) {
        Some(format) => (Some(Some(time_ms(draft, &words[2], format, "hgetex")?)), &words[3..]),
        None if is(&words[1], "PERSIST") => (Some(None), &words[2..]),
        None => (None, &words[1..]),
    };
    get_and_change(draft, &words[0], fields(rest, 1)?, time_ms)
}

pub(super) fn set_ex(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let (mut must_exist, mut expiry, mut rest) = (None, None, &words[1..]);
    while let Some((option, after)) = rest.split_first().filter(|(option, _)| !is(option, "FIELDS")) {
        let (is_condition, format) =
            (is(option, "FNX") || is(option, "FXX"), TimeFormat::from_option(option));
        rest = after;
        let is_repeated = match (format, after) {
            _ if is_condition => must_exist.replace(is(option, "FXX")).is_some(),
            _ if is(option, "KEEPTTL") => expiry.replace(None).is_some(),
            (Some(format), [time, after @ ..]) => {
                rest = after;
                expiry.replace(Some(time_ms(draft, time, format, "hsetex")?)).is_some()
            }
            _ => {
                return Err(Refusal(
                    format!("ERR unknown argument: {}", String::from_utf8_lossy(option)).into(),
                ));
            }
        };
        if is_repeated {
            return Err(Refusal::new(match is_condition {
                true => "ERR Only one of FXX or FNX arguments can be specified",
                false => "ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified",
            }));
        }
    }
    let (pairs, now_ms) = (fields(rest, 2)?.chunks(2), draft.now_ms());
    let is_set = draft.change(&words[0], Hash, |hash| {
        if must_exist
            .is_some_and(|must_exist| pairs.clone().any(|pair| hash.get(&pair[0]).is_some() != must_exist))
        {
            return Ok(false);
        }
        for pair in pairs {
            hash.update(&pair[0], pair[1].clone());
            if expiry != Some(None) {
                apply(hash, &pair[0], expiry.flatten(), now_ms);
            }
        }
        Ok(true)
    })?;
    if is_set {
        draft.notify(Class::Hash, "hset", &words[0]);
        if let Some(time_ms) = expiry.flatten() {
            notify_applied(draft, &words[0], Some(time_ms));
        }
    }
    Ok(Reply::bool(is_set))
}
