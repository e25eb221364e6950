//! The result of recovery.

use raftmap_raft::{Base, HardState, LogIndex, LogPosition, Membership, Term, TermRun};

use crate::damage::Damage;
use crate::formation::Formation;
use crate::identity::Identity;

/// The state of the data directory after recovery and all repairs. Everything here is durable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovered {
    /// The identity of this node.
    pub identity: Identity,
    /// Term, vote and damaged flag.
    pub hard_state: HardState,
    /// The base; `None`: the log starts with the very first entry.
    pub base: Option<Base>,
    /// The last entry; the base's position if there is none, or zeros.
    pub last: LogPosition,
    /// The terms of all entries after the base, as runs in ascending order of index.
    pub terms: Vec<TermRun>,
    /// Some entries, in ascending order, each with the disk space from the base up to the entry after it, in bytes. The
    /// last one has the size of the whole log. Empty without entries.
    pub sizes: Vec<(LogIndex, u64)>,
    /// The memberships in entries after the base, in ascending order of index. The base has its own.
    pub memberships: Vec<(LogIndex, Membership)>,
    /// The last index that a damaged log is known to have reached, if anything after the damage could be read. The log
    /// may have been longer. `None` unless the damaged flag is set.
    pub highest_index: Option<LogIndex>,
    /// What had to be repaired.
    pub repair: Repair,
    /// How the server's cluster formed. `None`: unknown, for example because the server joined later or was first
    /// started by an older version.
    pub formation: Option<Formation>,
    /// The last entry of [`crate::Log::record_applied`], if known. The log may have compacted or lost it.
    pub applied: Option<LogPosition>,
}

impl Recovered {
    /// Whether the server is new: its log has only the initial content, and it has neither voted nor seen a term.
    pub fn is_new(&self) -> bool {
        let restored = self.identity.restored_from().map(|from| from.position);
        let base = self.base.as_ref().map(|base| base.position).unwrap_or_default();
        let has_initial_base = base == LogPosition::default() || restored == Some(base);
        let hard_state = HardState { term: base.term, ..HardState::default() };
        has_initial_base && self.last == base && self.hard_state == hard_state && self.repair == Repair::Clean
    }

    /// Whether a state machine that has applied everything up to `applied` is complete. It must have everything that
    /// was durable when the log was compacted, and everything that the log no longer has. Otherwise, it is damaged: set
    /// it aside and fetch a snapshot from a peer. If the log was never compacted, it can restore any state.
    pub fn is_state_complete(&self, applied: LogIndex) -> bool {
        self.base.as_ref().is_none_or(|base| applied >= base.durable.max(base.position.index))
    }

    /// The term of the entry at `index`, if it is in the log or is the base.
    pub fn term_at(&self, index: LogIndex) -> Option<Term> {
        let base = self.base.as_ref().map(|base| base.position).unwrap_or_default();
        TermRun::term_at(&self.terms, base, self.last.index, index)
    }
}

/// A segment: a file of fixed size that is part of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentUse {
    /// The number of the segment.
    pub number: u64,
    /// The first entry in the segment; `None`: it has no valid entry.
    pub first: Option<LogIndex>,
    /// The size in bytes.
    pub bytes: u64,
}

/// What recovery had to repair.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Repair {
    /// Nothing.
    Clean,
    /// The last batch was torn by a crash before its sync returned. It was never acknowledged and has been removed.
    TornTailCut {
        /// The number of the segment.
        segment: u64,
        /// The offset of the batch in the segment, in bytes.
        offset: u64,
        /// The name of the copy in the group's directory `aside`.
        aside: String,
    },
    /// Data that may have been acknowledged is lost. The log now ends before the damage, and the damaged flag is set,
    /// except for a single member whose operator accepted the loss.
    Damaged(Damage),
}
