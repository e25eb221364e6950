//! An engine in memory for the simulator and for tests. It simulates the crashes of a real engine.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

use super::error::EngineError;
use super::{Engine, Ingest, Row, RowChange, Snapshot};

/// The maximum number of commits that are not durable yet. Beyond it, the oldest one becomes durable, as in a real
/// engine.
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
    store: Arc<Mutex<Store>>,
}

type Rows = BTreeMap<Bytes, Bytes>;

#[derive(Debug, Default)]
struct Store {
    rows: Arc<Rows>,
    durable: Rows,
    /// Committed batches that are not in `durable` yet, oldest first.
    pending: VecDeque<Vec<RowChange>>,
    failed: bool,
}

impl MemoryEngine {
    /// An empty engine.
    pub fn new() -> Self {
        Self::default()
    }

    /// Makes all further operations fail, like a lost disk.
    pub fn fail(&self) {
        self.lock().failed = true;
    }

    /// Simulates a crash. Returns the engine as it is after the restart: a random number of the latest batches is lost,
    /// but none before the last [`Engine::persist`]. Then `damage` is applied. Existing handles do not change.
    pub fn crash(&self, seed: u64, damage: Damage) -> Self {
        let mut rng = fastrand::Rng::with_seed(seed);
        let store = self.lock();
        let mut rows = store.durable.clone();
        for batch in store.pending.iter().take(rng.usize(..=store.pending.len())) {
            apply(&mut rows, batch);
        }
        match damage {
            Damage::None | Damage::Unreadable => {}
            Damage::Emptied => rows.clear(),
            Damage::BitFlip => flip_a_bit(&mut rows, &mut rng),
        }
        let store = Store {
            rows: Arc::new(rows.clone()),
            durable: rows,
            failed: damage == Damage::Unreadable,
            ..Store::default()
        };
        Self { store: Arc::new(Mutex::new(store)) }
    }

    fn lock(&self) -> MutexGuard<'_, Store> {
        // A panic cannot leave the store inconsistent: each change below is a single call on one map.
        self.store.lock().unwrap_or_else(PoisonError::into_inner)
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

fn flip_a_bit(rows: &mut Rows, rng: &mut fastrand::Rng) {
    let with_value: Vec<Bytes> =
        rows.iter().filter(|(_, value)| !value.is_empty()).map(|(key, _)| key.clone()).collect();
    if let Some(key) = rng.choice(&with_value) {
        let mut value = rows[key].to_vec();
        let at = rng.usize(..value.len());
        value[at] ^= 1 << rng.u8(..8);
        rows.insert(key.clone(), value.into());
    }
}

fn failed(doing: &'static str) -> EngineError {
    EngineError::new(doing, "the simulated disk failed")
}

impl Engine for MemoryEngine {
    type Snapshot = MemorySnapshot;

    fn snapshot(&self) -> MemorySnapshot {
        let store = self.lock();
        MemorySnapshot { rows: store.rows.clone(), failed: store.failed }
    }

    fn commit(&self, batch: Vec<RowChange>) -> Result<(), EngineError> {
        let mut store = self.lock();
        if store.failed {
            return Err(failed("commit"));
        }
        let copy = |bytes: Bytes| Bytes::copy_from_slice(&bytes);
        let batch: Vec<RowChange> =
            batch.into_iter().map(|(key, value)| (copy(key), value.map(copy))).collect();
        apply(Arc::make_mut(&mut store.rows), &batch);
        store.pending.push_back(batch);
        if store.pending.len() > BATCHES_PENDING_MAX
            && let Some(oldest) = store.pending.pop_front()
        {
            apply(&mut store.durable, &oldest);
        }
        Ok(())
    }

    fn persist(&self) -> Result<(), EngineError> {
        let mut store = self.lock();
        if store.failed {
            return Err(failed("persist"));
        }
        for batch in std::mem::take(&mut store.pending) {
            apply(&mut store.durable, &batch);
        }
        Ok(())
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
        let store = Store { rows: Arc::new(self.rows.clone()), durable: self.rows, ..Store::default() };
        Ok(MemoryEngine { store: Arc::new(Mutex::new(store)) })
    }
}

/// A snapshot of a [`MemoryEngine`].
#[derive(Clone, Debug)]
pub struct MemorySnapshot {
    rows: Arc<Rows>,
    failed: bool,
}

impl Snapshot for MemorySnapshot {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        if self.failed { Err(failed("get")) } else { Ok(self.rows.get(key).cloned()) }
    }

    fn range(
        &self,
        start: &[u8],
        end: &[u8],
    ) -> impl DoubleEndedIterator<Item = Result<Row, EngineError>> + Send + 'static {
        MemoryRange {
            rows: self.rows.clone(),
            failed: self.failed,
            rest: (start < end).then(|| (Bound::Included(start.to_vec()), Bound::Excluded(end.to_vec()))),
        }
    }
}

type Bounds = (Bound<Vec<u8>>, Bound<Vec<u8>>);

/// Owns its rows instead of borrowing them, so it looks up each row from its current position.
struct MemoryRange {
    rows: Arc<Rows>,
    failed: bool,
    /// The remaining range, if any.
    rest: Option<Bounds>,
}

impl MemoryRange {
    fn step(&mut self, from_back: bool) -> Option<Result<Row, EngineError>> {
        let (start, end) = self.rest.take()?;
        if self.failed {
            return Some(Err(failed("range")));
        }
        let bounds = (start.as_ref().map(Vec::as_slice), end.as_ref().map(Vec::as_slice));
        let mut range = self.rows.range::<[u8], _>(bounds);
        let (key, value) = if from_back { range.next_back() } else { range.next() }?;
        let row = (key.clone(), value.clone());
        let at = Bound::Excluded(key.to_vec());
        let rest = if from_back { (start, at) } else { (at, end) };
        // Two equal excluded bounds are not a valid range: nothing remains.
        self.rest = (!is_empty(&rest)).then_some(rest);
        Some(Ok(row))
    }
}

fn is_empty((start, end): &Bounds) -> bool {
    match (start, end) {
        (Bound::Included(start) | Bound::Excluded(start), Bound::Included(end) | Bound::Excluded(end)) => {
            start >= end
        }
        _ => false,
    }
}

impl Iterator for MemoryRange {
    type Item = Result<Row, EngineError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.step(false)
    }
}

impl DoubleEndedIterator for MemoryRange {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.step(true)
    }
}
