//! Whether a request waits for its client, and how it gives way if another one needs what it holds.

use std::pin::pin;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use futures::FutureExt;
use raftmap_state::locked;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::api::{Code, Failure};

/// Something that waits for a client.
pub(crate) trait Waiter: Send + Sync {
    /// Ends the request, so that its memory is freed. Returns false if it no longer waits.
    fn give_way(&self) -> bool;
}

impl Waiter for Notify {
    fn give_way(&self) -> bool {
        self.notify_one();
        true
    }
}

/// Since when a request has waited for its client, if it does. All its reservations share this.
#[derive(Default)]
pub(crate) struct Stall {
    waiting: Mutex<Option<(Instant, Weak<dyn Waiter>)>>,
    /// How much longer than others its client may take, unless the process is about to run out of memory.
    pub(super) grace: Duration,
    /// Set before the body of its response is taken away, so that the producer can tell that from a cancellation.
    pub(crate) has_lost_response: AtomicBool,
}

impl Stall {
    pub(crate) fn with_grace(grace: Duration) -> Arc<Self> {
        Arc::new(Self { grace, ..Self::default() })
    }

    pub(crate) fn begin(&self, waiter: Weak<dyn Waiter>) {
        *locked(&self.waiting) = Some((Instant::now(), waiter));
    }

    pub(crate) fn end(&self) {
        *locked(&self.waiting) = None;
    }

    pub(crate) fn since(&self) -> Option<Instant> {
        locked(&self.waiting)
            .as_ref()
            .filter(|(_, waiter)| waiter.strong_count() > 0)
            .map(|(since, _)| *since)
    }

    /// Makes the request give way. Returns false if it does not wait.
    pub(crate) fn give_way(&self) -> bool {
        let waiter = locked(&self.waiting).take().and_then(|(_, waiter)| waiter.upgrade());
        waiter.is_some_and(|waiter| waiter.give_way())
    }

    /// Waits for a step of the client.
    ///
    /// # Errors
    /// Fails if the request must give way meanwhile.
    pub(crate) async fn wait_for<T>(&self, client: impl Future<Output = T>) -> Result<T, Failure> {
        let mut client = pin!(client);
        if let Some(done) = client.as_mut().now_or_never() {
            return Ok(done);
        }
        let needed = Arc::new(Notify::new());
        self.begin(Arc::<Notify>::downgrade(&needed));
        tokio::select! {
            biased;
            () = needed.notified() => Err(Failure::not_applied(Code::Overloaded, GAVE_WAY)),
            done = client => Ok(done),
        }
    }
}

/// Why a request ends that gave way.
pub(crate) const GAVE_WAY: &str =
    "the client was stalled, and others needed what its request held: try again";
