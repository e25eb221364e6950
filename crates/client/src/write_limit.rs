//! Limits the bytes of writes that a client has in flight, because they delay the other clients of the server.

use tokio::sync::{Semaphore, SemaphorePermit};

/// The maximum total size of the writes in flight. A larger write is sent alone.
pub(crate) const IN_FLIGHT_BYTES_MAX: u32 = 8 << 20;
/// Smaller writes are not counted: the limit on requests per connection is enough for them.
const COUNTED_FROM_BYTES: usize = 4 << 10;

/// The limit on writes in flight.
pub(crate) struct WriteLimit(Semaphore);

impl Default for WriteLimit {
    fn default() -> Self {
        Self(Semaphore::new(IN_FLIGHT_BYTES_MAX as usize))
    }
}

impl WriteLimit {
    /// Returns whether the limit applies to a write of this size.
    pub(crate) fn applies_to(bytes: usize) -> bool {
        bytes >= COUNTED_FROM_BYTES
    }

    /// Waits until a write of this size may be sent. It counts as in flight until the permit is dropped.
    pub(crate) async fn acquire(&self, bytes: usize) -> SemaphorePermit<'_> {
        let bytes = u32::try_from(bytes).unwrap_or(IN_FLIGHT_BYTES_MAX).min(IN_FLIGHT_BYTES_MAX);
        self.0.acquire_many(bytes).await.expect("the semaphore is never closed")
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn writes_are_limited_by_their_bytes_and_the_largest_is_sent_alone() {
        let limit = WriteLimit::default();
        let mut held: Vec<_> = (0..8).map(|_| limit.acquire(1 << 20).now_or_never().unwrap()).collect();
        assert!(limit.acquire(5000).now_or_never().is_none());
        held.pop();
        assert!(limit.acquire(5000).now_or_never().is_some());
        assert!(limit.acquire(64 << 20).now_or_never().is_none());
        held.clear();
        assert!(limit.acquire(64 << 20).now_or_never().is_some());
    }
}
