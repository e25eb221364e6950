//! Limits the connections that have not identified themselves.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard};
use std::time::Instant;

use tokio_util::sync::CancellationToken;

use crate::repeats::{Repeats, Unlogged};

/// The connections that have not identified themselves, and the failures that were already logged.
#[derive(Debug)]
pub(super) struct PendingHandshakes {
    limit: usize,
    state: Mutex<State>,
    failures: Repeats,
}

#[derive(Debug, Default)]
struct State {
    next: u64,
    /// Oldest first.
    handshakes: VecDeque<(u64, CancellationToken)>,
}

/// Counts one connection until it is dropped.
#[derive(Debug)]
pub(super) struct HandshakePermit<'a> {
    pending_handshakes: &'a PendingHandshakes,
    number: u64,
    displaced: CancellationToken,
}

impl PendingHandshakes {
    pub(super) fn new(limit: usize) -> Self {
        Self { limit: limit.max(1), state: Mutex::default(), failures: Repeats::default() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("nothing panics while it holds this lock")
    }

    /// Counts a new connection. If the limit is exceeded, the oldest one is closed. Real peers identify themselves
    /// quickly, so connections that never do cannot block them.
    pub(super) fn add(&self) -> HandshakePermit<'_> {
        let displaced = CancellationToken::new();
        let mut state = self.state();
        let number = state.next;
        state.next += 1;
        state.handshakes.push_back((number, displaced.clone()));
        if state.handshakes.len() > self.limit
            && let Some((_, oldest)) = state.handshakes.pop_front()
        {
            oldest.cancel();
        }
        HandshakePermit { pending_handshakes: self, number, displaced }
    }

    /// Returns the number of suppressed repeats if this failure is to be logged, else `None`. Repeats of the same
    /// address and reason are suppressed, because they would fill the log.
    pub(super) fn log_failure(&self, address: IpAddr, reason: &str) -> Option<Unlogged> {
        self.failures.log(Some(address), reason, Instant::now())
    }

    /// Resets the repeats for an address after a successful connection.
    pub(super) fn forget(&self, address: IpAddr) {
        self.failures.forget(address);
    }
}

impl HandshakePermit<'_> {
    /// Waits until a newer connection has displaced this one.
    pub(super) async fn displaced(&self) {
        self.displaced.cancelled().await;
    }
}

impl Drop for HandshakePermit<'_> {
    fn drop(&mut self) {
        self.pending_handshakes.state().handshakes.retain(|handshake| handshake.0 != self.number);
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn a_new_connection_displaces_the_oldest() {
        let pending_handshakes = PendingHandshakes::new(2);
        let [first, second] = [pending_handshakes.add(), pending_handshakes.add()];
        assert!(!first.displaced.is_cancelled());
        let third = pending_handshakes.add();
        assert!(first.displaced.is_cancelled() && !second.displaced.is_cancelled());
        drop(second);
        let fourth = pending_handshakes.add();
        assert!(
            !third.displaced.is_cancelled() && !fourth.displaced.is_cancelled(),
            "dropping a connection makes room"
        );
    }

    #[test]
    fn a_failure_is_logged_once() {
        let pending_handshakes = PendingHandshakes::new(2);
        let address = |last| IpAddr::V4(Ipv4Addr::new(10, 0, 0, last));
        assert!(pending_handshakes.log_failure(address(1), "expired").is_some());
        assert!(pending_handshakes.log_failure(address(1), "expired").is_none());
        assert!(pending_handshakes.log_failure(address(2), "expired").is_some());
        assert!(pending_handshakes.log_failure(address(1), "of another cluster").is_some());
        pending_handshakes.forget(address(1));
        assert!(pending_handshakes.log_failure(address(1), "of another cluster").is_some());
    }
}
