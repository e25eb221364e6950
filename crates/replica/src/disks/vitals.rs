//! What servers tell each other about their disks, so that all of them know which ones can do their part.

use std::collections::BTreeMap;

use raftmap_raft::{LogIndex, NodeId};

/// A server's report about itself. Servers below feature level 16 send none, and count as healthy.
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

/// The latest reports of the connected servers, with their applied indexes.
#[derive(Debug, Default)]
pub(crate) struct Reports(BTreeMap<NodeId, (Vitals, LogIndex)>);

impl Reports {
    pub(crate) fn set_vitals(&mut self, id: NodeId, vitals: Vitals) {
        self.0.entry(id).or_default().0 = vitals;
    }

    pub(crate) fn set_applied(&mut self, id: NodeId, applied: LogIndex) {
        self.0.entry(id).or_default().1 = applied;
    }

    pub(crate) fn forget(&mut self, id: NodeId) {
        self.0.remove(&id);
    }

    pub(crate) fn vitals(&self, id: NodeId) -> Vitals {
        self.0.get(&id).map(|(vitals, _)| *vitals).unwrap_or_default()
    }

    /// 0 if the server is not connected, or has no valid state.
    pub(crate) fn applied(&self, id: NodeId) -> LogIndex {
        self.0.get(&id).map(|(_, applied)| *applied).unwrap_or_default()
    }

    pub(crate) fn highest_applied(&self) -> LogIndex {
        self.0.values().map(|(_, applied)| *applied).max().unwrap_or_default()
    }

    /// The servers whose disks are nearly full.
    pub(crate) fn short(&self) -> impl Iterator<Item = (NodeId, Vitals)> {
        self.0.iter().map(|(id, (vitals, _))| (*id, *vitals)).filter(|(_, vitals)| vitals.is_short())
    }
}
