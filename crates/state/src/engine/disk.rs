//! The engine on disk. It collects rows in memory and writes them to tables in bulk.
//!
//! Committed rows stay in memory until there are enough for a table. A row that changes often is therefore written
//! once. No journal is necessary, since the Raft log is one (docs/decisions.md, "Storage engine").
//!
//! Rows are collected in *layers* of complete batches. Layers become tables in order, each in one atomic step, so the
//! tables never have part of a batch, or a batch without its predecessors (scenario 47). After a crash, rows that were
//! only in memory are applied again from the log.

use std::fs;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;

use super::error::EngineError;
use super::files::FileCheck;
use super::flusher::Flusher;
use super::merge::{Merged, Source};
use super::options::DiskOptions;
use super::recent::{Recent, View};
use super::tables::{Ingestion, Tables, TablesView};
use super::{Engine, Ingest, Row, RowChange, Snapshot};
use crate::space::DiskSpace;

/// The minimum and maximum size of a layer. Each compaction of the log seals a layer, too. The maximum usually holds all
/// rows between two of them, so that they become one table instead of a large and a small one.
const LAYER_BYTES: RangeInclusive<u64> = 16 << 20..=96 << 20;
/// Between these limits, a layer has this fraction of the size of all tables. Its rows are spread over the whole key
/// range, so each layer is merged with most tables. The fewer layers there are, the less is merged per row.
const LAYER_FRACTION: u64 = 16;

/// With less free space than this in the newest layer, in bytes, a commit may fill it, so `has_room` is false.
const ROOM_BYTES_MIN: u64 = 1 << 20;

/// An engine on disk.
#[derive(Clone)]
pub struct DiskEngine {
    tables: Tables,
    recent: Arc<Recent>,
    flusher: Arc<Flusher>,
    /// Locked during a commit, so that a layer is sealed only between two commits. The value is the size at which the
    /// newest layer is sealed, in bytes.
    writer: Arc<Mutex<u64>>,
    /// The free space in the newest layer, in bytes.
    room_bytes: Arc<AtomicU64>,
}

impl DiskEngine {
    /// Opens or creates the database in `directory`, which stays locked while a handle exists.
    ///
    /// # Errors
    /// If the disk fails, the directory is already open, or its content cannot be read.
    pub fn open(directory: &Path, options: DiskOptions) -> Result<Self, EngineError> {
        let recent = Arc::new(Recent::default());
        let tables = Tables::open(directory, options, Arc::clone(&recent))?;
        let flusher = Flusher::start(Arc::clone(&recent), tables.clone())?;
        let layer_full_at = layer_bytes(tables.disk_bytes());
        Ok(Self {
            tables,
            recent,
            flusher: Arc::new(flusher),
            writer: Arc::new(Mutex::new(layer_full_at)),
            room_bytes: Arc::new(AtomicU64::new(layer_full_at)),
        })
    }

    /// Creates an empty database in `directory`, which must not exist, to ingest rows into it. If an error or a crash
    /// interrupts the ingestion, delete the directory.
    ///
    /// # Errors
    /// If the disk fails or the directory exists.
    pub fn fresh(directory: &Path, options: DiskOptions) -> Result<FreshDiskEngine, EngineError> {
        fs::create_dir(directory).map_err(|error| EngineError::new("create its directory", error))?;
        Ok(FreshDiskEngine { engine: Self::open(directory, options)? })
    }

    /// The size of the tables on disk, in bytes, without the rows that are only in memory.
    pub fn disk_bytes(&self) -> u64 {
        self.tables.disk_bytes()
    }

    /// Creates a check of the files that hold the current rows.
    pub fn file_check(&self) -> FileCheck {
        self.tables.files()
    }

    /// Whether the engine and its background threads work. This does not block, and works on any thread, even while a
    /// commit hangs because of the reported error.
    ///
    /// # Errors
    /// If a flush or a merge failed; the node must stop.
    pub fn check(&self) -> Result<(), EngineError> {
        self.flusher.check()
    }

    /// Reports the server's latest measurement of free disk space. While the disk is nearly full, the engine gives
    /// priority to freeing space.
    pub fn set_space(&self, space: DiskSpace) {
        self.tables.set_space(space);
    }

    /// How much the engine is about to write by itself, in bytes: rows that are only in memory, and the next merge.
    /// This does not block.
    pub fn upkeep_bytes(&self) -> u64 {
        self.tables.upkeep_bytes()
    }

    /// Seals the newest layer, to be written to tables.
    fn seal(&self) {
        // Reading the size may wait for the disk, so it is done before taking the lock that commits need.
        let next_full_at = layer_bytes(self.tables.disk_bytes());
        let mut layer_full_at = self.writer.lock().unwrap_or_else(PoisonError::into_inner);
        self.flusher.seal();
        *layer_full_at = next_full_at;
        self.room_bytes.store(next_full_at, Ordering::Release);
    }
}

/// The size at which a layer is sealed when the tables take `tables_bytes`.
fn layer_bytes(tables_bytes: u64) -> u64 {
    (tables_bytes / LAYER_FRACTION).clamp(*LAYER_BYTES.start(), *LAYER_BYTES.end())
}

/// An empty database that was just created.
pub struct FreshDiskEngine {
    engine: DiskEngine,
}

impl FreshDiskEngine {
    /// Starts an ingestion.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn ingest(&self) -> Result<DiskIngest<'_>, EngineError> {
        Ok(DiskIngest { engine: &self.engine, rows: self.engine.tables.ingest()? })
    }
}

/// An ingestion into a [`FreshDiskEngine`].
pub struct DiskIngest<'a> {
    engine: &'a DiskEngine,
    rows: Ingestion<'a>,
}

impl Ingest for DiskIngest<'_> {
    type Engine = DiskEngine;

    fn add(&mut self, key: Bytes, value: Bytes) -> Result<(), EngineError> {
        self.rows.add(&key, Some(&value))
    }

    fn finish(self) -> Result<DiskEngine, EngineError> {
        self.rows.finish()?;
        Ok(self.engine.clone())
    }
}

impl Engine for DiskEngine {
    type Snapshot = DiskSnapshot;

    fn snapshot(&self) -> DiskSnapshot {
        let (recent, tables) = self.recent.view(|| self.tables.view());
        DiskSnapshot { recent, tables }
    }

    fn wait_for_room(&self) -> Result<(), EngineError> {
        self.flusher.wait_for_room()
    }

    fn commit(&self, batch: Vec<RowChange>) -> Result<(), EngineError> {
        self.flusher.check()?;
        let layer_full_at = self.writer.lock().unwrap_or_else(PoisonError::into_inner);
        let room_bytes = layer_full_at.saturating_sub(self.recent.commit(&batch) as u64);
        self.room_bytes.store(room_bytes, Ordering::Release);
        drop(layer_full_at);
        if room_bytes == 0 {
            self.seal();
        }
        Ok(())
    }

    fn has_room(&self) -> bool {
        self.room_bytes.load(Ordering::Acquire) >= ROOM_BYTES_MIN && self.flusher.has_room()
    }

    fn persist(&self) -> Result<(), EngineError> {
        self.seal();
        self.flusher.wait_for_all()
    }
}

/// A snapshot of a [`DiskEngine`].
#[derive(Clone)]
pub struct DiskSnapshot {
    recent: View,
    tables: TablesView,
}

impl Snapshot for DiskSnapshot {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        match self.recent.get(key) {
            Some(value) => Ok(value),
            None => self.tables.get(key),
        }
    }

    fn bytes_in_memory(&self, key: &[u8]) -> Option<usize> {
        match self.recent.get(key) {
            Some(row) => Some(row.map_or(0, |row| row.len())),
            None => self.tables.is_empty().then_some(0),
        }
    }

    fn range(
        &self,
        start: &[u8],
        end: &[u8],
    ) -> impl DoubleEndedIterator<Item = Result<Row, EngineError>> + Send + 'static {
        let recent = self.recent.ranges(start, end).map(|rows| -> Source { Box::new(rows.map(Ok)) });
        // The tree panics if the end of a range is before its start.
        let tables = (start < end).then(|| -> Source {
            let rows = self.tables.range(start, end);
            Box::new(rows.map(|row| row.map(|(key, value)| (key, Some(value)))))
        });
        Merged::new(recent.chain(tables))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn layers_grow_with_the_tables_within_bounds() {
        assert_eq!(layer_bytes(0), 16 << 20);
        assert_eq!(layer_bytes(1 << 29), 32 << 20);
        assert_eq!(layer_bytes(1 << 40), 96 << 20);
    }
}
