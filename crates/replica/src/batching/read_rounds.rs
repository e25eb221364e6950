//! Decides when reads begin to be confirmed while earlier ones are in flight.
//!
//! Between near servers they wait, and share the next round. Over a distance that would double their time, so rounds
//! overlap. They are spread over a round trip, which bounds the messages at any rate of reads.

use raftmap_raft::Ctx;

use super::recent::RecentMin;
use super::round_trips::DISTANT_MS;

/// A confirmation's time has this many intervals. A read waits at most for the next one.
const INTERVALS: u64 = 16;
const ROUNDS_PER_INTERVAL: u32 = 4;

/// The reads under one leader.
#[derive(Debug, Default)]
pub(crate) struct ReadRounds {
    confirmation: RecentMin,
    /// The read that is being timed, and when it was submitted.
    timed: Option<(Ctx, u64)>,
    interval_end_ms: u64,
    rounds_in_interval: u32,
    is_waiting: bool,
}

impl ReadRounds {
    /// Whether even the fastest confirmations take a time that matters.
    pub(crate) fn are_slow(&self) -> bool {
        self.confirmation.ms().is_some_and(|ms| ms >= DISTANT_MS)
    }

    /// Whether an overlapping round may begin now. If so, it is counted.
    pub(crate) fn try_begin(&mut self, now_ms: u64) -> bool {
        if now_ms >= self.interval_end_ms {
            let interval_ms = (self.confirmation.ms().unwrap_or(0) / INTERVALS).max(1);
            (self.interval_end_ms, self.rounds_in_interval) = (now_ms + interval_ms, 0);
        }
        self.is_waiting = self.rounds_in_interval >= ROUNDS_PER_INTERVAL;
        self.rounds_in_interval += u32::from(!self.is_waiting);
        !self.is_waiting
    }

    /// Ends the wait for the next interval, if any.
    pub(crate) fn end_wait(&mut self) {
        self.is_waiting = false;
    }

    /// When the round of the waiting reads may begin.
    pub(crate) fn until_ms(&self) -> Option<u64> {
        self.is_waiting.then_some(self.interval_end_ms)
    }

    pub(crate) fn submitted(&mut self, ctx: Ctx, now_ms: u64) {
        self.timed.get_or_insert((ctx, now_ms));
    }

    pub(crate) fn confirmed(&mut self, ctx: Ctx, now_ms: u64) {
        if let Some((_, submitted_ms)) = self.timed.take_if(|timed| timed.0 == ctx) {
            self.confirmation.record(submitted_ms, now_ms);
        }
    }

    pub(crate) fn failed(&mut self, ctx: Ctx) {
        self.timed.take_if(|timed| timed.0 == ctx);
    }
}
