//! The batches of a lane that are in flight, and when another one may start. It has no I/O and no clock.
//!
//! **Invariant:** no client gets a reply that depends on a batch that has failed. Each batch runs on the drafts of those
//! before it, and its replies wait for its own commit.
//!
//! For example, a commit takes 16 ms. Batches 1 to 4 start as soon as they arrive, and further ones at most once in 1 ms. If
//! batch 2 conflicts, the transactions of 3 and 4 fail too, and their jobs run again. The chain is then *broken*: it takes
//! no further batch.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use raftmap_redis_data::draft::Uncommitted;

/// This many batches start at once. Further ones are spread over the time of a commit, so that jobs wait for at most
/// one of its intervals, and share their draft.
const UNPACED_MAX: usize = 4;
const INTERVALS: u32 = 16;
/// No further batch starts at one of these limits. Each draft reads past the changes of all earlier ones.
const FLIGHTS_MAX: usize = 32;
const UNITS_MAX: usize = 2048;
const BYTES_MAX: usize = 4 << 20;

/// A batch whose outcome is not known yet.
pub(super) struct Flight<T> {
    /// `None` if it changes nothing.
    pub(super) draft: Option<Arc<Uncommitted>>,
    /// Whether a transaction or a read checks what it has seen. If not, it relies on the batches before it.
    pub(super) is_checked: bool,
    pub(super) units: usize,
    pub(super) bytes: usize,
    pub(super) started: Instant,
    /// What the batch holds until then, such as its replies.
    pub(super) held: T,
}

pub(super) struct Chain<T> {
    /// The oldest one is first.
    flights: VecDeque<Flight<T>>,
    has_failure: bool,
    is_broken: bool,
}

impl<T> Chain<T> {
    pub(super) fn new() -> Self {
        Self { flights: VecDeque::new(), has_failure: false, is_broken: false }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.flights.is_empty()
    }

    pub(super) fn is_broken(&self) -> bool {
        self.is_broken
    }

    /// Takes no further batch, because the next one needs the others committed.
    pub(super) fn close(&mut self) {
        self.is_broken = true;
    }

    pub(super) fn held(&self) -> impl Iterator<Item = &T> {
        self.flights.iter().map(|flight| &flight.held)
    }

    /// What the next draft follows.
    pub(super) fn drafts(&self) -> Vec<Arc<Uncommitted>> {
        self.flights.iter().filter_map(|flight| flight.draft.clone()).collect()
    }

    /// When another batch may follow those in flight. `None`: not before one has landed.
    pub(super) fn opens_at(&self, commit_time: Duration) -> Option<Instant> {
        let sum = |of: fn(&Flight<T>) -> usize| self.flights.iter().map(of).sum::<usize>();
        let has_room = self.flights.len() < FLIGHTS_MAX
            && sum(|it| it.units) < UNITS_MAX
            && sum(|it| it.bytes) < BYTES_MAX;
        let interval =
            if self.flights.len() < UNPACED_MAX { Duration::ZERO } else { commit_time / INTERVALS };
        self.flights.back().filter(|_| has_room && !self.is_broken).map(|last| last.started + interval)
    }

    pub(super) fn push(&mut self, flight: Flight<T>) {
        assert!(!self.is_broken, "a broken chain takes no batch");
        self.flights.push_back(flight);
    }

    /// Ends the oldest flight. Returns what it holds, and whether its replies are valid.
    pub(super) fn land(&mut self, has_succeeded: bool) -> (T, bool) {
        let flight = self.flights.pop_front().expect("each outcome has a flight");
        let is_valid = has_succeeded && (flight.is_checked || !self.has_failure);
        self.has_failure |= !is_valid;
        self.is_broken |= !is_valid;
        (flight.held, is_valid)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flight(started: Instant, is_checked: bool) -> Flight<()> {
        Flight { draft: None, is_checked, units: 1, bytes: 0, started, held: () }
    }

    #[test]
    fn many_batches_are_spread_over_the_time_of_a_commit() {
        let (mut chain, start) = (Chain::new(), Instant::now());
        let mut waits_ms = Vec::new();
        while waits_ms.last() != Some(&None) {
            chain.push(flight(start, true));
            waits_ms.push(chain.opens_at(Duration::from_millis(160)).map(|at| (at - start).as_millis()));
        }
        assert_eq!(waits_ms[..5], [0, 0, 0, 10, 10].map(Some));
        assert_eq!(waits_ms.len(), FLIGHTS_MAX);
    }

    #[test]
    fn a_batch_without_a_check_fails_with_an_earlier_one() {
        let (mut chain, start) = (Chain::new(), Instant::now());
        [false, true, false, true].into_iter().for_each(|is_checked| chain.push(flight(start, is_checked)));
        assert_eq!(
            [true, false, true].map(|has_succeeded| chain.land(has_succeeded).1),
            [true, false, false]
        );
        assert_eq!(chain.opens_at(Duration::ZERO), None);
        assert!(chain.land(true).1, "its own check has the last word");
    }
}
