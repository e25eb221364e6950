//! Copies of data directories, and what the simulator knows about a server that runs on one.

use std::collections::{BTreeMap, BTreeSet};

use raftmap_log::MemDisk;
use raftmap_raft::{NodeId, StateId};
use raftmap_replica::copies::Routes;
use raftmap_state::{Member, MemoryEngine};

/// A copy of a server's data directory.
pub(crate) struct Image {
    pub(crate) member: Member,
    pub(crate) disk: MemDisk,
    pub(crate) engines: BTreeMap<StateId, MemoryEngine>,
    /// The members in its log.
    pub(crate) members: BTreeSet<NodeId>,
}

/// A second process of a member, which no server has admitted yet.
pub(crate) struct Twin {
    pub(crate) image: Image,
    pub(crate) routes: Routes,
    /// Whether its list has new addresses for all members.
    pub(crate) is_rehearsal: bool,
    /// Whether the operator stops the original first.
    pub(crate) replaces: bool,
}

/// The kind of a copy on which a server runs, until that counts as the original.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Age {
    /// Made after the server's last stop.
    Current,
    Old,
}
