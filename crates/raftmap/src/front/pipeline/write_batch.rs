//! Batches the writes of a `Pipeline` stream.
//!
//! A batch of writes costs the servers as much time as about sixty reads. On a stream with many concurrent reads, each
//! write would be a batch of its own. Such writes therefore wait briefly for others, which improves the latency of
//! both.

use std::time::{Duration, Instant};

/// Minimum interval between two batches on such a stream.
const BATCH_INTERVAL: Duration = Duration::from_millis(2);
/// A batch of this size is submitted at once.
const BATCH_WRITES_MAX: usize = 32;
/// Number of concurrent reads from which writes are batched.
const CONCURRENT_READS_MIN: usize = 16;

/// Writes that were received, but not submitted yet.
pub(super) struct WriteBatch<W> {
    writes: Vec<W>,
    submitted_at: Option<Instant>,
}

impl<W> WriteBatch<W> {
    pub(super) fn new() -> Self {
        Self { writes: Vec::new(), submitted_at: None }
    }

    pub(super) fn reserve(&mut self, writes: usize) {
        self.writes.reserve(writes);
    }

    pub(super) fn push(&mut self, write: W) {
        self.writes.push(write);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    /// Returns when to submit the batch, on a stream with `reads` concurrent reads. `None` if there is no
    /// write, or no reason to wait.
    pub(super) fn wait_until(&self, reads: usize, now: Instant) -> Option<Instant> {
        let until = self.submitted_at? + BATCH_INTERVAL;
        let waits = (1..BATCH_WRITES_MAX).contains(&self.writes.len())
            && reads >= CONCURRENT_READS_MIN
            && now < until;
        waits.then_some(until)
    }

    /// Takes all writes, which the caller then submits.
    pub(super) fn take(&mut self, now: Instant) -> Vec<W> {
        self.submitted_at = Some(now);
        std::mem::take(&mut self.writes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_wait_only_among_many_reads_and_soon_after_others() {
        let now = Instant::now();
        let mut batch = WriteBatch::new();
        batch.push(1);
        assert_eq!(batch.wait_until(CONCURRENT_READS_MIN, now), None, "no batch was submitted before");
        assert_eq!(batch.take(now), [1]);
        assert_eq!(batch.wait_until(CONCURRENT_READS_MIN, now), None, "the batch is empty");
        batch.push(2);
        assert_eq!(batch.wait_until(CONCURRENT_READS_MIN, now), Some(now + BATCH_INTERVAL));
        assert_eq!(batch.wait_until(CONCURRENT_READS_MIN - 1, now), None);
        assert_eq!(batch.wait_until(CONCURRENT_READS_MIN, now + BATCH_INTERVAL), None);
        (3..=BATCH_WRITES_MAX).for_each(|write| batch.push(write));
        assert!(batch.wait_until(CONCURRENT_READS_MIN, now).is_some());
        batch.push(BATCH_WRITES_MAX + 1);
        assert_eq!(batch.wait_until(CONCURRENT_READS_MIN, now), None);
        assert_eq!(batch.take(now).len(), BATCH_WRITES_MAX);
        assert!(batch.is_empty());
    }
}
