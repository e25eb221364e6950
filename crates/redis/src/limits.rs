//! How large values and writes may be.

use crate::refusal::Refusal;

/// The highest `value_bytes_max`. With its room and its encoding, a value must stay below the ceiling of the map.
const VALUE_BYTES_CEILING: usize = 60 << 20;
/// The highest `write_bytes_max` and `write_keys_max`. A request must fit into one message between servers.
const WRITE_BYTES_CEILING: usize = 256 << 20;
const WRITE_KEYS_CEILING: usize = 4_000_000;

/// Libraries add to a job after they have taken it, such as an error or a count of attempts. So an argument may exceed
/// the limit by this much, and what a script makes of it by as much again.
const ROOM_BYTES: usize = 64 << 10;

/// The memory for an argument, besides its bytes.
pub(crate) const WORD_BYTES: usize = 32;

/// The settings of a port; see [`crate::RedisPortOptions`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Limits {
    pub(crate) value_bytes_max: usize,
    pub(crate) write_bytes_max: usize,
    pub(crate) write_keys_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self { value_bytes_max: 16 << 20, write_bytes_max: 64 << 20, write_keys_max: 1_000_000 }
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

    /// The memory for the arguments of a request, or of all commands of a transaction. Besides the changes, they have
    /// keys, options and what is to be removed.
    pub(crate) fn request_bytes_max(&self) -> usize {
        2 * (self.write_bytes_max + 2 * ROOM_BYTES) + 4 * WORD_BYTES * self.write_keys_max
    }
}
