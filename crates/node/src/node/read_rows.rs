//! Reads rows on the thread that [`Reads`](super::reads::Reads) chooses.

use std::sync::Arc;
use std::time::Instant;

use raftmap_state::{ReadShare, attempt};
use tokio::sync::oneshot;

use super::Node;
use super::reads::Read;
use crate::api::{Failure, FailureOutcome, by_deadline};
use crate::memory::for_reads;

/// Requests with more keys are always read on another thread.
const INLINE_KEYS_MAX: usize = 64;
/// After so many misses, a read gets a thread to itself. A key can miss its filter, its index, its block and its value.
const MISSES_MAX: usize = 4;

#[doc(hidden)]
impl Node {
    /// Whether a thread that serves clients may read so many keys now.
    pub fn reads_in_place(&self, keys: usize) -> bool {
        keys <= INLINE_KEYS_MAX && !self.shared.reads.are_disk_bound()
    }

    /// Runs `read` on this thread, and notes whether it has waited for the disk.
    pub fn read_timed<T>(&self, read: impl FnOnce() -> T) -> T {
        self.shared.reads.timed(read)
    }

    /// Runs `read`, which reads `keys` keys, on a thread where it blocks no other clients.
    ///
    /// # Errors
    /// Fails if the deadline passes, or the node stops.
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
        self.read_alone(deadline, move || timing.timed(read)).await
    }

    /// Like [`Self::read_rows`], for a read that can be repeated. If something is not in memory, only this read moves to
    /// another thread.
    ///
    /// # Errors
    /// Fails if the deadline passes, or the node stops.
    pub async fn read_keys<T: Send + 'static>(
        &self,
        keys: usize,
        deadline: Instant,
        read: impl Fn() -> T + Send + 'static,
    ) -> Result<T, Failure> {
        if keys > INLINE_KEYS_MAX {
            return self.read_alone(deadline, read).await;
        }
        let mut awaited = None;
        if self.reads_in_place(keys) {
            match attempt(None, || self.read_timed(&read)) {
                Ok(rows) => return Ok(rows),
                Err(miss) => awaited = Some(miss),
            }
        }
        let timing = Arc::clone(&self.shared.reads);
        // Several keys are read one after the other, and the other gets of a batch would wait for that.
        if keys > 1 {
            return self.read_alone(deadline, move || timing.timed(read)).await;
        }
        let (reply, rows) = oneshot::channel();
        let (mut unfinished, mut misses) = (Some((reply, read)), 0);
        let next_attempt = move || {
            let Some((reply, read)) = unfinished.take().filter(|(reply, _)| !reply.is_closed()) else {
                return true;
            };
            let (result, reserved) = for_reads().run(|| match awaited {
                // First attempts show when the rows are in memory again.
                None => attempt(None, || timing.timed(&read)),
                Some(_) => attempt(awaited, &read),
            });
            misses += 1;
            match result {
                Err(miss) if misses <= MISSES_MAX && !miss.is_of_memory() => {
                    (unfinished, awaited) = (Some((reply, read)), Some(miss));
                }
                _ => drop(reply.send((result.map_err(|_| read), reserved))),
            }
            unfinished.is_none()
        };
        match self.read_elsewhere(deadline, Read::Attempts(Box::new(next_attempt)), rows).await? {
            Ok(rows) => Ok(rows),
            Err(read) => self.read_alone(deadline, read).await,
        }
    }

    async fn read_alone<T: Send + 'static>(
        &self,
        deadline: Instant,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Failure> {
        let (reply, rows) = oneshot::channel();
        let read = Read::Alone(Box::new(move || drop(reply.send(for_reads().run(read)))));
        self.read_elsewhere(deadline, read, rows).await
    }

    /// `rows` gets the result of `read`, with the memory that is reserved for it.
    async fn read_elsewhere<T: Send>(
        &self,
        deadline: Instant,
        read: Read,
        rows: oneshot::Receiver<(T, Option<ReadShare>)>,
    ) -> Result<T, Failure> {
        let _queued = self.shared.reads.read_on_other_thread(read);
        let stopped = |_| self.stopped_failure(FailureOutcome::NotApplied);
        // Boxed, so that the future of a read that needs no timer is small.
        Box::pin(by_deadline(deadline, FailureOutcome::NotApplied, async { rows.await.map_err(stopped) }))
            .await
            .map(|(rows, _reserved)| rows)
    }
}
