//! What a draft remembers of its listings, and of the watched keys that are absent.

use std::collections::BTreeSet;
use std::num::NonZeroU64;

use bytes::Bytes;
use raftmap_raft::LogIndex;
use raftmap_state::Scope;

#[derive(Default)]
pub(super) struct Absences {
    /// The listed ranges of all databases.
    pub(super) ranges: Scope,
    /// The earliest deadline of a listed key.
    pub(super) deadline_ms: Option<NonZeroU64>,
    pub(super) watched: Vec<Bytes>,
    /// Set if the watched keys were last seen unwritten before the draft's revision.
    pub(super) watched_at: Option<LogIndex>,
    /// The keys that the first `examined` slots have found absent. Commands may have created them.
    pub(super) unstored: BTreeSet<Bytes>,
    pub(super) examined: usize,
}

pub(super) fn earliest(one: Option<NonZeroU64>, other: Option<NonZeroU64>) -> Option<NonZeroU64> {
    one.into_iter().chain(other).min()
}

impl Absences {
    pub(super) fn take_listings(&mut self, other: &mut Self) {
        self.ranges.add(&std::mem::take(&mut other.ranges));
        self.deadline_ms = earliest(self.deadline_ms, other.deadline_ms);
    }
}
