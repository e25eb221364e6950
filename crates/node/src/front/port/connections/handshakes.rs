//! Limits the TLS handshakes in progress, in total and per address. The others wait in order.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use raftmap_state::locked;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

use super::connection_limit::{LimitReached, counted_address};

pub(super) struct Handshakes {
    limit: usize,
    limit_each: usize,
    all: Arc<Semaphore>,
    by_address: Mutex<HashMap<IpAddr, Weak<Semaphore>>>,
}

/// Counts one handshake until it is dropped.
pub(crate) struct HandshakePermit {
    _permits: [OwnedSemaphorePermit; 2],
}

impl Handshakes {
    pub(super) fn new(limit: usize, limit_each: usize) -> Self {
        Self { limit, limit_each, all: semaphore(limit), by_address: Mutex::default() }
    }

    /// Waits at most `timeout` for the permit for a connection from `address`.
    pub(super) async fn take(
        &self,
        address: IpAddr,
        timeout: Duration,
    ) -> Result<HandshakePermit, LimitReached> {
        let deadline = Instant::now() + timeout;
        let take = async |semaphore: Arc<Semaphore>| {
            timeout_at(deadline, semaphore.acquire_owned()).await.ok()?.ok()
        };
        let own =
            take(self.of(counted_address(address))).await.ok_or(LimitReached::Address(self.limit_each))?;
        let any = take(Arc::clone(&self.all)).await.ok_or(LimitReached::All(self.limit))?;
        Ok(HandshakePermit { _permits: [own, any] })
    }

    fn of(&self, address: IpAddr) -> Arc<Semaphore> {
        let mut by_address = locked(&self.by_address);
        if let Some(semaphore) = by_address.get(&address).and_then(Weak::upgrade) {
            return semaphore;
        }
        if by_address.len() == by_address.capacity() {
            by_address.retain(|_, semaphore| semaphore.strong_count() > 0);
        }
        let semaphore = semaphore(self.limit_each);
        by_address.insert(address, Arc::downgrade(&semaphore));
        semaphore
    }
}

fn semaphore(permits: usize) -> Arc<Semaphore> {
    Arc::new(Semaphore::new(permits.min(Semaphore::MAX_PERMITS)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_handshake_waits_for_one_of_its_address_and_blocks_no_other() {
        let handshakes = Handshakes::new(2, 1);
        let take = |host: u8, seconds| handshakes.take([10, 0, 0, host].into(), Duration::from_secs(seconds));
        let first = take(1, 0).await.unwrap();
        assert_eq!(take(1, 0).await.err(), Some(LimitReached::Address(1)));
        let _other = take(2, 0).await.unwrap();
        assert_eq!(take(3, 0).await.err(), Some(LimitReached::All(2)));
        let (second, ()) = tokio::join!(biased; take(1, 60), async { drop(first) });
        assert!(second.is_ok());
    }
}
