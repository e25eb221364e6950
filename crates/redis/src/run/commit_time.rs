//! The shortest recent time of a commit. Load makes most commits longer, so the shortest one shows the distance between
//! the servers, and the time of a sync.

use std::time::{Duration, Instant};

/// A time is kept for one to two periods.
const PERIOD: Duration = Duration::from_secs(5);
/// With shorter commits, overlapping drafts would cost more processor time than they save.
const LONG: Duration = Duration::from_millis(2);

#[derive(Default)]
pub(super) struct CommitTime {
    previous: Option<Duration>,
    /// With the start of its period.
    current: Option<(Duration, Instant)>,
}

impl CommitTime {
    pub(super) fn record(&mut self, began: Instant, now: Instant) {
        if let Some((shortest, _)) = self.current.take_if(|(_, since)| now >= *since + PERIOD) {
            self.previous = Some(shortest);
        }
        let (shortest, _) = self.current.get_or_insert((now - began, now));
        *shortest = (now - began).min(*shortest);
    }

    /// The time, if it is so long that the drafts of a lane should overlap.
    pub(super) fn if_long(&self) -> Option<Duration> {
        let shortest = self.current.map(|(shortest, _)| shortest).into_iter().chain(self.previous).min();
        shortest.filter(|shortest| *shortest >= LONG)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_short_commit_counts_for_up_to_two_periods() {
        let (mut time, start) = (CommitTime::default(), Instant::now());
        let mut record = |at_ms, ms| {
            let began = start + Duration::from_millis(at_ms);
            time.record(began, began + Duration::from_millis(ms));
            time.if_long().map(|time| time.as_millis())
        };
        assert_eq!([record(0, 30), record(100, 20), record(200, 1)], [Some(30), Some(20), None]);
        assert_eq!([record(6_000, 20), record(12_000, 30)], [None, Some(20)]);
    }
}
