//! Reads the clocks of the machine for a replica.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use raftmap_os::since_boot;
use raftmap_replica::Now;

/// Clocks that count from the start of a replica.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clocks {
    began: Duration,
}

impl Clocks {
    pub(crate) fn start() -> Self {
        Self { began: since_boot() }
    }

    pub(crate) fn now(self) -> Now {
        Now { wall_ms: wall_ms(), monotonic_ms: self.monotonic_ms() }
    }

    /// Converts a value of [`Now::monotonic_ms`] to an instant. The result is wrong if the machine is suspended before
    /// that time.
    pub(crate) fn instant_of(self, monotonic_ms: u64) -> Instant {
        Instant::now() + Duration::from_millis(monotonic_ms.saturating_sub(self.monotonic_ms()))
    }

    /// Converts an instant to a value of [`Now::monotonic_ms`].
    pub(crate) fn ms_of(self, instant: Instant) -> u64 {
        self.monotonic_ms().saturating_add(millis(instant.saturating_duration_since(Instant::now())))
    }

    fn monotonic_ms(self) -> u64 {
        millis(since_boot().saturating_sub(self.began))
    }
}

/// Cluster time, by which keys expire, as known to this server. A server's own clock may be wrong.
#[derive(Clone, Debug)]
pub struct ClusterClock {
    /// Difference to the time since the machine started, in milliseconds.
    ahead_ms: Arc<AtomicI64>,
}

/// Cluster time is not known.
const UNKNOWN: i64 = i64::MIN;

impl ClusterClock {
    pub(crate) fn new() -> Self {
        Self { ahead_ms: Arc::new(AtomicI64::new(UNKNOWN)) }
    }

    /// Milliseconds since the Unix epoch. While cluster time is not known, this is the server's own clock.
    pub fn now_ms(&self) -> u64 {
        match self.ahead_ms.load(Ordering::Relaxed) {
            UNKNOWN => wall_ms(),
            ahead_ms => millis(since_boot()).saturating_add_signed(ahead_ms),
        }
    }

    /// Microseconds since the Unix epoch, if cluster time is known.
    #[doc(hidden)]
    pub fn known_us(&self) -> Option<u64> {
        let ahead_ms = Some(self.ahead_ms.load(Ordering::Relaxed)).filter(|ms| *ms != UNKNOWN)?;
        Some(
            u64::try_from(since_boot().as_micros())
                .ok()?
                .saturating_add_signed(ahead_ms.saturating_mul(1000)),
        )
    }

    pub(crate) fn set(&self, cluster_time_ms: Option<u64>) {
        let ahead_ms = cluster_time_ms
            .map(|time_ms| time_ms.cast_signed().saturating_sub(millis(since_boot()).cast_signed()));
        self.ahead_ms.store(ahead_ms.unwrap_or(UNKNOWN), Ordering::Relaxed);
    }
}

fn wall_ms() -> u64 {
    millis(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default())
}

pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_time_advances_once_it_is_known() {
        let clock = ClusterClock::new();
        assert!(clock.now_ms().abs_diff(wall_ms()) < 60_000);
        clock.set(Some(5_000_000));
        std::thread::sleep(Duration::from_millis(20));
        assert!((5_000_019..5_060_000).contains(&clock.now_ms()));
        clock.set(None);
        assert!(clock.now_ms().abs_diff(wall_ms()) < 60_000);
    }

    #[test]
    fn monotonic_time_starts_at_zero() {
        let (began, clocks) = (Instant::now(), Clocks::start());
        std::thread::sleep(Duration::from_millis(20));
        let passed_ms = clocks.now().monotonic_ms;
        assert!((19..=1 + millis(began.elapsed())).contains(&passed_ms), "{passed_ms}");
        assert!(clocks.instant_of(passed_ms + 10_000) > Instant::now() + Duration::from_secs(5));
        assert!(clocks.instant_of(0) <= Instant::now());
    }
}
