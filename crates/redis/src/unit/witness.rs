//! What shows that watched keys were not written at all. Their states do not: a key may have come and gone.
//!
//! The client's server tracks the keys from `WATCH` on. From the last revision that it has seen, the leader confirms
//! the absent ones, as a condition of the transaction.

use std::sync::atomic::{AtomicBool, Ordering};

use raftmap::state::Tracked;
use raftmap_raft::LogIndex;

#[derive(Default)]
pub(crate) enum Witness {
    /// No key is watched, or an earlier release has forwarded the unit.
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
