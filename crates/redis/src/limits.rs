//! How large values and writes may be.

use std::time::Duration;

use crate::memory::{meter, work_bytes};
use crate::refusal::{Refusal, UNEXPECTED};

/// The highest `value_bytes_max`. With its room and its encoding, a value must stay below the ceiling of the map.
const VALUE_BYTES_CEILING: usize = 60 << 20;
/// The highest `write_bytes_max` and `write_keys_max`. A request must fit into one message between servers.
const WRITE_BYTES_CEILING: usize = 256 << 20;
const WRITE_KEYS_CEILING: usize = 4_000_000;

/// Libraries add to a job after they have taken it, such as an error or a count of attempts. So an argument may exceed
/// the limit by this much, and what a script makes of it by as much again.
const ROOM_BYTES: usize = 64 << 10;

/// With less memory, the largest write is smaller by default.
const FULL_WRITE_MEMORY_BYTES: usize = 768 << 20;

/// How long a request waits for the memory of its arguments. Stalled clients give way sooner, but large writes may be
/// ahead of it.
pub(crate) const MEMORY_TIMEOUT: Duration = Duration::from_secs(20);

/// The memory for an argument, besides its bytes.
pub(crate) const WORD_BYTES: usize = 32;

/// The memory for a changed key, besides its bytes: in a draft, or as a row with an expiry time while it is applied.
pub(crate) const CHANGED_KEY_BYTES: usize = 240;

/// A draft also holds keys, index rows and values that are rewritten. All this may take so many times the limit for
/// changes.
const HELD_FACTOR: usize = 4;

/// How much memory a unit needs. Only a few that are not small run at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Size {
    Small,
    Medium,
    Large,
}

impl Size {
    pub(crate) fn of(keys: usize, bytes: usize) -> Self {
        match (keys, bytes >> 20) {
            (..=10_000, ..8) => Self::Small,
            (..=100_000, ..40) => Self::Medium,
            _ => Self::Large,
        }
    }
}

/// The settings of a port; see [`crate::RedisPortOptions`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Limits {
    pub(crate) value_bytes_max: usize,
    pub(crate) write_bytes_max: usize,
    pub(crate) write_keys_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        let divisor = if raftmap::memory::limit_bytes() < FULL_WRITE_MEMORY_BYTES { 4 } else { 1 };
        Self {
            value_bytes_max: 16 << 20,
            write_bytes_max: (64 << 20) / divisor,
            write_keys_max: 1_000_000 / divisor,
        }
    }
}

impl Limits {
    /// Checks the settings themselves.
    pub(crate) fn check(&self) -> Result<(), String> {
        let within = |name: &str, value: usize, min: usize, max: usize| match (min..=max).contains(&value) {
            true => Ok(()),
            false => Err(format!("{name} is {value}, but must be from {min} to {max}")),
        };
        within("redis-value-bytes-max", self.value_bytes_max, 1, VALUE_BYTES_CEILING)?;
        within("redis-write-keys-max", self.write_keys_max, 1, WRITE_KEYS_CEILING)?;
        within("redis-write-bytes-max", self.write_bytes_max, self.value_bytes_max, WRITE_BYTES_CEILING)
            .map_err(|reason| format!("{reason}: a write must have room for redis-value-bytes-max"))
    }

    /// Earlier releases accepted such settings, so they do not keep a server from starting.
    pub(crate) fn warn_beyond_memory(&self) {
        for (setting, is_beyond) in [
            ("redis-write-bytes-max", self.write_bytes_max > self.request_bytes_max()),
            ("redis-write-keys-max", self.write_keys_max * CHANGED_KEY_BYTES > work_bytes()),
        ] {
            if is_beyond {
                tracing::warn!(
                    setting,
                    "the largest writes that this setting allows are refused: give the server more memory"
                );
            }
        }
    }

    /// Checks the size of a value that a client has sent.
    pub(crate) fn check_argument(&self, bytes: usize) -> Result<(), Refusal> {
        self.check_value(bytes + ROOM_BYTES)
    }

    /// Checks the size of a value that a command or a script has built.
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
    pub(crate) fn check_write(&self, bytes: usize) -> Result<(), Refusal> {
        if bytes <= self.write_bytes_max + 2 * ROOM_BYTES { Ok(()) } else { Err(self.write_too_large()) }
    }

    fn write_too_large(&self) -> Refusal {
        unit_too_large(&format!("write up to {} bytes (--redis-write-bytes-max)", self.write_bytes_max))
    }

    pub(crate) fn check_keys(&self, keys: usize) -> Result<(), Refusal> {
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

    /// Libraries read all jobs that are due with one command, so this grows with what they may write.
    pub(crate) fn reply(&self) -> ReplyLimit {
        ReplyLimit(self.memory_base().saturating_mul(HELD_FACTOR))
    }

    /// A lower limit for writes does not keep anyone from reading or removing what is stored.
    fn memory_base(&self) -> usize {
        self.write_bytes_max.max(Self::default().write_bytes_max)
    }

    /// Whether a command has met a limit that Redis does not have.
    pub(crate) fn have_caused(&self, refusal: &Refusal) -> bool {
        [self.value_too_large(), self.write_too_large(), self.reply().refusal()].contains(refusal)
            || UNEXPECTED.contains(refusal)
    }

    pub(crate) fn request_too_large(&self) -> Refusal {
        let bytes = self.request_bytes_max();
        let remedy = match bytes < request_bytes_ceiling() {
            true => "--redis-write-bytes-max, --redis-write-keys-max",
            false => "work in smaller batches, or give the server more memory",
        };
        unit_too_large(&format!("have up to {bytes} bytes of arguments ({remedy})"))
    }

    /// The memory for the arguments of a request, or of all commands of a transaction. Besides the changes, they have
    /// keys, options and what is to be removed.
    pub(crate) fn request_bytes_max(&self) -> usize {
        let bytes = 2 * (self.write_bytes_max + 2 * ROOM_BYTES) + 4 * WORD_BYTES * self.write_keys_max;
        bytes.min(request_bytes_ceiling())
    }
}

/// Requests are in memory beside the [working memory](crate::memory) and the caches.
fn request_bytes_ceiling() -> usize {
    raftmap::memory::limit_bytes() / 6
}

/// The maximum size of a reply, which is in memory as a whole.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReplyLimit(usize);

impl ReplyLimit {
    /// Like [`Self::check`], for each element while a command collects them. It also claims their memory.
    pub(crate) fn admit(self, bytes: usize) -> Result<(), Refusal> {
        self.check(bytes).and_then(|()| meter::collect(bytes))
    }

    pub(crate) fn check(self, bytes: usize) -> Result<(), Refusal> {
        if bytes <= self.0 { Ok(()) } else { Err(self.refusal()) }
    }

    fn refusal(self) -> Refusal {
        let (limit, base) = (self.0, self.0 / HELD_FACTOR);
        let remedy = raise_above(base)
            .map_or_else(|| "read in parts".to_owned(), |raise| format!("read in parts or {raise}"));
        Refusal(format!("ERR the reply is too large: it is limited to {limit} bytes, so {remedy}").into())
    }
}

/// The advice to raise the setting, unless it is at its highest.
fn raise_above(write_bytes_max: usize) -> Option<String> {
    (write_bytes_max < WRITE_BYTES_CEILING)
        .then(|| format!("raise --redis-write-bytes-max above {write_bytes_max}"))
}

fn unit_too_large(limit: &str) -> Refusal {
    Refusal(format!("ERR a command, script or transaction can {limit}: nothing was changed").into())
}
