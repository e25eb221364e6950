//! The content of the engine in memory: models of layers and tables, with real value files on a simulated disk.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use fastrand::Rng;

use super::range::{MemoryRange, Rows, failed};
use crate::engine::RowChange;
use crate::engine::cleaner::{Cleanable, Effort, FreeSpace, Pass, StoredRows, StoredView};
use crate::engine::flush::{Flush, TableWriter};
use crate::engine::values::store::{MARKER_KEY, Marker, ValueStore, ValuesView};
use crate::engine::values::{Folder, MemoryFolder, Power};
use crate::error::EngineError;
use crate::format::layout::{self, Owner};

/// Tiny, so that a few values fill several files.
const VALUE_FILE_BYTES: u64 = 4 << 10;

#[derive(Debug)]
pub(super) struct MemoryStore {
    tables: RefCell<Tables>,
    pub(super) values: ValueStore,
    folders: [Arc<MemoryFolder>; 2],
    power: Power,
    pub(super) failed: bool,
}

#[derive(Clone, Debug, Default)]
struct Tables {
    /// The durable rows without the marker, and all pending batches.
    rows: Arc<Rows>,
    durable: Rows,
    /// Committed batches that are not in `durable` yet, oldest first.
    pending: VecDeque<Vec<RowChange>>,
}

/// The rows as they are stored, with the value files.
#[derive(Clone, Debug)]
pub(super) struct MemoryView {
    pub(super) rows: Arc<Rows>,
    pub(super) values: ValuesView,
}

impl Default for MemoryStore {
    fn default() -> Self {
        let power = Power::lasting(u64::MAX);
        Self::open(Rows::new(), [(); 2].map(|()| MemoryFolder::new(power.clone())), power)
            .expect("it is empty")
    }
}

impl MemoryStore {
    /// Starts as a real engine does.
    fn open(mut durable: Rows, folders: [MemoryFolder; 2], power: Power) -> Result<Self, EngineError> {
        let marker = Marker::decode(durable.get(MARKER_KEY).cloned())?;
        durable.retain(|key, _| !layout::is_history(key) || *key <= marker.last_history_key);
        let folders = folders.map(Arc::new);
        let values = ValueStore::open(
            folders.clone().map(|folder| folder as Arc<dyn Folder>),
            marker,
            VALUE_FILE_BYTES,
        )?;
        let mut tables = Tables { durable, ..Tables::default() };
        tables.show_all();
        Ok(Self { tables: RefCell::new(tables), values, folders, power, failed: false })
    }

    pub(super) fn ingest(rows: Rows) -> Result<Self, EngineError> {
        let store = Self::default();
        let mut flush = Flush::new(store.writer(), store.writer());
        rows.into_iter().try_for_each(|(key, row)| flush.add_portable(&store.values, &key, row))?;
        flush.finish(&store.values)?;
        store.tables.borrow_mut().show_all();
        Owner::ALL.into_iter().for_each(|owner| store.values.of(owner).settle());
        Ok(store)
    }

    pub(super) fn view(&self) -> MemoryView {
        MemoryView { rows: Arc::clone(&self.tables.borrow().rows), values: self.values.view() }
    }

    /// Returns the number of pending batches.
    pub(super) fn commit(&self, batch: Vec<RowChange>) -> usize {
        let mut tables = self.tables.borrow_mut();
        apply(Arc::make_mut(&mut tables.rows), &batch);
        tables.pending.push_back(batch);
        tables.pending.len()
    }

    /// Makes up to this many pending batches durable.
    pub(super) fn flush(&self, batches: usize) -> Result<(), EngineError> {
        let layer: BTreeMap<_, _> =
            self.tables.borrow().pending.iter().take(batches).flatten().cloned().collect();
        let mut flush = Flush::new(self.writer(), self.writer());
        layer.iter().try_for_each(|(key, value)| flush.add(&self.values, key, value.as_deref()))?;
        flush.finish(&self.values)?;
        let mut tables = self.tables.borrow_mut();
        let flushed = batches.min(tables.pending.len());
        tables.pending.drain(..flushed);
        tables.show_all();
        if tables.pending.is_empty() {
            self.values.of(Owner::Maps).settle();
        }
        Ok(())
    }

    pub(super) fn clean(&self) -> Result<(), EngineError> {
        if !self.values.is_used() && self.history_bytes(&[]).0 == 0 {
            return Ok(());
        }
        let never = || false;
        Pass::mark(self, Effort::Usual, &never)?
            .map_or(Ok(()), |pass| pass.sweep(self, &never, |_| ()).map(drop))
    }

    /// The store after a power failure, which may interrupt a flush or the cleaner.
    pub(super) fn crash(&self, rng: &mut Rng) -> Self {
        let (batches, cleans) = (rng.usize(..=self.tables.borrow().pending.len()), rng.bool());
        let run = |changes| {
            let copy = self.copy(Power::lasting(changes));
            let done = copy.flush(batches).and_then(|()| if cleans { copy.clean() } else { Ok(()) });
            (copy, done)
        };
        let (mut interrupted, done) = run(u64::MAX);
        if rng.bool() {
            (interrupted, _) = run(rng.u64(..=u64::MAX - interrupted.power.left()));
        }
        let power = Power::lasting(u64::MAX);
        let folders = interrupted.folders.each_ref().map(|folder| folder.after_crash(rng, power.clone()));
        let opened = done.and_then(|()| Self::open(interrupted.tables.take().durable, folders, power));
        // Only damage from before can cause this.
        opened.unwrap_or_else(|_| Self { failed: true, ..Self::default() })
    }

    fn copy(&self, power: Power) -> Self {
        let folders = self.folders.each_ref().map(|folder| Arc::new(folder.copy(power.clone())));
        let values = self.values.copy(folders.clone().map(|folder| folder as Arc<dyn Folder>));
        Self { tables: self.tables.clone(), values, folders, power, failed: false }
    }

    pub(super) fn flip_a_bit(&mut self, rng: &mut Rng) {
        let tables = self.tables.get_mut();
        let with_value: Vec<_> = tables.rows.iter().filter(|(_, value)| !value.is_empty()).collect();
        if let Some((key, value)) = rng.choice(with_value) {
            let mut value = value.to_vec();
            let at = rng.usize(..value.len());
            value[at] ^= 1 << rng.u8(..8);
            tables.durable.insert(key.clone(), value.into());
            tables.show_all();
        }
    }

    fn writer(&self) -> Writer<'_> {
        Writer { store: self, rows: Vec::new() }
    }
}

impl Tables {
    /// Updates `rows` from the other fields.
    fn show_all(&mut self) {
        let mut rows = self.durable.clone();
        rows.remove(MARKER_KEY);
        self.pending.iter().for_each(|batch| apply(&mut rows, batch));
        self.rows = Arc::new(rows);
    }
}

fn apply(rows: &mut Rows, batch: &[RowChange]) {
    for (key, value) in batch {
        match value {
            Some(value) => rows.insert(key.clone(), value.clone()),
            None => rows.remove(key),
        };
    }
}

struct Writer<'a> {
    store: &'a MemoryStore,
    rows: Vec<RowChange>,
}

impl TableWriter for Writer<'_> {
    fn add(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), EngineError> {
        self.rows.push((Bytes::copy_from_slice(key), value.map(Bytes::copy_from_slice)));
        Ok(())
    }

    fn finish(self) -> Result<(), EngineError> {
        self.store.power.spend().map_err(|_| failed("add rows"))?;
        apply(&mut self.store.tables.borrow_mut().durable, &self.rows);
        Ok(())
    }
}

impl StoredView for MemoryView {
    fn stored(&self, start: &[u8], end: &[u8]) -> StoredRows {
        Box::new(MemoryRange::new(&self.rows, start, end, false))
    }

    fn values(&self) -> &ValuesView {
        &self.values
    }
}

impl Cleanable for MemoryStore {
    type View = MemoryView;

    fn store(&self) -> &ValueStore {
        &self.values
    }

    fn view(&self) -> MemoryView {
        self.view()
    }

    fn free_space(&self) -> Result<FreeSpace, EngineError> {
        Ok(FreeSpace { bytes: u64::MAX, is_short: self.tables.borrow().pending.len().is_multiple_of(3) })
    }

    fn remove_rows(&self, keys: Vec<Bytes>) -> Result<(), EngineError> {
        self.commit(keys.into_iter().map(|key| (key, None)).collect());
        Ok(())
    }

    fn persist(&self) -> Result<(), EngineError> {
        self.flush(usize::MAX)
    }

    /// Each row counts as a table of the size of a file, so that the cleaner drops it as early as it may.
    fn history_bytes(&self, first_kept: &[u8]) -> (u64, u64) {
        let tables = self.tables.borrow();
        let keys = || tables.rows.keys().filter(|key| layout::is_history(key));
        let bytes = |rows: usize| rows as u64 * VALUE_FILE_BYTES;
        (bytes(keys().count()), bytes(keys().filter(|key| key[..] < *first_kept).count()))
    }

    fn drop_history(&self, first_kept: &[u8]) -> Result<(), EngineError> {
        self.power.spend().map_err(|_| failed("drop history"))?;
        let mut tables = self.tables.borrow_mut();
        tables.durable.retain(|key, _| !layout::is_history(key) || key[..] >= *first_kept);
        tables.show_all();
        Ok(())
    }

    fn remove_retired(&self) -> Result<(), EngineError> {
        Owner::ALL.into_iter().try_for_each(|owner| self.values.of(owner).remove_retired())
    }
}
