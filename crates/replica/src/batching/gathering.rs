//! Decides how long requests wait for others to share a batch or a round of heartbeats, whose cost hardly depends on
//! the number of requests.
//!
//! Most clients send the next request soon after a response. If the first requests were sent at once, many clients
//! would form small groups, and each group costs the servers as much as a large one. So half of the concurrent requests
//! are sent together while the other half is being answered. On 64 connections, that gives 1.1 times the rate of puts
//! and of `SET`s.

/// With this many waiting requests, the wait ends regardless of the concurrency.
const WAITING_MAX: usize = 32;
/// The maximum wait, since clients may have stopped. It takes 1 to 2 ms, as the clock counts whole milliseconds.
const WAIT_MS: u64 = 2;

/// Tracks how long the requests of one kind, reads or writes, have waited.
#[derive(Debug)]
pub(crate) struct Gathering {
    /// With fewer concurrent requests, none waits.
    concurrent_requests_min: usize,
    /// The recent number of concurrent requests.
    concurrency: usize,
    since_ms: Option<u64>,
}

impl Gathering {
    pub(crate) fn new(concurrent_requests_min: usize) -> Self {
        Self { concurrent_requests_min, concurrency: 0, since_ms: None }
    }

    /// Whether to send the waiting requests now. `in_flight` is the number of requests that have been sent and not
    /// answered.
    pub(crate) fn is_over(&mut self, waiting: usize, in_flight: usize, now_ms: u64) -> bool {
        self.concurrency = self.concurrency.max(waiting + in_flight);
        let since_ms = *self.since_ms.get_or_insert(now_ms);
        if self.concurrency < self.concurrent_requests_min || waiting >= WAITING_MAX.min(self.concurrency / 2)
        {
            self.concurrency -= self.concurrency.div_ceil(8);
        } else if now_ms >= since_ms + WAIT_MS {
            // The other clients have stopped.
            self.concurrency = waiting + in_flight;
        } else {
            return false;
        }
        self.end();
        true
    }

    /// When the wait ends at the latest.
    pub(crate) fn until_ms(&self) -> Option<u64> {
        Some(self.since_ms? + WAIT_MS)
    }

    /// Ends the current wait, if any.
    pub(crate) fn end(&mut self) {
        self.since_ms = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_concurrent_requests_do_not_wait() {
        let mut gathering = Gathering::new(16);
        assert!((1..16).all(|waiting| gathering.is_over(waiting, 15 - waiting, 0)));
        assert_eq!(gathering.until_ms(), None);
    }

    #[test]
    fn half_of_the_requests_are_sent_while_the_others_are_answered() {
        let mut gathering = Gathering::new(16);
        assert!(gathering.is_over(40, 0, 5));
        assert!(!gathering.is_over(1, 39, 5));
        assert_eq!(gathering.until_ms(), Some(7));
        assert!(!gathering.is_over(19, 21, 6));
        assert!(gathering.is_over(20, 20, 6));
        assert_eq!(gathering.until_ms(), None);
        assert!(gathering.is_over(1000, 0, 6));
        assert!(!gathering.is_over(WAITING_MAX - 1, 0, 6));
        assert!(gathering.is_over(WAITING_MAX, 0, 6), "more would gain little");
    }

    #[test]
    fn remaining_clients_wait_once_and_briefly() {
        let mut gathering = Gathering::new(16);
        assert!(gathering.is_over(1000, 0, 0));
        assert_eq!([10, 11, 12].map(|now_ms| gathering.is_over(1, 0, now_ms)), [false, false, true]);
        assert!(gathering.is_over(1, 0, 13));
    }
}
