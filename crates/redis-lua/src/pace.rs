//! Tells short scripts from long ones. A short one runs [in place](raftmap_redis_data::memory::meter), which saves two
//! switches between threads. If it turns out to be long after all, it is stopped, and runs again on a thread of its own.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

/// What is expected of a new script. Its first runs are not in place.
const UNKNOWN_US: u32 = 2000;
/// What a run counts as that needs a thread. Stopping one costs its engine, so the next few dozen get a thread at once.
const LONG_US: u32 = 1_000_000;
/// The average covers about so many runs.
const AVERAGED_RUNS: u32 = 8;

/// How long a run may take in place.
const IN_PLACE_TIME_MAX: Duration = Duration::from_millis(5);
/// The time between two checks counts up to this, since the system may have paused the thread.
const STEP_MAX: Duration = Duration::from_millis(2);

/// The average time of a script's runs, in microseconds. Concurrent updates may be lost, which does no harm.
#[derive(Debug)]
pub(super) struct Pace(AtomicU32);

impl Pace {
    pub(super) fn unknown() -> Self {
        Self(UNKNOWN_US.into())
    }

    pub(super) fn expected(&self) -> Duration {
        Duration::from_micros(self.0.load(Ordering::Relaxed).into())
    }

    pub(super) fn record(&self, took: Duration, has_needed_thread: bool) {
        let took_us = u32::try_from(took.as_micros()).ok().filter(|_| !has_needed_thread);
        let (took_us, average_us) = (took_us.unwrap_or(LONG_US).min(LONG_US), self.0.load(Ordering::Relaxed));
        self.0.store(average_us - average_us / AVERAGED_RUNS + took_us / AVERAGED_RUNS, Ordering::Relaxed);
    }
}

/// The time that one run has used. All times count from its start.
#[derive(Default)]
pub(super) struct Stopwatch {
    used: Duration,
    checked_at: Duration,
}

impl Stopwatch {
    /// Whether the run is too long to stay in place.
    pub(super) fn is_long(&mut self, now: Duration) -> bool {
        self.used += now.saturating_sub(std::mem::replace(&mut self.checked_at, now)).min(STEP_MAX);
        self.used > IN_PLACE_TIME_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn runs_until_short(pace: &Pace) -> usize {
        let is_long = |_: &usize| pace.expected() > Duration::from_millis(1);
        (0..1000).take_while(is_long).inspect(|_| pace.record(Duration::from_micros(50), false)).count()
    }

    #[test]
    fn a_script_counts_as_short_after_some_short_runs() {
        let pace = Pace::unknown();
        assert_eq!(runs_until_short(&pace), 6);
        pace.record(Duration::from_micros(50), true);
        assert_eq!(runs_until_short(&pace), 37);
    }

    #[test]
    fn one_pause_of_the_thread_does_not_make_a_run_long() {
        let mut stopwatch = Stopwatch::default();
        let checks = [1, 500, 501, 502, 503].map(|ms| stopwatch.is_long(Duration::from_millis(ms)));
        assert_eq!(checks, [false, false, false, false, true]);
    }
}
