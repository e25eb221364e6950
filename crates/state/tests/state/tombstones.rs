//! An engine that keeps a tombstone for each removed row, as tables do until they are merged. It counts the tombstones
//! that reads skip.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use raftmap_state::{Engine, EngineError, Row, RowChange, Snapshot};

type Rows = BTreeMap<Bytes, Option<Bytes>>;
type Hook = Box<dyn FnOnce() + Send>;

#[derive(Clone, Default)]
pub(crate) struct TombstoneEngine {
    rows: Arc<Mutex<Arc<Rows>>>,
    skipped: Arc<AtomicUsize>,
    before_commit: Arc<Mutex<Option<Hook>>>,
}

impl TombstoneEngine {
    /// The number of tombstones skipped since the last call.
    pub(crate) fn skipped(&self) -> usize {
        self.skipped.swap(0, Ordering::Relaxed)
    }

    /// Runs this before the next commit.
    pub(crate) fn before_commit(&self, hook: impl FnOnce() + Send + 'static) {
        *self.before_commit.lock().unwrap() = Some(Box::new(hook));
    }
}

impl Engine for TombstoneEngine {
    type Snapshot = TombstoneSnapshot;

    fn snapshot(&self) -> TombstoneSnapshot {
        TombstoneSnapshot { rows: Arc::clone(&self.rows.lock().unwrap()), skipped: Arc::clone(&self.skipped) }
    }

    fn commit(&self, batch: Vec<RowChange>) -> Result<(), EngineError> {
        let hook = self.before_commit.lock().unwrap().take();
        hook.into_iter().for_each(|hook| hook());
        let mut rows = self.rows.lock().unwrap();
        Arc::make_mut(&mut rows).extend(batch);
        Ok(())
    }

    fn persist(&self) -> Result<(), EngineError> {
        Ok(())
    }
}

pub(crate) struct TombstoneSnapshot {
    rows: Arc<Rows>,
    skipped: Arc<AtomicUsize>,
}

impl Snapshot for TombstoneSnapshot {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        Ok(self.rows.get(key).cloned().flatten())
    }

    fn range(
        &self,
        start: &[u8],
        end: &[u8],
    ) -> impl DoubleEndedIterator<Item = Result<Row, EngineError>> + Send + 'static {
        TombstoneRange {
            rows: Arc::clone(&self.rows),
            skipped: Arc::clone(&self.skipped),
            start: start.to_vec(),
            end: end.to_vec(),
        }
    }
}

struct TombstoneRange {
    rows: Arc<Rows>,
    skipped: Arc<AtomicUsize>,
    /// The remaining range: from the first (inclusive) to the second (exclusive).
    start: Vec<u8>,
    end: Vec<u8>,
}

impl TombstoneRange {
    fn step(&mut self, from_back: bool) -> Option<Result<Row, EngineError>> {
        while self.start < self.end {
            let left = (Bound::Included(&self.start[..]), Bound::Excluded(&self.end[..]));
            let mut rows = self.rows.range::<[u8], _>(left);
            let (key, value) = if from_back { rows.next_back() } else { rows.next() }?;
            let (key, value) = (key.clone(), value.clone());
            if from_back {
                self.end = key.to_vec();
            } else {
                self.start = [&key[..], &[0]].concat();
            }
            if let Some(value) = value {
                return Some(Ok((key, value)));
            }
            self.skipped.fetch_add(1, Ordering::Relaxed);
        }
        None
    }
}

impl Iterator for TombstoneRange {
    type Item = Result<Row, EngineError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.step(false)
    }
}

impl DoubleEndedIterator for TombstoneRange {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.step(true)
    }
}
