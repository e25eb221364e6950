//! Writes that translate directly to operations of the map. They need no read, and never conflict with other servers.
//!
//! All other commands run on a *draft*: they read the state and collect their changes for a
//! conditional transaction. `words` are the arguments of a command, without its name.

use std::num::NonZeroU64;

use bytes::Bytes;
use raftmap_redis_data::collection::Type;
use raftmap_redis_data::command::{Command, is};
use raftmap_redis_data::draft::can_exist;
use raftmap_redis_data::refusal::NOT_AN_INTEGER;
use raftmap_redis_data::reply::{OK, Reply};
use raftmap_redis_data::request::integer;
use raftmap_state::{AddEntry, ExtendEntry, Operation, PutEntry};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direct {
    /// The value is the argument with this index.
    Put {
        value_at: usize,
        ttl_ms: Option<NonZeroU64>,
    },
    PutAll,
    Add(i64),
    Delete,
    Extend(NonZeroU64),
}

/// Parses a time to live in units of `unit_ms`. Returns `None` if it is invalid, not positive or very large: such a
/// command runs on a draft.
fn ttl_ms(word: &[u8], unit_ms: u64) -> Option<NonZeroU64> {
    const MAX: u64 = 1 << 52;
    let ms = u64::try_from(integer(word)?).ok()?.checked_mul(unit_ms)?;
    NonZeroU64::new(ms).filter(|ms| ms.get() <= MAX)
}

fn is_string(value: &Bytes) -> bool {
    Type::of(value) == Type::String
}

impl Direct {
    /// The direct form of a command with these arguments, if it has one.
    pub(crate) fn of(command: &Command, words: &[Bytes]) -> Option<Self> {
        let put =
            |value_at: usize, ttl_ms| is_string(&words[value_at]).then_some(Self::Put { value_at, ttl_ms });
        let direct = match (command.name, words) {
            ("set", [_, _]) => put(1, None),
            ("set", [_, _, unit, time]) if is(unit, "EX") => put(1, Some(ttl_ms(time, 1000)?)),
            ("set", [_, _, unit, time]) if is(unit, "PX") => put(1, Some(ttl_ms(time, 1)?)),
            ("setex", [_, time, _]) => put(2, Some(ttl_ms(time, 1000)?)),
            ("psetex", [_, time, _]) => put(2, Some(ttl_ms(time, 1)?)),
            ("mset", _) => words.iter().skip(1).step_by(2).all(is_string).then_some(Self::PutAll),
            ("incr", _) => Some(Self::Add(1)),
            ("decr", _) => Some(Self::Add(-1)),
            ("incrby", [_, amount]) => integer(amount).map(Self::Add),
            ("decrby", [_, amount]) => integer(amount)?.checked_neg().map(Self::Add),
            ("del" | "unlink", _) => Some(Self::Delete),
            ("expire", [_, time]) => ttl_ms(time, 1000).map(Self::Extend),
            ("pexpire", [_, time]) => ttl_ms(time, 1).map(Self::Extend),
            _ => None,
        };
        direct.filter(|_| command.keys.of(words).all(|key| can_exist(key)))
    }

    /// Adds the operations of the command.
    pub(crate) fn add_operations(self, words: &[Bytes], operations: &mut Vec<Operation>) {
        let key = words[0].clone();
        let put = |key, value: &Bytes, ttl_ms| Operation::Put(PutEntry { key, value: value.clone(), ttl_ms });
        match self {
            Self::Put { value_at, ttl_ms } => operations.push(put(key, &words[value_at], ttl_ms)),
            Self::PutAll => {
                operations.extend(words.chunks(2).map(|pair| put(pair[0].clone(), &pair[1], None)))
            }
            Self::Add(amount) => operations.push(Operation::Add(AddEntry { key, amount })),
            Self::Delete => operations.extend(words.iter().cloned().map(Operation::Delete)),
            Self::Extend(ms) => operations.push(Operation::Extend(ExtendEntry { key, ttl_ms: Some(ms) })),
        }
    }

    /// Returns the command's reply. Of `results`, it takes the value that each of its operations has found, if any. Only
    /// additions are sure to have the whole value, and plain puts have no results.
    pub(crate) fn reply(self, words: &[Bytes], results: &mut impl Iterator<Item = Option<Bytes>>) -> Reply {
        let count = match self {
            Self::Put { .. } | Self::Add(_) | Self::Extend(_) => 1,
            Self::PutAll => words.len() / 2,
            Self::Delete => words.len(),
        };
        let mut values = results.take(count);
        match self {
            Self::Add(_) => values
                .next()
                .flatten()
                .and_then(|sum| integer(&sum))
                .map_or(Reply::Error(NOT_AN_INTEGER.0), Reply::Integer),
            Self::Extend(_) | Self::Delete => Reply::count(values.flatten().count()),
            Self::Put { .. } | Self::PutAll => {
                values.for_each(drop);
                OK
            }
        }
    }
}
