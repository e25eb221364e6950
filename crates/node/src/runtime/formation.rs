//! Stores which servers formed the cluster, or that this one must not form another.

use std::path::Path;
use std::sync::Arc;

use raftmap_log::{Formation, FormationFile, FormationRecord, RealDisk, fence};
use raftmap_replica::Event;

use super::failstop::{Failstop, NodeError};
use super::inbox::Inbox;

/// Stores the formation of the cluster for the replica.
pub(crate) struct FormationKeeper {
    pub(crate) file: Arc<FormationFile<RealDisk>>,
    pub(crate) inbox: Inbox,
    pub(crate) failstop: Failstop,
}

impl FormationKeeper {
    /// Stores the formation on its own thread, and then notifies the replica. `None`: the server joined its cluster in
    /// another way.
    ///
    /// # Errors
    /// Fails if the thread cannot be started.
    pub(super) fn store(&self, record: Option<FormationRecord>) -> Result<(), NodeError> {
        let (file, inbox) = (Arc::clone(&self.file), self.inbox.clone());
        let store = move || {
            file.store(record.map(Formation::Formed).as_ref())?;
            inbox.event(Event::FormationStored);
            Ok(())
        };
        self.failstop.spawn("formation", store).map(drop)
    }
}

/// Keeps servers from starting on the data directory of one that has lost its earlier data.
pub(crate) fn fence_lost(data_dir: &Path, reason: &str) {
    if let Err(error) = fence(&RealDisk, data_dir, reason) {
        tracing::error!(%error, "cannot mark the data directory as unusable: do not start it again");
    }
}
