//! The shortest of recent durations. Load makes most of them longer, so the shortest one shows the fixed part.

/// A duration is kept for one to two periods.
const PERIOD_MS: u64 = 5_000;
/// A period lasts until it has this many durations, so that a single slow one after a pause does not count.
const SAMPLES_MIN: u32 = 16;

#[derive(Debug, Default)]
pub(crate) struct RecentMin {
    previous_ms: Option<u64>,
    current_ms: Option<u64>,
    samples: u32,
    period_began_ms: u64,
}

impl RecentMin {
    /// Records the time from `began_ms` until now.
    pub(crate) fn record(&mut self, began_ms: u64, now_ms: u64) {
        if self.samples >= SAMPLES_MIN && now_ms >= self.period_began_ms + PERIOD_MS {
            *self = Self { previous_ms: self.current_ms, period_began_ms: now_ms, ..Self::default() };
        }
        let duration_ms = now_ms.saturating_sub(began_ms);
        self.current_ms = Some(self.current_ms.map_or(duration_ms, |min_ms| min_ms.min(duration_ms)));
        self.samples = self.samples.saturating_add(1);
    }

    pub(crate) fn ms(&self) -> Option<u64> {
        self.previous_ms.into_iter().chain(self.current_ms).min()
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
