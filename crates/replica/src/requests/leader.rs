//! Decides how long requests wait for a leader.

use crate::interface::event::Now;

/// In a new cluster, requests wait this many times longer for the first leader, because servers start one after the
/// other and may need several attempts to connect.
const FORMATION_WAITS: u64 = 5;

/// Without a leader, requests wait for the next one, since elections are short. After a while they fail.
#[derive(Debug, Default)]
pub(crate) struct LeaderWatch {
    wait_ms: u64,
    /// Whether this server does not belong to a cluster yet.
    is_new: bool,
    /// Since when there is no leader.
    absent_since_ms: Option<u64>,
    /// Whether there is a leader, or requests still wait for the next one.
    expected: bool,
    /// Whether requests have stopped waiting for a leader. At the start, none is expected, but they still wait.
    has_given_up: bool,
    /// Since when connected servers report a leader.
    elsewhere_since_ms: Option<u64>,
    is_settled_elsewhere: bool,
}

impl LeaderWatch {
    pub(crate) fn new(wait_ms: u64) -> Self {
        Self { wait_ms, ..Self::default() }
    }

    /// Whether there is a leader, or requests still wait for the next one.
    pub(crate) fn is_expected(&self) -> bool {
        self.expected
    }

    pub(crate) fn has_given_up(&self) -> bool {
        self.has_given_up
    }

    /// Whether other servers have had a leader for so long that this one would have heard from it.
    pub(crate) fn is_settled_elsewhere(&self) -> bool {
        self.is_settled_elsewhere
    }

    pub(crate) fn others_report(&mut self, has_leader: bool, now_ms: u64) {
        self.elsewhere_since_ms = has_leader.then(|| self.elsewhere_since_ms.unwrap_or(now_ms));
        self.is_settled_elsewhere =
            self.elsewhere_since_ms.is_some_and(|since_ms| now_ms - since_ms >= self.wait_ms);
    }

    /// Called when a leader is reachable.
    pub(crate) fn found(&mut self) {
        self.expected = true;
        self.has_given_up = false;
    }

    /// Counts a tick. `is_new` tells whether this server does not belong to a cluster yet. Returns whether waiting
    /// requests must fail now.
    pub(crate) fn tick(&mut self, now: Now, has_leader: bool, is_new: bool) -> bool {
        let has_joined = std::mem::replace(&mut self.is_new, is_new) && !is_new;
        if has_leader || has_joined {
            self.absent_since_ms = None;
        }
        if has_leader {
            return false;
        }
        let wait_ms = if is_new { FORMATION_WAITS * self.wait_ms } else { self.wait_ms };
        let since_ms = *self.absent_since_ms.get_or_insert(now.monotonic_ms);
        let gives_up = now.monotonic_ms.saturating_sub(since_ms) >= wait_ms;
        self.expected &= !gives_up;
        self.has_given_up = gives_up;
        gives_up
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_wait_through_an_election_and_no_longer() {
        let mut watch = LeaderWatch::new(100);
        let mut tick = |monotonic_ms, has_leader| {
            if has_leader {
                watch.found();
            }
            let gives_up = watch.tick(Now { wall_ms: 0, monotonic_ms }, has_leader, false);
            (gives_up, watch.is_expected())
        };
        assert_eq!(tick(0, false), (false, false), "there was no leader yet");
        assert_eq!(tick(50, true), (false, true));
        assert_eq!(tick(1_000, false), (false, true), "the wait begins now");
        assert_eq!(tick(1_099, false), (false, true));
        assert_eq!(tick(1_100, false), (true, false));
        assert_eq!(tick(1_200, false), (true, false), "later requests fail at the next tick");
        assert_eq!(tick(1_300, true), (false, true));
        assert_eq!(tick(1_400, false), (false, true));
    }

    #[test]
    fn requests_wait_longer_until_a_new_cluster_has_formed() {
        let mut watch = LeaderWatch::new(100);
        let mut tick = |monotonic_ms, is_new| watch.tick(Now { wall_ms: 0, monotonic_ms }, false, is_new);
        assert_eq!([0, 499].map(|at| tick(at, true)), [false, false]);
        assert_eq!([500, 599, 600].map(|at| tick(at, false)), [false, false, true], "an election follows");
        let mut watch = LeaderWatch::new(100);
        let mut tick = |monotonic_ms| watch.tick(Now { wall_ms: 0, monotonic_ms }, false, true);
        assert_eq!([0, 499, 500].map(&mut tick), [false, false, true]);
    }
}
