//! Log time as this server knows it, and real time according to the clocks of all members.
//!
//! Log time is based on monotonic clocks. The leader stamps it on entries and sends it to the others, which advance
//! it with their own monotonic clocks. The next leader continues it, regardless of the wall clocks. Wall clocks
//! matter in two cases:
//!
//! - **Cluster time**, which clients see, is log time plus an offset. If it differs much from the clocks of most
//!   members, the leader corrects the offset. If it is ahead by less, log time runs slightly slower. Log time never
//!   runs faster, since keys would expire early.
//! - **After all servers were down**, no server knows log time. The first leader continues it according to the wall
//!   clocks.
//!
//! Messages take time, so each leader's log time is a little behind that of the leader before it. A later leader must
//! not make up for this, or keys would expire early. So a follower learns log time only from leaders, and the later
//! term wins. A new leader chooses its log time once, from servers that have followed the leader of the last stamps.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use raftmap_raft::{LogIndex, NodeId, Term};
use raftmap_state::TimeOffset;

use crate::interface::event::{Notice, Now};

/// An error of cluster time up to this many milliseconds is never corrected by a jump, even if the allowed skew is
/// smaller.
const SLEW_ONLY_MAX_MS: u64 = 1_000;

/// Slewing sets log time back by at most one millisecond in this many.
const SLEW_INTERVAL_MS: u64 = 1_000;

/// How long cluster time must be wrong before it is corrected, in milliseconds. A clock that is set wrong for only a
/// moment has no effect.
const CORRECTED_AFTER_MS: u64 = 2_000;

/// How long a leader waits after its start for a server that knows log time, in milliseconds. A server that kept
/// running connects within a second.
const RESUME_AFTER_MS: u64 = 2_000;

/// How far each new leader sets log time back, in milliseconds. A time that passed through two servers can be ahead by
/// this much, since each of them reads its clock, and allows for slewing, in whole milliseconds.
const ROUNDING_MS: u64 = 4;

/// How far a new leader sets log time back if it knows only an outdated one, in milliseconds, though never before the
/// last entry. The leaders that it missed were late by the delay of a message, which may have waited during a pause.
const OUTDATED_MARGIN_MS: u64 = 30_000;

/// A follower uses the highest log time that the leader sent in the last two windows of this many milliseconds. A late
/// message, for example after a pause of this process, then does not set log time back.
const WINDOW_MS: u64 = 5_000;

/// The time that a clock showed at some moment.
#[derive(Clone, Copy, Debug)]
struct Reading {
    time_ms: u64,
    /// That moment by this server's monotonic clock.
    monotonic_ms: u64,
}

impl Reading {
    fn new(time_ms: u64, now: Now) -> Self {
        Self { time_ms, monotonic_ms: now.monotonic_ms }
    }

    /// The time that the clock shows now, assuming that it has not been set since.
    fn at(self, now: Now) -> u64 {
        self.time_ms.saturating_add(self.age_ms(now))
    }

    /// The same for log time, assuming that a leader has slewed it ever since.
    fn slewed_at(self, now: Now) -> u64 {
        self.at(now) - self.age_ms(now) / SLEW_INTERVAL_MS
    }

    fn age_ms(self, now: Now) -> u64 {
        now.monotonic_ms.saturating_sub(self.monotonic_ms)
    }
}

/// The log time of one leader, according to messages, some of which may be late.
#[derive(Clone, Copy, Debug)]
struct LogTime {
    /// That leader's term.
    term: Term,
    /// Whether that leader is this server. Any other may have slewed its time since the last message.
    is_own: bool,
    /// The highest time received in the current window, and the highest in the previous one.
    highest: [Reading; 2],
    /// The start of the current window, by the monotonic clock.
    since_ms: u64,
}

impl LogTime {
    fn new(term: Term, time_ms: u64, now: Now) -> Self {
        Self { term, is_own: false, highest: [Reading::new(time_ms, now); 2], since_ms: now.monotonic_ms }
    }

    fn set_to(self, time_ms: u64, now: Now) -> Self {
        Self { is_own: self.is_own, ..Self::new(self.term, time_ms, now) }
    }

    fn at(self, now: Now) -> u64 {
        let at = if self.is_own { Reading::at } else { Reading::slewed_at };
        at(self.highest[0], now).max(at(self.highest[1], now))
    }

    fn update(&mut self, time_ms: u64, now: Now) {
        let reading = Reading::new(time_ms, now);
        if now.monotonic_ms >= self.since_ms + WINDOW_MS {
            self.highest = [reading, self.highest[0]];
            self.since_ms = now.monotonic_ms;
        } else if self.highest[0].slewed_at(now) <= time_ms {
            self.highest[0] = reading;
        }
    }
}

/// Log time according to a server that is not the leader.
#[derive(Clone, Copy, Debug)]
struct PeerTime {
    reading: Reading,
    /// The last entry that this server had applied, which shows the leaders that it has followed.
    applied: LogIndex,
}

/// The result of the comparison at the last tick.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockStatus {
    /// How far this server's clock is ahead of the median of all members' clocks, in milliseconds.
    pub skew_ms: i64,
    /// How far cluster time is ahead of the clocks of most members, in milliseconds; 0 if unknown.
    pub cluster_time_ahead_ms: i64,
    /// The maximum normal difference, in milliseconds.
    pub skew_max_ms: u64,
}

impl ClockStatus {
    /// [`Self::skew_ms`] if it exceeds the maximum.
    pub fn wrong_skew_ms(&self) -> Option<i64> {
        Some(self.skew_ms).filter(|ms| ms.unsigned_abs() > self.skew_max_ms)
    }

    /// [`Self::cluster_time_ahead_ms`] if it exceeds the maximum.
    pub fn wrong_cluster_time_ms(&self) -> Option<i64> {
        Some(self.cluster_time_ahead_ms).filter(|ms| !self.is_close(ms.unsigned_abs()))
    }

    fn is_close(&self, difference_ms: u64) -> bool {
        difference_ms <= self.skew_max_ms.max(SLEW_ONLY_MAX_MS)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Clock {
    status: ClockStatus,
    /// The last known wall clock times of the other members.
    peer_clocks: BTreeMap<NodeId, Reading>,
    /// `None` after a start, until a leader sends it or this server leads.
    log_time: Option<LogTime>,
    /// The log time of the leader before that one. It still holds if the later leader's stamps were never committed.
    earlier: Option<LogTime>,
    /// The log times that other servers have sent since a leader sent its own.
    peer_times: BTreeMap<NodeId, PeerTime>,
    /// The first tick, by the monotonic clock.
    started_ms: Option<u64>,
    /// When log time was last slewed, by the monotonic clock.
    slewed_ms: u64,
    /// Since when cluster time differs too much, by the monotonic clock.
    wrong_since_ms: Option<u64>,
    /// Whether this server's clock (first) and cluster time (second) were reported as wrong.
    reported: [bool; 2],
}

impl Clock {
    pub(crate) fn new(skew_max_ms: u64) -> Self {
        Self { status: ClockStatus { skew_max_ms, ..ClockStatus::default() }, ..Self::default() }
    }

    pub(crate) fn status(&self) -> ClockStatus {
        self.status
    }

    /// Whether cluster time may have to be corrected soon.
    pub(crate) fn is_cluster_time_wrong(&self) -> bool {
        self.wrong_since_ms.is_some()
    }

    pub(crate) fn record_peer_clock(&mut self, peer: NodeId, wall_ms: u64, now: Now) {
        self.peer_clocks.insert(peer, Reading::new(wall_ms, now));
    }

    /// Updates log time from a message of the leader of `term`.
    pub(crate) fn update_from_leader(&mut self, term: Term, log_time_ms: u64, now: Now) {
        match &mut self.log_time {
            Some(log_time) if log_time.term == term => log_time.update(log_time_ms, now),
            _ => self.earlier = self.log_time.replace(LogTime::new(term, log_time_ms, now)),
        }
        self.peer_times.clear();
    }

    /// Records the log time of another server during an election, in case this server wins it. A message that has
    /// waited, for example during a pause of this process, does not set it back.
    pub(crate) fn record_peer_time(&mut self, peer: NodeId, log_time_ms: u64, applied: LogIndex, now: Now) {
        let earlier = self.peer_times.get(&peer).filter(|earlier| earlier.applied == applied);
        if earlier.is_none_or(|earlier| earlier.reading.slewed_at(now) <= log_time_ms) {
            self.peer_times.insert(peer, PeerTime { reading: Reading::new(log_time_ms, now), applied });
        }
    }

    /// The same at a leader that has not chosen its log time. Entries that `peer` applies from now on came without a
    /// time, so they say nothing about the time that it knows.
    pub(crate) fn record_follower_time(
        &mut self,
        peer: NodeId,
        log_time_ms: u64,
        applied: LogIndex,
        now: Now,
    ) {
        let applied = self.peer_times.get(&peer).map_or(applied, |earlier| earlier.applied);
        self.record_peer_time(peer, log_time_ms, applied, now);
    }

    pub(crate) fn forget_term(&mut self, term: Term) {
        for known in [&mut self.log_time, &mut self.earlier] {
            known.take_if(|known| known.term == term);
        }
    }

    /// Updates log time from an applied entry.
    pub(crate) fn advance_to(&mut self, log_time_ms: u64, now: Now) {
        if let Some(known) = self.log_time.filter(|known| known.at(now) < log_time_ms) {
            self.log_time = Some(known.set_to(log_time_ms, now));
        }
    }

    /// Log time, if known.
    pub(crate) fn log_time_ms(&self, now: Now) -> Option<u64> {
        self.log_time.map(|log_time| log_time.at(now))
    }

    /// The term of the leader whose log time this server knows.
    pub(crate) fn term(&self) -> Option<Term> {
        self.log_time.map(|log_time| log_time.term)
    }

    /// The log time of the leader of `term`, if known.
    pub(crate) fn log_time_of_ms(&self, term: Term, now: Now) -> Option<u64> {
        self.log_time.filter(|log_time| log_time.term == term).map(|log_time| log_time.at(now))
    }

    /// At the new leader of `term`: continues the log time of the last leader that may have stamps in the log. `heirs` are
    /// its term, and the later ones that have continued its time. `has_followed` says whether a server with this applied
    /// index has followed that leader. The latest of such times wins, since the others came from slower messages. Returns
    /// false if there is none.
    pub(crate) fn inherit(
        &mut self,
        term: Term,
        heirs: RangeInclusive<Term>,
        has_followed: impl Fn(LogIndex) -> bool,
        now: Now,
    ) -> bool {
        let own = self.log_time.iter().chain(&self.earlier).filter(|own| heirs.contains(&own.term));
        let own = own.map(|own| own.at(now));
        let of_peers = self.peer_times.values().filter(|peer| has_followed(peer.applied));
        let latest_ms = of_peers.map(|peer| peer.reading.slewed_at(now)).chain(own).max();
        latest_ms.map(|log_time_ms| self.begin(term, log_time_ms.saturating_sub(ROUNDING_MS), now)).is_some()
    }

    /// Restores log time at the leader of `term`, unless another server may still send it. The caller could not
    /// [inherit](Self::inherit) it, and has applied all entries of earlier terms; `last_entry_ms` is the log time of
    /// the last one. Prefers an outdated log time to the median of the wall clocks. Of two middle clocks, it uses the
    /// earlier one, since keys that expire too late do less harm than keys that expire too early.
    pub(crate) fn resume(
        &mut self,
        term: Term,
        last_entry_ms: u64,
        offset: TimeOffset,
        others: &BTreeSet<NodeId>,
        now: Now,
    ) -> Option<Notice> {
        let is_new = last_entry_ms == 0;
        let knows_all_clocks = others.iter().all(|other| self.peer_clocks.contains_key(other));
        let has_waited = self.started_ms.is_some_and(|began| now.monotonic_ms >= began + RESUME_AFTER_MS);
        if !is_new && !knows_all_clocks && !has_waited {
            return None;
        }
        let clocks = self.clocks(now);
        let by_clocks_ms = offset.log_time_ms(clocks[(clocks.len() - 1) / 2]);
        let of_peers = self.peer_times.values().map(|peer| peer.reading.slewed_at(now));
        if let Some(outdated_ms) = of_peers.chain(self.log_time_ms(now)).max() {
            let log_time_ms = outdated_ms.saturating_sub(OUTDATED_MARGIN_MS).max(last_entry_ms);
            self.begin(term, log_time_ms, now);
            // The outdated time may itself come from a late message, which only the wall clocks show.
            let late_ms = outdated_ms.max(by_clocks_ms).saturating_sub(log_time_ms).min(OUTDATED_MARGIN_MS);
            return Some(Notice::TimeOutdated { late_ms });
        }
        let log_time_ms = by_clocks_ms.max(last_entry_ms);
        self.begin(term, log_time_ms, now);
        Some(Notice::TimeResumed { passed_ms: if is_new { 0 } else { log_time_ms - last_entry_ms } })
    }

    fn begin(&mut self, term: Term, log_time_ms: u64, now: Now) {
        self.log_time = Some(LogTime { is_own: true, ..LogTime::new(term, log_time_ms, now) });
        self.earlier = None;
        self.peer_times.clear();
    }

    /// Compares the clocks of these members. Returns a notice if this server's clock became wrong or right.
    pub(crate) fn tick(
        &mut self,
        offset: TimeOffset,
        members: &BTreeSet<NodeId>,
        now: Now,
    ) -> Option<Notice> {
        self.started_ms.get_or_insert(now.monotonic_ms);
        self.peer_clocks.retain(|id, _| members.contains(id));
        self.status.skew_ms = difference_ms(now.wall_ms, median_ms(&self.clocks(now)));
        let cluster_time_ms = self.log_time_ms(now).map(|log_time_ms| offset.cluster_time_ms(log_time_ms));
        self.status.cluster_time_ahead_ms = match (cluster_time_ms, self.real_time_ms(now)) {
            (Some(cluster_time_ms), Some(real_ms)) => difference_ms(cluster_time_ms, real_ms),
            _ => 0,
        };
        let wrong_skew_ms = self.status.wrong_skew_ms();
        has_changed(&mut self.reported[0], wrong_skew_ms.is_some()).then_some(match wrong_skew_ms {
            Some(skew_ms) => Notice::ClockWrong { skew_ms },
            None => Notice::ClockRight,
        })
    }

    /// At a leader, after each tick: slews log time if cluster time is ahead. Returns a notice if cluster time became
    /// wrong or right.
    pub(crate) fn lead(&mut self, now: Now) -> Option<Notice> {
        self.slew(now);
        let wrong = self.status.wrong_cluster_time_ms();
        self.wrong_since_ms = wrong.map(|_| self.wrong_since_ms.unwrap_or(now.monotonic_ms));
        has_changed(&mut self.reported[1], wrong.is_some()).then_some(match wrong {
            Some(ahead_ms) => Notice::ClusterTimeWrong { ahead_ms },
            None => Notice::ClusterTimeRight,
        })
    }

    fn slew(&mut self, now: Now) {
        let is_due = now.monotonic_ms >= self.slewed_ms + SLEW_INTERVAL_MS;
        if let Some(known) = self.log_time.filter(|_| is_due && self.status.cluster_time_ahead_ms > 0) {
            self.slewed_ms = now.monotonic_ms;
            self.log_time = Some(known.set_to(known.at(now).saturating_sub(1), now));
        }
    }

    /// At a leader: the offset that makes cluster time equal to real time, if it has been wrong for long enough.
    pub(crate) fn correction(&self, now: Now) -> Option<TimeOffset> {
        self.wrong_since_ms.filter(|since| now.monotonic_ms >= since + CORRECTED_AFTER_MS)?;
        Some(TimeOffset::between(self.log_time_ms(now)?, self.real_time_ms(now)?))
    }

    /// Called when the state machine has a new offset. The next tick shows whether it is right.
    pub(crate) fn corrected(&mut self) {
        self.wrong_since_ms = None;
    }

    /// The current times of all known clocks, in ascending order.
    fn clocks(&self, now: Now) -> Vec<u64> {
        let others = self.peer_clocks.values().map(|reading| reading.at(now));
        let mut clocks: Vec<u64> = others.chain([now.wall_ms]).collect();
        clocks.sort_unstable();
        clocks
    }

    /// The median of all clocks, if most of them are close to it.
    fn real_time_ms(&self, now: Now) -> Option<u64> {
        let clocks = self.clocks(now);
        let median_ms = median_ms(&clocks);
        let close = clocks.iter().filter(|clock| self.status.is_close(clock.abs_diff(median_ms)));
        (close.count() > clocks.len() / 2).then_some(median_ms)
    }
}

fn has_changed(reported: &mut bool, is_wrong: bool) -> bool {
    std::mem::replace(reported, is_wrong) != is_wrong
}

/// Expects times in ascending order.
fn median_ms(times: &[u64]) -> u64 {
    let middle = times.len() / 2;
    if times.len() % 2 == 1 { times[middle] } else { times[middle - 1].midpoint(times[middle]) }
}

fn difference_ms(time_ms: u64, from_ms: u64) -> i64 {
    time_ms.checked_signed_diff(from_ms).unwrap_or(if time_ms > from_ms { i64::MAX } else { i64::MIN })
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3_600_000;
    const NO_OFFSET: TimeOffset = TimeOffset(0);
    const TERM: Term = Term(5);

    fn after(passed_ms: u64) -> Notice {
        Notice::TimeResumed { passed_ms }
    }

    fn at(wall_ms: u64, monotonic_ms: u64) -> Now {
        Now { wall_ms, monotonic_ms }
    }

    fn others() -> BTreeSet<NodeId> {
        [NodeId(2), NodeId(3)].into()
    }

    /// A leader whose clock shows `wall_ms`, 1 s after the start. The clocks of the others are right.
    fn leader_clock(wall_ms: u64) -> Clock {
        let (mut clock, now) = (Clock::new(5_000), at(wall_ms, 1_000));
        others().into_iter().for_each(|other| clock.record_peer_clock(other, 10 * HOUR_MS, now));
        assert_eq!(clock.resume(TERM, 9 * HOUR_MS, NO_OFFSET, &others(), now), Some(after(HOUR_MS)));
        clock
    }

    /// Ticks once per second, and returns the notices.
    fn run(clock: &mut Clock, offset: TimeOffset, from: Now, seconds: u64) -> (Now, Vec<Notice>) {
        let mut notices = Vec::new();
        let mut now = from;
        for _ in 0..seconds {
            now = at(now.wall_ms + 1_000, now.monotonic_ms + 1_000);
            notices.extend(clock.tick(offset, &others(), now));
            notices.extend(clock.lead(now));
        }
        (now, notices)
    }

    #[test]
    fn log_time_runs_by_the_monotonic_clock() {
        let mut clock = leader_clock(10 * HOUR_MS);
        assert_eq!(clock.log_time_ms(at(10 * HOUR_MS, 1_000)), Some(10 * HOUR_MS));
        assert_eq!(clock.log_time_ms(at(99 * HOUR_MS, 1_010)), Some(10 * HOUR_MS + 10));
        assert_eq!(clock.log_time_ms(at(0, 1_020)), Some(10 * HOUR_MS + 20));
        clock.advance_to(10 * HOUR_MS + 5, at(0, 1_030));
        assert_eq!(
            clock.log_time_ms(at(0, 1_030)),
            Some(10 * HOUR_MS + 30),
            "an earlier entry does not set log time back"
        );
    }

    #[test]
    fn one_wrong_clock_among_three_is_reported_and_changes_nothing() {
        let mut clock = leader_clock(10 * HOUR_MS);
        let (now, notices) = run(&mut clock, NO_OFFSET, at(11 * HOUR_MS, 1_000), 60);
        assert!(matches!(notices[..], [Notice::ClockWrong { skew_ms }] if skew_ms == HOUR_MS.cast_signed()));
        assert_eq!(clock.correction(now), None);
        let (_, notices) = run(&mut clock, NO_OFFSET, at(now.wall_ms - HOUR_MS, now.monotonic_ms), 60);
        assert_eq!(notices, [Notice::ClockRight]);
    }

    #[test]
    fn cluster_time_follows_most_clocks_after_a_while() {
        let mut clock = leader_clock(10 * HOUR_MS);
        let mut now = at(12 * HOUR_MS, 1_000);
        clock.record_peer_clock(NodeId(2), 12 * HOUR_MS, now);
        let notices;
        (now, notices) = run(&mut clock, NO_OFFSET, now, 1);
        let behind_ms = -2 * HOUR_MS.cast_signed();
        assert_eq!(notices, [Notice::ClusterTimeWrong { ahead_ms: behind_ms }]);
        assert!(clock.is_cluster_time_wrong() && clock.correction(now).is_none(), "the correction waits");
        (now, _) = run(&mut clock, NO_OFFSET, now, 3);
        let offset = clock.correction(now).unwrap();
        assert!((offset.0 + behind_ms).abs() < 10, "{offset:?}");
        let (now, notices) = run(&mut clock, offset, now, 1);
        assert_eq!((notices, clock.correction(now)), (vec![Notice::ClusterTimeRight], None));
    }

    #[test]
    fn small_differences_are_slewed() {
        let mut clock = leader_clock(10 * HOUR_MS);
        // Cluster time is 3 s ahead.
        let (now, notices) = run(&mut clock, TimeOffset(3_000), at(10 * HOUR_MS, 1_000), 1_000);
        assert_eq!((notices, clock.correction(now)), (vec![], None));
        let behind_ms = now.wall_ms - clock.log_time_ms(now).unwrap();
        assert!((990..=1_010).contains(&behind_ms), "{behind_ms}");
        let (now, _) = run(&mut clock, TimeOffset(3_000), now, 3_000);
        assert_eq!(clock.log_time_ms(now), Some(now.wall_ms - 3_000));
    }

    #[test]
    fn log_time_never_runs_faster_to_catch_up() {
        let mut clock = leader_clock(10 * HOUR_MS);
        let (now, notices) = run(&mut clock, TimeOffset(-3_000), at(10 * HOUR_MS, 1_000), 1_000);
        assert_eq!((notices, clock.log_time_ms(now)), (vec![], Some(now.wall_ms)));
    }

    #[test]
    fn clocks_that_do_not_agree_correct_nothing() {
        let mut clock = Clock::new(5_000);
        let start = at(10 * HOUR_MS, 0);
        clock.record_peer_clock(NodeId(2), 20 * HOUR_MS, start);
        assert_eq!(clock.resume(TERM, 0, NO_OFFSET, &others(), start), Some(after(0)), "the cluster is new");
        assert_eq!(clock.log_time_ms(start), Some(10 * HOUR_MS), "the earlier clock counts");
        let (now, notices) = run(&mut clock, NO_OFFSET, start, 60);
        assert!(matches!(notices[..], [Notice::ClockWrong { .. }]));
        assert_eq!(clock.correction(now), None);
    }

    /// A server that knows the log time 10,000 of term 2. Server 2 knows 10,400 of term 3, whose stamps it has applied
    /// up to index 9. Server 3 has missed that term, and knows 12,000.
    fn candidate() -> (Clock, Now) {
        let (mut clock, now) = (Clock::new(5_000), at(50 * HOUR_MS, 0));
        clock.update_from_leader(Term(2), 10_000, now);
        for (peer, log_time_ms, applied) in [(2, 10_400, 9), (3, 12_000, 4)] {
            clock.record_peer_clock(NodeId(peer), now.wall_ms, now);
            clock.record_peer_time(NodeId(peer), log_time_ms, LogIndex(applied), now);
        }
        (clock, now)
    }

    #[test]
    fn a_new_leader_takes_the_latest_time_of_those_that_followed_the_last_stamps() {
        let (mut clock, now) = candidate();
        assert_eq!((clock.log_time_ms(now), clock.log_time_of_ms(TERM, now)), (Some(10_000), None));
        // It has caught up, but not learned the time of term 3.
        clock.record_follower_time(NodeId(3), 12_000, LogIndex(9), now);
        assert!(clock.inherit(TERM, Term(3)..=TERM, |applied| applied >= LogIndex(9), now));
        assert_eq!(clock.log_time_of_ms(TERM, now), Some(10_400 - ROUNDING_MS));

        let (mut clock, now) = candidate();
        assert!(clock.inherit(TERM, Term(2)..=TERM, |_| false, now));
        assert_eq!(clock.log_time_of_ms(TERM, now), Some(10_000 - ROUNDING_MS));
    }

    #[test]
    fn an_outdated_time_is_set_back_and_preferred_to_wall_clocks() {
        let (mut clock, now) = candidate();
        assert!(!clock.inherit(TERM, Term(4)..=TERM, |_| false, now));
        let notice = clock.resume(TERM, 9_000, NO_OFFSET, &others(), now);
        assert_eq!(notice, Some(Notice::TimeOutdated { late_ms: OUTDATED_MARGIN_MS }));
        assert_eq!(clock.log_time_of_ms(TERM, now), Some(9_000), "it continues from the last entry");

        let (mut clock, now) = candidate();
        clock.record_peer_time(NodeId(3), HOUR_MS, LogIndex(4), now);
        clock.resume(TERM, 9_000, NO_OFFSET, &others(), now);
        assert_eq!(clock.log_time_of_ms(TERM, now), Some(HOUR_MS - OUTDATED_MARGIN_MS));
    }

    #[test]
    fn the_report_of_an_outdated_time_includes_the_delay_of_its_message() {
        // The latest outdated time is 12,000.
        for (by_clocks_ms, late_ms) in [(5_000, 3_000), (12_000, 3_000), (20_000, 11_000)] {
            let (mut clock, now) = candidate();
            let offset = TimeOffset((now.wall_ms - by_clocks_ms).cast_signed());
            let notice = clock.resume(TERM, 9_000, offset, &others(), now);
            assert_eq!(notice, Some(Notice::TimeOutdated { late_ms }));
            assert_eq!(clock.log_time_of_ms(TERM, now), Some(9_000));
        }
    }

    #[test]
    fn the_time_of_a_later_leader_replaces_all_others() {
        let (mut clock, now) = candidate();
        clock.update_from_leader(Term(4), 8_000, now);
        assert!(clock.inherit(TERM, Term(4)..=TERM, |_| true, now));
        assert_eq!(clock.log_time_of_ms(TERM, now), Some(8_000 - ROUNDING_MS));
    }

    #[test]
    fn a_later_leader_without_stamps_does_not_set_log_time_back() {
        let (mut clock, now) = candidate();
        clock.update_from_leader(Term(4), 2_000, now);
        assert!(clock.inherit(TERM, Term(2)..=TERM, |_| false, now));
        assert_eq!(clock.log_time_of_ms(TERM, now), Some(10_000 - ROUNDING_MS));
    }

    #[test]
    fn a_later_leader_that_lacked_the_stamps_does_not_set_log_time_forward() {
        let (mut clock, now) = candidate();
        clock.update_from_leader(Term(4), 11_000, now);
        assert!(clock.inherit(TERM, Term(2)..=Term(2), |_| false, now));
        assert_eq!(clock.log_time_of_ms(TERM, now), Some(10_000 - ROUNDING_MS));
    }

    #[test]
    fn a_late_message_of_a_follower_does_not_set_its_time_back() {
        let (mut clock, time_at) = (Clock::new(5_000), |monotonic_ms| at(0, monotonic_ms));
        clock.record_follower_time(NodeId(2), 100_000, LogIndex(4), time_at(0));
        // This process was paused, and then receives the waiting message.
        clock.record_follower_time(NodeId(2), 100_100, LogIndex(5), time_at(14_000));
        assert!(clock.inherit(TERM, Term(4)..=TERM, |_| true, time_at(14_000)));
        assert_eq!(clock.log_time_of_ms(TERM, time_at(14_000)), Some(114_000 - 14 - ROUNDING_MS));
    }

    #[test]
    fn a_late_message_of_the_leader_does_not_set_log_time_back() {
        let mut clock = Clock::new(5_000);
        let time_at = |monotonic_ms| at(0, monotonic_ms);
        clock.update_from_leader(TERM, 100_000, time_at(0));
        // This process was paused, and then receives the waiting messages.
        clock.update_from_leader(TERM, 100_150, time_at(30_000));
        clock.update_from_leader(TERM, 100_300, time_at(30_000));
        assert_eq!(clock.log_time_ms(time_at(30_000)), Some(130_000 - 30), "the leader may have slewed it");
        // The leader keeps sending this time, so it is right.
        for monotonic_ms in (30_000..41_000).step_by(150) {
            clock.update_from_leader(TERM, 70_300 + monotonic_ms, time_at(monotonic_ms));
        }
        assert_eq!(clock.log_time_ms(time_at(41_000)), Some(111_300));
    }

    #[test]
    fn log_time_includes_the_downtime_of_the_whole_cluster() {
        let (mut clock, start) = (Clock::new(5_000), at(50 * HOUR_MS, 7_000));
        clock.tick(NO_OFFSET, &others(), start);
        let offset = TimeOffset(HOUR_MS.cast_signed());
        assert_eq!(clock.resume(TERM, HOUR_MS, offset, &others(), start), None);
        let later = at(50 * HOUR_MS, 7_000 + RESUME_AFTER_MS);
        assert_eq!(clock.resume(TERM, HOUR_MS, offset, &others(), later), Some(after(48 * HOUR_MS)));
        assert_eq!(clock.log_time_ms(later), Some(49 * HOUR_MS));
    }

    #[test]
    fn extreme_clock_values_do_not_overflow() {
        let mut clock = Clock::new(5_000);
        clock.record_peer_clock(NodeId(2), u64::MAX, at(0, 0));
        clock.record_peer_clock(NodeId(3), 0, at(0, 0));
        for wall_ms in [0, u64::MAX] {
            clock.resume(TERM, 1, TimeOffset(i64::MIN), &others(), at(wall_ms, 7));
            clock.tick(TimeOffset(i64::MAX), &others(), at(wall_ms, 8));
            clock.lead(at(wall_ms, 60_000));
            clock.correction(at(wall_ms, 90_000));
        }
    }
}
