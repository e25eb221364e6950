//! The tables that readers see. A reader holds the set that was current when it began, and so keeps only these files.
//!
//! Reads at a sequence number, which lsm-tree offers, would keep every later version of the tree too, and would wait
//! while it syncs a new one. Reading a version directly needs parts of lsm-tree that are public, but undocumented.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use lsm_tree::table::filter::standard_bloom::Builder as Filter;
use lsm_tree::{AbstractTree, AnyTree, InternalValue, SeqNo, Table, TableId, Tree};

use crate::format::layout::Part;

type Bounds<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);
type Items = Box<dyn DoubleEndedIterator<Item = lsm_tree::Result<InternalValue>> + Send>;
type Get = dyn Fn(&[u8]) -> lsm_tree::Result<Option<InternalValue>> + Send + Sync;
type Range = dyn Fn(Bounds<'_>) -> Items + Send + Sync;

/// One version of a tree. Closures hold it, because lsm-tree does not export its types.
pub(super) struct TreeVersion {
    /// Returns the newest item of a key, unless that is a tombstone.
    pub(super) get: Box<Get>,
    /// The same for all keys of a range.
    pub(super) range: Box<Range>,
    tables: Vec<Table>,
}

impl TreeVersion {
    fn latest(tree: &AnyTree) -> Self {
        // Both must be the same version, and another thread may add one in between.
        let (for_gets, for_ranges) = loop {
            let version = tree.current_version();
            let for_ranges = tree.get_version_history_lock().latest_version();
            if tree.current_version().id() == version.id() {
                break (version, for_ranges);
            }
        };
        let tables = for_gets.iter_tables().cloned().collect();
        let get = move |key: &[u8]| {
            let hash = Filter::get_hash(key);
            let runs = for_gets.iter_levels().flat_map(|level| level.iter());
            let mut tables = runs.filter_map(|run| run.get_for_key(key));
            let newest = tables.find_map(|table| table.get(key, SeqNo::MAX, hash).transpose());
            Ok(newest.transpose()?.filter(|item| !item.is_tombstone()))
        };
        let range = move |bounds: Bounds<'_>| -> Items {
            Box::new(Tree::create_internal_range::<&[u8], _>(for_ranges.clone(), &bounds, SeqNo::MAX, None))
        };
        Self { get: Box::new(get), range: Box::new(range), tables }
    }
}

/// The tables of both trees at one moment.
pub(super) struct TableSet {
    rows: TreeVersion,
    history: TreeVersion,
}

impl TableSet {
    pub(super) fn latest(rows: &AnyTree, history: &AnyTree) -> Self {
        Self { rows: TreeVersion::latest(rows), history: TreeVersion::latest(history) }
    }

    pub(super) fn of(&self, part: Part) -> &TreeVersion {
        match part {
            Part::Rows => &self.rows,
            Part::History => &self.history,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows.tables.is_empty() && self.history.tables.is_empty()
    }
}

/// The current set, and the earlier ones that readers may still hold.
pub(super) struct TableSets {
    /// Never locked during a disk access.
    current: Mutex<Arc<TableSet>>,
    /// A replaced table is deleted with its last handle, which takes about a second for each GiB. These handles keep a
    /// reader from being the last.
    earlier: Mutex<Vec<Arc<TableSet>>>,
    /// Locked while files are deleted.
    removing: Mutex<()>,
    held_bytes: AtomicU64,
}

impl TableSets {
    pub(super) fn new(first: TableSet) -> Self {
        let (earlier, removing, held_bytes) = Default::default();
        Self { current: Mutex::new(Arc::new(first)), earlier, removing, held_bytes }
    }

    pub(super) fn current(&self) -> Arc<TableSet> {
        Arc::clone(&locked(&self.current))
    }

    /// Gives new readers the latest tables.
    pub(super) fn update(&self, latest: impl FnOnce() -> TableSet) {
        // Locked first, so that a slower thread cannot put an older set in the place of a newer one.
        let mut earlier = locked(&self.earlier);
        let latest = Arc::new(latest());
        earlier.push(std::mem::replace(&mut locked(&self.current), latest));
    }

    /// Deletes the replaced tables that no reader holds.
    pub(super) fn remove_unused(&self) {
        let _removing = locked(&self.removing);
        let mut earlier = locked(&self.earlier);
        let unused: Vec<_> = earlier.extract_if(.., |set| Arc::strong_count(set) == 1).collect();
        let held_bytes = [Part::Rows, Part::History].map(|part| self.held(&earlier, part).replaced_bytes);
        self.held_bytes.store(held_bytes.iter().sum(), Ordering::Relaxed);
        drop(earlier);
        drop(unused);
    }

    /// The size of the replaced tables that readers held at the last removal. This does not block.
    pub(super) fn held_bytes(&self) -> u64 {
        self.held_bytes.load(Ordering::Relaxed)
    }

    /// The size of the current tables of rows that earlier readers hold. A merge would not free them.
    pub(super) fn shared_bytes(&self) -> u64 {
        self.held(&locked(&self.earlier), Part::Rows).shared_bytes
    }

    fn held(&self, earlier: &[Arc<TableSet>], part: Part) -> Held {
        let tables = earlier.iter().flat_map(|set| &set.of(part).tables);
        let mut held: BTreeMap<TableId, u64> = tables.map(|it| (it.id(), it.metadata.file_size)).collect();
        if held.is_empty() {
            return Held::default();
        }
        let shared_bytes = self.current().of(part).tables.iter().filter_map(|it| held.remove(&it.id())).sum();
        Held { shared_bytes, replaced_bytes: held.values().sum() }
    }
}

/// The size of the tables of earlier sets.
#[derive(Default)]
struct Held {
    /// Those that the current set has too.
    shared_bytes: u64,
    replaced_bytes: u64,
}

pub(super) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
