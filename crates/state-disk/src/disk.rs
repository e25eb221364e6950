//! The engine on disk. It collects rows in memory and writes them to tables in bulk.
//!
//! Committed rows stay in memory until there are enough for a table. A row that changes often is therefore written
//! once. No journal is necessary, since the Raft log is one (docs/decisions.md, "Storage engine").
//!
//! Rows are collected in *layers* of complete batches. Layers become tables in order, each in one atomic step, so the
//! tables never have part of a batch, or a batch without its predecessors (scenario 47). After a crash, rows that were
//! only in memory are applied again from the log. A very large batch is a layer of its own, which makes an `MSET` of
//! 200,000 keys 2.2 times as fast.
//!
//! Large values are in [files of their own](super::values), and history is in [its own tree](super::lsm::history_tables).
//! A [flush](super::flush) keeps the three consistent.

use std::fs::DirBuilder;
use std::ops::RangeInclusive;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use bytes::Bytes;

use crate::cleaner::{Background, CleanerThread, Signs};
use crate::error::engine_error;
use crate::files::FileCheck;
use crate::index_size::IndexSize;
use crate::layers::flusher::Flusher;
use crate::layers::recent::{Recent, View};
use crate::lsm::tables::{Ingestion, Tables, TablesView};
use crate::options::DiskOptions;
use raftmap_state::engine::cleaner::{Cleanable, FreeSpace, StoredRows, StoredView, Usage};
use raftmap_state::engine::flush::Flush;
use raftmap_state::engine::merge::{Merged, existing};
use raftmap_state::engine::space::DiskSpace;
use raftmap_state::engine::values::Values;
use raftmap_state::engine::values::store::{ValueStore, ValuesView, Wanted};
use raftmap_state::engine::{BoxedRows, Engine, Ingest, Row, RowChange, Snapshot};
use raftmap_state::error::EngineError;
use raftmap_state::format::layout::{self, Owner};
use raftmap_state::{Address, locked};

/// The minimum and maximum size of a layer. Each compaction of the log seals a layer, too. The maximum usually holds all
/// rows between two of them, so that they become one table instead of a large and a small one. It is lower with a smaller
/// cache than the default.
const LAYER_BYTES: RangeInclusive<u64> = 16 << 20..=96 << 20;
/// Between these limits, a layer has this fraction of the size of all tables. Its rows are spread over the whole key
/// range, so each layer is merged with most tables. The fewer layers there are, the less is merged per row.
const LAYER_FRACTION: u64 = 16;

/// With less free space than this in the newest layer, in bytes, a commit may fill it, so `has_room` is false.
const ROOM_BYTES_MIN: u64 = 1 << 20;

/// A batch with this many rows or bytes is a layer of its own.
const OWN_LAYER_ROWS: usize = 1 << 16;
const OWN_LAYER_BYTES: usize = 32 << 20;

/// An engine on disk.
#[derive(Clone)]
pub struct DiskEngine {
    cleaner: Arc<CleanerThread>,
    core: Arc<Core>,
}

/// The engine without its cleaner, which uses it.
struct Core {
    flusher: Flusher,
    tables: Arc<Tables>,
    recent: Arc<Recent>,
    /// Locked during a commit, so that a layer is sealed only between two commits.
    writer: Mutex<Writer>,
    /// The free space in the newest layer, in bytes.
    room_bytes: AtomicU64,
    layer_bytes_max: AtomicU64,
    cache_bytes: u64,
}

struct Writer {
    /// The size at which the newest layer is sealed, in bytes.
    layer_full_at: u64,
    /// How much layers have grown since the last wait for room, in bytes.
    added_bytes: u64,
}

impl DiskEngine {
    /// Opens or creates the database in `directory`, which stays locked while a handle exists.
    ///
    /// # Errors
    /// If the disk fails, the directory is already open, or its content cannot be read.
    pub fn open(directory: &Path, options: DiskOptions) -> Result<Self, EngineError> {
        let recent = Arc::new(Recent::default());
        let tables = Tables::open(directory, options, Arc::clone(&recent))?;
        let flusher = Flusher::start(Arc::clone(&recent), Arc::clone(&tables))?;
        let cache_bytes = options.cache_bytes;
        let layer_full_at = layer_bytes(tables.disk_bytes(), cache_bytes);
        let writer = Mutex::new(Writer { layer_full_at, added_bytes: 0 });
        let core = Arc::new(Core {
            flusher,
            tables,
            recent,
            writer,
            room_bytes: layer_full_at.into(),
            layer_bytes_max: u64::MAX.into(),
            cache_bytes,
        });
        let cleaner = CleanerThread::start(Arc::clone(&core), core.flusher.retry_scope.clone())?;
        Ok(Self { cleaner: Arc::new(cleaner), core })
    }

    /// Creates an empty database in `directory`, which must not exist, to ingest rows into it. If an error or a crash
    /// interrupts the ingestion, delete the directory.
    ///
    /// # Errors
    /// If the disk fails or the directory exists.
    pub fn fresh(directory: &Path, options: DiskOptions) -> Result<FreshDiskEngine, EngineError> {
        DirBuilder::new()
            .mode(0o700)
            .create(directory)
            .map_err(|error| engine_error("create its directory", error))?;
        Ok(FreshDiskEngine { engine: Self::open(directory, options)? })
    }

    /// The size of the tables and value files on disk, in bytes, without the rows that are only in memory.
    pub fn disk_bytes(&self) -> u64 {
        let tables = &self.core.tables;
        tables.disk_bytes() + tables.cleaned_bytes() + tables.held_bytes()
    }

    /// What the value files and the history held when the cleaner last looked. This does not block.
    pub fn usage(&self) -> Usage {
        let held_bytes = self.core.store().retired_bytes() + self.core.tables.held_bytes();
        Usage { held_bytes, ..self.cleaner.usage() }
    }

    /// About how much disk space a snapshot of the engine takes once it is installed, in bytes.
    pub fn copy_bytes(&self) -> u64 {
        let (Usage { garbage_bytes, held_bytes, .. }, (rows_bytes, history_bytes)) =
            (self.usage(), self.core.recent.bytes());
        self.disk_bytes().saturating_sub(garbage_bytes + held_bytes) + rows_bytes + history_bytes
    }

    /// If snapshots keep more than `bytes_max` of rows in memory that are on disk by now: the time before which those were
    /// opened that keep the excess.
    pub fn crowding_views(&self, bytes_max: usize) -> Option<Instant> {
        self.core.recent.crowding_views(bytes_max)
    }

    /// The memory of very large batches that are not on disk yet, or that snapshots still keep. This does not block.
    pub fn large_batch_bytes(&self) -> usize {
        self.core.recent.large_batch_bytes()
    }

    /// The memory of the tables' indexes outside of the cache. Only very long keys make it large. This does not block.
    pub fn index_bytes(&self) -> usize {
        self.core.tables.index_bytes()
    }

    /// The same with the rows in memory, and with its limit. This waits for a commit in progress.
    pub fn index_size(&self) -> IndexSize {
        self.core.tables.index_size()
    }

    /// Sets how much memory the indexes may take, and each layer from the next one on. The engine merges tables to keep
    /// the indexes below their limit, but refuses no write.
    pub fn limit_memory(&self, index_bytes: usize, layer_bytes: usize) {
        self.core.tables.limit_index(index_bytes);
        self.core.layer_bytes_max.store(layer_bytes as u64, Ordering::Relaxed);
    }

    /// The work that all scans so far have spent on removed rows. A seek past many counts as a few rows.
    pub fn dead_rows_walked(&self) -> u64 {
        self.core.recent.dead_rows_walked()
    }

    /// Reads from the disk, past all caches. The caller can tell from the duration whether reads work.
    pub fn probe(&self) {
        self.core.tables.probe();
    }

    /// Stops freeing space. In a [shadow](super::shadow), that would only make copies.
    pub fn stop_cleaning(&self) {
        self.cleaner.stop();
    }

    /// Prepares a shutdown: from now on, the engine fails instead of waiting for file descriptors.
    pub fn stop_retrying(&self) {
        self.core.flusher.retry_scope.end();
    }

    pub(crate) fn store(&self) -> &ValueStore {
        self.core.store()
    }

    /// Creates a check of the files that hold the current rows.
    pub fn file_check(&self) -> FileCheck {
        let had_values = self.core.store().marker().value_ends.map(|end| end > 0);
        self.core.tables.files().with_values(&self.snapshot(), had_values)
    }

    /// Whether the engine and its background threads work. This does not block, and works on any thread, even while a
    /// commit hangs because of the reported error.
    ///
    /// # Errors
    /// If a flush, a merge or the cleaner failed; the node must stop.
    pub fn check(&self) -> Result<(), EngineError> {
        self.core.flusher.check()
    }

    /// Reports the server's latest measurement of free disk space. While the disk is nearly full, the engine gives
    /// priority to freeing space.
    pub fn set_space(&self, space: DiskSpace) {
        self.core.tables.set_space(space);
    }

    /// How much the engine is about to write by itself, in bytes: rows that are only in memory, the next merge, and
    /// the next file of the cleaner. This does not block.
    pub fn upkeep_bytes(&self) -> u64 {
        self.core.tables.upkeep_bytes()
    }

    fn versions(&self) -> &Values {
        self.core.tables.values.of(Owner::Versions)
    }
}

impl Core {
    fn wait_for_room(&self) -> Result<(), EngineError> {
        let mut writer = locked(&self.writer);
        let added_bytes = std::mem::take(&mut writer.added_bytes).min(writer.layer_full_at);
        let filled = added_bytes as f64 / writer.layer_full_at as f64;
        drop(writer);
        self.flusher.wait_for_room(filled)
    }

    fn commit(&self, batch: Vec<RowChange>) -> Result<(), EngineError> {
        self.flusher.check()?;
        let mut writer = locked(&self.writer);
        let bytes = batch.iter().map(|(key, value)| key.len() + value.as_ref().map_or(0, Bytes::len));
        let room_bytes = if batch.len() < OWN_LAYER_ROWS && bytes.sum::<usize>() < OWN_LAYER_BYTES {
            writer.layer_full_at.saturating_sub(self.recent.commit(&batch) as u64)
        } else {
            self.flusher.seal();
            self.recent.commit_as_layer(batch);
            // At once, since such a layer takes no further commit.
            self.flusher.seal();
            0
        };
        writer.added_bytes += self.room_bytes.swap(room_bytes, Ordering::AcqRel).saturating_sub(room_bytes);
        drop(writer);
        if room_bytes == 0 {
            self.seal();
        }
        Ok(())
    }

    /// Seals the newest layer, to be written to tables.
    fn seal(&self) {
        // Reading the size may wait for the disk, so it is done before taking the lock that commits need.
        let next_full_at = layer_bytes(self.tables.disk_bytes(), self.cache_bytes)
            .min(self.layer_bytes_max.load(Ordering::Relaxed));
        let mut writer = locked(&self.writer);
        self.flusher.seal();
        writer.layer_full_at = next_full_at;
        self.room_bytes.store(next_full_at, Ordering::Release);
    }
}

impl Cleanable for Core {
    type View = DiskSnapshot;

    fn store(&self) -> &ValueStore {
        &self.tables.values
    }

    fn view(&self) -> DiskSnapshot {
        // The value files come last, since a flush adds to them before its rows appear in the tables.
        let (recent, (tables, values)) = self.recent.view(|| (self.tables.view(), self.tables.values.view()));
        DiskSnapshot { recent, tables, values }
    }

    fn free_space(&self) -> Result<FreeSpace, EngineError> {
        self.tables.space_for_cleaning()
    }

    fn remove_rows(&self, keys: Vec<Bytes>) -> Result<(), EngineError> {
        self.wait_for_room()?;
        self.commit(keys.into_iter().map(|key| (key, None)).collect())
    }

    fn persist(&self) -> Result<(), EngineError> {
        self.seal();
        self.flusher.wait_for_all()
    }

    fn history_bytes(&self, first_kept: &[u8]) -> (u64, u64) {
        self.tables.history.bytes(first_kept)
    }

    fn drop_history(&self, first_kept: &[u8]) -> Result<(), EngineError> {
        self.tables.drop_history(first_kept)
    }

    fn remove_retired(&self) -> Result<(), EngineError> {
        self.tables.remove_replaced()?;
        Owner::ALL.into_iter().try_for_each(|owner| self.store().of(owner).remove_retired())
    }
}

impl Background for Core {
    fn signs(&self) -> Signs {
        Signs {
            commits: self.recent.commits(),
            removals: self.recent.removals().of_values,
            bytes: self.tables.cleaned_bytes(),
            is_short: self.tables.is_short(),
        }
    }

    fn fail(&self, error: EngineError) {
        self.flusher.fail(error);
    }
}

/// The size at which a layer is sealed when the tables take `tables_bytes`.
fn layer_bytes(tables_bytes: u64, cache_bytes: u64) -> u64 {
    (tables_bytes / LAYER_FRACTION).min(cache_bytes / 2 * 3).clamp(*LAYER_BYTES.start(), *LAYER_BYTES.end())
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
        Ok(DiskIngest { engine: &self.engine, flush: self.engine.core.tables.flush() })
    }
}

/// An ingestion into a [`FreshDiskEngine`].
pub struct DiskIngest<'a> {
    engine: &'a DiskEngine,
    flush: Flush<Ingestion<'a>>,
}

impl Ingest for DiskIngest<'_> {
    type Engine = DiskEngine;

    fn add(&mut self, key: Bytes, value: Bytes) -> Result<(), EngineError> {
        self.flush.add_portable(self.engine.core.store(), &key, value)
    }

    fn finish(self) -> Result<DiskEngine, EngineError> {
        self.engine.core.tables.finish(self.flush)?;
        Owner::ALL.into_iter().for_each(|owner| self.engine.core.store().of(owner).settle());
        Ok(self.engine.clone())
    }
}

impl Engine for DiskEngine {
    type Snapshot = DiskSnapshot;

    fn snapshot(&self) -> DiskSnapshot {
        self.core.view()
    }

    fn wait_for_room(&self) -> Result<(), EngineError> {
        self.versions().write_if_full()?;
        self.core.wait_for_room()
    }

    fn wait_for_memory(&self) -> Result<(), EngineError> {
        // As for the size of layers, the cache tells how much memory there is.
        if self.large_batch_bytes() as u64 > self.core.cache_bytes {
            self.core.flusher.wait_for_all()?;
        }
        Ok(())
    }

    fn file_value(&self, value: &[u8]) -> Option<Address> {
        Some(self.versions().append(value))
    }

    fn commit(&self, batch: Vec<RowChange>) -> Result<(), EngineError> {
        self.core.commit(batch)?;
        self.versions().settle();
        Ok(())
    }

    fn has_room(&self) -> bool {
        let Core { room_bytes, flusher, .. } = &*self.core;
        room_bytes.load(Ordering::Acquire) >= ROOM_BYTES_MIN
            && flusher.has_room()
            && self.versions().has_room()
    }

    fn is_nearly_full(&self) -> bool {
        self.core.tables.is_nearly_full()
    }

    fn persist(&self) -> Result<(), EngineError> {
        self.core.persist()
    }
}

/// A snapshot of a [`DiskEngine`].
#[derive(Clone)]
pub struct DiskSnapshot {
    recent: View,
    tables: TablesView,
    values: ValuesView,
}

impl DiskSnapshot {
    fn find(&self, key: &[u8], wanted: Wanted) -> Result<Option<Bytes>, EngineError> {
        let stored = self.recent.get(key).map_or_else(|| self.tables.get(key), Ok)?;
        stored.map(|row| self.values.resolve(key, row, wanted)).transpose()
    }

    fn stored_range(
        &self,
        start: &[u8],
        end: &[u8],
    ) -> impl DoubleEndedIterator<Item = Result<Row, EngineError>> + Send + use<> {
        let of_part = |part| self.recent.sources(part, start, end, self.tables.opener(part));
        Merged::new(layout::parts_of(start, end).flat_map(of_part)).filter_map(existing)
    }
}

impl StoredView for DiskSnapshot {
    fn stored(&self, start: &[u8], end: &[u8]) -> StoredRows {
        Box::new(self.stored_range(start, end))
    }

    fn values(&self) -> &ValuesView {
        &self.values
    }
}

impl Snapshot for DiskSnapshot {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.find(key, Wanted::Rows)
    }

    fn head(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.find(key, Wanted::Heads)
    }

    fn read_row(&self, pointer: &[u8]) -> Result<Bytes, EngineError> {
        self.values.read_row(pointer)
    }

    fn read_values(&self, addresses: &[Address]) -> Result<Vec<Bytes>, EngineError> {
        self.values.of(Owner::Versions).read_all(addresses)
    }

    fn bytes_in_memory(&self, key: &[u8]) -> Option<usize> {
        let recent = self.recent.get(key);
        match recent.as_ref().map(Option::as_deref).or_else(|| self.tables.get_loaded(key))? {
            Some(row) => layout::pointer_of(key, row).is_none().then_some(row.len()),
            None => Some(0),
        }
    }

    fn range(
        &self,
        start: &[u8],
        end: &[u8],
    ) -> impl DoubleEndedIterator<Item = Result<Row, EngineError>> + Send + 'static {
        self.values.resolve_all(self.stored_range(start, end), Wanted::Rows)
    }

    fn heads(&self, start: &[u8], end: &[u8]) -> BoxedRows {
        Box::new(self.values.resolve_all(self.stored_range(start, end), Wanted::Heads))
    }

    fn keys(
        &self,
        start: &[u8],
        end: &[u8],
    ) -> impl DoubleEndedIterator<Item = Result<Bytes, EngineError>> + Send + 'static {
        self.stored_range(start, end).map(raftmap_state::engine::key_of)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use raftmap_raft::{Entry, GroupId, LogIndex, Payload, Term};

    use super::*;
    use raftmap_state::format::table::map_key;
    use raftmap_state::{
        Body, Command, LEVEL, MapId, MapName, Put, PutEntry, StateMachine, Write, WriteRequest,
    };

    #[test]
    fn tables_get_tombstones_only_for_rows_that_they_may_have() {
        let folder = tempfile::tempdir().unwrap();
        let engine = DiskEngine::open(folder.path(), DiskOptions::default()).unwrap();
        let commit = |numbers: std::ops::Range<u32>, value: Option<&'static str>| {
            let key = |number: u32| Bytes::from([&[2][..], &number.to_be_bytes()].concat());
            engine.commit(numbers.map(|number| (key(number), value.map(Bytes::from))).collect()).unwrap();
        };
        let rows = || engine.snapshot().range(&[2], &[3]).count();
        commit(0..10, Some("stored"));
        engine.persist().unwrap();
        let before = engine.disk_bytes();
        commit(5..10_000, Some("in memory"));
        commit(2..10_000, None);
        assert_eq!(rows(), 2);
        engine.persist().unwrap();
        assert_eq!(rows(), 2);
        assert!(engine.disk_bytes() < before + 10_000, "{} bytes", engine.disk_bytes());
    }

    #[test]
    fn rows_of_loaded_tables_need_no_disk_unless_their_values_are_in_files() {
        let folder = tempfile::tempdir().unwrap();
        let engine = DiskEngine::open(folder.path(), DiskOptions::default()).unwrap();
        let mut machine = StateMachine::open(engine.clone(), GroupId::DEFAULT).unwrap();
        let put = |key: &'static str, bytes| PutEntry {
            key: key.into(),
            value: vec![1; bytes].into(),
            ttl_ms: None,
        };
        let request =
            WriteRequest::Put(Put { entries: vec![put("a", 10), put("c", 5000)], return_previous: false });
        let write = Write { map: MapName::default(), request, session: None, answer_bytes_max: u32::MAX };
        for (index, body) in (1..).zip([Body::RaiseLevel(LEVEL), Body::Write(write)]) {
            let payload = Payload::Command(Command { stamped_time_ms: None, trace: None, body }.encode());
            machine.apply(&[Entry { term: Term(1), index: LogIndex(index), payload }]).unwrap();
        }
        engine.persist().unwrap();
        let bytes = |key: &str| engine.snapshot().bytes_in_memory(&map_key(MapId::ORIGINAL, key.as_bytes()));
        assert_eq!(bytes("b"), None, "no table is loaded");
        let deadline = Instant::now() + Duration::from_secs(60);
        while bytes("b").is_none() {
            assert!(Instant::now() < deadline, "asking does not load the tables");
            std::thread::yield_now();
        }
        assert!(bytes("a").is_some_and(|bytes| bytes > 10));
        assert_eq!([bytes("b"), bytes("c")], [Some(0), None]);
    }

    #[test]
    #[ignore = "a long run: writes 1.2 GB, so build it with --release"]
    fn deleted_long_keys_leave_the_index_of_large_tables() {
        use std::time::{Duration, Instant};

        use crate::IndexRoom;

        let directory = tempfile::tempdir().unwrap();
        let engine = DiskEngine::open(directory.path(), DiskOptions::default()).unwrap();
        let mut rng = fastrand::Rng::with_seed(1);
        let mut random = |first: u8, len: usize| {
            let mut bytes = vec![first; len];
            rng.fill(&mut bytes[1..]);
            Bytes::from(bytes)
        };
        let write = |batch| engine.wait_for_room().and_then(|()| engine.commit(batch)).unwrap();
        for first in (0..1_400_000_u32).step_by(1000) {
            let key = |nth: u32| Bytes::from([&[2][..], &nth.to_be_bytes()].concat());
            write((first..first + 1000).map(|nth| (key(nth), Some(random(0, 900)))).collect());
        }
        engine.persist().unwrap();
        assert!(engine.disk_bytes() > 1 << 30);

        engine.limit_memory(42 << 20, 24 << 20);
        let mut live = std::collections::VecDeque::new();
        for round in 0..100 {
            let began = Instant::now();
            while engine.index_size().room() == IndexRoom::Merging {
                assert!(began.elapsed() < Duration::from_secs(60), "{:?}", engine.index_size());
                std::thread::sleep(Duration::from_millis(10));
            }
            println!("round {round} waited {:?}", began.elapsed());
            assert_eq!(engine.index_size().room(), IndexRoom::Free);
            live.extend((0..500).map(|_| random(3, 4096)));
            write(live.iter().rev().take(500).map(|key| (key.clone(), Some(Bytes::new()))).collect());
            let excess = live.len().saturating_sub(2500);
            write(live.drain(..excess).map(|key| (key, None)).collect());
        }
    }

    #[test]
    fn layers_grow_with_the_tables_within_bounds() {
        let sizes = |cache_bytes| [0, 1 << 29, 1 << 40].map(|tables| layer_bytes(tables, cache_bytes) >> 20);
        assert_eq!([1 << 30, 16 << 20, 0].map(sizes), [[16, 32, 96], [16, 24, 24], [16, 16, 16]]);
    }
}
