//! The tables of history, in a tree of their own.
//!
//! Its keys only ascend, so its tables never overlap: lsm-tree keeps them as one run, and they need no merges. They are
//! dropped whole.

use std::ops::Bound;
use std::path::PathBuf;
use std::sync::Arc;

use lsm_tree::{AbstractTree, AnyTree};

use super::table_changes::TableChanges;
use raftmap_state::error::EngineError;

pub(crate) struct HistoryTables {
    pub(crate) tree: AnyTree,
    pub(super) changes: Arc<TableChanges>,
    pub(crate) path: PathBuf,
}

impl HistoryTables {
    /// The size of all tables, and of those that are entirely before this key.
    pub(crate) fn bytes(&self, key: &[u8]) -> (u64, u64) {
        let version = self.tree.current_version();
        let before = version.iter_tables().filter(|table| table.metadata.key_range.max()[..] < *key);
        (self.tree.disk_space(), before.map(|table| table.metadata.file_size).sum())
    }

    /// Drops the tables that are entirely before this key.
    pub(crate) fn drop_before(&self, key: &[u8]) -> Result<(), EngineError> {
        if self.bytes(key).1 == 0 {
            return Ok(());
        }
        self.changes.run(&self.tree, "drop history", || self.tree.drop_range(..key))
    }

    /// Drops the tables that a flush has written after this key, before a crash interrupted it.
    pub(crate) fn drop_after(&self, key: &[u8]) -> Result<(), EngineError> {
        let version = self.tree.current_version();
        if version.iter_tables().all(|table| table.metadata.key_range.min()[..] <= *key) {
            return Ok(());
        }
        let after = (Bound::Excluded(key), Bound::Unbounded);
        self.changes.run(&self.tree, "drop history", || self.tree.drop_range::<&[u8], _>(after))
    }
}
