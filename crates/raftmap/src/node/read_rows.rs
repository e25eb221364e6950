//! Reads rows on the thread that [`Reads`](super::reads::Reads) chooses.

use std::sync::Arc;
use std::time::Instant;

use tokio::sync::oneshot;

use super::Node;
use crate::api::{Failure, FailureOutcome, by_deadline};

/// Requests with more keys are always read on another thread.
const INLINE_KEYS_MAX: usize = 64;

impl Node {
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
        let reads = &self.shared.reads;
        if keys <= INLINE_KEYS_MAX && !reads.are_disk_bound() {
            return Ok(reads.timed(read));
        }
        let (reply, rows) = oneshot::channel();
        let timing = Arc::clone(reads);
        let _queued = reads.read_on_other_thread(move || {
            let _caller_gone = reply.send(timing.timed(read));
        });
        let stopped = |_| self.stopped_failure(FailureOutcome::NotApplied);
        // Boxed, so that the future of a read that needs no timer is small.
        Box::pin(by_deadline(deadline, FailureOutcome::NotApplied, async { rows.await.map_err(stopped) }))
            .await
    }
}
