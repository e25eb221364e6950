//! Storage engines: an ordered map of bytes with atomic batches and consistent snapshots.
//!
//! Batches need not be durable at once, since the log is. After a crash, the engine has the state after *some* batch,
//! at or after the last [`Engine::persist`], and the log is applied again from there. A batch is never visible in part.

mod directory;
mod disk;
mod error;
mod files;
mod flusher;
mod layer_range;
mod memory;
mod merge;
mod options;
mod recent;
mod tables;
mod upkeep;
mod write_behind;

use bytes::Bytes;

pub use self::directory::shadow;
pub use self::disk::{DiskEngine, DiskIngest, DiskSnapshot, FreshDiskEngine};
pub use self::error::EngineError;
pub use self::files::FileCheck;
pub use self::memory::{Damage, MemoryEngine, MemoryIngest, MemorySnapshot};
pub use self::options::DiskOptions;

/// A row that a batch sets (`Some`) or removes (`None`).
pub type RowChange = (Bytes, Option<Bytes>);

/// A row: key and value.
pub type Row = (Bytes, Bytes);

/// The storage of a state machine. Clones share it. There is one writer; any thread can read from snapshots.
pub trait Engine: Clone + Send + Sync + 'static {
    /// A consistent view of the engine.
    type Snapshot: Snapshot;

    /// Opens a snapshot of all batches committed so far. Drop it soon: it keeps replaced rows on disk.
    fn snapshot(&self) -> Self::Snapshot;

    /// Blocks while the engine has to catch up with earlier commits. Call this before a commit, unless the engine [has
    /// room](Self::has_room).
    ///
    /// # Errors
    /// If the engine failed. It must not be used any more, and the node must stop.
    fn wait_for_room(&self) -> Result<(), EngineError> {
        Ok(())
    }

    /// Applies `batch` atomically. No key may occur twice. The engine must copy what it keeps, since the rows are
    /// slices of larger buffers.
    ///
    /// # Errors
    /// If the engine failed. It must not be used any more, and the node must stop.
    fn commit(&self, batch: Vec<RowChange>) -> Result<(), EngineError>;

    /// Whether a small commit would neither block nor access the disk at present.
    fn has_room(&self) -> bool {
        true
    }

    /// Makes all earlier commits durable. This can block for long; other threads can commit meanwhile.
    ///
    /// # Errors
    /// If the engine failed. It must not be used any more, and the node must stop.
    fn persist(&self) -> Result<(), EngineError>;
}

/// A consistent view of an engine.
pub trait Snapshot: Send + Sync + 'static {
    /// Returns the value of `key`.
    ///
    /// # Errors
    /// If the disk fails or the data is corrupted.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError>;

    /// The size of a row if [`Self::get`] needs no disk access for it; 0 if the row does not exist. `None`: a disk
    /// access may be necessary.
    fn bytes_in_memory(&self, key: &[u8]) -> Option<usize> {
        self.get(key).ok().map(|row| row.map_or(0, |row| row.len()))
    }

    /// The rows from `start` (inclusive) to `end` (exclusive), in the order of their keys. Empty if `end` is not
    /// greater than `start`.
    fn range(
        &self,
        start: &[u8],
        end: &[u8],
    ) -> impl DoubleEndedIterator<Item = Result<Row, EngineError>> + Send + 'static;
}

/// Fills an empty engine with many sorted rows, faster than batches could. If the ingestion is not finished, the engine
/// is unusable and must be deleted.
pub trait Ingest {
    /// The resulting engine.
    type Engine: Engine;

    /// Adds a row. Its key must be greater than all keys before it; otherwise, the engine may panic.
    ///
    /// # Errors
    /// If the engine failed. It must not be used any more, and the node must stop.
    fn add(&mut self, key: Bytes, value: Bytes) -> Result<(), EngineError>;

    /// Makes all rows durable, including the directory entries of their files, and returns the engine.
    ///
    /// # Errors
    /// If the engine failed. It must not be used any more, and the node must stop.
    fn finish(self) -> Result<Self::Engine, EngineError>;
}
