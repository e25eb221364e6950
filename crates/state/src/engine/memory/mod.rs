//! An engine in memory for the simulator and for tests. It simulates the crashes of a real engine.
//!
//! Only its tables and its disk are models. Value files, the order of a flush and the cleaner are those of the real
//! engine, and a crash can interrupt them at any step.
//!
//! `store` holds its content, and `range` iterates over it.

mod range;
mod store;

use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use fastrand::Rng;

use self::range::{MemoryRange, Rows, failed};
use self::store::{MemoryStore, MemoryView};
use super::values::store::Wanted;
use super::{BoxedRows, Engine, Ingest, Row, RowChange, Snapshot};
use crate::error::EngineError;
use crate::format::layout::Owner;
use crate::model::address::Address;
use crate::mutex::locked;

/// The maximum number of commits that are not durable yet. Beyond it, they become durable, as in a real engine.
const BATCHES_PENDING_MAX: usize = 256;

/// The damage that a simulated crash causes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    /// No damage: all persisted batches survive, and perhaps some later ones.
    None,
    /// The engine is empty; even persisted batches are lost.
    Emptied,
    /// A bit is flipped in the value of a random row, and nothing reports it.
    BitFlip,
    /// All operations fail.
    Unreadable,
}

/// An engine in memory.
#[derive(Clone, Debug, Default)]
pub struct MemoryEngine {
    store: Arc<Mutex<MemoryStore>>,
}

impl MemoryEngine {
    /// An empty engine.
    pub fn new() -> Self {
        Self::default()
    }

    fn of(store: MemoryStore) -> Self {
        Self { store: Arc::new(Mutex::new(store)) }
    }

    /// Makes all further operations fail, like a lost disk.
    pub fn fail(&self) {
        self.lock().failed = true;
    }

    /// Simulates a crash. Returns the engine as it is after the restart: a random number of the latest batches is lost,
    /// but none before the last [`Engine::persist`]. Then `damage` is applied. Existing handles do not change.
    pub fn crash(&self, seed: u64, damage: Damage) -> Self {
        let mut rng = Rng::with_seed(seed);
        let mut store = match damage {
            Damage::Emptied => MemoryStore::default(),
            Damage::None | Damage::BitFlip | Damage::Unreadable => self.lock().crash(&mut rng),
        };
        if damage == Damage::BitFlip {
            store.flip_a_bit(&mut rng);
        }
        store.failed |= damage == Damage::Unreadable;
        Self::of(store)
    }

    /// Runs the cleaner once. A real engine does that in the background.
    ///
    /// # Errors
    /// If the engine failed, or a value is missing or corrupted.
    pub fn clean(&self) -> Result<(), EngineError> {
        self.working("clean")?.clean()
    }

    /// The size of the value files.
    pub fn value_file_bytes(&self) -> u64 {
        self.lock().values.bytes()
    }

    fn lock(&self) -> MutexGuard<'_, MemoryStore> {
        locked(&self.store)
    }

    fn working(&self, doing: &'static str) -> Result<MutexGuard<'_, MemoryStore>, EngineError> {
        Some(self.lock()).filter(|store| !store.failed).ok_or_else(|| failed(doing))
    }
}

impl Engine for MemoryEngine {
    type Snapshot = MemorySnapshot;

    fn snapshot(&self) -> MemorySnapshot {
        let store = self.lock();
        MemorySnapshot { view: store.view(), failed: store.failed }
    }

    fn file_value(&self, value: &[u8]) -> Option<Address> {
        Some(self.lock().values.of(Owner::Versions).append(value))
    }

    fn commit(&self, batch: Vec<RowChange>) -> Result<(), EngineError> {
        let store = self.working("commit")?;
        let copy = |bytes: Bytes| Bytes::copy_from_slice(&bytes);
        let pending =
            store.commit(batch.into_iter().map(|(key, value)| (copy(key), value.map(copy))).collect());
        store.values.of(Owner::Versions).settle();
        if pending > BATCHES_PENDING_MAX { store.flush(pending) } else { Ok(()) }
    }

    fn persist(&self) -> Result<(), EngineError> {
        self.working("persist")?.flush(usize::MAX)
    }
}

/// An ingestion into a [`MemoryEngine`]. Until it is finished, nothing is on the simulated disk, so dropping it
/// simulates a crash.
#[derive(Debug, Default)]
pub struct MemoryIngest {
    rows: Rows,
}

impl Ingest for MemoryIngest {
    type Engine = MemoryEngine;

    fn add(&mut self, key: Bytes, value: Bytes) -> Result<(), EngineError> {
        self.rows.insert(key, value);
        Ok(())
    }

    fn finish(self) -> Result<MemoryEngine, EngineError> {
        MemoryStore::ingest(self.rows).map(MemoryEngine::of)
    }
}

/// A snapshot of a [`MemoryEngine`].
#[derive(Clone, Debug)]
pub struct MemorySnapshot {
    view: MemoryView,
    failed: bool,
}

impl MemorySnapshot {
    fn find(&self, key: &[u8], wanted: Wanted) -> Result<Option<Bytes>, EngineError> {
        if self.failed {
            return Err(failed("get"));
        }
        self.view.rows.get(key).map(|row| self.view.values.resolve(key, row.clone(), wanted)).transpose()
    }

    fn stored_range(&self, start: &[u8], end: &[u8]) -> MemoryRange {
        MemoryRange::new(&self.view.rows, start, end, self.failed)
    }
}

impl Snapshot for MemorySnapshot {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.find(key, Wanted::Rows)
    }

    fn head(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.find(key, Wanted::Heads)
    }

    fn read_row(&self, pointer: &[u8]) -> Result<Bytes, EngineError> {
        if self.failed { Err(failed("read a value")) } else { self.view.values.read_row(pointer) }
    }

    fn read_values(&self, addresses: &[Address]) -> Result<Vec<Bytes>, EngineError> {
        if self.failed {
            Err(failed("read a value"))
        } else {
            self.view.values.of(Owner::Versions).read_all(addresses)
        }
    }

    fn range(
        &self,
        start: &[u8],
        end: &[u8],
    ) -> impl DoubleEndedIterator<Item = Result<Row, EngineError>> + Send + 'static {
        self.view.values.resolve_all(self.stored_range(start, end), Wanted::Rows)
    }

    fn heads(&self, start: &[u8], end: &[u8]) -> BoxedRows {
        Box::new(self.view.values.resolve_all(self.stored_range(start, end), Wanted::Heads))
    }

    fn keys(
        &self,
        start: &[u8],
        end: &[u8],
    ) -> impl DoubleEndedIterator<Item = Result<Bytes, EngineError>> + Send + 'static {
        self.stored_range(start, end).map(super::key_of)
    }
}
