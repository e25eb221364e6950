//! `DUMP` and `RESTORE`.

use std::io::ErrorKind;

use bytes::Bytes;

use super::definition::Outcome;
use super::strings::string;
use super::words::{bulk, is, number};
use crate::codec::LENGTH_BYTES;
use crate::collection::{Structure, Type};
use crate::draft::{Draft, Expires};
use crate::dump::Value;
use crate::dump::payload::{self, PayloadError, Stored};
use crate::memory::meter;
use crate::notification::Class;
use crate::refusal::{Refusal, SYNTAX};
use crate::reply::OK;

const BUSY_KEY: Refusal = Refusal::new("BUSYKEY Target key name already exists.");
const INVALID_TTL: Refusal = Refusal::new("ERR Invalid TTL value, must be >= 0");
const INVALID_IDLE_TIME: Refusal = Refusal::new("ERR Invalid IDLETIME value, must be >= 0");
const INVALID_FREQUENCY: Refusal = Refusal::new("ERR Invalid FREQ value, must be >= 0 and <= 255");
const VERSION_OR_CHECKSUM: Refusal = Refusal::new("ERR DUMP payload version or checksum are wrong");
const DAMAGED: Refusal = Refusal::new("ERR the stored collection is damaged: delete the key");

/// Redis loads no later expiry time of a field.
const FIELD_TIME_MS_MAX: u64 = (1 << 48) - 1;
/// The least memory that a draft needs for a new element, besides its bytes.
const ELEMENT_BYTES_MIN: usize = 72;

pub(super) fn dump(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let (key, now_ms, limit) = (&words[0], draft.now_ms(), draft.reply_limit());
    let write = |value: Stored<'_>| payload::write(value, now_ms, limit);
    let written = match draft.kind(key) {
        Some(Type::String) => draft.string(key)?.map(|value| write(Stored::String(&value))),
        _ => draft.structure(key, |_| true)?.map(|structure| write(Stored::Structure(structure))),
    };
    meter::check()?;
    match (written.transpose(), limit.check(usize::MAX)) {
        (Ok(payload), _) => Ok(bulk(payload.flatten())),
        (Err(error), Err(too_large)) if error.kind() == ErrorKind::OutOfMemory => {
            let reason = format!("{}; `raftmap export --for-redis` copies keys of any size", too_large.0);
            Err(refuse(draft, Refusal(reason.into())))
        }
        (Err(_), _) => Err(DAMAGED),
    }
}

/// For a limit that Redis does not have. A script or transaction then fails as a whole.
fn refuse(draft: &mut Draft, refusal: Refusal) -> Refusal {
    draft.refuse(refusal.clone());
    refusal
}

fn bad_format(reason: &str) -> Refusal {
    Refusal(format!("ERR Bad data format: {reason}").into())
}

#[derive(Default)]
struct Options {
    replaces: bool,
    is_absolute: bool,
}

impl Options {
    /// `IDLETIME` and `FREQ` only guide eviction. Redis also ignores them unless its policy uses them.
    fn parse(mut words: &[Bytes]) -> Result<Self, Refusal> {
        let (mut options, mut has_idle_time, mut has_frequency) = (Self::default(), false, false);
        while let Some(option) = words.split_off_first() {
            if is(option, "REPLACE") {
                options.replaces = true;
            } else if is(option, "ABSTTL") {
                options.is_absolute = true;
            } else if is(option, "IDLETIME") && !has_frequency {
                u64::try_from(number(words.split_off_first().ok_or(SYNTAX)?)?)
                    .map_err(|_| INVALID_IDLE_TIME)?;
                has_idle_time = true;
            } else if is(option, "FREQ") && !has_idle_time {
                u8::try_from(number(words.split_off_first().ok_or(SYNTAX)?)?)
                    .map_err(|_| INVALID_FREQUENCY)?;
                has_frequency = true;
            } else {
                return Err(SYNTAX);
            }
        }
        Ok(options)
    }
}

/// The key changes only after the whole value has been checked and built.
pub(super) fn restore(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let (key, options) = (&words[0], Options::parse(&words[3..])?);
    if !options.replaces && draft.exists(key) {
        return Err(BUSY_KEY);
    }
    let expires = match u64::try_from(number(&words[1])?).map_err(|_| INVALID_TTL)? {
        0 => Expires::Never,
        time_ms if options.is_absolute => Expires::At(time_ms),
        ms => Expires::In(ms),
    };
    let is_live = draft.remaining_ms(expires) != Some(0);
    let is_restored = match decode(draft, &words[2])? {
        Value::String(value) => {
            let value = string(&value)?;
            is_live.then(|| draft.set(key, value, expires)).is_some()
        }
        value => {
            let structure = build(draft, value)?;
            (is_live && !structure.is_gone())
                .then(|| draft.store_structure(key, structure, expires))
                .is_some()
        }
    };
    if is_restored {
        draft.notify_created(key);
        draft.notify(Class::Generic, "restore", key);
    } else {
        draft.delete_and_notify(key);
    }
    Ok(OK)
}

/// Decodes a payload, and checks it against the limits that commands with the same elements would have.
fn decode(draft: &mut Draft, payload: &[u8]) -> Result<Value, Refusal> {
    let limits = *draft.limits();
    let read = payload::read(payload, limits.request_bytes_max());
    meter::check()?;
    let value = read.map_err(|error| match error {
        PayloadError::VersionOrChecksum => VERSION_OR_CHECKSUM,
        PayloadError::Format(reason) => bad_format(&reason),
        PayloadError::TooLarge => refuse(draft, limits.request_too_large()),
    })?;
    limits.check_value(largest_value(&value))?;
    let (elements, bytes) = value.size();
    meter::expect_elements(elements)?;
    draft.reserve(0, bytes)?;
    limits
        .check_held(bytes + elements * ELEMENT_BYTES_MIN, false)
        .map_err(|refusal| refuse(draft, refusal))?;
    Ok(value)
}

/// The size of the largest argument of the commands that would store a value.
fn largest_value(value: &Value) -> usize {
    match value {
        Value::String(_) | Value::Stream(_) => value.largest_bytes(),
        Value::Hash(fields) => {
            fields.iter().map(|(field, value, _)| field.len().max(value.len())).max().unwrap_or(0)
        }
        Value::Set(_) | Value::SortedSet(_) | Value::List(_) => {
            value.largest_bytes().saturating_sub(LENGTH_BYTES)
        }
    }
}

/// Builds any value but a string, without the fields that have expired.
fn build(draft: &mut Draft, mut value: Value) -> Result<Structure, Refusal> {
    if let Value::Hash(fields) = &mut value {
        if fields.iter().any(|(.., time_ms)| time_ms.is_some_and(|time_ms| time_ms > FIELD_TIME_MS_MAX)) {
            return Err(bad_format("the expiry time of a field is out of range"));
        }
        fields.retain(|(.., time_ms)| time_ms.is_none_or(|time_ms| time_ms > draft.now_ms()));
    }
    let (elements, _) = value.size();
    let built = value.into_structure();
    meter::check()?;
    match built {
        Ok(Structure::Collection(all)) if all.len() < elements => {
            Err(bad_format("a field or member occurs twice"))
        }
        Ok(structure) => Ok(structure),
        Err(why) => Err(refuse(draft, Refusal(format!("ERR cannot restore a key {why}").into()))),
    }
}
