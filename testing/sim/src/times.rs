//! Checks log time, the clock by which keys and sessions expire. As long as some server knows the log time, it must
//! advance at the rate of real time, whatever the wall clocks show. Then nothing expires too early or too late.

use std::collections::HashMap;

use raftmap_raft::{Entry, LogIndex, Payload, Term, Write};
use raftmap_state::Command;

use crate::oracle::{Checked, broken};
use crate::time::Time;

/// Stamps and simulated time are both rounded to milliseconds.
const ROUNDING_MS: i64 = 1;
/// Log time runs slower by at most one millisecond in this many, while cluster time is ahead.
const SLEW_INTERVAL_MS: u64 = 1_000;
/// How late a key may expire, not counting clock drift and slewing. A leader that has received only late messages from
/// the one before it cannot know better, so it is compared with the latest time in these.
const LATE_MAX_MS: i64 = 5_000;
/// How far a leader may set log time back if it reaches no server that has followed the last leader.
const SET_BACK_MAX_MS: u64 = 30_000;

/// How far a log time is ahead of simulated time.
pub(crate) fn ahead_ms(log_time_ms: u64, now: Time) -> i64 {
    log_time_ms.cast_signed() - (now.0 / 1000).cast_signed()
}

#[derive(Default)]
pub(crate) struct Times {
    /// The time at which each entry was proposed, and its [`Stamp::known_ahead_ms`]. Never iterated over, so that runs
    /// are deterministic.
    proposed: HashMap<(LogIndex, Term), (Time, Option<i64>)>,
    /// The terms in which a leader restored log time from wall clocks, in order.
    resumed: Vec<Term>,
    /// The terms in which a leader set log time back and said so, and by how much.
    set_back: Vec<(Term, u64)>,
}

impl Times {
    /// Records when each entry is first appended to any log.
    pub(crate) fn appended(&mut self, write: &Write, now: Time, known_ahead_ms: Option<i64>) {
        for entry in &write.entries {
            self.proposed.entry((entry.index, entry.term)).or_insert((now, known_ahead_ms));
        }
    }

    pub(crate) fn proposed_at(&self, entry: &Entry) -> Time {
        self.proposed[&(entry.index, entry.term)].0
    }

    pub(crate) fn resumed(&mut self, term: Term) {
        self.resumed.push(term);
    }

    pub(crate) fn set_back(&mut self, term: Term, by_ms: u64) -> Checked {
        self.set_back.push((term, by_ms));
        if by_ms > SET_BACK_MAX_MS { broken!("log time is set back by {by_ms} ms") } else { Ok(()) }
    }

    pub(crate) fn stamp_of(&self, entry: &Entry) -> Option<Stamp> {
        let Payload::Command(bytes) = &entry.payload else { return None };
        let time_ms = Command::decode(bytes.clone()).ok()?.command.stamped_time_ms?;
        let (proposed, known_ahead_ms) = *self.proposed.get(&(entry.index, entry.term))?;
        let ahead_ms = ahead_ms(time_ms, proposed);
        Some(Stamp { term: entry.term, index: entry.index, time_ms, ahead_ms, known_ahead_ms })
    }

    /// Checks that the stamps of the committed entries advance like real time, in a run of this length and drift.
    pub(crate) fn check(&self, stamps: impl Iterator<Item = Stamp>, run_ms: u64, drift_ppm: u32) -> Checked {
        let drift_ms = (run_ms * u64::from(drift_ppm)).div_ceil(1_000_000).cast_signed();
        let slewed_ms = (run_ms / SLEW_INTERVAL_MS).cast_signed();
        // The first term in `resumed` only starts log time. In later ones, no server knew it, so wall clocks decided.
        let is_resumed =
            |after, until| self.resumed.iter().skip(1).any(|term| after < *term && *term <= until);
        // `span` holds the lowest and the highest `ahead_ms` since log time was last allowed to jump.
        let (mut span, mut term): (Option<(i64, i64)>, _) = (None, Term(0));
        let mut reached_ms = 0;
        for Stamp { term: entry_term, index, time_ms, ahead_ms, known_ahead_ms } in stamps {
            if is_resumed(term, entry_term) {
                span = None;
            }
            (term, reached_ms) = (entry_term, reached_ms.max(time_ms));
            // A restarted leader may have learned log time from a late message. The state machine then keeps the time
            // of the previous entry.
            let ahead_ms = ahead_ms + (reached_ms - time_ms).cast_signed();
            let (lowest, highest) = span.unwrap_or((ahead_ms, ahead_ms));
            if ahead_ms - lowest > ROUNDING_MS + drift_ms {
                return broken!("keys expire {} ms too early at {index}", ahead_ms - lowest);
            }
            let late_ms = highest.min(known_ahead_ms.unwrap_or(highest)) - ahead_ms;
            let set_back_ms: u64 = self.set_back.iter().filter(|(of, _)| *of <= term).map(|(_, ms)| ms).sum();
            if late_ms > LATE_MAX_MS + drift_ms + slewed_ms + set_back_ms.cast_signed() {
                return broken!("keys live {late_ms} ms too long at {index}");
            }
            span = Some((lowest.min(ahead_ms), highest.max(ahead_ms)));
        }
        Ok(())
    }
}

/// The log time that a leader has stamped on an entry.
pub(crate) struct Stamp {
    term: Term,
    index: LogIndex,
    time_ms: u64,
    /// `time_ms` minus the simulated time at which the entry was proposed. Constant if log time is exact.
    pub(crate) ahead_ms: i64,
    /// The highest `ahead_ms` of the messages that the leader has received from the one before it, or sent since.
    known_ahead_ms: Option<i64>,
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: u64 = 86_400_000;

    /// Checks one entry every ten seconds, each with its term and the error of its stamp.
    fn check(resumed: &[u64], entries: &[(u64, u64)]) -> Checked {
        check_knowing(None, resumed, entries)
    }

    fn check_knowing(known_ahead_ms: Option<i64>, resumed: &[u64], entries: &[(u64, u64)]) -> Checked {
        let times = Times { resumed: resumed.iter().copied().map(Term).collect(), ..Times::default() };
        let stamps = entries.iter().zip(1..).map(|((term, ahead_ms), index)| Stamp {
            term: Term(*term),
            index: LogIndex(index),
            time_ms: index * 10_000 + ahead_ms,
            ahead_ms: ahead_ms.cast_signed(),
            known_ahead_ms,
        });
        times.check(stamps, 0, 0)
    }

    #[test]
    fn log_time_must_not_jump_while_a_server_knows_it() {
        assert!(check(&[1], &[(1, 500), (2, 0), (2, 0)]).is_ok());
        assert!(check(&[1], &[(1, 500), (2, 0), (3, 2)]).unwrap_err().0.contains("2 ms too early at 3"));
        assert!(check(&[1], &[(1, 0), (2, DAY_MS)]).unwrap_err().0.contains("too early at 2"));
        assert!(check(&[1], &[(1, DAY_MS), (2, 0)]).unwrap_err().0.contains("too long at 2"));
    }

    #[test]
    fn a_leader_may_only_be_as_late_as_its_messages() {
        let late = [(1, 8_000), (2, 0)];
        assert!(check_knowing(Some(0), &[1], &late).is_ok());
        assert!(check_knowing(Some(7_000), &[1], &late).unwrap_err().0.contains("7000 ms too long at 2"));
    }

    #[test]
    fn a_stamp_before_the_previous_one_has_no_effect() {
        let stamp = |index, time_ms, ahead_ms| Stamp {
            term: Term(index),
            index: LogIndex(index),
            time_ms,
            ahead_ms,
            known_ahead_ms: None,
        };
        // All three entries are proposed at the same moment.
        let stamps = [stamp(1, 20_000, 0), stamp(2, 12_000, -8_000), stamp(3, 20_000, 0)];
        assert!(Times::default().check(stamps.into_iter(), 0, 0).is_ok());
    }

    #[test]
    fn restored_log_time_may_jump_only_with_a_new_leader() {
        assert!(check(&[1, 2], &[(1, 0), (2, DAY_MS)]).is_ok());
        assert!(check(&[1, 2], &[(1, 0), (2, 0), (2, DAY_MS)]).is_err());
    }

    #[test]
    fn a_later_leader_may_bring_restored_log_time_into_the_log_once() {
        assert!(check(&[1, 2], &[(1, 0), (3, DAY_MS)]).is_ok());
        assert!(check(&[1, 2], &[(1, 0), (2, DAY_MS), (3, 2 * DAY_MS)]).is_err());
    }
}
