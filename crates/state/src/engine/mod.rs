//! Storage engines: an ordered map of bytes with atomic batches and consistent snapshots.
//!
//! Batches need not be durable at once, since the log is. After a crash, the engine has the state after *some* batch,
//! at or after the last [`Engine::persist`], and the log is applied again from there. A batch is never visible in part.
//!
//! Engines store large values outside of their tables, and treat the history of the versioned map apart.
//! [`crate::format::layout`] tells them which rows that concerns. The crate `raftmap-state-disk` has the engine of real
//! servers. This module has that of the simulator, and what both share.
//!
//! | module | task |
//! |---|---|
//! | `memory` | the engine of the simulator |
//! | `merge` | reads across several sources of rows |
//! | `values`, `cleaner` | store large values in files, and free their space |
//! | `misses` | reads that do not wait for the disk |
//! | `flush` | writes rows to tables and value files in a safe order |
//! | `maps`, `space` | which map a row belongs to, and when a disk is nearly full |

pub mod cleaner;
pub mod flush;
pub mod maps;
mod memory;
pub mod merge;
pub mod misses;
pub mod space;
pub mod values;

use bytes::Bytes;

pub use self::cleaner::Usage;
pub use self::memory::{Damage, MemoryEngine, MemoryIngest, MemorySnapshot};
pub use self::misses::{Miss, attempt, has_missed, may_have_waited, without_waiting};
pub use self::values::awaiting_repairs;
pub(crate) use self::values::read_ahead::ReadAhead;
pub(crate) use self::values::read_memory::reserve_for_read;
pub use self::values::read_memory::{ReadMemory, ReadShare};
use crate::error::engine::EngineError;
use crate::model::address::Address;

/// A thread that writes in the background syncs after so many bytes. Otherwise it would fill the disk's queue, and the next
/// write of the log would wait for all of that. A volume of 125 MB/s takes 8 ms for this.
pub const UNSYNCED_BYTES_MAX: u64 = 1 << 20;

/// A row that a batch sets (`Some`) or removes (`None`).
pub type RowChange = (Bytes, Option<Bytes>);

/// A row: key and value.
pub type Row = (Bytes, Bytes);

pub type BoxedRows = Box<dyn DoubleEndedIterator<Item = Result<Row, EngineError>> + Send>;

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

    /// Blocks until very large batches have left the memory. Call this before building another one.
    ///
    /// # Errors
    /// As for [`Self::wait_for_room`].
    fn wait_for_memory(&self) -> Result<(), EngineError> {
        Ok(())
    }

    /// Applies `batch` atomically. No key may occur twice. The rows are slices of larger buffers, so the engine
    /// must copy what it keeps for long.
    ///
    /// # Errors
    /// If the engine failed. It must not be used any more, and the node must stop.
    fn commit(&self, batch: Vec<RowChange>) -> Result<(), EngineError>;

    /// Stores a value of the versioned map outside of the rows, without a disk access. It stays as long as a row holds
    /// its address, from the next commit on. `None`: this engine keeps all values in rows.
    fn file_value(&self, _value: &[u8]) -> Option<Address> {
        None
    }

    /// Whether a small commit would neither block nor access the disk at present.
    fn has_room(&self) -> bool {
        true
    }

    /// Whether the disk is nearly full. This differs between servers, so no row may depend on it.
    fn is_nearly_full(&self) -> bool {
        false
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

    /// Like [`Self::get`], but may return a pointer with the start of the row, instead of reading a value file.
    ///
    /// # Errors
    /// If the disk fails or the data is corrupted.
    fn head(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.get(key)
    }

    /// Reads the row that a pointer from [`Self::head`] stands for. The start of the row may have been changed.
    ///
    /// # Errors
    /// If the disk fails or the data is corrupted.
    fn read_row(&self, _pointer: &[u8]) -> Result<Bytes, EngineError> {
        Err(EngineError::new("read a value", "it has no value files"))
    }

    /// The size of a row if [`Self::get`] needs no disk access for it; 0 if the row does not exist. `None`: a disk
    /// access may be necessary.
    fn bytes_in_memory(&self, key: &[u8]) -> Option<usize> {
        self.get(key).ok().map(|row| row.map_or(0, |row| row.len()))
    }

    /// Reads values that [`Engine::file_value`] has stored before this snapshot was opened.
    ///
    /// # Errors
    /// If the disk fails or the data is corrupted.
    fn read_values(&self, _addresses: &[Address]) -> Result<Vec<Bytes>, EngineError> {
        Err(EngineError::new("read a value", "it has no value files"))
    }

    /// The rows from `start` (inclusive) to `end` (exclusive), in the order of their keys. Empty if `end` is not
    /// greater than `start`.
    fn range(
        &self,
        start: &[u8],
        end: &[u8],
    ) -> impl DoubleEndedIterator<Item = Result<Row, EngineError>> + Send + 'static;

    /// Like [`Self::range`], with what [`Self::head`] returns for each row.
    fn heads(&self, start: &[u8], end: &[u8]) -> BoxedRows {
        Box::new(self.range(start, end))
    }

    /// The keys of [`Self::range`], for which no value files need to be read.
    fn keys(
        &self,
        start: &[u8],
        end: &[u8],
    ) -> impl DoubleEndedIterator<Item = Result<Bytes, EngineError>> + Send + 'static {
        let rows: BoxedRows = Box::new(self.range(start, end));
        rows.map(key_of as fn(_) -> _)
    }
}

pub fn key_of(row: Result<Row, EngineError>) -> Result<Bytes, EngineError> {
    row.map(|(key, _)| key)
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
