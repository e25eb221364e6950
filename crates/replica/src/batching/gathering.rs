//! Decides how long requests wait for others to share a batch or a round of heartbeats, whose cost hardly depends on
//! the number of requests.
//!
//! Most clients send the next request soon after a response. If the first requests were sent at once, many clients
//! would form small groups, and each group costs the servers as much as a large one. So half of the concurrent requests
//! are sent together while the other half is being answered. On 64 connections, that gives 1.1 times the rate of puts.
//!
//! A slow disk is different: the servers idle while it syncs, and with two groups each write waits for two syncs. So all
//! concurrent writes are sent together, however few. With syncs of 4 ms, that gives 8 clients 1.8 times the rate.

/// With this many waiting requests, the wait ends regardless of the concurrency.
const WAITING_MAX: usize = 32;
/// The maximum wait, since clients may have stopped. It takes 1 to 2 ms, as the clock counts whole milliseconds.
const WAIT_MS: u64 = 2;
/// If most of the expected writes have not come, their clients do not wait for responses, or pause between writes. Then
/// this many batches do not wait for all of them.
const BATCHES_AFTER_MISS: u32 = 16;

/// Tracks how long the requests of one kind, reads or writes, have waited.
#[derive(Debug)]
pub(crate) struct Gathering {
    /// With fewer concurrent requests, none waits.
    concurrent_requests_min: usize,
    /// The recent number of concurrent requests.
    concurrency: usize,
    is_disk_slow: bool,
    /// Counts down from [`BATCHES_AFTER_MISS`].
    batches_after_miss: u32,
    wait: Option<Wait>,
}

#[derive(Clone, Copy, Debug)]
struct Wait {
    until_ms: u64,
    /// The number of requests that waited at its start.
    waiting: usize,
}

impl Gathering {
    pub(crate) fn new(concurrent_requests_min: usize) -> Self {
        Self {
            concurrent_requests_min,
            concurrency: 0,
            is_disk_slow: false,
            batches_after_miss: 0,
            wait: None,
        }
    }

    /// Records for how long each batch holds up the next one, only because of syncs. The disk is slow if the wait
    /// costs no more than that.
    pub(crate) fn set_sync_ms(&mut self, sync_ms: u64) {
        self.is_disk_slow = sync_ms >= WAIT_MS;
    }

    /// Whether to send the waiting requests now. `in_flight` is the number of requests that have been sent and not
    /// answered.
    pub(crate) fn is_over(&mut self, waiting: usize, in_flight: usize, now_ms: u64) -> bool {
        self.concurrency = self.concurrency.max(waiting + in_flight);
        let wait = *self.wait.get_or_insert(Wait { until_ms: now_ms + WAIT_MS, waiting });
        let wants_all = self.is_disk_slow && self.batches_after_miss == 0;
        let wanted = match self.concurrency {
            all if wants_all => all,
            few if few < self.concurrent_requests_min => 0,
            many => WAITING_MAX.min(many / 2),
        };
        if waiting >= wanted {
            self.concurrency -= if wants_all { 0 } else { self.concurrency.div_ceil(8) };
            self.batches_after_miss = self.batches_after_miss.saturating_sub(1);
        } else if now_ms >= wait.until_ms {
            if wants_all && waiting <= wanted.midpoint(wait.waiting) {
                self.batches_after_miss = BATCHES_AFTER_MISS;
            }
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
        Some(self.wait?.until_ms)
    }

    /// Ends the current wait, if any.
    pub(crate) fn end(&mut self) {
        self.wait = None;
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

    /// After a batch of one write, during which `clients - 1` others arrived.
    fn on_slow_disk(clients: usize) -> Gathering {
        let mut gathering = Gathering::new(16);
        gathering.set_sync_ms(4);
        assert!(gathering.is_over(1, 0, 0), "a lone client does not wait");
        assert!(!gathering.is_over(clients - 1, 1, 4));
        gathering
    }

    #[test]
    fn on_a_slow_disk_all_clients_share_each_sync() {
        let mut gathering = on_slow_disk(8);
        assert!(gathering.is_over(8, 0, 4));
        for now_ms in (8..400).step_by(4) {
            assert!((1..8).all(|waiting| !gathering.is_over(waiting, 0, now_ms)));
            assert!(gathering.is_over(8, 0, now_ms));
        }
        gathering.set_sync_ms(1);
        assert!(gathering.is_over(1, 7, 400));
    }

    #[test]
    fn on_a_slow_disk_a_client_that_stops_is_not_waited_for_again() {
        let mut gathering = on_slow_disk(8);
        assert!(gathering.is_over(8, 0, 4));
        assert!(!gathering.is_over(1, 7, 8));
        assert_eq!([9, 10].map(|now_ms| gathering.is_over(7, 0, now_ms)), [false, true]);
        assert_eq!([6, 7].map(|waiting| gathering.is_over(waiting, 0, 14)), [false, true]);
    }

    #[test]
    fn on_a_slow_disk_independent_writes_rarely_wait() {
        let mut gathering = on_slow_disk(2);
        assert!(gathering.is_over(1, 0, 6));
        assert!((0..BATCHES_AFTER_MISS).all(|_| gathering.is_over(1, 1, 10)));
        assert!(!gathering.is_over(1, 1, 10));
    }
}
