//! Checks log time, the clock by which keys and sessions expire. As long as some server knows the log time, it must
//! advance at the rate of real time, whatever the wall clocks show. Then nothing expires too early or too late.

use std::collections::HashMap;

use raftmap_raft::{Entry, LogIndex, Payload, Term, Write};
use raftmap_state::Command;

use crate::oracle::{Checked, broken};
use crate::time::Time;

/// How early a key may expire, not counting clock drift.
const EARLY_MAX_MS: i64 = 1_000;
/// How late a key may expire, not counting clock drift.
const LATE_MAX_MS: i64 = 5_000;

#[derive(Default)]
pub(crate) struct Times {
    /// The time at which each entry was proposed. Never iterated over, so that runs are deterministic.
    proposed: HashMap<(LogIndex, Term), Time>,
    /// The terms in which a leader restored log time from wall clocks, in order.
    resumed: Vec<Term>,
}

impl Times {
    /// Records when each entry is first appended to any log.
    pub(crate) fn appended(&mut self, write: &Write, now: Time) {
        for entry in &write.entries {
            self.proposed.entry((entry.index, entry.term)).or_insert(now);
        }
    }

    pub(crate) fn resumed(&mut self, term: Term) {
        self.resumed.push(term);
    }

    pub(crate) fn stamp_of(&self, entry: &Entry) -> Option<Stamp> {
        let Payload::Command(bytes) = &entry.payload else { return None };
        let time_ms = Command::decode(bytes.clone()).ok()?.command.stamped_time_ms?;
        let proposed = self.proposed.get(&(entry.index, entry.term))?;
        let ahead_ms = time_ms.cast_signed() - (proposed.0 / 1000).cast_signed();
        Some(Stamp { term: entry.term, index: entry.index, time_ms, ahead_ms })
    }

    /// Checks that the stamps of the committed entries advance like real time, with this tolerance for clock drift.
    pub(crate) fn check(&self, stamps: impl Iterator<Item = Stamp>, drift_ms: i64) -> Checked {
        // The first term in `resumed` only starts log time. In later ones, log time was restored from wall clocks, so
        // servers can disagree for a while.
        let unsure_from = self.resumed.iter().skip(1).min();
        // `span` holds the lowest and the highest `ahead_ms` since log time was last allowed to jump.
        let (mut span, mut term): (Option<(i64, i64)>, _) = (None, Term(0));
        let mut reached_ms = 0;
        for Stamp { term: entry_term, index, time_ms, ahead_ms } in stamps {
            if entry_term > term && unsure_from.is_some_and(|from| entry_term >= *from) {
                // Until it has applied the restored time, a new leader may stamp an earlier one. That has no effect,
                // because log time never goes back.
                if time_ms < reached_ms {
                    continue;
                }
                span = None;
            }
            (term, reached_ms) = (entry_term, reached_ms.max(time_ms));
            let (lowest, highest) = span.unwrap_or((ahead_ms, ahead_ms));
            if ahead_ms - lowest > EARLY_MAX_MS + drift_ms {
                return broken!("keys expire {} ms too early at {index}", ahead_ms - lowest);
            }
            if highest - ahead_ms > LATE_MAX_MS + drift_ms {
                return broken!("keys live {} ms too long at {index}", highest - ahead_ms);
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
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: u64 = 86_400_000;

    /// Checks one entry per second, each with its term and the error of its stamp.
    fn check(resumed: &[u64], entries: &[(u64, u64)]) -> Checked {
        let times = Times { resumed: resumed.iter().copied().map(Term).collect(), ..Times::default() };
        let stamps = entries.iter().zip(1..).map(|((term, ahead_ms), index)| Stamp {
            term: Term(*term),
            index: LogIndex(index),
            time_ms: index * 1_000 + ahead_ms,
            ahead_ms: ahead_ms.cast_signed(),
        });
        times.check(stamps, 0)
    }

    #[test]
    fn log_time_must_not_jump_while_a_server_knows_it() {
        assert!(check(&[1], &[(1, 0), (2, 500), (2, 500)]).is_ok());
        assert!(check(&[1], &[(1, 0), (2, DAY_MS)]).unwrap_err().0.contains("too early at 2"));
        assert!(check(&[1], &[(1, DAY_MS), (2, 0)]).unwrap_err().0.contains("too long at 2"));
    }

    #[test]
    fn restored_log_time_may_jump_only_with_a_new_leader() {
        assert!(check(&[1, 2], &[(1, 0), (2, DAY_MS)]).is_ok());
        assert!(check(&[1, 2], &[(1, 0), (2, 0), (2, DAY_MS)]).is_err());
    }

    #[test]
    fn a_new_leader_may_learn_restored_log_time_from_the_log() {
        assert!(check(&[1, 2], &[(1, 0), (2, DAY_MS), (3, 0), (3, DAY_MS)]).is_ok());
        assert!(check(&[1, 2], &[(1, 0), (2, DAY_MS), (3, 0), (3, DAY_MS), (3, 2 * DAY_MS)]).is_err());
    }
}
