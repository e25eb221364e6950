//! Decides which tables are [loaded](super::loaded_table) into memory, and loads them on a thread of its own. Loaded
//! tables make gets among 400,000 keys of 1 KiB 1.5 times as fast.
//!
//! A table is loaded once its reads have taken about as long as loading it will. So the work is never much more than
//! twice the necessary one, and a start loads nothing. A table stays loaded until a merge replaces it. Those that do not
//! fit are read through the block cache.
//!
//! Searching a filter, an index and a block takes much of a read's time, even if all are cached. lsm-tree can keep
//! whole filters and indexes in memory, but fixes that choice when it opens a tree, so their memory would have no
//! bound.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, OnceLock, Weak};
use std::thread::{self, JoinHandle};

use lsm_tree::Table;
use raftmap_os::threads::give_way;

use super::loaded_table::{Builder, LoadedTable};
use crate::error::engine_error;
use raftmap_state::error::EngineError;

/// Loading so many bytes takes as long as loading a row.
const BYTES_PER_ROW: u64 = 256;
/// The block cache gives up no more than an eighth of this size.
const SMALL_CACHE_BYTES: u64 = 64 << 20;

/// A read from a file. The number is its cost, in rows that are loaded in the same time.
#[derive(Clone, Copy)]
pub(super) enum Read {
    Miss = 2,
    Hit = 16,
    Range = 32,
    /// A caller that must not wait for the disk has to wake another thread.
    Elsewhere = 128,
}

/// The part of an engine's cache that is for loaded tables. That is most of a large one: the block cache also keeps the
/// blocks of replaced tables, so with time it takes all its space, however small the map is.
pub(super) fn share_of(cache_bytes: u64) -> u64 {
    (cache_bytes / 8).max(cache_bytes.saturating_sub(SMALL_CACHE_BYTES) / 16 * 15)
}

/// Dropping this stops the thread.
pub(super) struct TableCache {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

struct Shared {
    free_bytes: AtomicU64,
    /// A waiting slot must not keep the file of a replaced table. `None` stops the thread.
    due: Sender<Option<Weak<Slot>>>,
}

/// The place of one table in the cache. The sets that have this table share it.
pub(super) struct Slot {
    table: Table,
    shared: Arc<Shared>,
    /// The cost of the reads from the file since the last attempt to load it.
    cost: AtomicU64,
    /// With its size.
    loaded: OnceLock<(LoadedTable, u64)>,
}

impl TableCache {
    pub(super) fn start(bytes: u64) -> Result<Self, EngineError> {
        let (due, tables) = channel();
        let thread = thread::Builder::new().name("raftmap-load".to_owned()).spawn(move || load_all(&tables));
        let thread = thread.map_err(|error| engine_error("start a thread", error))?;
        Ok(Self { shared: Arc::new(Shared { free_bytes: bytes.into(), due }), thread: Some(thread) })
    }

    pub(super) fn new_slot(&self, table: &Table) -> Arc<Slot> {
        Arc::new(Slot {
            table: table.clone(),
            shared: Arc::clone(&self.shared),
            cost: AtomicU64::new(0),
            loaded: OnceLock::new(),
        })
    }

    #[cfg(test)]
    pub(super) fn free_bytes(&self) -> u64 {
        self.shared.free_bytes.load(Ordering::Relaxed)
    }
}

impl Drop for TableCache {
    fn drop(&mut self) {
        // The thread may have the last handle of a replaced table, which deletes a file in the engine's directory.
        let _panicked = (self.shared.due.send(None), self.thread.take().map(JoinHandle::join));
    }
}

impl Slot {
    pub(super) fn loaded(&self) -> Option<&LoadedTable> {
        self.loaded.get().map(|(table, _)| table)
    }

    /// Counts a read from the file of this slot's table.
    pub(super) fn count(self: &Arc<Self>, read: Read) {
        let (rows, bytes) = (self.table.metadata.item_count, self.table.metadata.file_size);
        let before = self.cost.fetch_add(read as u64, Ordering::Relaxed);
        if !(before..before + read as u64).contains(&(rows + bytes / BYTES_PER_ROW)) {
            return;
        }
        if bytes <= self.shared.free_bytes.load(Ordering::Relaxed) {
            let _closed = self.shared.due.send(Some(Arc::downgrade(self)));
        } else {
            self.cost.store(0, Ordering::Relaxed);
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.shared.free_bytes.fetch_add(self.loaded.get().map_or(0, |(_, bytes)| *bytes), Ordering::Relaxed);
    }
}

fn load_all(due: &Receiver<Option<Weak<Slot>>>) {
    give_way();
    while let Ok(Some(slot)) = due.recv() {
        let Some(slot) = slot.upgrade() else { continue };
        // Only this thread takes space, so what is free stays free.
        let free_bytes = &slot.shared.free_bytes;
        let is_replaced = || Arc::strong_count(&slot) == 1;
        match read(&slot.table, free_bytes.load(Ordering::Relaxed), is_replaced) {
            Some(rows) => {
                let bytes = rows.bytes();
                free_bytes.fetch_sub(bytes, Ordering::Relaxed);
                slot.loaded.get_or_init(|| (rows.finish(), bytes));
            }
            None => slot.cost.store(0, Ordering::Relaxed),
        }
    }
}

/// `None`: the rows do not fit, are no longer needed, or cannot be read. A read that needs them reports the last case.
fn read(table: &Table, bytes_max: u64, is_replaced: impl Fn() -> bool) -> Option<Builder> {
    let [rows, bytes] = [table.metadata.item_count, table.metadata.file_size].map(usize::try_from);
    let mut rows = Builder::with_capacity(rows.ok()?, bytes.ok()?);
    // This bypasses the block cache. The newest item of a key comes first.
    for item in table.scan().ok()? {
        let item = item.ok()?;
        rows.add(&item.key.user_key, (!item.is_tombstone()).then_some(&item.value))?;
        (rows.bytes() <= bytes_max && !is_replaced()).then_some(())?;
    }
    Some(rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_block_cache_grows_slowly() {
        let blocks_mib = [16, 64, 1024, 8192].map(|mib: u64| mib - (share_of(mib << 20) >> 20));
        assert_eq!(blocks_mib, [14, 56, 124, 572]);
    }
}
