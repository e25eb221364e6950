//! A *round* is a time in which turns overlap, and nothing expires. If any turn could join it, it might never end.

use raftmap_raft::LogIndex;

/// Turns can join for this long, and then for as long as one of those runs. So a round lasts for two turns at most.
const OPEN_MS: u64 = 50;

/// After a turn of at least the first length, expiry stays paused for as long again, but at most for the second one.
/// Owners of locks may have waited for other writes, and need time to send their renewals.
const GRACE_MS_MIN: u64 = 100;
const GRACE_MS_MAX: u64 = 500;

#[derive(Debug)]
pub(super) struct Round {
    began_ms: u64,
    grace_ms: u64,
    /// The grace begins when this entry is applied, which takes long for a large write.
    last: LogIndex,
    ends_ms: Option<u64>,
}

impl Round {
    pub(super) fn new(now_ms: u64) -> Self {
        Self { began_ms: now_ms, grace_ms: 0, last: LogIndex(0), ends_ms: None }
    }

    /// `running` has the times at which its running turns began.
    pub(super) fn takes_turns(&self, now_ms: u64, running: impl Iterator<Item = u64>) -> bool {
        running.chain([now_ms]).any(|began_ms| began_ms < self.began_ms + OPEN_MS)
    }

    pub(super) fn turn_ended(&mut self, lasted_ms: u64, last: LogIndex) {
        if lasted_ms >= GRACE_MS_MIN {
            self.grace_ms = self.grace_ms.max(lasted_ms.min(GRACE_MS_MAX));
            self.last = self.last.max(last);
        }
    }

    /// For a round without running turns.
    pub(super) fn is_over(&mut self, now_ms: u64, applied: LogIndex) -> bool {
        applied >= self.last && *self.ends_ms.get_or_insert(now_ms + self.grace_ms) <= now_ms
    }
}
