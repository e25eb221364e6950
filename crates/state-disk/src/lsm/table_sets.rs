//! The tables that readers see. A reader holds the set that was current when it began, and so keeps only these files.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use lsm_tree::{AnyTree, TableId};
use raftmap_state::locked;

use super::table_cache::TableCache;
use super::tree_version::TreeVersion;
use raftmap_state::format::layout::Part;

/// The tables of both trees at one moment.
pub(super) struct TableSet {
    rows: TreeVersion,
    history: TreeVersion,
}

impl TableSet {
    /// Only tables of rows are loaded into the cache: most of the history is read once, or never.
    pub(super) fn latest(
        rows: &AnyTree,
        history: &AnyTree,
        cache: &TableCache,
        earlier: Option<&Self>,
    ) -> Self {
        let rows = TreeVersion::latest(rows, Some(cache), earlier.map(|earlier| &earlier.rows));
        Self { rows, history: TreeVersion::latest(history, None, None) }
    }

    pub(super) fn of(&self, part: Part) -> &TreeVersion {
        match part {
            Part::Rows => &self.rows,
            Part::History => &self.history,
        }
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
    pub(super) fn update(&self, latest: impl FnOnce(&TableSet) -> TableSet) {
        // Locked first, so that a slower thread cannot put an older set in the place of a newer one.
        let mut earlier = locked(&self.earlier);
        let latest = Arc::new(latest(&self.current()));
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
        let tables = earlier.iter().flat_map(|set| set.of(part).tables());
        let mut held: BTreeMap<TableId, u64> = tables.map(|it| (it.id(), it.metadata.file_size)).collect();
        if held.is_empty() {
            return Held::default();
        }
        let shared_bytes = self.current().of(part).tables().filter_map(|it| held.remove(&it.id())).sum();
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
