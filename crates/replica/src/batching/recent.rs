//! The shortest of recent durations. Load makes most of them longer, so the shortest one shows the fixed part.

/// A duration is kept for one to two periods.
const PERIOD_MS: u64 = 5_000;

/// A period lasts until it has `SAMPLES_MIN` durations, so that a single slow one after a pause does not count.
#[derive(Debug, Default)]
pub struct RecentMin<T = u64, const SAMPLES_MIN: u32 = 16> {
    previous: Option<T>,
    current: Option<T>,
    samples: u32,
    period_began_ms: u64,
}

impl<T: Copy + Ord, const SAMPLES_MIN: u32> RecentMin<T, SAMPLES_MIN> {
    pub fn add(&mut self, duration: T, now_ms: u64) {
        if self.samples >= SAMPLES_MIN && now_ms >= self.period_began_ms + PERIOD_MS {
            *self = Self { previous: self.current, current: None, samples: 0, period_began_ms: now_ms };
        }
        self.current = Some(self.current.map_or(duration, |shortest| shortest.min(duration)));
        self.samples = self.samples.saturating_add(1);
    }

    pub fn shortest(&self) -> Option<T> {
        self.previous.into_iter().chain(self.current).min()
    }
}

impl RecentMin {
    /// Records the time from `began_ms` until now.
    pub(crate) fn record(&mut self, began_ms: u64, now_ms: u64) {
        self.add(now_ms.saturating_sub(began_ms), now_ms);
    }

    pub(crate) fn ms(&self) -> Option<u64> {
        self.shortest()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_minimum_falls_at_once_and_rises_after_many_longer_durations() {
        let mut min = RecentMin::default();
        assert_eq!(min.ms(), None);
        (0..100).for_each(|n| min.record(n, n + 9));
        min.record(200, 203);
        assert_eq!(min.ms(), Some(3));
        min.record(60_000, 60_050);
        min.record(120_000, 120_050);
        assert_eq!(min.ms(), Some(3), "too few durations");
        (0..100).for_each(|n| min.record(130_000 + 100 * n, 130_020 + 100 * n));
        assert_eq!(min.ms(), Some(20));
    }
}
