//! Commands about expiry times.

use bytes::Bytes;

use super::definition::Outcome;
use super::words::{is, number};
use crate::draft::{Draft, Expires};
use crate::notification::Class;
use crate::refusal::{Refusal, SYNTAX};
use crate::reply::Reply;

/// The format of a time argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TimeFormat {
    Seconds,
    Milliseconds,
    UnixSeconds,
    UnixMilliseconds,
}

impl TimeFormat {
    /// The format that a command option stands for.
    pub(super) fn from_option(option: &[u8]) -> Option<Self> {
        let all = [
            ("EX", Self::Seconds),
            ("PX", Self::Milliseconds),
            ("EXAT", Self::UnixSeconds),
            ("PXAT", Self::UnixMilliseconds),
        ];
        all.into_iter().find(|(name, _)| is(option, name)).map(|(_, format)| format)
    }

    /// Converts a number to milliseconds. Times in the past may be negative. Returns `None` on overflow.
    pub(super) fn in_ms(self, number: i64) -> Option<i64> {
        match self {
            Self::Seconds | Self::UnixSeconds => number.checked_mul(1000),
            Self::Milliseconds | Self::UnixMilliseconds => Some(number),
        }
    }

    /// Whether the argument is a point in time, not a duration.
    pub(super) fn is_absolute(self) -> bool {
        matches!(self, Self::UnixSeconds | Self::UnixMilliseconds)
    }

    /// Parses the expiry time of a key that is being set, which must be in the future.
    pub(super) fn parse_expiry(self, word: &[u8], command: &str) -> Result<Expires, Refusal> {
        let refused = || Refusal::invalid_expiry(command);
        let ms = self.in_ms(number(word)?).and_then(|ms| u64::try_from(ms).ok());
        let ms = ms.filter(|ms| (1..=i64::MAX.cast_unsigned()).contains(ms)).ok_or_else(refused)?;
        Ok(if self.is_absolute() { Expires::At(ms) } else { Expires::In(ms) })
    }
}

/// The conditions of `EXPIRE` and similar commands.
#[derive(Default)]
pub(super) struct ExpiryCondition {
    /// The key has no expiry time.
    new: bool,
    /// The key has an expiry time.
    existing: bool,
    later: bool,
    earlier: bool,
}

impl ExpiryCondition {
    pub(super) fn parse(options: &[Bytes]) -> Result<Self, Refusal> {
        let mut condition = Self::default();
        for option in options {
            let named = [
                ("NX", &mut condition.new),
                ("XX", &mut condition.existing),
                ("GT", &mut condition.later),
                ("LT", &mut condition.earlier),
            ];
            match named.into_iter().find(|(name, _)| is(option, name)) {
                Some((_, requested)) => *requested = true,
                None => {
                    let option = String::from_utf8_lossy(option);
                    return Err(Refusal(format!("ERR Unsupported option {option}").into()));
                }
            }
        }
        if condition.new && (condition.existing || condition.later || condition.earlier) {
            return Err(Refusal(
                "ERR NX and XX, GT or LT options at the same time are not compatible".into(),
            ));
        }
        if condition.later && condition.earlier {
            return Err(Refusal("ERR GT and LT options at the same time are not compatible".into()));
        }
        Ok(condition)
    }

    /// Whether the expiry time of a key may change from `before` to `after`, in milliseconds. `None` means that it
    /// never expires.
    pub(super) fn allow(&self, before: Option<i64>, after: i64) -> bool {
        !(self.new && before.is_some()
            || self.existing && before.is_none()
            || self.later && before.is_none_or(|before| after <= before)
            || self.earlier && before.is_some_and(|before| after >= before))
    }
}

/// `EXPIRE` and its forms.
pub(super) fn expire(draft: &mut Draft, words: &[Bytes], format: TimeFormat, command: &str) -> Outcome {
    let (key, condition) = (&words[0], ExpiryCondition::parse(&words[2..])?);
    let now_ms = i64::try_from(draft.now_ms()).unwrap_or(i64::MAX);
    let refused = || Refusal::invalid_expiry(command);
    let ms = format.in_ms(number(&words[1])?).ok_or_else(refused)?;
    let time_ms = if format.is_absolute() { ms } else { ms.checked_add(now_ms).ok_or_else(refused)? };
    if words.len() > 2 {
        let Some(before) = draft.expires(key) else { return Ok(Reply::Integer(0)) };
        let before = draft.remaining_ms(before).map(|ms| now_ms.saturating_add_unsigned(ms));
        if !condition.allow(before, time_ms) {
            return Ok(Reply::Integer(0));
        }
    }
    let expires = match u64::try_from(ms) {
        Ok(ms) if !format.is_absolute() && ms > 0 => Expires::In(ms),
        _ => Expires::At(u64::try_from(time_ms).unwrap_or_default()),
    };
    Ok(Reply::bool(expire_and_notify(draft, key, expires)))
}

/// Gives a key an expiry time, or deletes it if that has passed. Returns whether the key existed.
pub(super) fn expire_and_notify(draft: &mut Draft, key: &Bytes, expires: Expires) -> bool {
    let existed = draft.expire(key, expires);
    if existed {
        let event = if draft.exists(key) { "expire" } else { "del" };
        draft.notify(Class::Generic, event, key);
    }
    existed
}

/// Returns whether the key had an expiry time.
pub(super) fn remove_expiry(draft: &mut Draft, key: &Bytes) -> bool {
    let had_expiry = draft.expires(key).is_some_and(|expires| expires != Expires::Never);
    if had_expiry {
        draft.expire(key, Expires::Never);
        draft.notify(Class::Generic, "persist", key);
    }
    had_expiry
}

pub(super) fn persist(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    Ok(Reply::bool(remove_expiry(draft, &words[0])))
}

/// `TTL` and its forms. Replies with the rounded time, with -1 if the key never expires, or with -2 if it is absent.
pub(super) fn time(draft: &mut Draft, words: &[Bytes], format: TimeFormat) -> Outcome {
    let Some(expires) = draft.expires(&words[0]) else { return Ok(Reply::Integer(-2)) };
    let Some(remaining_ms) = draft.remaining_ms(expires) else { return Ok(Reply::Integer(-1)) };
    let ms = if format.is_absolute() { draft.now_ms() + remaining_ms } else { remaining_ms };
    let unit_ms = format.in_ms(1).map_or(1, i64::unsigned_abs);
    Ok(Reply::unsigned((ms + unit_ms / 2) / unit_ms))
}

/// The expiry option of `SET` or `GETEX`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ExpiryOption {
    /// No option was given.
    Unset,
    /// The option without a value: `KEEPTTL` keeps the expiry time, and `PERSIST` of `GETEX` removes it.
    Keep,
    Expires(Expires),
}

impl ExpiryOption {
    /// Parses an option, and its value if it has one. Returns `false` if it is not an expiry option. `keep` is the
    /// command's name for `Self::Keep`.
    pub(super) fn parse(
        &mut self,
        options: &mut std::slice::Iter<'_, Bytes>,
        option: &[u8],
        keep: &str,
        command: &str,
    ) -> Result<bool, Refusal> {
        let requested = if is(option, keep) {
            Self::Keep
        } else if let Some(format) = TimeFormat::from_option(option) {
            Self::Expires(format.parse_expiry(options.next().ok_or(SYNTAX)?, command)?)
        } else {
            return Ok(false);
        };
        if *self != Self::Unset {
            return Err(SYNTAX);
        }
        *self = requested;
        Ok(true)
    }
}
