//! Commands on hashes.

use bytes::Bytes;

use super::collections::{collect, collect_replies, names, pairs};
use super::definition::Outcome;
use super::strings;
use super::words::{bulk, number, wrong_number};
use crate::collection::Collection;
use crate::collection::Kind::Hash;
use crate::draft::Draft;
use crate::limits::ReplyLimit;
use crate::notification::Class;
use crate::number::parse_double;
use crate::refusal::{HASH_NOT_A_FLOAT, HASH_NOT_AN_INTEGER, OVERFLOW, Refusal};
use crate::reply::{OK, Reply};
use crate::request::integer;

pub(super) fn set(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    set_fields(draft, words, "hset").map(Reply::count)
}

pub(super) fn set_many(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    set_fields(draft, words, "hmset").map(|_| OK)
}

/// Sets fields. Returns how many of them are new.
fn set_fields(draft: &mut Draft, words: &[Bytes], command: &str) -> Result<usize, Refusal> {
    let (key, pairs) = (&words[0], &words[1..]);
    if !pairs.len().is_multiple_of(2) {
        return Err(wrong_number(command));
    }
    let added = draft.change(key, Hash, |hash| {
        Ok(pairs.chunks(2).filter(|pair| hash.set(pair[0].clone(), pair[1].clone())).count())
    })?;
    draft.notify(Class::Hash, "hset", key);
    Ok(added)
}

pub(super) fn set_new(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    if draft.collection(&words[0], Hash)?.get(&words[1]).is_some() {
        return Ok(Reply::bool(false));
    }
    set_fields(draft, words, "hsetnx").map(|_| Reply::bool(true))
}

pub(super) fn get(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    Ok(bulk(draft.collection(&words[0], Hash)?.get(&words[1])))
}

pub(super) fn get_many(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    values_of(draft.reply_limit(), draft.collection(&words[0], Hash)?, &words[1..]).map(Reply::Array)
}

pub(super) fn values_of(
    limit: ReplyLimit,
    hash: &Collection,
    fields: &[Bytes],
) -> Result<Vec<Reply>, Refusal> {
    collect_replies(limit, fields.iter().map(|field| bulk(hash.get(field))))
}

pub(super) fn get_all(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    Ok(Reply::Map(pairs(Hash, collect(draft.reply_limit(), draft.collection(&words[0], Hash)?.iter())?)))
}

pub(super) fn keys(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let limit = draft.reply_limit();
    // A field shares its buffer with its value. Copying the field frees that buffer.
    let fields = draft
        .collection(&words[0], Hash)?
        .iter()
        .map(|(field, _)| (Bytes::copy_from_slice(&field), Bytes::new()));
    Ok(Reply::Array(names(collect(limit, fields)?)))
}

pub(super) fn values(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let fields = collect(draft.reply_limit(), draft.collection(&words[0], Hash)?.iter())?;
    Ok(Reply::Array(fields.into_iter().map(|(_, value)| Reply::Bulk(value)).collect()))
}

pub(super) fn str_len(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    Ok(Reply::count(draft.collection(&words[0], Hash)?.get(&words[1]).map_or(0, |value| value.len())))
}

pub(super) fn incr_by(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let amount = number(&words[2])?;
    let sum = draft.change(&words[0], Hash, |hash| {
        let before =
            hash.get(&words[1]).map_or(Ok(0), |digits| integer(&digits).ok_or(HASH_NOT_AN_INTEGER))?;
        let sum = before.checked_add(amount).ok_or(OVERFLOW)?;
        hash.update(&words[1], sum.to_string().into());
        Ok(sum)
    })?;
    draft.notify(Class::Hash, "hincrby", &words[0]);
    Ok(Reply::Integer(sum))
}

pub(super) fn incr_by_float(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    if parse_double(&words[2]).is_some_and(f64::is_infinite) {
        return Err(Refusal::new("ERR value is NaN or Infinity"));
    }
    let sum = draft.change(&words[0], Hash, |hash| {
        let before = hash.get(&words[1]).unwrap_or_else(|| "0".into());
        let sum = Bytes::from(strings::sum(&before, &words[2], HASH_NOT_A_FLOAT)?);
        hash.update(&words[1], sum.clone());
        Ok(sum)
    })?;
    draft.notify(Class::Hash, "hincrbyfloat", &words[0]);
    Ok(Reply::Bulk(sum))
}
