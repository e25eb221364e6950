//! Reads one version of a tree, from the files of its tables or from the [loaded](super::table_cache) ones.
//!
//! Reads at a sequence number, which lsm-tree offers, would keep every later version of the tree too, and would wait
//! while it syncs a new one. Reading a version directly needs parts of lsm-tree that are public, but undocumented.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use lsm_tree::mvcc_stream::MvccStream;
use lsm_tree::table::filter::standard_bloom::Builder as Filter;
use lsm_tree::{AbstractTree, AnyTree, Slice, Table};
use raftmap_os::descriptors::retry_if;

use super::table_cache::{Read, Slot, TableCache};
use super::table_file::TableFile;
use super::table_range::TableRange;
use raftmap_state::engine::merge::{Merged, Source};
use raftmap_state::error::EngineError;

pub(super) struct TreeVersion {
    /// Newest first. The tables of a run are sorted, and do not overlap.
    runs: Vec<Arc<[RunTable]>>,
}

#[derive(Clone)]
struct RunTable {
    file: Arc<TableFile>,
    /// `None`: the tree has no cache.
    slot: Option<Arc<Slot>>,
}

impl RunTable {
    fn first_key(&self) -> &[u8] {
        self.file.table.metadata.key_range.min()
    }

    fn last_key(&self) -> &[u8] {
        self.file.table.metadata.key_range.max()
    }

    fn loaded_slot(&self) -> Option<&Arc<Slot>> {
        self.slot.as_ref().filter(|slot| slot.loaded().is_some())
    }

    fn count(&self, read: Read) {
        self.slot.iter().for_each(|slot| slot.count(read));
    }

    /// `Some(None)`: the row is removed.
    fn get(&self, key: &[u8], filter_hash: u64) -> Result<Option<Option<Bytes>>, EngineError> {
        if let Some(loaded) = self.slot.as_ref().and_then(|slot| slot.loaded()) {
            // A copy, since a slice would keep the whole table in memory.
            return Ok(loaded.get(key).map(|value| value.map(Bytes::copy_from_slice)));
        }
        let item = retry_if(EngineError::lacks_descriptors, || self.file.get(key, filter_hash))?;
        self.count(if item.is_some() { Read::Hit } else { Read::Miss });
        Ok(item.map(|item| (!item.is_tombstone()).then(|| Bytes::from_owner(item.value))))
    }

    /// The newest item of each key in a range, even if that is a tombstone.
    fn range(&self, start: &Slice, end: &Slice) -> Source {
        if let Some(slot) = self.loaded_slot().cloned() {
            let numbers = slot.loaded().map_or(0..0, |loaded| loaded.numbers(start, end));
            return Box::new(numbers.filter_map(move |number| Some(Ok(slot.loaded()?.row(number)))));
        }
        self.count(Read::Range);
        let table = self.file.table.clone();
        let open = move |start: Slice, end: Slice| MvccStream::new(table.range(start..end));
        Box::new(TableRange::new(start.clone(), end.clone(), open))
    }
}

impl TreeVersion {
    /// The tables that are in `earlier`, too, keep what was read of them.
    pub(super) fn latest(tree: &AnyTree, cache: Option<&TableCache>, earlier: Option<&Self>) -> Self {
        let version = tree.current_version();
        let earlier = earlier.into_iter().flat_map(Self::run_tables);
        let earlier: BTreeMap<_, _> = earlier.map(|it| (it.file.table.id(), it)).collect();
        let run_table = |table: &Table| {
            earlier.get(&table.id()).copied().cloned().unwrap_or_else(|| RunTable {
                file: Arc::new(TableFile::new(tree, table)),
                slot: cache.map(|cache| cache.new_slot(table)),
            })
        };
        let runs = version.iter_levels().flat_map(|level| level.iter());
        Self { runs: runs.map(|run| run.iter().map(run_table).collect()).collect() }
    }

    fn run_tables(&self) -> impl Iterator<Item = &RunTable> {
        self.runs.iter().flat_map(|run| run.iter())
    }

    pub(super) fn tables(&self) -> impl Iterator<Item = &Table> {
        self.run_tables().map(|it| &it.file.table)
    }

    #[cfg(test)]
    pub(super) fn loaded_tables(&self) -> usize {
        self.run_tables().filter_map(RunTable::loaded_slot).count()
    }

    /// The tables that may have a row for this key, newest first.
    fn around(&self, key: &[u8]) -> impl Iterator<Item = &RunTable> {
        self.runs.iter().filter_map(move |run| {
            let table = run.get(run.partition_point(|table| table.last_key() < key))?;
            (table.first_key() <= key).then_some(table)
        })
    }

    pub(super) fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let filter_hash = Filter::get_hash(key);
        Ok(self.around(key).find_map(|table| table.get(key, filter_hash).transpose()).transpose()?.flatten())
    }

    /// Like [`Self::get`]. `None`: that would read a table that is not loaded.
    pub(super) fn get_loaded(&self, key: &[u8]) -> Option<Option<&[u8]>> {
        for table in self.around(key) {
            let Some(loaded) = table.slot.as_ref()?.loaded() else {
                table.count(Read::Elsewhere);
                return None;
            };
            if let found @ Some(_) = loaded.get(key) {
                return found;
            }
        }
        Some(None)
    }

    /// The rows and tombstones from `start` (inclusive) to `end` (exclusive).
    pub(super) fn range(&self, start: &[u8], end: &[u8]) -> Merged {
        let bounds = (Slice::from(start), Slice::from(end));
        let of_run = |run: &Arc<[RunTable]>| -> Option<Source> {
            let first = run.partition_point(|table| table.last_key() < start);
            let tables = first..run.partition_point(|table| table.first_key() < end);
            if tables.is_empty() {
                return None;
            }
            // Most ranges are left early, so a table is opened only when it is reached.
            let (run, (start, end)) = (Arc::clone(run), bounds.clone());
            Some(Box::new(tables.flat_map(move |nth| run[nth].range(&start, &end))))
        };
        Merged::new(self.runs.iter().filter_map(of_run))
    }
}
