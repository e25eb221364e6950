//! The revision of the versioned map, and the limits of its history.

use super::answer::Rejection;
use super::version::Position;

/// How long the rows of compacted revisions stay at least, in milliseconds of log time. A constant of the format.
pub const GRACE_MS: u64 = 10_000;

/// How far the revision jumps if a map continues another one, after a restore or an import. The other one may have
/// gone on meanwhile, and no client may mistake a revision of it for one of this map.
pub const REVISION_GAP: i64 = 1_000_000_000;

/// The row of the counters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Counters {
    pub(crate) revision: i64,
    /// New reads and watches must not start below this revision.
    pub(crate) compacted: i64,
    /// All changes from this revision on are stored, and the versions that they replaced. At most one more than
    /// `compacted`.
    pub(crate) kept_from: i64,
    /// What `kept_from` becomes at `grace_ends_ms`.
    pub(crate) next_kept_from: i64,
    pub(crate) grace_ends_ms: u64,
    /// The changes of feature level 9 before this position are removed, except for versions that are still needed.
    pub(crate) removed_to: Position,
    /// The log time of the first revision after `compacted`, if there is one.
    pub(crate) oldest_ms: u64,
    /// See [`super::request::Write::history_seconds`].
    pub(crate) history_seconds: u64,
    /// The number of keys that were ever imported.
    pub(crate) imported: u64,
    /// The log time of the first command of the last term that began with leases.
    pub(crate) resumed_ms: u64,
    /// The log time up to which leases can be extended because of an interruption.
    pub(crate) spared_until_ms: u64,
    /// See [`super::request::Import::part`].
    pub(crate) import_part: u64,
    /// The first revision in the history of feature level 10; 0 below that level, which has none of the next fields.
    pub(crate) history_from: i64,
    /// The number of keys, including deleted ones whose rows remain.
    pub(crate) keys: u64,
    /// The first bulk deletion whose keys still have rows.
    pub(crate) first_sweep: Option<Position>,
    /// No change of feature level 9 is stored before this position; `None`: none at all.
    pub(crate) old_rows_from: Option<Position>,
    /// The log time of the last [outage](crate::Body::Outage) that ended with leases; 0 if there was none.
    pub(crate) outage_ms: u64,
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
            resumed_ms: 0,
            spared_until_ms: 0,
            import_part: 0,
            history_from: 0,
            keys: 0,
            first_sweep: None,
            old_rows_from: None,
            outage_ms: 0,
        }
    }
}

impl Counters {
    pub(crate) fn has_level_10(&self) -> bool {
        self.history_from > 0
    }

    /// Whether the changes of this revision have the form of feature level 9.
    pub(crate) fn is_old(&self, revision: i64) -> bool {
        !self.has_level_10() || revision < self.history_from
    }

    /// The first revision with changes that is above the compacted one. Revision 1 has no changes.
    pub(crate) fn oldest(&self) -> i64 {
        self.compacted.max(1) + 1
    }

    pub(crate) fn add_revision(&mut self, log_time_ms: u64) {
        self.revision += 1;
        if self.revision == self.oldest() {
            self.oldest_ms = log_time_ms;
        }
    }

    /// Whether an unfinished bulk deletion is part of the kept history.
    pub(crate) fn keeps_sweep(&self) -> bool {
        self.first_sweep.is_some_and(|at| at.revision >= self.kept_from)
    }

    /// Jumps to a higher revision, and discards all history at once.
    pub(crate) fn restart_at(&mut self, revision: i64) {
        *self =
            Self { revision, compacted: revision, kept_from: revision, next_kept_from: revision, ..*self };
    }

    pub(crate) fn check_readable(&self, revision: i64) -> Result<(), Rejection> {
        match revision {
            _ if revision > self.revision => Err(Rejection::FutureRevision),
            _ if revision < self.compacted => Err(Rejection::Compacted),
            _ => Ok(()),
        }
    }

    /// When a change of this log time has been kept long enough. Rounding up to whole seconds means at most one
    /// compaction in each.
    pub(crate) fn ages_at_ms(&self, log_time_ms: u64) -> u64 {
        (log_time_ms / 1000 + 1).saturating_add(self.history_seconds).saturating_mul(1000)
    }

    pub(crate) fn compacts_at_ms(&self) -> Option<u64> {
        (self.history_seconds > 0 && self.oldest() <= self.revision).then(|| self.ages_at_ms(self.oldest_ms))
    }

    /// Whether changes of feature level 9 are to be removed. Later ones are left to the engine.
    pub(crate) fn has_rows_to_remove(&self) -> bool {
        let may_have_rows = !self.has_level_10() || self.old_rows_from.is_some();
        may_have_rows && (self.removed_to.revision < self.kept_from || !self.is_old(self.kept_from))
    }

    /// The log time from which there is history to trim; `None`: there is none.
    pub(crate) fn due_ms(&self) -> Option<u64> {
        let removal = self.has_rows_to_remove().then_some(0);
        let grace = (self.kept_from < self.next_kept_from).then_some(self.grace_ends_ms);
        [removal, grace, self.compacts_at_ms()].into_iter().flatten().min()
    }

    /// Ends the grace time if it is over, and starts the next one if more was compacted.
    pub(crate) fn advance_grace(&mut self, log_time_ms: u64) {
        if self.grace_ends_ms <= log_time_ms {
            self.kept_from = self.next_kept_from;
        }
        if self.kept_from == self.next_kept_from && self.kept_from < self.compacted {
            (self.next_kept_from, self.grace_ends_ms) =
                (self.compacted, log_time_ms.saturating_add(GRACE_MS));
        }
    }
}
