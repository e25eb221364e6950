//! Counters of a node, for its status.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use raftmap_raft::{NodeId, Term};
use raftmap_state::locked;

/// Length of a window. A recorded duration counts for one to two windows.
const WINDOW: Duration = Duration::from_secs(10);

/// The counters of one node.
#[derive(Debug)]
pub(crate) struct Meters {
    writes: AtomicU64,
    reads: AtomicU64,
    log_writes: Mutex<Window>,
    log_written_us: AtomicU64,
    elected: Mutex<Option<(Term, Vec<NodeId>)>>,
}

/// The recorded durations of the current and of the previous window.
#[derive(Debug)]
struct Window {
    began: Instant,
    current: Histogram<u64>,
    before: Histogram<u64>,
}

impl Meters {
    pub(crate) fn new() -> Self {
        Self {
            writes: AtomicU64::default(),
            reads: AtomicU64::default(),
            log_writes: Mutex::new(Window::new(Instant::now())),
            log_written_us: AtomicU64::default(),
            elected: Mutex::default(),
        }
    }

    /// Counts a successful write.
    pub(crate) fn count_write(&self) {
        self.writes.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a successful read.
    pub(crate) fn count_read(&self) {
        self.reads.fetch_add(1, Ordering::Relaxed);
    }

    /// The numbers of successful writes and reads since the start.
    pub(crate) fn answered(&self) -> (u64, u64) {
        (self.writes.load(Ordering::Relaxed), self.reads.load(Ordering::Relaxed))
    }

    /// Records the duration of a log write, including its sync.
    pub(crate) fn record_log_write(&self, time: Duration) {
        let time_us = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        self.log_written_us.fetch_add(time_us, Ordering::Relaxed);
        locked(&self.log_writes).record(Instant::now(), time);
    }

    /// Total duration of log writes since the start, including syncs.
    pub(crate) fn log_written_for(&self) -> Duration {
        Duration::from_micros(self.log_written_us.load(Ordering::Relaxed))
    }

    /// The 99th percentile of recent log writes, in microseconds; `None` if there were none.
    pub(crate) fn log_write_p99_us(&self) -> Option<u64> {
        locked(&self.log_writes).p99_us(Instant::now())
    }

    /// Records that this node was elected.
    pub(crate) fn elected(&self, term: Term, votes: &[NodeId]) {
        *locked(&self.elected) = Some((term, votes.to_vec()));
    }

    /// The servers whose votes elected this node in `term`. Empty if it was not elected in that term.
    pub(crate) fn elected_by(&self, term: Term) -> Vec<NodeId> {
        let elected = locked(&self.elected);
        elected.iter().filter(|(of, _)| *of == term).flat_map(|(_, votes)| votes.clone()).collect()
    }
}

impl Window {
    fn new(began: Instant) -> Self {
        let histogram = || Histogram::new_with_bounds(1, 60_000_000, 2).expect("the bounds are in order");
        Self { began, current: histogram(), before: histogram() }
    }

    fn rotate(&mut self, now: Instant) {
        let age = now.saturating_duration_since(self.began);
        if age >= WINDOW {
            std::mem::swap(&mut self.before, &mut self.current);
            self.current.reset();
            self.began = now;
        }
        if age >= 2 * WINDOW {
            self.before.reset();
        }
    }

    fn record(&mut self, now: Instant, time: Duration) {
        self.rotate(now);
        self.current.saturating_record(u64::try_from(time.as_micros()).unwrap_or(u64::MAX));
    }

    fn p99_us(&mut self, now: Instant) -> Option<u64> {
        self.rotate(now);
        let mut both = self.current.clone();
        both.add(&self.before).expect("both histograms have the same bounds");
        (!both.is_empty()).then(|| both.value_at_quantile(0.99))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_dropped_after_at_most_two_windows() {
        let began = Instant::now();
        let mut window = Window::new(began);
        let at = |seconds| began + Duration::from_secs(seconds);
        assert_eq!(window.p99_us(at(0)), None);
        window.record(at(1), Duration::from_millis(9));
        window.record(at(11), Duration::from_millis(1));
        assert!(window.p99_us(at(12)).is_some_and(|us| us >= 9_000));
        assert!(window.p99_us(at(22)).is_some_and(|us| us < 2_000));
        assert_eq!(window.p99_us(at(60)), None);
    }

    #[test]
    fn votes_are_reported_only_for_their_term() {
        let meters = Meters::new();
        meters.elected(Term(3), &[NodeId(1), NodeId(2)]);
        assert_eq!(meters.elected_by(Term(3)), [NodeId(1), NodeId(2)]);
        assert_eq!(meters.elected_by(Term(4)), []);
    }
}
