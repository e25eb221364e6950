//! How large values and writes may be. A *unit* is one command, script or transaction. Its *draft* holds its
//! changes until they are committed.
//!
//! | limit on | method of [`Limits`] | follows |
//! |---|---|---|
//! | one value | `check_argument`, `check_value` | `--redis-value-bytes-max` |
//! | the bytes that a unit writes | `check_write` | `--redis-write-bytes-max` |
//! | the keys of a unit | `check_keys` | `--redis-write-keys-max` |
//! | the memory of a draft, or of a reply | `check_held`, `reply` | a multiple of `--redis-write-bytes-max` |
//! | the arguments of a request | `request_bytes_max` | both settings for writes, and the server's memory |

use crate::memory::{meter, work_bytes_of};
use crate::refusal::{LONG_KEY_START, Refusal, UNEXPECTED};

/// The highest `value_bytes_max`. With `ROOM_BYTES` twice and its encoding, a value must still fit into the map.
const VALUE_BYTES_CEILING: usize = 60 << 20;
/// The highest `write_bytes_max` and `write_keys_max`. A request must fit into one message between servers.
const WRITE_BYTES_CEILING: usize = 256 << 20;
const WRITE_KEYS_CEILING: usize = 4_000_000;

/// Job queues add data to a job that they have taken, such as an error or a count of attempts. So an argument may
/// exceed the limit by this much, and what a script makes of it by as much again.
const ROOM_BYTES: usize = 64 << 10;

/// With less memory, the largest write is smaller by default.
const FULL_WRITE_MEMORY_BYTES: usize = 768 << 20;

/// The keys of a [small](Size) unit.
pub const SMALL_KEYS_MAX: usize = 10_000;

/// The memory for an argument, besides its bytes.
pub const WORD_BYTES: usize = 32;

/// The memory for a changed key, besides its bytes: in a draft, or as a row with an expiry time while it is applied.
pub(crate) const CHANGED_KEY_BYTES: usize = 240;

/// A draft also holds keys, index rows and values that are rewritten. All this may take so many times the limit for
/// changes.
const HELD_FACTOR: usize = 4;

/// How much memory a unit needs. Only a few that are not small run at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Size {
    Small,
    Medium,
    Large,
}

/// The settings of a port, as `RedisPortOptions` describes them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    pub value_bytes_max: usize,
    pub write_bytes_max: usize,
    pub write_keys_max: usize,
    /// What the whole server may use.
    pub memory_bytes: usize,
    /// Only the simulation lowers it from [`SMALL_KEYS_MAX`], so that its large units are cheap.
    pub small_keys_max: usize,
}

impl Default for Limits {
    /// Those of a server with ample memory.
    fn default() -> Self {
        Self::for_memory(16 << 30)
    }
}

impl Limits {
    /// The default settings of a server with this much memory.
    pub fn for_memory(memory_bytes: usize) -> Self {
        let divisor = if memory_bytes < FULL_WRITE_MEMORY_BYTES { 4 } else { 1 };
        Self {
            value_bytes_max: 16 << 20,
            write_bytes_max: (64 << 20) / divisor,
            write_keys_max: 1_000_000 / divisor,
            memory_bytes,
            small_keys_max: SMALL_KEYS_MAX,
        }
    }

    #[inline]
    pub fn size_of(&self, keys: usize, bytes: usize) -> Size {
        match bytes >> 20 {
            ..8 if keys <= self.small_keys_max => Size::Small,
            ..40 if keys <= 10 * self.small_keys_max => Size::Medium,
            _ => Size::Large,
        }
    }

    /// The size of the [working memory](crate::memory).
    pub fn work_bytes(&self) -> usize {
        work_bytes_of(self.memory_bytes)
    }

    /// Checks the settings themselves.
    pub fn check(&self) -> Result<(), String> {
        let within = |name: &str, value: usize, min: usize, max: usize| match (min..=max).contains(&value) {
            true => Ok(()),
            false => Err(format!("{name} is {value}, but must be from {min} to {max}")),
        };
        within("redis-value-bytes-max", self.value_bytes_max, 1, VALUE_BYTES_CEILING)?;
        within("redis-write-keys-max", self.write_keys_max, 1, WRITE_KEYS_CEILING)?;
        within("redis-write-bytes-max", self.write_bytes_max, self.value_bytes_max, WRITE_BYTES_CEILING)
            .map_err(|reason| format!("{reason}: a write must have room for redis-value-bytes-max"))
    }

    /// The names of the settings that allow larger writes than the memory does.
    pub fn settings_beyond_memory(&self) -> impl Iterator<Item = &'static str> {
        let bytes = (self.write_bytes_max > self.request_bytes_max()).then_some("redis-write-bytes-max");
        let keys =
            (self.write_keys_max * CHANGED_KEY_BYTES > self.work_bytes()).then_some("redis-write-keys-max");
        bytes.into_iter().chain(keys)
    }

    /// Checks the size of a value that a client has sent. `check_value` allows `ROOM_BYTES` twice. An argument gets it
    /// only once, so that a script can still add to the value.
    #[inline]
    pub fn check_argument(&self, bytes: usize) -> Result<(), Refusal> {
        self.check_value(bytes + ROOM_BYTES)
    }

    /// Checks the size of a value that a command or a script has built.
    #[inline]
    pub(crate) fn check_value(&self, bytes: usize) -> Result<(), Refusal> {
        if bytes <= self.value_bytes_max + 2 * ROOM_BYTES { Ok(()) } else { Err(self.value_too_large()) }
    }

    pub(crate) fn value_too_large(&self) -> Refusal {
        let limit = self.value_bytes_max;
        Refusal(
            format!(
                "ERR string exceeds maximum allowed size: a value, item or message is limited to {limit} bytes \
                 (--redis-value-bytes-max)"
            )
            .into(),
        )
    }

    /// Checks the size of the values, fields and members that a unit writes.
    pub fn check_write(&self, bytes: usize) -> Result<(), Refusal> {
        if bytes <= self.write_bytes_max + 2 * ROOM_BYTES { Ok(()) } else { Err(self.write_too_large()) }
    }

    fn write_too_large(&self) -> Refusal {
        unit_too_large(&format!("write up to {} bytes (--redis-write-bytes-max)", self.write_bytes_max))
    }

    pub fn check_keys(&self, keys: usize) -> Result<(), Refusal> {
        if keys <= self.write_keys_max {
            return Ok(());
        }
        Err(unit_too_large(&format!("use up to {} keys (--redis-write-keys-max)", self.write_keys_max)))
    }

    /// Checks the memory for the changes of a unit. One that only removes data is stopped much later.
    pub(crate) fn check_held(&self, bytes: usize, only_removes: bool) -> Result<(), Refusal> {
        let factor = if only_removes { HELD_FACTOR * HELD_FACTOR } else { HELD_FACTOR };
        let base = self.memory_base();
        let limit = base.saturating_mul(factor);
        if bytes <= limit {
            return Ok(());
        }
        let remedy = raise_above(base).unwrap_or_else(|| "work in smaller batches".to_owned());
        Err(unit_too_large(&format!("move or rewrite up to {limit} bytes of stored data ({remedy})")))
    }

    /// The limit of replies. It grows with that of writes, because job queues read all due jobs with one command.
    pub fn reply(&self) -> ReplyLimit {
        ReplyLimit(self.memory_base().saturating_mul(HELD_FACTOR))
    }

    /// The limit of writes, but at least its default: a lower setting must not prevent reading or removing stored data.
    fn memory_base(&self) -> usize {
        self.write_bytes_max.max(Self::for_memory(self.memory_bytes).write_bytes_max)
    }

    /// Whether a command has met a limit that Redis does not have. Its script or transaction then fails as a whole.
    /// `UNEXPECTED` lists such errors that no setting causes, such as an empty key.
    pub(crate) fn have_caused(&self, refusal: &Refusal) -> bool {
        [self.value_too_large(), self.write_too_large(), self.reply().refusal()].contains(refusal)
            || UNEXPECTED.contains(refusal)
            || refusal.0.starts_with(LONG_KEY_START)
            || exceeded_by(&refusal.0) == Some("memory")
    }

    pub fn request_too_large(&self) -> Refusal {
        let bytes = self.request_bytes_max();
        let remedy = match bytes < self.request_bytes_ceiling() {
            true => "--redis-write-bytes-max, --redis-write-keys-max",
            false => "work in smaller batches, or give the server more memory",
        };
        unit_too_large(&format!("have up to {bytes} bytes of arguments ({remedy})"))
    }

    /// The memory for the arguments of a request, or of all commands of a transaction. Besides the changes, they have
    /// keys, options and what is to be removed.
    pub fn request_bytes_max(&self) -> usize {
        // Twice what `check_write` allows, plus the overhead of four arguments for each key.
        let bytes = 2 * (self.write_bytes_max + 2 * ROOM_BYTES) + 4 * WORD_BYTES * self.write_keys_max;
        bytes.min(self.request_bytes_ceiling())
    }

    /// Requests are in memory beside the [working memory](crate::memory) and the caches, so one request gets at most
    /// a sixth of the server's memory.
    fn request_bytes_ceiling(&self) -> usize {
        self.memory_bytes / 6
    }
}

/// The maximum size of a reply, which is in memory as a whole.
#[derive(Clone, Copy, Debug)]
pub struct ReplyLimit(pub(crate) usize);

impl ReplyLimit {
    /// Like [`Self::check`], for each element while a command collects them. It also claims their memory.
    pub fn admit(self, bytes: usize) -> Result<(), Refusal> {
        self.check(bytes).and_then(|()| meter::collect(bytes))
    }

    pub fn check(self, bytes: usize) -> Result<(), Refusal> {
        if bytes <= self.0 { Ok(()) } else { Err(self.refusal()) }
    }

    fn refusal(self) -> Refusal {
        let (limit, base) = (self.0, self.0 / HELD_FACTOR);
        let remedy = raise_above(base)
            .map_or_else(|| "read in parts".to_owned(), |raise| format!("read in parts or {raise}"));
        Refusal(format!("ERR the reply is too large: it is limited to {limit} bytes, so {remedy}").into())
    }
}

/// The limit that an error reports, if any. Errors pass through scripts and other servers as text, so only that can tell.
pub fn exceeded_by(error: &str) -> Option<&'static str> {
    const UNIT: &str = "ERR a command, script or transaction can ";
    /// How an error starts, what else it contains, and the limit.
    const LIMITS: [(&str, &str, &str); 15] = [
        ("OOM ", "disk", "disk space"),
        ("OOM ", "", "memory"),
        (UNIT, "can write up to", "size of a write"),
        (UNIT, "can use up to", "keys of a write"),
        (UNIT, "can move or rewrite", "size of changes"),
        (UNIT, "of arguments", "size of arguments"),
        (UNIT, "", "memory"),
        ("ERR string exceeds maximum allowed size", "", "size of a value"),
        ("ERR the reply is too large", "", "size of a reply"),
        (LONG_KEY_START, "", "size of a key"),
        ("ERR a script is limited to ", "", "size of a script"),
        ("ERR the script ran for more than ", "", "time of a script"),
        ("ERR ", "; the script has changed nothing", "size of a script's data"),
        ("ERR a command can wait for up to ", "", "keys of a blocking command"),
        ("ERR ", ", but the limit is ", "size of a request"),
    ];
    LIMITS
        .iter()
        .find(|(start, part, _)| error.starts_with(start) && error.contains(part))
        .map(|found| found.2)
}

/// The advice to raise the setting, unless it is at its highest.
fn raise_above(write_bytes_max: usize) -> Option<String> {
    (write_bytes_max < WRITE_BYTES_CEILING)
        .then(|| format!("raise --redis-write-bytes-max above {write_bytes_max}"))
}

fn unit_too_large(limit: &str) -> Refusal {
    Refusal(format!("ERR a command, script or transaction can {limit}: nothing was changed").into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::refusal::{OUT_OF_MEMORY, SYNTAX, WRONG_TYPE};

    #[test]
    fn the_error_of_each_limit_is_recognized() {
        let limits = Limits::default();
        for (refusal, limit) in [
            (limits.value_too_large(), Some("size of a value")),
            (limits.write_too_large(), Some("size of a write")),
            (limits.check_keys(usize::MAX).unwrap_err(), Some("keys of a write")),
            (limits.check_held(usize::MAX, false).unwrap_err(), Some("size of changes")),
            (limits.request_too_large(), Some("size of arguments")),
            (limits.reply().refusal(), Some("size of a reply")),
            (OUT_OF_MEMORY, Some("memory")),
            (SYNTAX, None),
            (WRONG_TYPE, None),
        ] {
            assert_eq!(exceeded_by(&refusal.0), limit, "{refusal:?}");
        }
    }
}
