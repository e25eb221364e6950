//! Limits the requests in flight to what the link carries in about a second. With more, they would time out together.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use raftmap_client::Error;

use crate::exit::is_unanswered;

/// The bounds of the limit. A single request may be larger. Other clients' writes have to wait for these bytes.
const BYTES_MIN: usize = 256 << 10;
const BYTES_MAX: usize = 4 << 20;
const PERIOD: Duration = Duration::from_secs(1);

/// The requests in flight.
pub(crate) struct InFlight {
    requests_max: usize,
    requests: usize,
    bytes: usize,
    /// What was acknowledged in the last period, and its sum.
    carried: VecDeque<Transfer>,
    carried_bytes: usize,
}

#[derive(Clone, Copy)]
pub(crate) struct Transfer {
    bytes: usize,
    at: Instant,
}

impl InFlight {
    pub(crate) fn new(requests_max: usize) -> Self {
        Self { requests_max, requests: 0, bytes: 0, carried: VecDeque::new(), carried_bytes: 0 }
    }

    /// Whether another request may be sent.
    pub(crate) fn has_room(&self) -> bool {
        self.requests < self.requests_max && self.bytes < self.carried_bytes.clamp(BYTES_MIN, BYTES_MAX)
    }

    pub(crate) fn begin(&mut self, bytes: usize, now: Instant) -> Transfer {
        self.requests += 1;
        self.bytes += bytes;
        Transfer { bytes, at: now }
    }

    pub(crate) fn end(&mut self, sent: Transfer, now: Instant) {
        self.requests -= 1;
        self.bytes -= sent.bytes;
        while let Some(old) = self.carried.pop_front_if(|old| now - old.at > PERIOD) {
            self.carried_bytes -= old.bytes;
        }
        // Of a slow request, only a share was carried in the last period.
        let share = sent.bytes as u128 * PERIOD.as_millis() / PERIOD.max(now - sent.at).as_millis();
        let bytes = usize::try_from(share).unwrap_or(sent.bytes);
        self.carried.push_back(Transfer { bytes, at: now });
        self.carried_bytes += bytes;
    }
}

/// A line to add to an error that a slow link can cause.
pub(crate) fn slow_link_hint(error: &Error) -> &'static str {
    if is_unanswered(error.cause()) { "\nIf the link is slow, raise --timeout-ms." } else { "" }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many requests of this size end up in flight, if they share a link and so finish together.
    fn requests_allowed(bytes: usize, bytes_per_ms: usize) -> usize {
        let (mut in_flight, mut now, mut sent) = (InFlight::new(64), Instant::now(), Vec::new());
        for _ in 0..20 {
            now += Duration::from_millis((sent.len() * bytes / bytes_per_ms) as u64);
            sent.drain(..).for_each(|sent| in_flight.end(sent, now));
            while in_flight.has_room() {
                sent.push(in_flight.begin(bytes, now));
            }
        }
        sent.len()
    }

    #[test]
    fn requests_in_flight_are_limited_by_number_size_and_the_speed_of_the_link() {
        let sizes = [100, 64 << 10, 1_000_000, 64 << 20];
        assert_eq!(sizes.map(|bytes| requests_allowed(bytes, 100_000)), [64, 64, 5, 1]);
        assert_eq!(sizes.map(|bytes| requests_allowed(bytes, 500)), [64, 8, 1, 1]);
    }
}
