//! Reads one version of a tree, from the files of its tables or from the [loaded](super::table_cache) ones.
//!
//! Reads at a sequence number, which lsm-tree offers, would keep every later version of the tree too, and would wait
//! while it syncs a new one. Reading a version directly needs parts of lsm-tree that are public, but undocumented.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use lsm_tree::table::filter::standard_bloom::Builder as Filter;
use lsm_tree::{AbstractTree, AnyTree, InternalValue, SeqNo, Table, Tree};

use super::loaded_table::Bounds;
use super::table_cache::{Read, Slot, TableCache};
use crate::engine::BoxedRows;
use crate::engine::merge::{Merged, Source};
use crate::error::EngineError;

type Items = Box<dyn DoubleEndedIterator<Item = lsm_tree::Result<InternalValue>> + Send>;

/// A range over more tables of one run probably ends early. It is read from the files, and counts for none of them.
const RANGE_TABLES_MAX: usize = 2;

pub(super) struct TreeVersion {
    /// Newest first. The tables of a run are sorted, and do not overlap.
    runs: Vec<Vec<RunTable>>,
    /// Returns the newest item of each key in a range, unless that is a tombstone. A closure holds the version, because
    /// lsm-tree does not export its type.
    range_in_files: Box<dyn Fn(Bounds<'_>) -> Items + Send + Sync>,
}

struct RunTable {
    table: Table,
    /// `None`: the tree has no cache.
    slot: Option<Arc<Slot>>,
}

impl RunTable {
    fn first_key(&self) -> &[u8] {
        self.table.metadata.key_range.min()
    }

    fn last_key(&self) -> &[u8] {
        self.table.metadata.key_range.max()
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
        let item = self.table.get(key, SeqNo::MAX, filter_hash);
        let item = item.map_err(|error| EngineError::new("read a key", error))?;
        self.count(if item.is_some() { Read::Hit } else { Read::Miss });
        Ok(item.map(|item| (!item.is_tombstone()).then(|| Bytes::from_owner(item.value))))
    }
}

/// The tables of a run that may have keys within bounds.
fn overlapping<'a>(run: &'a [RunTable], (start, end): Bounds<'_>) -> &'a [RunTable] {
    let key = |bound| if let Bound::Included(key) | Bound::Excluded(key) = bound { Some(key) } else { None };
    let run = &run[key(start).map_or(0, |start| run.partition_point(|table| table.last_key() < start))..];
    &run[..key(end).map_or(run.len(), |end| run.partition_point(|table| table.first_key() <= end))]
}

impl TreeVersion {
    /// The tables that are in `earlier`, too, keep their slots in the cache.
    pub(super) fn latest(tree: &AnyTree, cache: Option<&TableCache>, earlier: Option<&Self>) -> Self {
        // Both must be the same version, and another thread may add one in between.
        let (version, for_ranges) = loop {
            let version = tree.current_version();
            let for_ranges = tree.get_version_history_lock().latest_version();
            if tree.current_version().id() == version.id() {
                break (version, for_ranges);
            }
        };
        let earlier = earlier.into_iter().flat_map(|earlier| earlier.runs.iter().flatten());
        let slots: BTreeMap<_, _> =
            earlier.filter_map(|it| Some((it.table.id(), it.slot.as_ref()?))).collect();
        let with_slot = |table: &Table| {
            let slot =
                slots.get(&table.id()).copied().cloned().or_else(|| cache.map(|cache| cache.new_slot(table)));
            RunTable { table: table.clone(), slot }
        };
        let runs = version.iter_levels().flat_map(|level| level.iter());
        let range_in_files = move |bounds: Bounds<'_>| -> Items {
            Box::new(Tree::create_internal_range::<&[u8], _>(for_ranges.clone(), &bounds, SeqNo::MAX, None))
        };
        Self {
            runs: runs.map(|run| run.iter().map(with_slot).collect()).collect(),
            range_in_files: Box::new(range_in_files),
        }
    }

    pub(super) fn tables(&self) -> impl Iterator<Item = &Table> {
        self.runs.iter().flatten().map(|it| &it.table)
    }

    #[cfg(test)]
    pub(super) fn loaded_tables(&self) -> usize {
        self.runs.iter().flatten().filter_map(RunTable::loaded_slot).count()
    }

    pub(super) fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let filter_hash = Filter::get_hash(key);
        let mut tables = self.runs.iter().filter_map(|run| {
            let table = run.get(run.partition_point(|table| table.last_key() < key))?;
            (table.first_key() <= key).then_some(table)
        });
        Ok(tables.find_map(|table| table.get(key, filter_hash).transpose()).transpose()?.flatten())
    }

    pub(super) fn range(&self, bounds: Bounds<'_>) -> BoxedRows {
        self.loaded_range(bounds).unwrap_or_else(|| {
            Box::new((self.range_in_files)(bounds).map(|item| {
                let item = item.map_err(|error| EngineError::new("read a range", error))?;
                Ok((Bytes::copy_from_slice(&item.key.user_key), Bytes::from_owner(item.value)))
            }))
        })
    }

    /// `None`: a table with keys of the range is not loaded.
    fn loaded_range(&self, bounds: Bounds<'_>) -> Option<BoxedRows> {
        let mut tables = Vec::new();
        for run in &self.runs {
            tables.extend(Some(overlapping(run, bounds)).filter(|it| it.len() <= RANGE_TABLES_MAX)?);
        }
        let mut in_files = tables.iter().filter(|table| table.loaded_slot().is_none()).peekable();
        if in_files.peek().is_some() {
            in_files.for_each(|table| table.count(Read::Range));
            return None;
        }
        let source = |table: &RunTable| -> Option<Source> {
            let slot = Arc::clone(table.loaded_slot()?);
            let numbers = Some(slot.loaded()?.numbers(bounds)).filter(|numbers| !numbers.is_empty())?;
            Some(Box::new(numbers.filter_map(move |number| Some(Ok(slot.loaded()?.row(number))))))
        };
        // Copies, since slices would keep whole tables in memory.
        let copy =
            |(key, value): (Bytes, Bytes)| (Bytes::copy_from_slice(&key), Bytes::copy_from_slice(&value));
        Some(Box::new(Merged::new(tables.into_iter().filter_map(source)).map(move |row| row.map(copy))))
    }
}
