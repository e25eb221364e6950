//! What servers tell each other about their disks, so that all of them know which ones can do their part.

use std::collections::{BTreeMap, BTreeSet};

use raftmap_raft::{LogIndex, NodeId};

/// A connection that ends after this long without a message has timed out. Servers report at least as often.
const SILENCE_MS: u64 = 3_000;

/// A server's report about itself. Until it has sent one, it counts as healthy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Vitals {
    pub free_bytes: u64,
    /// See [`raftmap_state::DiskSpace::required_bytes`].
    pub required_bytes: u64,
    /// See [`StateSize::copy_bytes`].
    pub copy_bytes: u64,
    /// Whether it has a [`crate::Stall`].
    pub is_stalled: bool,
    /// How long it has lately taken to apply an entry; 0 if it has applied none.
    pub apply_ns: u64,
    /// Whether it leads, or is connected to its leader.
    pub has_leader: bool,
}

impl Vitals {
    /// Whether its disk is nearly full.
    pub(crate) fn is_short(&self) -> bool {
        self.free_bytes < self.required_bytes
    }
}

/// The size of a state machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StateSize {
    /// About how much disk space a copy of it takes.
    pub copy_bytes: u64,
    /// What [`crate::Effect::DropState`] would free.
    pub files_bytes: u64,
}

/// The latest reports of the connected servers.
#[derive(Debug, Default)]
pub(crate) struct Reports {
    latest: BTreeMap<NodeId, Report>,
    /// The servers whose last connection has timed out.
    silent: BTreeSet<NodeId>,
}

#[derive(Debug, Default)]
struct Report {
    vitals: Vitals,
    applied: LogIndex,
    at_ms: u64,
}

impl Reports {
    pub(crate) fn set_vitals(&mut self, id: NodeId, vitals: Vitals) {
        self.latest.entry(id).or_default().vitals = vitals;
    }

    /// Called for each batch.
    pub(crate) fn set_applied(&mut self, id: NodeId, applied: LogIndex, now_ms: u64) {
        let report = self.latest.entry(id).or_default();
        (report.applied, report.at_ms) = (applied, now_ms);
        self.silent.remove(&id);
    }

    pub(crate) fn forget(&mut self, id: NodeId) {
        self.latest.remove(&id);
    }

    pub(crate) fn disconnected(&mut self, id: NodeId, now_ms: u64) {
        if self.latest.remove(&id).is_some_and(|report| report.at_ms + SILENCE_MS <= now_ms) {
            self.silent.insert(id);
        }
    }

    /// When its last batch arrived.
    pub(crate) fn heard_ms(&self, id: NodeId) -> Option<u64> {
        self.latest.get(&id).map(|report| report.at_ms)
    }

    pub(crate) fn has_stopped_responding(&self, id: NodeId) -> bool {
        self.silent.contains(&id)
    }

    pub(crate) fn vitals(&self, id: NodeId) -> Vitals {
        self.latest.get(&id).map(|report| report.vitals).unwrap_or_default()
    }

    /// 0 if the server is not connected, or has no valid state.
    pub(crate) fn applied(&self, id: NodeId) -> LogIndex {
        self.latest.get(&id).map(|report| report.applied).unwrap_or_default()
    }

    pub(crate) fn highest_applied(&self) -> LogIndex {
        self.latest.values().map(|report| report.applied).max().unwrap_or_default()
    }

    /// The servers whose disks are nearly full.
    pub(crate) fn short(&self) -> impl Iterator<Item = (NodeId, Vitals)> {
        self.latest.iter().map(|(id, report)| (*id, report.vitals)).filter(|(_, vitals)| vitals.is_short())
    }
}
