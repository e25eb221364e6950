//! Tables on disk: a tree of lsm-tree, without its memtable and without a journal. The [history](HistoryTables) has a
//! second one. The [parent module](super) lists what this assumes about the library.
//!
//! An *ingestion* writes sorted rows as one new *run* of tables. Merges combine runs, and free the space of removed
//! rows. They need space for their output first, so a nearly full disk is merged in parts.

use std::cell::Cell;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use lsm_tree::compaction::{Leveled, PullDown};
use lsm_tree::{AbstractTree, AnyTree, SequenceNumberCounter, Slice};
use raftmap_state::locked;
use rustix::fs::statvfs;

use super::directory::{self, DirectoryLock, Opened};
use super::dividers;
use super::history_tables::HistoryTables;
use super::table_cache::{self, TableCache};
use super::table_changes::{Change, TableChanges, repeat};
use super::table_sets::{TableSet, TableSets};
use super::tree_version::TreeVersion;
use super::upkeep::{Extent, MERGE_ALL_BYTES_MAX, Merge, Needs, Room, TABLE_BYTES, TableStats};
use super::write_behind::WriteBehind;
use crate::error::engine_error;
use crate::files::{FileCheck, WrittenFile};
use crate::index_size::IndexSize;
use crate::layers::flusher::{Freed, Store};
use crate::layers::live_range::OpenTables;
use crate::layers::recent::{Layer, LayerRow, Recent};
use crate::options::DiskOptions;
use raftmap_state::engine::Row;
use raftmap_state::engine::cleaner::FreeSpace;
use raftmap_state::engine::flush::{Flush, TableWriter};
use raftmap_state::engine::merge::existing;
use raftmap_state::engine::space::DiskSpace;
use raftmap_state::engine::values::store::{MARKER_KEY, Marker, ValueStore};
use raftmap_state::error::EngineError;
use raftmap_state::format::layout::{self, Owner, Part};

/// No stored key is longer, but a client may ask for one.
const KEY_BYTES_MAX: usize = u16::MAX as usize;
/// With this many runs, tables are merged even if the disk is nearly full: more runs would soon make the tree
/// unreadable.
const RUNS_TO_FORCE_MERGE: usize = 64;
/// Large tables are merged for their removed rows only after this time without a flush. Until then, regular merges take
/// these rows down, and further merges would slow the writes.
const QUIET_MIN: Duration = Duration::from_secs(3);
/// Allows the last level to be any number of times larger than the one above it.
const LEVEL_RATIO_MAX: f32 = 1e9;
/// The maximum size of a row in a table in addition to key and value.
const ROW_OVERHEAD_BYTES: usize = 32;
/// The size of a value file, in bytes.
const VALUE_FILE_BYTES: u64 = 32 << 20;

/// The tables, and the value files that their rows refer to.
pub(crate) struct Tables {
    tree: AnyTree,
    changes: Arc<TableChanges>,
    pub(crate) history: HistoryTables,
    pub(crate) values: ValueStore,
    /// The first sequence number that no table has yet.
    visible: SequenceNumberCounter,
    sets: TableSets,
    /// After `sets`, so that its thread finds nothing to load when both are dropped.
    cache: TableCache,
    /// As of the last change of the tables, without the rows in memory.
    index_size: Mutex<IndexSize>,
    /// The directory of the tree.
    path: PathBuf,
    /// Rows that are not in tables yet.
    recent: Arc<Recent>,
    /// The server's last measurement of the disk.
    space: Mutex<Option<DiskSpace>>,
    /// The disk space that merges need, as of the last change of the tables.
    needs: Mutex<Needs>,
    /// The free disk space at the start of the current merge; 0: no merge is running.
    free_before_bytes: AtomicU64,
    /// Whether tables are merged a few at a time, because the remaining rows did not fit on the disk beside them.
    merges_in_parts: AtomicBool,
    /// The runs that [`Self::divide`] has added for the current merge. Writes must not slow down for them.
    filler_runs: AtomicUsize,
    last_flush: Mutex<Instant>,
    _lock: DirectoryLock,
}

/// A view of the tables at one moment.
#[derive(Clone)]
pub(crate) struct TablesView {
    set: Arc<TableSet>,
    /// Keeps the directory locked.
    _tables: Arc<Tables>,
}

impl Tables {
    /// Opens or creates the tables in `directory`, which stays locked while a handle exists.
    pub(crate) fn open(
        directory: &Path,
        options: DiskOptions,
        recent: Arc<Recent>,
    ) -> Result<Arc<Self>, EngineError> {
        let loaded_bytes = table_cache::share_of(options.cache_bytes);
        let Opened { tree, changes, history, is_history_new, value_folders, visible, path, lock } =
            directory::open(directory, options.cache_bytes - loaded_bytes)?;
        let marker =
            tree.get(MARKER_KEY, visible.get()).map_err(|error| engine_error("open tables", error))?;
        let marker = Marker::decode(marker.map(Bytes::from_owner))?;
        if is_history_new && !marker.last_history_key.is_empty() {
            // The next start must not take the empty tree for the right one.
            let _kept = std::fs::remove_dir_all(&history.path);
            return Err(engine_error("open the tables of history", lsm_tree::Error::Unrecoverable));
        }
        history.drop_after(&marker.last_history_key)?;
        let cache = TableCache::start(loaded_bytes)?;
        let tables = Self {
            sets: TableSets::new(TableSet::latest(&tree, &history.tree, &cache, None)),
            cache,
            index_size: Mutex::new(index_of(&tree)),
            tree,
            changes,
            history,
            values: ValueStore::open(value_folders, marker, VALUE_FILE_BYTES)?,
            visible,
            path,
            recent,
            space: Mutex::default(),
            needs: Mutex::default(),
            free_before_bytes: AtomicU64::default(),
            merges_in_parts: AtomicBool::default(),
            filler_runs: AtomicUsize::default(),
            last_flush: Mutex::new(Instant::now()),
            _lock: lock,
        };
        *locked(&tables.needs) = tables.stats().needs();
        Ok(Arc::new(tables))
    }

    pub(crate) fn view(self: &Arc<Self>) -> TablesView {
        TablesView { set: self.sets.current(), _tables: Arc::clone(self) }
    }

    fn ingest(&self) -> Ingestion<'_> {
        Ingestion { tree: &self.tree, changes: &self.changes, path: &self.path, begun: None }
    }

    fn ingest_history(&self) -> Ingestion<'_> {
        let HistoryTables { tree, changes, path } = &self.history;
        Ingestion { tree, changes, path, begun: None }
    }

    pub(crate) fn flush(&self) -> Flush<Ingestion<'_>> {
        Flush::new(self.ingest(), self.ingest_history())
    }

    /// Completes a flush, and shows its rows to new views.
    pub(crate) fn finish(&self, flush: Flush<Ingestion<'_>>) -> Result<(), EngineError> {
        flush.finish(&self.values)?;
        self.show_latest();
        Ok(())
    }

    fn show_latest(&self) {
        self.sets.update(|earlier| {
            // Updates run one at a time, so an older measurement cannot replace a newer one.
            let measured = index_of(&self.tree);
            let mut size = locked(&self.index_size);
            *size = IndexSize { bytes_max: size.bytes_max, ..measured };
            drop(size);
            TableSet::latest(&self.tree, &self.history.tree, &self.cache, Some(earlier))
        });
    }

    pub(crate) fn index_bytes(&self) -> usize {
        locked(&self.index_size).bytes()
    }

    pub(crate) fn limit_index(&self, bytes_max: usize) {
        locked(&self.index_size).bytes_max = bytes_max;
    }

    pub(crate) fn index_size(&self) -> IndexSize {
        // In this order, a layer that is just being written counts twice rather than not at all.
        let unwritten_bytes = self.recent.index_bytes();
        IndexSize { unwritten_bytes, ..*locked(&self.index_size) }
    }

    /// The size of the replaced tables that views keep on disk. This does not block.
    pub(crate) fn held_bytes(&self) -> u64 {
        self.sets.held_bytes()
    }

    /// The size on disk without history and value files, in bytes.
    pub(crate) fn disk_bytes(&self) -> u64 {
        self.tree.disk_space()
    }

    /// Creates a check of the files that hold the current rows.
    pub(crate) fn files(&self) -> FileCheck {
        let versions = [self.tree.current_version(), self.history.tree.current_version()];
        let file = |path: &Path, checksum| WrittenFile { path: path.to_owned(), checksum };
        let tables = versions.iter().flat_map(|version| version.iter_tables());
        let files = tables.map(|table| file(&table.path, table.checksum().into_u128())).collect();
        FileCheck::new(files, versions)
    }

    pub(crate) fn probe(&self) {
        super::table_list::probe(&self.path);
    }

    pub(crate) fn set_space(&self, space: DiskSpace) {
        *locked(&self.space) = Some(space);
    }

    /// See [`crate::DiskEngine::upkeep_bytes`].
    pub(crate) fn upkeep_bytes(&self) -> u64 {
        let free_before_bytes = self.free_before_bytes.load(Ordering::Relaxed);
        // A running merge needs no more space for what it has already written. If measuring fails, the caller will get
        // the same error from other operations.
        let merged_bytes = free_before_bytes.saturating_sub(self.free_bytes().unwrap_or(free_before_bytes));
        let needs = *locked(&self.needs);
        // The cleaner copies up to half of a file before it frees anything.
        let cleaner_bytes = self.values.bytes().min(VALUE_FILE_BYTES) / 2;
        let (rows_bytes, other_bytes) = self.recent.bytes();
        needs.upkeep_bytes(rows_bytes, merged_bytes) + other_bytes + cleaner_bytes
    }

    /// The size of the value files and of the history.
    pub(crate) fn cleaned_bytes(&self) -> u64 {
        self.values.bytes() + self.history.bytes(&[]).0
    }

    /// See [`DiskSpace::missing_bytes`].
    pub(crate) fn is_short(&self) -> bool {
        let space = *locked(&self.space);
        space.is_some_and(|space| space.missing_bytes(self.cleaned_bytes()) > 0)
    }

    /// See [`DiskSpace::is_low`].
    pub(crate) fn is_nearly_full(&self) -> bool {
        locked(&self.space).is_some_and(|space| space.is_low())
    }

    pub(crate) fn space_for_cleaning(&self) -> Result<FreeSpace, EngineError> {
        // The reserve is there for work that frees space. Copies free none while a view keeps their originals.
        let room = Room { is_low: self.values.retired_bytes() == 0, ..self.room()? };
        Ok(FreeSpace { bytes: room.merge_bytes_max(), is_short: self.is_short() })
    }

    /// Drops the tables of history that are entirely before this key.
    pub(crate) fn drop_history(&self, first_kept: &[u8]) -> Result<(), EngineError> {
        self.history.drop_before(first_kept)?;
        self.show_latest();
        Ok(())
    }

    fn stats(&self) -> TableStats {
        let mut stats = TableStats::default();
        for level in self.tree.current_version().iter_levels() {
            let mut extents = Vec::new();
            for table in level.iter().flat_map(|run| run.iter()) {
                let metadata = &table.metadata;
                stats.rows += metadata.item_count;
                stats.removed += metadata.tombstone_count;
                let key = |key: &Slice| Bytes::copy_from_slice(key);
                let (first, last) = (key(metadata.key_range.min()), key(metadata.key_range.max()));
                extents.push(Extent { first, last, bytes: metadata.file_size });
            }
            stats.levels.push(extents);
        }
        stats
    }

    /// The free space on the disk, without quotas.
    fn free_bytes(&self) -> Result<u64, EngineError> {
        let failed = |error| engine_error("measure the free disk space", io::Error::from(error));
        let disk = statvfs(&self.path).map_err(failed)?;
        Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
    }

    fn room(&self) -> Result<Room, EngineError> {
        let free_bytes = self.free_bytes()?;
        let (space, (rows_bytes, other_bytes)) = (*locked(&self.space), self.recent.bytes());
        Ok(Room {
            // A quota may leave less than the free space.
            free_bytes: space.map_or(free_bytes, |space| free_bytes.min(space.free_bytes)),
            reserve_bytes: space.map_or(0, |space| space.reserve_bytes),
            unwritten_bytes: rows_bytes + other_bytes,
            is_low: space.is_some_and(|space| space.is_low()),
        })
    }

    /// Whether new tables with only the existing rows fit in `bytes`.
    fn rows_fit(self: &Arc<Self>, bytes: u64) -> Result<bool, EngineError> {
        let mut needed = 0;
        for row in self.view().range(Part::Rows, &[0], &[u8::MAX]) {
            let (key, value) = row?;
            needed += (key.len() + value.len() + ROW_OVERHEAD_BYTES) as u64;
            if needed > bytes {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Merges some tables. Returns whether there were any to merge.
    fn merge(&self, merge: Merge) -> Result<bool, EngineError> {
        if let Merge::Slice { table_bytes, span } = merge {
            self.divide(table_bytes, span)?;
        }
        self.free_before_bytes.store(self.free_bytes()?, Ordering::Relaxed);
        let (before, watermark) = (self.tree.current_version().id(), self.visible.get().saturating_sub(1));
        let leveled = Leveled::default;
        self.changes.run(&self.tree, "merge tables", || match merge {
            Merge::Regular { level_tables, table_bytes } => {
                let levels = leveled().with_l0_threshold(level_tables).with_table_target_size(table_bytes);
                self.tree.compact(Arc::new(levels), watermark)
            }
            Merge::All => self.tree.major_compact(TABLE_BYTES, watermark),
            Merge::Lower { level } => {
                let above_last = self.tree.tree_config().level_count - 2;
                self.tree.compact(Arc::new(PullDown(level, above_last)), watermark)
            }
            // With this threshold every level counts as too large, and the last of them is merged first.
            Merge::Part { table_bytes } => {
                let parts = leveled().with_l0_threshold(0).with_table_target_size(table_bytes);
                self.tree.compact(Arc::new(parts), watermark)
            }
            // With this ratio no level above the last one counts as too large, so the first level is merged.
            Merge::Slice { table_bytes, .. } => {
                let slices = leveled().with_l0_threshold(1).with_table_target_size(table_bytes);
                let slices = slices.with_level_ratio_policy(vec![LEVEL_RATIO_MAX]);
                self.tree.compact(Arc::new(slices), watermark)
            }
        })?;
        self.filler_runs.store(0, Ordering::Relaxed);
        let has_merged = self.tree.current_version().id() != before;
        if has_merged {
            self.show_latest();
        }
        self.remove_replaced()?;
        *locked(&self.needs) = self.stats().needs();
        self.free_before_bytes.store(0, Ordering::Relaxed);
        Ok(has_merged)
    }

    /// Makes the next merge of the first level start a new table after each `span` tables of the last level.
    /// lsm-tree starts a new table after a certain size, so this adds that much filler at each of these keys: tombstones of rows
    /// that never existed. They also prevent lsm-tree from moving a single table down unchanged.
    fn divide(&self, table_bytes: u64, span: usize) -> Result<(), EngineError> {
        let stats = self.stats();
        let [first, .., above, last] = &stats.levels[..] else { return Ok(()) };
        let Some(lowest) = last.first() else { return Ok(()) };
        repeat(|| {
            let mut rows = self.ingest();
            // Also at both ends: a slice that reaches beyond the last level is never merged.
            let is_divided = |nth: usize| nth.is_multiple_of(span) || nth + 2 == last.len();
            for (_, pair) in last.windows(2).enumerate().filter(|(nth, _)| is_divided(*nth)) {
                // The keys of an ingestion must ascend, whatever follows a table.
                for key in dividers::after(&pair[0].last, table_bytes).take_while(|key| *key < pair[1].last) {
                    rows.add(&key, None)?;
                }
            }
            rows.finish()
        })?;
        // lsm-tree merges the level that exceeds its limit the most. For the first level, the number of runs counts;
        // for others, the size. So add runs of filler until the first level is chosen.
        let above_bytes: u64 = above.iter().map(|table| table.bytes).sum();
        let runs = above_bytes / table_bytes.max(1) + 1;
        for _ in first.len() as u64 + 1..runs {
            self.filler_runs.fetch_add(1, Ordering::Relaxed);
            repeat(|| {
                let mut rows = self.ingest();
                dividers::after(&lowest.last, 0).try_for_each(|key| rows.add(&key, None))?;
                rows.finish()
            })?;
        }
        Ok(())
    }

    /// Deletes the tables that were merged or dropped, except those that are still being read.
    pub(crate) fn remove_replaced(&self) -> Result<(), EngineError> {
        for (tree, path) in [(&self.tree, &self.path), (&self.history.tree, &self.history.path)] {
            let removed = tree.get_version_history_lock().maintenance(path, self.visible.get());
            removed.map_err(|error| engine_error("remove replaced tables", error))?;
        }
        self.sets.remove_unused();
        Ok(())
    }
}

/// The memory of the tree's indexes, without a limit.
fn index_of(tree: &AnyTree) -> IndexSize {
    let version = tree.current_version();
    let mut levels = Vec::from_iter(version.iter_levels().map(|level| {
        level.iter().flat_map(|run| run.iter()).map(|table| table.pinned_block_index_size()).sum::<usize>()
    }));
    let merged_bytes = levels.pop().unwrap_or(0);
    IndexSize { merged_bytes, upper_bytes: levels.iter().sum(), unwritten_bytes: 0, bytes_max: usize::MAX }
}

impl Store for Arc<Tables> {
    /// Adds the rows of a layer as tables, in one atomic step.
    fn add(&self, layer: &Layer) -> Result<(), EngineError> {
        let [has_rows, has_history] = &[false; 2].map(Cell::new);
        // The values that a failed attempt has filed are garbage, which the cleaner frees.
        repeat(|| {
            let rows = Once { ingestion: self.ingest(), is_finished: has_rows };
            let history = Once { ingestion: self.ingest_history(), is_finished: has_history };
            let (mut flush, stored) = (Flush::new(rows, history), self.view());
            layer.try_for_each(|key, row| match row {
                LayerRow::Set(value) => flush.add(&self.values, key, Some(value)),
                // A tombstone would hide nothing, and every scan would visit it until the tables are merged.
                LayerRow::Transient if matches!(stored.get(key), Ok(None)) => Ok(()),
                LayerRow::Transient | LayerRow::Removed => flush.add(&self.values, key, None),
            })?;
            drop(stored);
            flush.finish(&self.values)
        })?;
        self.show_latest();
        *locked(&self.needs) = self.stats().needs();
        *locked(&self.last_flush) = Instant::now();
        Ok(())
    }

    fn layer_dropped(&self) {
        // Views now read the layer's rows from tables, with the addresses of their values, so the cleaner can see them.
        self.values.of(Owner::Maps).settle();
    }

    fn merge_some(&self) -> Result<bool, EngineError> {
        let (stats, room) = (self.stats(), self.room()?);
        if stats.cheap_merge(&room).map_or(Ok(false), |merge| self.merge(merge))? {
            return Ok(true);
        }
        if stats.is_merge_premature(&room) {
            return Ok(false);
        }
        let forced = (self.runs() >= RUNS_TO_FORCE_MERGE).then(|| stats.regular_merge(&room));
        stats.next_merge(&room).or(forced).map_or(Ok(false), |merge| self.merge(merge))
    }

    /// Frees the space of removed rows: in one merge if its output fits, or else in parts if the disk is nearly full.
    /// Large tables are merged in parts while there is space, so that other merges need not wait.
    fn free_space(&self) -> Result<Freed, EngineError> {
        self.remove_replaced()?;
        let (stats, room) = (self.stats(), self.room()?);
        // A merge frees nothing of what a slow reader holds, and its copy must not use up the reserve.
        let is_held = self.sets.shared_bytes() > if room.is_low { 0 } else { stats.bytes() / 2 };
        let index_needs_merge = self.index_size().needs_merge();
        let is_large = stats.bytes() > MERGE_ALL_BYTES_MAX && !room.is_low;
        let is_busy = is_large && !index_needs_merge && locked(&self.last_flush).elapsed() < QUIET_MIN;
        if is_held || is_busy || !(stats.is_worth_merging(&room) || index_needs_merge) {
            self.merges_in_parts.store(false, Ordering::Relaxed);
            return Ok(Freed::All);
        }
        let bytes_max = room.merge_bytes_max();
        // Unless the disk is nearly full, leave half of the space to client writes.
        let bytes_max = if room.is_low { bytes_max } else { bytes_max / 2 };
        if !is_large && !self.merges_in_parts.load(Ordering::Relaxed) {
            if stats.bytes() <= bytes_max || self.rows_fit(bytes_max)? {
                self.merge(Merge::All)?;
                return Ok(Freed::All);
            }
            self.merges_in_parts.store(room.is_low, Ordering::Relaxed);
        }
        match stats.next_part(&room).filter(|_| room.is_low || is_large) {
            Some(part) if self.merge(part)? => Ok(Freed::Some),
            _ => {
                self.merges_in_parts.store(false, Ordering::Relaxed);
                Ok(Freed::Nothing)
            }
        }
    }

    fn frees_much(&self, removed: u64) -> Result<bool, EngineError> {
        let stats = self.stats();
        Ok(self.index_size().needs_flush() || stats.rows > 0 && stats.frees_much(removed, &self.room()?))
    }

    fn is_freeing_urgent(&self) -> bool {
        let size = self.index_size();
        size.needs_flush() || size.needs_merge()
    }

    fn runs(&self) -> usize {
        self.tree.l0_run_count().saturating_sub(self.filler_runs.load(Ordering::Relaxed))
    }
}

impl TablesView {
    fn tree_of(&self, key: &[u8]) -> &TreeVersion {
        self.set.of(if layout::is_history(key) { Part::History } else { Part::Rows })
    }

    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        if key.len() > KEY_BYTES_MAX { Ok(None) } else { self.tree_of(key).get(key) }
    }

    /// Like [`Self::get`]. `None`: that may need the disk.
    pub(crate) fn get_loaded(&self, key: &[u8]) -> Option<Option<&[u8]>> {
        self.tree_of(key).get_loaded(key)
    }

    /// The existing rows from `start` (inclusive) to `end` (exclusive). `start` must be less than `end`.
    fn range(
        &self,
        part: Part,
        start: &[u8],
        end: &[u8],
    ) -> impl DoubleEndedIterator<Item = Result<Row, EngineError>> + use<> {
        self.opener(part)(start, end).filter_map(existing)
    }

    pub(crate) fn opener(&self, part: Part) -> OpenTables {
        let set = Arc::clone(&self.set);
        Box::new(move |start, end| {
            // The rows may outlive the view, and must not have the last handles of its tables.
            let held = Arc::clone(&set);
            Box::new(set.of(part).range(start, end).inspect(move |_| {
                let _held = &held;
            }))
        })
    }
}

/// An ingestion of rows, sorted by key.
pub(crate) struct Ingestion<'a> {
    tree: &'a AnyTree,
    changes: &'a TableChanges,
    path: &'a Path,
    /// Begun with the first row, since that creates a file.
    begun: Option<(lsm_tree::AnyIngestion<'a>, WriteBehind, Change<'a>)>,
}

impl TableWriter for Ingestion<'_> {
    fn add(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), EngineError> {
        let failed = |error| engine_error("add rows", error);
        let (rows, write_behind, _) = match &mut self.begun {
            Some(begun) => begun,
            none => {
                let change =
                    self.changes.begin(self.tree).map_err(|error| failed(lsm_tree::Error::from(error)))?;
                let write_behind = WriteBehind::new(self.path);
                none.insert((self.tree.ingestion().map_err(failed)?, write_behind, change))
            }
        };
        write_behind.add(key.len() + value.map_or(0, <[u8]>::len)).map_err(|error| failed(error.into()))?;
        match value {
            Some(value) => rows.write(key, value).map_err(failed),
            None => rows.write_tombstone(key).map_err(failed),
        }
    }

    fn finish(self) -> Result<(), EngineError> {
        let Some((rows, _, change)) = self.begun else { return Ok(()) };
        change.commit(|| rows.finish()).map_err(|error| engine_error("finish adding rows", error))
    }
}

/// An ingestion that does nothing if an earlier attempt at its flush has finished it. Tables of history must not overlap.
struct Once<'a> {
    ingestion: Ingestion<'a>,
    is_finished: &'a Cell<bool>,
}

impl TableWriter for Once<'_> {
    fn add(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), EngineError> {
        if self.is_finished.get() { Ok(()) } else { self.ingestion.add(key, value) }
    }

    fn finish(self) -> Result<(), EngineError> {
        self.ingestion.finish().map(|()| self.is_finished.set(true))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    /// Adds runs with random rows and removals. Returns the rows that remain.
    fn add_runs(tables: &Tables, runs: u8, rng: &mut fastrand::Rng) -> BTreeMap<Bytes, Bytes> {
        let mut rows = BTreeMap::new();
        for run in 0..runs {
            let mut ingestion = tables.ingest();
            for key in (0..=u8::MAX).map(|byte| Bytes::from(vec![2, byte])) {
                match rng.u8(..3) {
                    0 => ingestion.add(&key, None).map(|()| rows.remove(&key)).unwrap(),
                    1 => ingestion
                        .add(&key, Some(&[run]))
                        .map(|()| rows.insert(key, vec![run].into()))
                        .unwrap(),
                    _ => None,
                };
            }
            ingestion.finish().unwrap();
            tables.show_latest();
        }
        rows
    }

    /// Compares random reads with `rows`, until a condition holds.
    fn read_until(tables: &Arc<Tables>, rows: &BTreeMap<Bytes, Bytes>, mut is_done: impl FnMut() -> bool) {
        let (mut rng, deadline) = (fastrand::Rng::with_seed(1), Instant::now() + Duration::from_secs(60));
        while !is_done() {
            assert!(Instant::now() < deadline);
            let first = rng.u8(..u8::MAX);
            let [start, end] = [first, rng.u8(first + 1..)].map(|byte| Bytes::from(vec![2, byte]));
            let (view, expected) = (tables.view(), rows.range(start.clone()..end.clone()));
            let expected = expected.map(|(key, value)| (key.clone(), value.clone()));
            assert_eq!(view.get(&start).unwrap().as_ref(), rows.get(&start));
            assert!(view.range(Part::Rows, &start, &end).map(Result::unwrap).eq(expected.clone()));
            assert!(view.range(Part::Rows, &start, &end).rev().map(Result::unwrap).eq(expected.rev()));
        }
    }

    #[test]
    fn tables_that_are_read_often_are_loaded_until_they_are_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let tables = Tables::open(directory.path(), DiskOptions::default(), Arc::default()).unwrap();
        let all_bytes = tables.cache.free_bytes();
        let rows = add_runs(&tables, 3, &mut fastrand::Rng::with_seed(1));
        assert_eq!(tables.cache.free_bytes(), all_bytes, "nothing was read");
        read_until(&tables, &rows, || tables.sets.current().of(Part::Rows).loaded_tables() == 3);
        let mut reads = 0..1000;
        read_until(&tables, &rows, || reads.next().is_none());
        tables.show_latest();
        assert_eq!(tables.sets.current().of(Part::Rows).loaded_tables(), 3, "later sets share them");

        assert!(tables.cache.free_bytes() < all_bytes && tables.merge(Merge::All).unwrap());
        // The loading thread may still hold the last one.
        let deadline = Instant::now() + Duration::from_secs(60);
        while tables.cache.free_bytes() < all_bytes {
            assert!(Instant::now() < deadline, "replaced tables keep their memory");
            std::thread::yield_now();
        }
    }

    #[test]
    fn no_more_tables_are_loaded_than_fit() {
        let directory = tempfile::tempdir().unwrap();
        // An eighth of this holds some of the tables.
        let options = DiskOptions { cache_bytes: 8 * 11_000 };
        let tables = Tables::open(directory.path(), options, Arc::default()).unwrap();
        let rows = add_runs(&tables, 4, &mut fastrand::Rng::with_seed(2));
        let loaded = || tables.sets.current().of(Part::Rows).loaded_tables();
        read_until(&tables, &rows, || loaded() > 0);
        let mut reads = 0..1000;
        read_until(&tables, &rows, || reads.next().is_none());
        assert!(loaded() < 4 && tables.cache.free_bytes() < 11_000);
    }

    fn open(directory: &Path) -> Arc<Tables> {
        Tables::open(directory, DiskOptions::default(), Arc::default()).unwrap()
    }

    /// An unfinished ingestion of about 1 kB for each key.
    fn ingestion_of(tables: &Tables, keys: impl Iterator<Item = usize>) -> Ingestion<'_> {
        let mut rows = tables.ingest();
        keys.for_each(|n| rows.add(format!("key {n:04}").as_bytes(), Some(&[7; 1000])).unwrap());
        rows
    }

    #[test]
    fn each_finished_ingestion_adds_one_run() {
        let directory = tempfile::tempdir().unwrap();
        let tables = open(directory.path());
        for number in 1..=255 {
            ingestion_of(&tables, 0..2).finish().unwrap();
            assert!(tables.path.join(format!("tables/{number}")).exists());
        }
        drop(ingestion_of(&tables, 0..100));
        drop(tables);
        let tables = open(directory.path());
        assert_eq!((tables.runs(), tables.view().range(Part::Rows, b"a", b"z").count()), (255, 2));
    }

    #[test]
    fn ascending_ingestions_form_one_run() {
        let directory = tempfile::tempdir().unwrap();
        let tables = open(directory.path());
        for keys in [0..2, 2..4, 4..6] {
            ingestion_of(&tables, keys).finish().unwrap();
        }
        assert_eq!((tables.runs(), tables.stats().levels[0].len()), (1, 3));
    }

    #[test]
    fn merges_write_no_more_than_predicted() {
        let directory = tempfile::tempdir().unwrap();
        let tables = open(directory.path());
        let room = |free_bytes| Room { free_bytes, reserve_bytes: 0, unwritten_bytes: 0, is_low: false };
        let check = |plan: fn(&TableStats, &Room) -> Option<Merge>| {
            let (stats, before) = (tables.stats(), tables.tree.current_version());
            let merge = plan(&stats, &room(1 << 30)).unwrap();
            assert!(tables.merge(merge).unwrap());
            let after = tables.tree.current_version();
            let new =
                after.iter_tables().filter(|table| before.iter_tables().all(|old| old.id() != table.id()));
            let written: u64 = new.map(|table| table.metadata.file_size).sum();
            // The new tables have other indexes and filters, so their size can differ slightly.
            assert_ne!(plan(&stats, &room(written * 99 / 100)), Some(merge), "it wrote {written} bytes");
            merge
        };
        let add_run = |first| ingestion_of(&tables, (first..5000).step_by(5)).finish().unwrap();
        (0..4).for_each(add_run);
        assert!(matches!(check(TableStats::next_merge), Merge::Regular { .. }));

        tables.tree.major_compact(1 << 20, 0).unwrap();
        add_run(4);
        assert!(matches!(check(TableStats::next_part), Merge::Slice { .. }));
        // The first parts may only move a slice, which writes nothing.
        let mut parts = 0;
        while matches!(tables.stats().next_part(&room(1 << 30)), Some(Merge::Part { .. })) {
            check(TableStats::next_part);
            parts += 1;
        }
        assert!(parts > 1);
    }

    #[test]
    fn a_level_is_lowered_to_the_last_but_one() {
        let directory = tempfile::tempdir().unwrap();
        let tables = open(directory.path());
        for (keys, level) in [(0..30, 6), (0..20, 5), (10..40, 3)] {
            ingestion_of(&tables, keys).finish().unwrap();
            tables.tree.compact(Arc::new(lsm_tree::compaction::MoveDown(0, level)), 0).unwrap();
        }
        assert!(tables.merge(Merge::Lower { level: 3 }).unwrap());
        assert_eq!(Vec::from_iter(tables.stats().levels.iter().map(Vec::len)), [0, 0, 0, 0, 0, 1, 1]);
        assert_eq!(tables.view().range(Part::Rows, b"a", b"z").count(), 40);
    }

    #[test]
    fn no_slice_overlaps_two_tables_of_the_last_level() {
        let directory = tempfile::tempdir().unwrap();
        let tables = Tables::open(directory.path(), DiskOptions::default(), Arc::default()).unwrap();
        let write = |step, value: Option<&[u8]>| {
            let mut rows = tables.ingest();
            (0..4000).step_by(step).for_each(|n| rows.add(format!("key {n:04}").as_bytes(), value).unwrap());
            rows.finish().unwrap();
        };
        write(1, Some(&[7; 1000]));
        tables.tree.major_compact(1 << 20, 0).unwrap();
        write(2, None);
        assert!(tables.merge(Merge::Slice { table_bytes: 64 << 10, span: 1 }).unwrap());
        let levels = tables.stats().levels;
        let [.., slices, last] = &levels[..] else { panic!("several levels") };
        let overlapped = |slice: &Extent| {
            last.iter().filter(|it| it.first <= slice.last && slice.first <= it.last).count()
        };
        assert_eq!((last.len(), Vec::from_iter(slices.iter().map(overlapped))), (4, vec![1; 4]));
        assert_eq!(tables.view().range(Part::Rows, b"a", b"z").count(), 2000);
    }

    #[test]
    fn wide_slices_have_little_filler_and_it_slows_no_writes() {
        let directory = tempfile::tempdir().unwrap();
        let tables = open(directory.path());
        let write = |step| {
            let mut rows = tables.ingest();
            let keys = (0..4000).step_by(step).map(|n| format!("key {n:04}"));
            keys.for_each(|key| rows.add(key.as_bytes(), Some(&[7; 1000])).unwrap());
            rows.finish().unwrap();
        };
        write(1);
        tables.tree.major_compact(128 << 10, 0).unwrap();
        write(2);
        tables.tree.compact(Arc::new(lsm_tree::compaction::MoveDown(0, 5)), 0).unwrap();
        tables.divide(64 << 10, 16).unwrap();
        assert!(tables.tree.l0_run_count() > 20 && tables.runs() == 1);
        let (stats, per_end) = (tables.stats(), dividers::after(b"key", 64 << 10).count() as u64);
        assert!(stats.levels[6].len() > 20 && stats.removed < 6 * per_end, "{}", stats.removed);

        assert!(tables.merge(Merge::Slice { table_bytes: 64 << 10, span: 16 }).unwrap());
        write(3);
        assert_eq!(tables.runs(), 1);
    }

    #[test]
    fn reads_take_keys_that_are_too_long_to_be_stored() {
        let directory = tempfile::tempdir().unwrap();
        let tables = Tables::open(directory.path(), DiskOptions::default(), Arc::default()).unwrap();
        let [longest, long, longer] = [0, 1, 2].map(|more| vec![b'k'; KEY_BYTES_MAX + more]);
        let mut rows = tables.ingest();
        for key in [&b"a"[..], &longest, b"x"] {
            rows.add(key, Some(b"1")).unwrap();
        }
        rows.finish().unwrap();
        tables.show_latest();
        let view = tables.view();
        assert_eq!([&longest, &long].map(|key| view.get(key).unwrap().is_some()), [true, false]);
        let count = |start: &[u8], end: &[u8]| view.range(Part::Rows, start, end).map(Result::unwrap).count();
        assert_eq!([count(b"a", &long), count(&long, b"z"), count(&long, &longer)], [2, 1, 0]);
    }

    #[test]
    fn a_view_keeps_its_own_tables_and_no_later_ones() {
        let directory = tempfile::tempdir().unwrap();
        // A table that is being loaded would stay a moment longer.
        let options = DiskOptions { cache_bytes: 0 };
        let tables = Tables::open(directory.path(), options, Arc::default()).unwrap();
        let write = |value: Option<&[u8]>| {
            let mut flush = tables.flush();
            flush.add(&tables.values, b"key", value).unwrap();
            tables.finish(flush).unwrap();
        };
        let files = || std::fs::read_dir(tables.path.join("tables")).unwrap().count();
        write(Some(b"first"));
        write(Some(b"second"));
        let (view, viewed_bytes) = (tables.view(), tables.disk_bytes());
        for _ in 0..5 {
            write(None);
            assert_eq!(tables.view().get(b"key").unwrap(), None);
            write(Some(b"later"));
            assert!(tables.merge(Merge::All).unwrap());
        }
        assert_eq!(
            (files(), tables.held_bytes()),
            (3, viewed_bytes),
            "those of the view, and the current one"
        );
        assert_eq!(view.get(b"key").unwrap().unwrap(), "second");

        let rows = view.range(Part::Rows, b"a", b"z");
        drop(view);
        tables.remove_replaced().unwrap();
        assert_eq!(rows.map(|row| row.unwrap().1).collect::<Vec<_>>(), ["second"]);
        assert_eq!(files(), 3, "a reader deletes no file");
        tables.remove_replaced().unwrap();
        assert_eq!((files(), tables.held_bytes()), (1, 0));
    }
}
