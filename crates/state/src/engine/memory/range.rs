//! Iterates over the rows of the engine in memory.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;

use crate::engine::Row;
use crate::error::EngineError;

pub(super) type Rows = BTreeMap<Bytes, Bytes>;

pub(super) fn failed(doing: &'static str) -> EngineError {
    EngineError::new(doing, "the simulated disk failed")
}

type Bounds = (Bound<Vec<u8>>, Bound<Vec<u8>>);

/// Owns its rows instead of borrowing them, so it looks up each row from its current position.
pub(super) struct MemoryRange {
    rows: Arc<Rows>,
    failed: bool,
    /// The remaining range, if any.
    rest: Option<Bounds>,
}

impl MemoryRange {
    /// If the engine has `failed`, the first item is an error.
    pub(super) fn new(rows: &Arc<Rows>, start: &[u8], end: &[u8], failed: bool) -> Self {
        let rest = (start < end).then(|| (Bound::Included(start.to_vec()), Bound::Excluded(end.to_vec())));
        Self { rows: Arc::clone(rows), failed, rest }
    }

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
