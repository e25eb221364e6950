//! Reads rows on the thread that [`Reads`](super::reads::Reads) chooses.

use std::sync::Arc;
use std::time::Instant;

use raftmap_state::without_waiting;
use tokio::sync::oneshot;

use super::Node;
use crate::api::{Failure, FailureOutcome, by_deadline};

/// Requests with more keys are always read on another thread.
const INLINE_KEYS_MAX: usize = 64;

impl Node {
    /// Whether a thread that serves clients may read so many keys now.
    #[doc(hidden)]
    pub fn reads_in_place(&self, keys: usize) -> bool {
        keys <= INLINE_KEYS_MAX && !self.shared.reads.are_disk_bound()
    }

    /// Runs `read` on this thread, and notes whether it has waited for the disk.
    #[doc(hidden)]
    pub fn read_timed<T>(&self, read: impl FnOnce() -> T) -> T {
        self.shared.reads.timed(read)
    }

    /// Runs `read`, which reads `keys` keys, on a thread where it blocks no other clients.
    ///
    /// # Errors
    /// Fails if the deadline passes, or the node stops.
    #[doc(hidden)]
    pub async fn read_rows<T: Send + 'static>(
        &self,
        keys: usize,
        deadline: Instant,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Failure> {
        if self.reads_in_place(keys) {
            return Ok(self.read_timed(read));
        }
        let timing = Arc::clone(&self.shared.reads);
        self.read_elsewhere(deadline, move || timing.timed(read)).await
    }

    /// Like [`Self::read_rows`], for a read that can be repeated. If a value is not in memory, only this read moves to
    /// another thread.
    ///
    /// # Errors
    /// Fails if the deadline passes, or the node stops.
    #[doc(hidden)]
    pub async fn read_keys<T: Send + 'static>(
        &self,
        keys: usize,
        deadline: Instant,
        read: impl Fn() -> T + Send + 'static,
    ) -> Result<T, Failure> {
        let reads = &self.shared.reads;
        let is_inline = self.reads_in_place(keys);
        if is_inline && let Some(rows) = reads.timed(|| without_waiting(&read)) {
            return Ok(rows);
        }
        // Only attempts without waits for values are timed. They show when the tables are in memory again.
        let timing = (keys <= INLINE_KEYS_MAX && !is_inline).then(|| Arc::clone(reads));
        let read = move || timing.and_then(|it| it.timed(|| without_waiting(&read))).unwrap_or_else(&read);
        self.read_elsewhere(deadline, read).await
    }

    async fn read_elsewhere<T: Send + 'static>(
        &self,
        deadline: Instant,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Failure> {
        let (reply, rows) = oneshot::channel();
        let _queued = self.shared.reads.read_on_other_thread(move || {
            let _caller_gone = reply.send(crate::memory::for_reads().run(read));
        });
        let stopped = |_| self.stopped_failure(FailureOutcome::NotApplied);
        // Boxed, so that the future of a read that needs no timer is small.
        Box::pin(by_deadline(deadline, FailureOutcome::NotApplied, async { rows.await.map_err(stopped) }))
            .await
            .map(|(rows, _reserved)| rows)
    }
}
