//! A clock for the expiry of locks, which also runs while the machine is suspended.
//!
//! Servers let locks expire whether or not this machine runs. [`std::time::Instant`] and tokio's timers do not count
//! the time for which it was suspended. For the timeouts of calls, that is right: a call that a suspension interrupts
//! keeps the rest of its time.

use std::ops::{Add, Sub};
use std::time::Duration;

/// How soon after a suspension a waiting task notices the current time.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A point in time, by a clock that also counts suspensions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment(Duration);

impl Moment {
    /// Returns the current time.
    pub fn now() -> Self {
        #[cfg(test)]
        let since_boot = || since_boot() + tests::SUSPENDED.get();
        Self(since_boot())
    }

    /// Returns the time since `self`.
    pub fn elapsed(self) -> Duration {
        Self::now() - self
    }

    /// Returns the time until `self`; zero if it has passed.
    pub fn left(self) -> Duration {
        self - Self::now()
    }

    /// Waits until `self`. If the machine is suspended meanwhile, this returns within 100 ms after it resumes.
    pub async fn wait(self) {
        loop {
            let left = self.left();
            if left.is_zero() {
                return;
            }
            tokio::time::sleep(left.min(CHECK_INTERVAL)).await;
        }
    }
}

impl Add<Duration> for Moment {
    type Output = Self;

    fn add(self, time: Duration) -> Self {
        Self(self.0.saturating_add(time))
    }
}

impl Sub<Duration> for Moment {
    type Output = Self;

    fn sub(self, time: Duration) -> Self {
        Self(self.0.saturating_sub(time))
    }
}

/// The time between two moments; zero if the second one is later.
impl Sub for Moment {
    type Output = Duration;

    fn sub(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

#[cfg(unix)]
fn since_boot() -> Duration {
    use rustix::time::{ClockId, clock_gettime};

    // Only Linux and Android need a special clock: elsewhere, the monotonic clock counts suspensions.
    #[cfg(any(target_os = "linux", target_os = "android"))]
    const CLOCK: ClockId = ClockId::Boottime;
    #[cfg(not(any(target_os = "linux", target_os = "android")))]
    const CLOCK: ClockId = ClockId::Monotonic;
    let time = clock_gettime(CLOCK);
    Duration::new(time.tv_sec.cast_unsigned(), u32::try_from(time.tv_nsec).unwrap_or_default())
}

/// On Windows, the only monotonic clock counts suspensions.
#[cfg(not(unix))]
fn since_boot() -> Duration {
    use std::sync::LazyLock;
    use std::time::Instant;

    static FIRST: LazyLock<Instant> = LazyLock::new(Instant::now);
    FIRST.elapsed()
}

#[cfg(test)]
pub(crate) mod tests {
    use std::cell::Cell;

    use super::*;

    thread_local! {
        /// For how long the test's machine was suspended.
        pub(super) static SUSPENDED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    }

    /// Suspends the machine, from the point of view of this thread.
    pub(crate) fn suspend(time: Duration) {
        SUSPENDED.set(SUSPENDED.get() + time);
    }

    #[tokio::test]
    async fn a_wait_ends_if_its_time_passed_during_a_suspension() {
        let hour = Duration::from_secs(3600);
        let (began, end) = (Moment::now(), Moment::now() + hour);
        let wake = async {
            tokio::time::sleep(CHECK_INTERVAL / 2).await;
            suspend(hour);
        };
        let waited = tokio::time::timeout(Duration::from_secs(60), end.wait());
        assert!(tokio::join!(waited, wake).0.is_ok());
        assert!(began.elapsed() >= hour && end.left().is_zero());
    }
}
