//! The state that this server offers to others.

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use raftmap_state::{SnapshotReader, StateError};
use raftmap_state_disk::{DiskSnapshot, RowCopy};

/// Provides the state that is sent to other servers.
pub trait SnapshotSource: Send + Sync + 'static {
    /// Returns a view of the current state, or `None` if this server has no valid state. It is called on a thread that
    /// may block.
    ///
    /// # Errors
    /// Fails if the store fails. The caller then also reports that with [`Self::failed`].
    fn snapshot(&self) -> Result<Option<HeldSnapshot>, StateError>;

    /// Reports that the store failed while a snapshot was taken or read. The node then stops, unless only a
    /// value is damaged.
    fn failed(&self, error: StateError);

    /// One row, or `None` if this server cannot send it. It is called on a thread that may block.
    fn row(&self, _row_key: &[u8]) -> Option<RowCopy> {
        None
    }

    /// Total duration of log writes, including syncs. Its growth shows how much clients write.
    fn log_written_for(&self) -> Duration;
}

/// A view of the state, and what must live as long as the view.
pub struct HeldSnapshot {
    /// The view.
    pub reader: SnapshotReader<DiskSnapshot>,
    /// Keeps the files of the view: if another snapshot replaces this state meanwhile, its directory is deleted only
    /// when it has no readers.
    pub hold: Arc<dyn Any + Send + Sync>,
    /// Approximate size of the snapshot; 0 if unknown.
    pub bytes: u64,
    /// Whether the state may be copied. Running copies are cancelled if it turns out to be possibly wrong.
    pub fit: Arc<AtomicBool>,
}
