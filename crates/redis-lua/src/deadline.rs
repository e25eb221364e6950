//! When a script is stopped. It starts with 5 s, and earns more time through work. All times count from its start.
//!
//! A fixed limit would either stop the drain of a large queue, or let an endless loop hold its keys for minutes.

use std::time::Duration;

/// How long a script can run without any work.
const IDLE_TIME: Duration = Duration::from_secs(5);
/// The time for the Lua code around a key or an element. It only refills [`IDLE_TIME`].
const TIME_PER_ITEM: Duration = Duration::from_micros(300);
/// The time to decode, change and encode data, about 1 s for a MiB. It can be saved for later, up to [`SAVED_MAX`].
const TIME_PER_BYTE: Duration = Duration::from_micros(1);
const SAVED_MAX: Duration = Duration::from_secs(30);
/// The total time follows the limit of keys, but is at least this.
const TOTAL_MIN: Duration = Duration::from_secs(60);

/// What a script has worked on for the first time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Work {
    /// Keys and elements.
    pub(super) items: usize,
    /// The size of the data that it has received.
    pub(super) bytes: usize,
}

pub(super) struct Deadline {
    at: Duration,
    total_max: Duration,
}

fn times(each: Duration, count: usize) -> Duration {
    each * u32::try_from(count).unwrap_or(u32::MAX)
}

impl Deadline {
    pub(super) fn new(keys_max: usize) -> Self {
        Self { at: IDLE_TIME, total_max: times(TIME_PER_ITEM, keys_max).max(TOTAL_MIN) }
    }

    /// The time that the work itself `took` is given back, so the speed of the disk does not matter.
    pub(super) fn extend(&mut self, now: Duration, work: Work, took: Duration) {
        let at = self.at + took;
        let refilled = (at + times(TIME_PER_ITEM, work.items)).min(now + IDLE_TIME).max(at);
        self.at = (refilled + times(TIME_PER_BYTE, work.bytes)).min(now + SAVED_MAX);
    }

    pub(super) fn check(&self, now: Duration) -> Result<(), String> {
        let (limit, reason) = if now >= self.total_max {
            (self.total_max, "in total, a limit that grows with --redis-write-keys-max")
        } else if now >= self.at {
            (IDLE_TIME, "beyond its work on new keys and elements")
        } else {
            return Ok(());
        };
        Err(format!("ERR the script ran for more than {} s {reason}", limit.as_secs()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// When a script is stopped that does this work in each of its first seconds.
    fn stopped_at(seconds: u64, work: Work, took_ms: u64) -> u64 {
        let (mut deadline, mut now) = (Deadline::new(1_000_000), Duration::ZERO);
        while deadline.check(now).is_ok() {
            now += Duration::from_secs(1);
            if now.as_secs() <= seconds {
                deadline.extend(now, work, Duration::from_millis(took_ms));
            }
        }
        now.as_secs()
    }

    #[test]
    fn work_earns_a_bounded_time() {
        let (items, bytes) = (|items| Work { items, bytes: 0 }, |bytes| Work { items: 1, bytes });
        assert_eq!(stopped_at(0, items(0), 0), 5);
        assert_eq!(stopped_at(1000, items(1), 0), 6, "a loop with little work");
        assert_eq!(stopped_at(100, items(10_000), 0), 105, "a million keys, then a loop");
        assert_eq!(stopped_at(100, items(1), 1000), 105, "slow commands");
        assert_eq!(stopped_at(1, bytes(16 << 20), 0), 22);
        assert_eq!(stopped_at(1, bytes(1 << 30), 0), 31);
        assert_eq!(stopped_at(1000, items(10_000), 0), 300);
    }
}
