//! The load of the interactive demo. It writes continuously, and repeatedly reads back every acknowledged write.

use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use hdrhistogram::Histogram;
use raftmap_client::Client;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval_at};
use tokio_util::sync::CancellationToken;

use super::input::Line;
use crate::monitor::live::history::push_bounded;

/// The maximum number of keys in one read.
const READ_KEYS: usize = 64;
/// The maximum size of the values in one read. A single value may be larger.
const READ_BYTES: usize = 1 << 20;
/// The pause between two reads, unless many writes have not been read back yet.
const READ_PAUSE: Duration = Duration::from_millis(100);
/// For how many seconds latencies are kept.
const HISTORY_SECONDS: usize = 120;

/// Continuous writes and their results.
pub(super) struct Load {
    shared: Arc<Shared>,
    tasks: JoinSet<()>,
}

struct Shared {
    client: Client,
    lines: Vec<Line>,
    next: AtomicU64,
    stop: CancellationToken,
    results: Mutex<Results>,
}

/// The results of the writes.
#[derive(Debug)]
pub(super) struct Results {
    /// The numbers of the acknowledged writes, in order of acknowledgement.
    acked: Vec<u64>,
    /// The length of the prefix of `acked` that was read back at least once.
    read: usize,
    /// Acknowledged writes that were missing or wrong when they were read back.
    lost: BTreeSet<u64>,
    pub(super) failed: u64,
    /// Why the final read-back failed, if it did.
    pub(super) read_back_error: Option<String>,
    pub(super) last_error: Option<String>,
    pub(super) last_ack: Option<Instant>,
    pub(super) longest_gap: Duration,
    /// The longest gap since the demo last reset it.
    pub(super) gap: Duration,
    /// The latencies of the current second, in microseconds.
    latency: Histogram<u64>,
    pub(super) p50_us: u64,
    pub(super) p99_us: u64,
    pub(super) p99s: VecDeque<u64>,
}

impl Load {
    /// Starts `writers` tasks that together write `per_second` lines per second.
    pub(super) fn start(client: Client, lines: Vec<Line>, writers: u16, per_second: u32) -> Self {
        let shared = Arc::new(Shared {
            client,
            lines,
            next: AtomicU64::new(0),
            stop: CancellationToken::new(),
            results: Mutex::new(Results::new()),
        });
        let mut tasks = JoinSet::new();
        let period = Duration::from_secs(1) * u32::from(writers) / per_second;
        let now = tokio::time::Instant::now();
        for writer in 0..writers {
            // Spread evenly over time. Otherwise the writes would come in bursts, and the pauses between those would
            // look like gaps.
            let first = now + period * u32::from(writer) / u32::from(writers);
            tasks.spawn(Arc::clone(&shared).write(first, period));
        }
        tasks.spawn(Arc::clone(&shared).verify());
        Self { shared, tasks }
    }

    /// The results so far.
    pub(super) fn results(&self) -> MutexGuard<'_, Results> {
        self.shared.results()
    }

    /// Stops writing, waits for the writes in flight, and reads back all acknowledged writes from the beginning.
    pub(super) async fn finish(mut self) -> Results {
        self.shared.stop.cancel();
        while self.tasks.join_next().await.is_some() {}
        let mut read = 0;
        while let Some(numbers) = self.shared.next_to_read(read) {
            if let Err(reason) = self.shared.read_back(&numbers).await {
                self.shared.results().read_back_error = Some(reason);
                break;
            }
            read += numbers.len();
        }
        self.shared.results().read = read;
        std::mem::replace(&mut *self.shared.results(), Results::new())
    }
}

impl Shared {
    fn results(&self) -> MutexGuard<'_, Results> {
        self.results.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The key and value of a write.
    fn line(&self, number: u64) -> (Bytes, Bytes) {
        let count = self.lines.len() as u64;
        let index = usize::try_from(number % count).expect("the remainder is less than the number of lines");
        (format!("live-{number:09}").into(), self.lines[index].value.clone())
    }

    async fn write(self: Arc<Self>, first: tokio::time::Instant, period: Duration) {
        let mut ticks = interval_at(first, period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while self.stop.run_until_cancelled(ticks.tick()).await.is_some() {
            let number = self.next.fetch_add(1, Ordering::Relaxed);
            let (key, value) = self.line(number);
            let began = Instant::now();
            let written = self.client.put(key, value).await;
            let now = Instant::now();
            match written {
                Ok(_) => self.results().record_ack(number, now, now - began),
                Err(error) => self.results().record_failure(error.to_string()),
            }
        }
    }

    async fn verify(self: Arc<Self>) {
        let mut next_recheck = 0;
        while !self.stop.is_cancelled() {
            let read = self.results().read;
            // New writes come first. Without any, earlier ones are read again, because they must still be there.
            if let Some(numbers) = self.next_to_read(read) {
                if self.read_back(&numbers).await.is_ok() {
                    let unread = {
                        let mut results = self.results();
                        results.read += numbers.len();
                        results.acked.len() - results.read
                    };
                    if unread >= READ_KEYS {
                        continue;
                    }
                }
            } else if let Some(numbers) = self.next_to_read(next_recheck) {
                if self.read_back(&numbers).await.is_ok() {
                    next_recheck += numbers.len();
                }
            } else {
                next_recheck = 0;
            }
            tokio::time::sleep(READ_PAUSE).await;
        }
    }

    /// Acknowledged writes to read back next, starting at `from`; `None` if there are no more.
    fn next_to_read(&self, from: usize) -> Option<Vec<u64>> {
        let results = self.results();
        let mut bytes = 0;
        let mut fits = |number: &u64| {
            bytes += self.line(*number).1.len();
            bytes <= READ_BYTES
        };
        let next: Vec<u64> = results.acked.iter().skip(from).take(READ_KEYS).copied().collect();
        let count = next.iter().take_while(|number| fits(number)).count().max(1).min(next.len());
        (count > 0).then(|| next[..count].to_vec())
    }

    /// Reads back these writes, and records those that are missing or wrong. Returns why the read failed, if it did.
    async fn read_back(&self, numbers: &[u64]) -> Result<(), String> {
        let found = self.client.get_many(numbers.iter().map(|number| self.line(*number).0)).await;
        let found = found.map_err(|error| error.to_string())?;
        let mut results = self.results();
        for (number, entry) in numbers.iter().zip(found.entries) {
            if entry.map(|entry| entry.value).as_ref() != Some(&self.line(*number).1) {
                results.lost.insert(*number);
            }
        }
        Ok(())
    }
}

impl Results {
    fn new() -> Self {
        Self {
            acked: Vec::new(),
            read: 0,
            lost: BTreeSet::new(),
            failed: 0,
            read_back_error: None,
            last_error: None,
            last_ack: None,
            longest_gap: Duration::ZERO,
            gap: Duration::ZERO,
            latency: Histogram::new_with_bounds(1, 60_000_000, 2).expect("the bounds are in order"),
            p50_us: 0,
            p99_us: 0,
            p99s: VecDeque::new(),
        }
    }

    fn record_ack(&mut self, number: u64, at: Instant, latency: Duration) {
        self.acked.push(number);
        let gap = self.last_ack.map(|last| at.saturating_duration_since(last)).unwrap_or_default();
        self.last_ack = self.last_ack.max(Some(at));
        self.longest_gap = self.longest_gap.max(gap);
        self.gap = self.gap.max(gap);
        self.latency.saturating_record(u64::try_from(latency.as_micros()).unwrap_or(u64::MAX));
    }

    fn record_failure(&mut self, reason: String) {
        self.failed += 1;
        self.last_error = Some(reason);
    }

    /// Ends a second: updates the latency percentiles and resets the histogram.
    pub(super) fn finish_second(&mut self) {
        self.p50_us = self.latency.value_at_quantile(0.5);
        self.p99_us = self.latency.value_at_quantile(0.99);
        push_bounded(&mut self.p99s, HISTORY_SECONDS, self.p99_us);
        self.latency.reset();
    }

    pub(super) fn acked(&self) -> usize {
        self.acked.len()
    }

    /// How many acknowledged writes were read back correctly.
    pub(super) fn verified(&self) -> usize {
        self.read.saturating_sub(self.lost.len())
    }

    pub(super) fn lost(&self) -> usize {
        self.lost.len()
    }

    /// Whether every acknowledged write was read back correctly.
    pub(super) fn is_complete(&self) -> bool {
        self.verified() == self.acked.len()
    }

    /// The last line of the demo's output.
    pub(super) fn summary(&self) -> String {
        format!(
            "acked {} · verified {} · lost {} · longest gap {} ms",
            self.acked.len(),
            self.verified(),
            self.lost.len(),
            self.longest_gap.as_millis()
        )
    }
}

/// Longer than any election takes.
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gaps_are_measured_between_acknowledgements_and_can_be_reset() {
        let (mut results, began) = (Results::new(), Instant::now());
        for (number, ms) in [(0, 0), (1, 40), (2, 45)] {
            results.record_ack(number, began + Duration::from_millis(ms), Duration::from_millis(2));
        }
        assert_eq!(
            (results.longest_gap, results.gap),
            (Duration::from_millis(40), Duration::from_millis(40))
        );
        results.gap = Duration::ZERO;
        results.record_ack(3, began + Duration::from_millis(50), Duration::from_millis(2));
        assert_eq!((results.longest_gap, results.gap), (Duration::from_millis(40), Duration::from_millis(5)));
        results.finish_second();
        assert!((1_900..2_100).contains(&results.p50_us), "{}", results.p50_us);
        results.read = 4;
        assert!(results.is_complete());
        results.lost.insert(2);
        assert!(!results.is_complete());
        assert_eq!(results.summary(), "acked 4 · verified 3 · lost 1 · longest gap 40 ms");
    }
}
