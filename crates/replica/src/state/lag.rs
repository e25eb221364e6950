//! Decides whether a follower is close enough to its leader to serve requests. Its *lag* is the time for which it has
//! lacked an entry that the leader has applied, or has waited for a read index.
//!
//! **Invariant:** a follower lags only behind what its leader has applied, not behind what is committed. So a write
//! that is slow on all servers makes none of them lag.
//!
//! For example, a follower learns at 10 s that the leader has applied entry 500. If it still lacks that entry at 13 s,
//! it refuses requests. It serves again once its lag is at most 1 s, but not before 15 s.

use std::collections::VecDeque;

use raftmap_raft::LogIndex;

/// With at most this lag, a server has caught up.
pub(crate) const CLOSE_MS: u64 = 1_000;
/// From this lag on, a server refuses requests until it has caught up.
const BEHIND_MS: u64 = 3_000;
/// From this lag on, the age of the oldest read counts as lag, too. On a slow link, a read can wait for several entries.
const DELAYED_MS: u64 = 500;
/// A server that has fallen behind refuses requests for at least this time, so that health checks notice it.
const AWAY_MS: u64 = 2_000;
/// The least time between two marks.
const MARK_MS: u64 = 100;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Distance {
    /// The server has no leader, or has not caught up since it found one.
    #[default]
    Unknown,
    Close,
    Behind,
}

/// The progress of a server and of its leader.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Progress {
    pub(crate) applied: LogIndex,
    /// What the leader has applied or, without one, the most that another server has. 0 if unknown.
    pub(crate) target: LogIndex,
    pub(crate) has_leader: bool,
    /// Whether this server has applied no entry of the current term.
    pub(crate) lacks_term: bool,
    pub(crate) awaits_read_index: bool,
    pub(crate) copies_snapshot: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Lag {
    /// Targets that this server has not reached, each with the time when it learned of it.
    marks: VecDeque<(LogIndex, u64)>,
    /// Since when reads have waited without any reply from the leader.
    reads_since_ms: Option<u64>,
    /// The earliest time of the next search for the oldest read, which visits all requests.
    look_ms: u64,
    away_until_ms: u64,
    /// Since when this server has had a leader, but no entry of that leader's term to serve from.
    lacks_term_since_ms: Option<u64>,
    is_late_for_term: bool,
    distance: Distance,
}

impl Lag {
    pub(crate) fn distance(&self) -> Distance {
        self.distance
    }

    /// For how long this server has lacked an entry that another one has applied.
    pub(crate) fn of_entries_ms(&self, now_ms: u64) -> u64 {
        self.marks.front().map_or(0, |(_, at_ms)| now_ms - at_ms)
    }

    /// Whether the entries of earlier terms have held up all requests for seconds. This can happen to a leader, too.
    pub(crate) fn is_late_for_term(&self) -> bool {
        self.is_late_for_term
    }

    pub(crate) fn read_confirmed(&mut self) {
        self.reads_since_ms = None;
    }

    /// Called when there has been no leader for longer than an election takes.
    pub(crate) fn lost_leader(&mut self) {
        self.distance = Distance::Unknown;
    }

    /// `oldest_read_ms` returns when the oldest read that still waits has arrived.
    pub(crate) fn update(
        &mut self,
        progress: Progress,
        oldest_read_ms: impl FnOnce() -> Option<u64>,
        now_ms: u64,
    ) {
        let has_reached_a_mark = self.update_marks(progress, now_ms);
        self.reads_since_ms = progress.awaits_read_index.then(|| self.reads_since_ms.unwrap_or(now_ms));
        self.lacks_term_since_ms =
            (progress.has_leader && progress.lacks_term).then(|| self.lacks_term_since_ms.unwrap_or(now_ms));
        self.is_late_for_term =
            self.lacks_term_since_ms.is_some_and(|since_ms| now_ms - since_ms >= BEHIND_MS);
        if !progress.has_leader {
            return;
        }
        let of_reads_ms = self.reads_since_ms.map_or(0, |since_ms| now_ms - since_ms);
        let mut lag_ms = self.of_entries_ms(now_ms).max(of_reads_ms);
        if self.distance == Distance::Close {
            if lag_ms >= DELAYED_MS && now_ms >= self.look_ms {
                self.look_ms = now_ms + MARK_MS;
                lag_ms = lag_ms.max(oldest_read_ms().map_or(0, |since_ms| now_ms - since_ms));
            }
            if lag_ms >= BEHIND_MS {
                self.away_until_ms = now_ms + AWAY_MS;
            }
        }
        let is_current = self.marks.is_empty() || has_reached_a_mark;
        self.distance = match self.distance {
            _ if lag_ms >= BEHIND_MS => Distance::Behind,
            Distance::Behind if now_ms < self.away_until_ms => Distance::Behind,
            _ if lag_ms <= CLOSE_MS && is_current => Distance::Close,
            Distance::Unknown if progress.copies_snapshot => Distance::Behind,
            unchanged => unchanged,
        };
    }

    /// Returns whether this server has reached a mark since the last call.
    fn update_marks(&mut self, Progress { applied, target, .. }: Progress, now_ms: u64) -> bool {
        // The next leader may have applied less than the last one.
        let is_lowered = |(index, _): &&mut (LogIndex, u64)| target > LogIndex(0) && *index > target;
        self.marks.iter_mut().rev().take_while(is_lowered).for_each(|(index, _)| *index = target);
        let reached = self.marks.partition_point(|(index, _)| *index <= applied);
        self.marks.drain(..reached);
        // Of the marks that are older than `BEHIND_MS`, only the latest matters.
        while self.marks.get(1).is_some_and(|(_, at_ms)| at_ms + BEHIND_MS <= now_ms) {
            self.marks.pop_front();
        }
        let is_due =
            self.marks.back().is_none_or(|(index, at_ms)| *index < target && at_ms + MARK_MS <= now_ms);
        if target > applied && is_due {
            self.marks.push_back((target, now_ms));
        }
        reached > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn progress(applied: u64, target: u64) -> Progress {
        let (applied, target) = (LogIndex(applied), LogIndex(target));
        Progress {
            applied,
            target,
            has_leader: true,
            lacks_term: false,
            awaits_read_index: false,
            copies_snapshot: false,
        }
    }

    /// The distance after each step of 10 ms, without repetitions, and with the time of each change.
    fn changes(until_ms: u64, progress: impl Fn(u64) -> Progress) -> Vec<(u64, Distance)> {
        let mut lag = Lag::default();
        let mut step = |now_ms| {
            lag.update(progress(now_ms), || None, now_ms);
            assert!(lag.marks.len() as u64 <= BEHIND_MS / MARK_MS + 2);
            (now_ms, lag.distance())
        };
        let mut changes: Vec<_> = (0..until_ms).step_by(10).map(&mut step).collect();
        changes.dedup_by_key(|(_, distance)| *distance);
        changes
    }

    #[test]
    fn a_server_that_returns_is_not_close_until_it_has_caught_up() {
        // The leader applies one entry in a millisecond, and this server three.
        let found = changes(20_000, |ms| progress((3 * ms).min(20_000 + ms), 20_000 + ms));
        let distances: Vec<_> = found.iter().map(|(_, distance)| *distance).collect();
        assert_eq!(distances, [Distance::Unknown, Distance::Behind, Distance::Close]);
        assert_eq!(found[1].0, BEHIND_MS);
        assert!((9_400..=9_600).contains(&found[2].0), "a second behind: {found:?}");
    }

    #[test]
    fn a_steady_lag_of_two_seconds_changes_nothing() {
        let found = changes(60_000, |ms| progress(ms.saturating_sub((ms / 4).min(2_000)), ms));
        assert_eq!(found, [(0, Distance::Close)]);
    }

    #[test]
    fn a_server_is_close_to_a_new_leader_that_has_applied_less() {
        let found = changes(9_000, |ms| progress(5, if ms < 5_000 { 100 } else { 5 }));
        assert_eq!(found.last(), Some(&(5_000, Distance::Close)));
    }

    #[test]
    fn a_read_that_waits_for_several_slow_entries_counts_as_lag() {
        let mut lag = Lag::default();
        // Each entry takes two seconds, and a read arrives with the first.
        let distances = [0, 1_900, 2_000, 3_000, 4_000, 5_000].map(|now_ms| {
            lag.update(progress(now_ms / 2_000, (now_ms / 2_000 + 1).min(2)), || Some(0), now_ms);
            lag.distance()
        });
        let [unknown, close, behind] = [Distance::Unknown, Distance::Close, Distance::Behind];
        assert_eq!(distances, [unknown, unknown, close, behind, behind, close]);
    }

    #[test]
    fn reads_without_a_reply_and_a_snapshot_count_as_lag() {
        let waits = |ms| Progress { awaits_read_index: (1_000..5_000).contains(&ms), ..progress(5, 5) };
        let expected = [(0, Distance::Close), (4_000, Distance::Behind), (6_000, Distance::Close)];
        assert_eq!(changes(9_000, waits), expected);
        let copies = |_| Progress { copies_snapshot: true, ..progress(5, 100) };
        assert_eq!(changes(9_000, copies), [(0, Distance::Behind)]);
    }
}
