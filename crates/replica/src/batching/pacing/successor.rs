//! Keeps failovers short: the leader slows writes until some voter could apply its backlog in about a second.
//!
//! A new leader serves nothing until it has applied its whole log. So only the voter with the shortest backlog counts,
//! and one slow follower slows nobody. A follower that makes no progress does not count either: slower writes would not
//! help it.
//!
//! For example, the best follower applies 1,000 entries a second, and lags by 2,000. Its backlog is 2 s, so the leader
//! allows 500 writes a second. The limit rises to the follower's rate as the backlog falls to 0.8 s.

use std::collections::{BTreeMap, VecDeque};

use raftmap_raft::{LogIndex, NodeId};

use super::rates::{COMMAND_BYTES, Mark, Rate, settling_rate};

/// A longer backlog starts a limit, which settles at this backlog. The limit ends at half of it.
const BACKLOG_MS: u64 = 800;
/// A younger backlog starts no limit, unless one has just ended: the follower's rate may still be that of an idle server.
const AGE_MIN_MS: u64 = 300;
/// A follower that applies nothing of its backlog for this long is stuck.
const STUCK_MS: u64 = 2_000;
/// However long a follower's backlog is, writes may continue at the follower's rate divided by this.
const SLOWDOWN_MAX: u64 = 4;
/// The lowest limit, because a follower can take long even for a small batch. It falls as the follower's backlog ages,
/// since the follower is then really slower than this.
const RATE_MIN: u64 = 256 * COMMAND_BYTES;

/// A follower that could become the leader.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate {
    pub(super) id: NodeId,
    pub(super) applied: LogIndex,
    /// The time since its next entry was committed.
    pub(super) age_ms: u64,
    pub(super) round_trip_ms: u64,
}

#[derive(Debug, Default)]
pub(super) struct Successors {
    speeds: BTreeMap<NodeId, Speed>,
    is_limited: bool,
    /// Until when the last limit counts as having just ended.
    wary_until_ms: u64,
}

#[derive(Debug, Default)]
struct Speed {
    /// In thousandths of entries, since the cost of those from before this term is unknown.
    rate: Rate,
    /// When the follower last applied something, or had nothing to apply.
    advanced_ms: u64,
}

impl Successors {
    /// Called with each tick. Returns the rate of writes that keeps the closest candidate close, if that needs a limit.
    pub(super) fn limit(
        &mut self,
        candidates: impl Iterator<Item = Candidate>,
        marks: &VecDeque<Mark>,
        elapsed_ms: u64,
        now_ms: u64,
    ) -> Option<u64> {
        let latest = marks.back()?;
        let backlogs = candidates.filter_map(|candidate| {
            let speed = self.speeds.entry(candidate.id).or_default();
            let backlog = latest.commit.0.saturating_sub(candidate.applied.0);
            let total = Some(candidate.applied.0.saturating_mul(1000));
            if backlog == 0 || speed.rate.total < total {
                speed.advanced_ms = now_ms;
            }
            speed.rate.update(total, elapsed_ms);
            let rate = speed.rate.per_second;
            let is_young =
                now_ms >= self.wary_until_ms && candidate.age_ms < AGE_MIN_MS + candidate.round_trip_ms;
            let backlog_ms = if is_young { 0 } else { backlog.saturating_mul(1_000_000) / rate.max(1) };
            let backlog_ms = backlog_ms.saturating_sub(candidate.round_trip_ms);
            (now_ms < speed.advanced_ms + STUCK_MS).then_some((
                backlog_ms,
                rate,
                candidate.applied,
                candidate.age_ms,
            ))
        });
        let closest = backlogs.min();
        let threshold_ms = if self.is_limited { BACKLOG_MS / 2 } else { BACKLOG_MS };
        let lagging = closest.filter(|(backlog_ms, ..)| *backlog_ms > threshold_ms);
        self.is_limited = lagging.is_some();
        let (backlog_ms, rate, applied, age_ms) = lagging?;
        self.wary_until_ms = now_ms + STUCK_MS;
        let rate = rate.saturating_mul(cost_of_entry(marks, applied)) / 1000;
        let rate_min = (RATE_MIN * BACKLOG_MS / age_ms.max(BACKLOG_MS)).max(rate / SLOWDOWN_MAX);
        Some(settling_rate(rate, backlog_ms, BACKLOG_MS).max(rate_min))
    }
}

/// The average cost of the entries after `applied`, as far as the marks reach.
fn cost_of_entry(marks: &VecDeque<Mark>, applied: LogIndex) -> u64 {
    let first = marks.partition_point(|mark| mark.commit <= applied).saturating_sub(1);
    let average = marks.get(first).zip(marks.back()).and_then(|(first, last)| {
        (last.proposed - first.proposed).checked_div(last.commit.0 - first.commit.0)
    });
    average.unwrap_or(0).max(COMMAND_BYTES)
}
