//! Decides how much history the versioned map keeps, and removes the rest.
//!
//! A compaction takes effect for new reads and watches at once. Its rows are removed [`GRACE_MS`] later, a few with
//! each entry. Until then, servers can still read what they need for the responses to transactions that ran before the
//! compaction, and running watches can catch up.

use super::answer::{Outcome, Rejection};
use super::step::{Applied, Step};
use super::version::{Change, Position};
use crate::engine::Engine;
use crate::error::StateError;
use crate::format::versioned::key as row_key;

/// How long the rows of compacted revisions stay at least, in milliseconds of log time. A constant of the format.
pub const GRACE_MS: u64 = 10_000;

/// How far the revision jumps if a map continues another one, after a restore or an import. The other one may have
/// gone on meanwhile, and no client may mistake a revision of it for one of this map.
pub const REVISION_GAP: i64 = 1_000_000_000;

/// How many compacted changes an entry removes, unless it has changed more rows than that itself. Few, because a client
/// may wait for the entry.
const REMOVED_PER_ENTRY: usize = 32;

/// The same for an entry that changes nothing else, such as those that an idle leader proposes for this purpose.
const REMOVED_PER_EMPTY_ENTRY: usize = 1024;

/// The row of the counters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Counters {
    pub(crate) revision: i64,
    /// New reads and watches must not start below this revision.
    pub(crate) compacted: i64,
    /// All changes from this revision on are stored, and the versions that they replaced.
    pub(crate) kept_from: i64,
    /// What `kept_from` becomes at `grace_ends_ms`.
    pub(crate) next_kept_from: i64,
    pub(crate) grace_ends_ms: u64,
    /// The changes before this position are removed, except for versions that are still needed.
    pub(crate) removed_to: Position,
    /// The log time of the first revision after `compacted`, if there is one.
    pub(crate) oldest_ms: u64,
    /// See [`super::Write::history_seconds`].
    pub(crate) history_seconds: u64,
    /// The number of keys that were ever imported.
    pub(crate) imported: u64,
}

impl Default for Counters {
    /// A map that was never used.
    fn default() -> Self {
        Self {
            revision: 1,
            compacted: 0,
            kept_from: 0,
            next_kept_from: 0,
            grace_ends_ms: 0,
            removed_to: Position::default(),
            oldest_ms: 0,
            history_seconds: 0,
            imported: 0,
        }
    }
}

impl Counters {
    /// The first revision with changes that is above the compacted one. Revision 1 has no changes.
    fn oldest(&self) -> i64 {
        self.compacted.max(1) + 1
    }

    pub(super) fn add_revision(&mut self, log_time_ms: u64) {
        self.revision += 1;
        if self.revision == self.oldest() {
            self.oldest_ms = log_time_ms;
        }
    }

    /// Jumps to a higher revision, and discards all history at once.
    pub(crate) fn restart_at(&mut self, revision: i64) {
        *self =
            Self { revision, compacted: revision, kept_from: revision, next_kept_from: revision, ..*self };
    }

    pub(super) fn check_readable(&self, revision: i64) -> Result<(), Rejection> {
        match revision {
            _ if revision > self.revision => Err(Rejection::FutureRevision),
            _ if revision < self.compacted => Err(Rejection::Compacted),
            _ => Ok(()),
        }
    }

    /// When a change of this log time has been kept long enough. Rounding up to whole seconds means at most one
    /// compaction in each.
    fn ages_at_ms(&self, log_time_ms: u64) -> u64 {
        (log_time_ms / 1000 + 1).saturating_add(self.history_seconds).saturating_mul(1000)
    }

    fn compacts_at_ms(&self) -> Option<u64> {
        (self.history_seconds > 0 && self.oldest() <= self.revision).then(|| self.ages_at_ms(self.oldest_ms))
    }

    fn has_rows_to_remove(&self) -> bool {
        self.removed_to.revision < self.kept_from
    }

    /// The log time from which [`Step::trim_history`] has work; `None`: it has none.
    pub(super) fn due_ms(&self) -> Option<u64> {
        let removal = self.has_rows_to_remove().then_some(0);
        let grace = (self.kept_from < self.next_kept_from).then_some(self.grace_ends_ms);
        [removal, grace, self.compacts_at_ms()].into_iter().flatten().min()
    }

    /// Ends the grace time if it is over, and starts the next one if more was compacted.
    fn advance_grace(&mut self, log_time_ms: u64) {
        if self.grace_ends_ms <= log_time_ms {
            self.kept_from = self.next_kept_from;
        }
        if self.kept_from == self.next_kept_from && self.kept_from < self.compacted {
            (self.next_kept_from, self.grace_ends_ms) =
                (self.compacted, log_time_ms.saturating_add(GRACE_MS));
        }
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
    pub(super) fn trim_history(&mut self) -> Result<(), StateError> {
        let removed_max = match self.overlay.entry_changes() {
            0 => REMOVED_PER_EMPTY_ENTRY,
            changes => changes.max(REMOVED_PER_ENTRY),
        };
        if self.counters.compacts_at_ms().is_some_and(|due_ms| due_ms <= self.log_time_ms) {
            self.compact_to(self.last_aged_revision()?)?;
        }
        self.counters.advance_grace(self.log_time_ms);
        if self.counters.has_rows_to_remove() {
            self.remove_changes(removed_max)?;
        }
        Ok(())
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
