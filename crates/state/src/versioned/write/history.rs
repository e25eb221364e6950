//! Compacts the history of the versioned map.
//!
//! A compaction takes effect for new reads and watches at once. Its rows become obsolete [`GRACE_MS`](crate::model::versioned::counters::GRACE_MS)
//! later. Until then, servers can still read what they need for the responses to transactions that ran before the
//! compaction, and running watches can catch up. Each engine then drops the rows by whole files. Only those of
//! [feature level 9](super::level9) are removed here, a part at a time.

use raftmap_raft::LogIndex;

use super::step::{Applied, Step};
use crate::engine::Engine;
use crate::error::StateError;
use crate::format::versioned::key as row_key;
use crate::model::level::LEVEL_OF_FULL_PURGES;
use crate::model::versioned::answer::{Outcome, Rejection};
use crate::model::versioned::version::{Change, Position};

/// Only some small entries remove compacted changes, and then this many at once. Finding the first of them costs as much
/// as dozens more. A constant of the format.
const REMOVED_PER_BATCH: usize = 128;

/// How many are removed by an entry that exists for this purpose: a purge, or one that changes nothing else, as an idle
/// leader proposes them. A constant of the format.
const REMOVED_ON_PURPOSE: usize = 1024;

/// How many compacted changes the entry at `index` removes, if it has changed this many rows. On average, they are as
/// many as these rows. That is faster than the history grows, and adds little to the work for each write. The index
/// decides which entry removes them, so that all servers agree.
fn removed_max(index: LogIndex, rows: usize) -> usize {
    match rows {
        0 => REMOVED_ON_PURPOSE,
        _ if index.0 % (REMOVED_PER_BATCH as u64) < rows as u64 => rows.max(REMOVED_PER_BATCH),
        _ => 0,
    }
}

impl<E: Engine> Step<'_, '_, E> {
    pub(crate) fn compact(&mut self, revision: i64) -> Applied<Outcome> {
        if revision <= self.counters.compacted {
            return Ok(Err(Rejection::Compacted));
        }
        if revision > self.counters.revision {
            return Ok(Err(Rejection::FutureRevision));
        }
        self.compact_to(revision)?;
        Ok(Ok(Outcome::Done))
    }

    pub(crate) fn purge(&mut self, revision: i64, level: u8) -> Result<Outcome, StateError> {
        let counters = &mut self.counters;
        // No compaction reaches the keys that its own revision deleted, and a full disk allows no further revision.
        if revision == i64::MAX && counters.has_level_10() {
            if level >= LEVEL_OF_FULL_PURGES {
                counters.kept_from += i64::from(counters.kept_from == counters.compacted);
            } else if counters.kept_from == counters.revision {
                counters.restart_at(counters.revision + 1);
            }
        }
        counters.kept_from = counters.kept_from.max(revision.min(counters.compacted));
        counters.next_kept_from = counters.next_kept_from.max(counters.kept_from);
        counters.advance_grace(self.log_time_ms);
        self.remove_old_changes(REMOVED_ON_PURPOSE)?;
        Ok(Outcome::Done)
    }

    fn compact_to(&mut self, revision: i64) -> Result<(), StateError> {
        self.counters.compacted = revision;
        if revision < self.counters.revision {
            self.counters.oldest_ms = self.log_time_of(revision + 1)?;
        }
        self.counters.advance_grace(self.log_time_ms);
        Ok(())
    }

    /// The log time of a revision above the compacted one.
    fn log_time_of(&self, revision: i64) -> Result<u64, StateError> {
        let key = if self.counters.is_old(revision) { row_key::old_change } else { row_key::history };
        let row = self.overlay.get(&key(Position::start_of(revision)))?;
        Ok(Change::log_time_of(row.ok_or(StateError::Inconsistent("a revision has no change"))?)?)
    }

    /// Compacts the revisions that were kept long enough, and removes some rows of compacted ones.
    pub(crate) fn trim_history(&mut self, index: LogIndex) -> Result<(), StateError> {
        let removed_max = removed_max(index, self.overlay.entry_changes());
        if self.counters.compacts_at_ms().is_some_and(|due_ms| due_ms <= self.log_time_ms) {
            self.compact_to(self.last_aged_revision()?)?;
        }
        self.counters.advance_grace(self.log_time_ms);
        self.remove_old_changes(removed_max)
    }

    /// Searches for the last revision that was kept long enough. It can still be read after its compaction.
    fn last_aged_revision(&self) -> Result<i64, StateError> {
        let (mut aged, mut young) = (self.counters.oldest(), self.counters.revision + 1);
        while young - aged > 1 {
            let middle = aged.midpoint(young);
            if self.counters.ages_at_ms(self.log_time_of(middle)?) <= self.log_time_ms {
                aged = middle;
            } else {
                young = middle;
            }
        }
        Ok(aged)
    }
}
