//! The memory budget of the client port, for request bodies while they run and for responses until they are sent. Each
//! connection and stream also has its own limits.
//!
//! It counts keys, values and received bodies, but not the overhead of decoded messages.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::{Mutex, Notify};
use tokio::time::timeout;

use crate::api::{Code, Failure};

/// A memory budget, in bytes.
pub(super) struct Budget {
    limit: usize,
    held: AtomicUsize,
    /// Locked by the first waiter in [`Reservation::grow_within`], so that released memory is assigned in order.
    queue: Mutex<()>,
    released: Notify,
}

/// The part of the budget that one request or stream holds. It is released on drop.
pub(super) struct Reservation {
    budget: Arc<Budget>,
    bytes: AtomicUsize,
}

impl Budget {
    pub(super) fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self { limit, held: AtomicUsize::new(0), queue: Mutex::default(), released: Notify::new() })
    }

    /// The number of unused bytes.
    pub(super) fn free(&self) -> usize {
        self.limit.saturating_sub(self.held.load(Ordering::Relaxed))
    }

    fn release(&self, bytes: usize) {
        if bytes > 0 {
            self.held.fetch_sub(bytes, Ordering::Relaxed);
            self.released.notify_one();
        }
    }

    pub(super) fn share(self: &Arc<Self>) -> Arc<Reservation> {
        Arc::new(Reservation { budget: Arc::clone(self), bytes: AtomicUsize::new(0) })
    }
}

impl Reservation {
    /// Reserves `bytes` more.
    ///
    /// # Errors
    /// Fails if the budget has less left.
    pub(super) fn grow(&self, bytes: usize) -> Result<(), Failure> {
        let limit = self.budget.limit;
        let within = |held: usize| held.checked_add(bytes).filter(|held| *held <= limit);
        if self.budget.held.fetch_update(Ordering::Relaxed, Ordering::Relaxed, within).is_err() {
            let reason = "this server's memory for requests and responses is full";
            return Err(Failure::not_applied(Code::Overloaded, reason).over_limit(limit as u64));
        }
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        Ok(())
    }

    /// Like [`Self::grow`], but waits until enough memory is free, for at most `timeout_after`. Waiters are served in
    /// order.
    ///
    /// # Errors
    /// Fails as [`Self::grow`] does.
    pub(super) async fn grow_within(&self, bytes: usize, timeout_after: Duration) -> Result<(), Failure> {
        let grown = self.grow(bytes);
        if grown.is_ok() || bytes > self.budget.limit {
            return grown;
        }
        let waited = timeout(timeout_after, async {
            let _first = self.budget.queue.lock().await;
            while self.grow(bytes).is_err() {
                self.budget.released.notified().await;
            }
        });
        waited.await.or(grown)
    }

    /// Changes the reservation to `bytes` in total.
    ///
    /// # Errors
    /// Fails as [`Self::grow`] does.
    pub(super) fn hold(&self, bytes: usize) -> Result<(), Failure> {
        match bytes.checked_sub(self.bytes.load(Ordering::Relaxed)) {
            Some(more) => self.grow(more),
            None => {
                self.shrink(self.bytes.load(Ordering::Relaxed) - bytes);
                Ok(())
            }
        }
    }

    /// Releases `bytes` of the reservation.
    pub(super) fn shrink(&self, bytes: usize) {
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.budget.release(bytes);
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.budget.release(*self.bytes.get_mut());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_memory_can_be_reserved_again() {
        let budget = Budget::new(10);
        let (first, second) = (budget.share(), budget.share());
        assert_eq!(first.grow(6), Ok(()));
        let refused = second.grow(5).unwrap_err();
        assert_eq!((refused.code, refused.limit), (Code::Overloaded, Some(10)));
        assert!(second.grow(usize::MAX).is_err());
        first.shrink(1);
        assert_eq!(second.grow(5), Ok(()));
        assert!(first.hold(6).is_err());
        assert_eq!((first.hold(1), second.hold(9)), (Ok(()), Ok(())));
        drop((first, second));
        assert_eq!(budget.share().grow(10), Ok(()));
    }

    #[tokio::test]
    async fn waiters_are_served_in_order() {
        const TIMEOUT: Duration = Duration::from_secs(60);
        let budget = Budget::new(10);
        let [held, first, second] = [(); 3].map(|()| budget.share());
        held.grow(10).unwrap();
        assert_eq!(first.grow_within(6, Duration::ZERO).await.unwrap_err().code, Code::Overloaded);
        let release = async {
            tokio::task::yield_now().await;
            held.shrink(5);
            tokio::task::yield_now().await;
            assert_eq!(budget.free(), 5, "the second waiter does not overtake the first");
            held.shrink(5);
        };
        let (first, second, ()) =
            tokio::join!(first.grow_within(6, TIMEOUT), second.grow_within(4, TIMEOUT), release);
        assert_eq!((first, second, budget.free()), (Ok(()), Ok(()), 0));
    }
}
