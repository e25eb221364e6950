//! The progress of a snapshot transfer, at its receiver.

use raftmap_raft::{LogIndex, NodeId};
use raftmap_state::{MemoryIngest, MemorySnapshot, SnapshotInstall, SnapshotReader};

/// A snapshot that a server is fetching.
pub(crate) struct Transfer {
    pub(crate) from: NodeId,
    pub(crate) at_least: LogIndex,
    pub(crate) failures: u32,
    pub(crate) stream: Option<Stream>,
}

/// The two ends of a transfer.
pub(crate) struct Stream {
    /// The incarnation of the sender when the transfer started.
    pub(crate) incarnation: u64,
    pub(crate) reader: SnapshotReader<MemorySnapshot>,
    pub(crate) install: SnapshotInstall<MemoryIngest>,
}
