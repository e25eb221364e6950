//! Compacts the history of the versioned map, and removes its rows.
//!
//! A compaction takes effect for new reads and watches at once. Its rows are removed [`GRACE_MS`](super::GRACE_MS) later, a part at a
//! time. Until then, servers can still read what they need for the responses to transactions that ran before the
//! compaction, and running watches can catch up.

use raftmap_raft::LogIndex;

use super::answer::{Outcome, Rejection};
use super::step::{Applied, Step};
use super::version::{Change, Position};
use crate::engine::Engine;
use crate::error::StateError;
use crate::format::versioned::key as row_key;

/// Small entries take turns, and remove this many compacted changes each. Finding the first of them costs as much as
/// dozens more. A constant of the format.
const REMOVED_PER_TURN: usize = 128;

/// How many are removed by an entry that exists for this purpose: a purge, or one that changes nothing else, as an idle
/// leader proposes them. A constant of the format.
const REMOVED_ON_PURPOSE: usize = 1024;

/// How many compacted changes the entry at `index` removes, if it has changed this many rows. On average, they are as
/// many as these rows. That is faster than the history grows, and adds little to the work for each write. The index
/// decides whose turn it is, so that all servers agree.
fn removed_max(index: LogIndex, rows: usize) -> usize {
    match rows {
        0 => REMOVED_ON_PURPOSE,
        _ if index.0 % (REMOVED_PER_TURN as u64) < rows as u64 => rows.max(REMOVED_PER_TURN),
        _ => 0,
    }
}

impl<E: Engine> Step<'_, '_, E> {
    pub(super) fn compact(&mut self, revision: i64) -> Applied<Outcome> {
        if revision <= self.counters.compacted {
            return Ok(Err(Rejection::Compacted));
        }
        if revision > self.counters.revision {
            return Ok(Err(Rejection::FutureRevision));
        }
        self.compact_to(revision)?;
        Ok(Ok(Outcome::Done))
    }

    pub(super) fn purge(&mut self, revision: i64) -> Result<Outcome, StateError> {
        let counters = &mut self.counters;
        counters.kept_from = counters.kept_from.max(revision.min(counters.compacted));
        counters.next_kept_from = counters.next_kept_from.max(counters.kept_from);
        counters.advance_grace(self.log_time_ms);
        self.remove_changes(REMOVED_ON_PURPOSE)?;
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
        let row = self.overlay.get(&row_key::change(Position::start_of(revision)))?;
        Ok(Change::decode(row.ok_or(StateError::Inconsistent("a revision has no change"))?)?.log_time_ms)
    }

    /// Compacts the revisions that were kept long enough, and removes some rows of compacted ones.
    pub(super) fn trim_history(&mut self, index: LogIndex) -> Result<(), StateError> {
        let removed_max = removed_max(index, self.overlay.entry_changes());
        if self.counters.compacts_at_ms().is_some_and(|due_ms| due_ms <= self.log_time_ms) {
            self.compact_to(self.last_aged_revision()?)?;
        }
        self.counters.advance_grace(self.log_time_ms);
        self.remove_changes(removed_max)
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

    /// Visits up to `max` changes before the kept revisions, and removes the versions that they replaced. The row of a
    /// put stays until its own successor is visited, because the key may still have that version.
    fn remove_changes(&mut self, max: usize) -> Result<(), StateError> {
        if max == 0 || !self.counters.has_rows_to_remove() {
            return Ok(());
        }
        let end = Position::start_of(self.counters.kept_from);
        let start = row_key::change(self.counters.removed_to);
        let mut rows = self.overlay.first_rows(&start, &row_key::change(end), max + 1)?;
        let next = if rows.len() > max { rows.pop() } else { None };
        for (key, row) in rows {
            let change = Change::decode(row)?;
            if let Some(previous) = change.previous {
                self.overlay.remove(row_key::change(previous));
            }
            if change.version.is_none() {
                self.overlay.remove(row_key::deletion(row_key::decode_position(&key)?));
                self.overlay.remove(key);
            }
        }
        self.counters.removed_to = next.map_or(Ok(end), |(key, _)| row_key::decode_position(&key))?;
        Ok(())
    }
}
