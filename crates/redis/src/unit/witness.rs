//! Proves that the keys of a `WATCH` were not written.
//!
//! **Invariant:** `EXEC` fails if a watched key was written, even if the key is absent again. Comparing states is not
//! enough for that: all absent keys have the same state.
//!
//! For example, a client watches the absent key `lock` at revision 100. Another one sets it at 101, and deletes it at 102.
//! The client's server tracks the key from `WATCH` on. If it has applied 101, it discards the transaction. If it has only
//! applied 100, the transaction gets the condition that `lock` was not written after 100, which the leader checks.

use std::sync::atomic::{AtomicBool, Ordering};

use raftmap_raft::LogIndex;
use raftmap_state::Tracked;

#[derive(Default)]
pub(crate) enum Witness {
    /// No key is watched, or a follower has forwarded the unit and all its watched keys exist.
    #[default]
    None,
    Here(Box<Tracking>),
    /// The follower that has forwarded the unit has seen no write up to this revision. If that is not confirmed at the
    /// first attempt, the unit counts as discarded, and the follower runs it again.
    Follower(LogIndex),
}

pub(crate) struct Tracking {
    tracked: Vec<Tracked>,
    /// Whether a leader would have to confirm some keys.
    has_absent_keys: bool,
    has_returned: AtomicBool,
}

impl Witness {
    pub(crate) fn here(tracked: Vec<Tracked>, has_absent_keys: bool) -> Self {
        if tracked.is_empty() {
            return Self::None;
        }
        Self::Here(Box::new(Tracking { tracked, has_absent_keys, has_returned: AtomicBool::new(false) }))
    }

    /// The revision after which a transaction must find the keys unwritten, if it has read at `revision`. `None`: they
    /// were written, or may have been.
    pub(crate) fn unwritten_through(&self, revision: LogIndex, has_conflicted: bool) -> Option<LogIndex> {
        match self {
            Self::None => Some(revision),
            // A snapshot has replaced the state if the tracking is behind.
            Self::Here(tracking) => (tracking.unwritten_through()? >= revision).then_some(revision),
            Self::Follower(seen) => (!has_conflicted).then_some(revision.min(*seen)),
        }
    }

    pub(crate) fn may_forward(&self) -> bool {
        let Self::Here(tracking) = self else { return true };
        !self.has_returned() && tracking.unwritten_through().is_some()
    }

    pub(crate) fn has_returned(&self) -> bool {
        matches!(self, Self::Here(tracking) if tracking.has_returned.load(Ordering::Relaxed))
    }

    /// Whether a leader may discard the unit although its keys are unchanged.
    pub(crate) fn may_return(&self) -> bool {
        matches!(self, Self::Here(tracking) if tracking.has_absent_keys)
    }

    /// Notes that the leader has discarded the unit, so that it runs here.
    pub(crate) fn returned(&self) {
        if let Self::Here(tracking) = self {
            tracking.has_returned.store(true, Ordering::Relaxed);
        }
    }

    /// The revision for [`Self::Follower`].
    pub(crate) fn for_leader(&self) -> Option<LogIndex> {
        match self {
            Self::Here(tracking) if tracking.has_absent_keys => {
                Some(tracking.unwritten_through().unwrap_or_default())
            }
            Self::Follower(seen) => Some(*seen),
            _ => None,
        }
    }
}

impl Tracking {
    fn unwritten_through(&self) -> Option<LogIndex> {
        self.tracked.iter().map(Tracked::unwritten_through).min()?
    }
}
