//! Counts what a draft reads, so that tests can limit the cost of a command.

use std::sync::atomic::{AtomicUsize, Ordering};

use raftmap_state::KeyRange;

use super::*;
use crate::source::ListedKeys;

/// Passes reads on to `source`, and counts them.
pub(super) struct Counting {
    source: Arc<dyn Source>,
    rows: AtomicUsize,
    bytes: AtomicUsize,
}

impl Database {
    pub(super) fn counting_draft(&self) -> (Draft, Arc<Counting>) {
        let source = Arc::new(Counting { source: self.source(), rows: 0.into(), bytes: 0.into() });
        (Draft::new(Arc::clone(&source) as _, 0, RequestLimits::default(), NOW_MS), source)
    }
}

impl Counting {
    /// The rows that ranges have returned.
    pub(super) fn rows(&self) -> usize {
        self.rows.load(Ordering::Relaxed)
    }

    /// The bytes of all elements that were read, singly or in ranges.
    pub(super) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    fn add(&self, rows: usize, bytes: usize) {
        self.rows.fetch_add(rows, Ordering::Relaxed);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }
}

impl Source for Counting {
    fn revision(&self) -> LogIndex {
        self.source.revision()
    }

    fn keys(&self, database: usize, range: &KeyRange, reverse: bool) -> ListedKeys<'_> {
        self.source.keys(database, range, reverse)
    }

    fn revision_of(&self, write: WriteId) -> Option<LogIndex> {
        self.source.revision_of(write)
    }

    fn head(&self, database: usize, key: &Bytes) -> Option<KeyHead> {
        self.source.head(database, key)
    }

    fn read(&self, value: &UnreadValue) -> Bytes {
        self.source.read(value)
    }

    fn element(&self, id: ElementsId, name: &[u8]) -> Option<Bytes> {
        self.source.element(id, name).inspect(|value| self.add(0, value.len()))
    }

    fn elements(&self, id: ElementsId, range: (&[u8], &[u8]), reverse: bool) -> Pairs<'_> {
        let rows = self.source.elements(id, range, reverse);
        Box::new(rows.inspect(|(name, value)| self.add(1, name.len() + value.len())))
    }

    fn element_names(&self, id: ElementsId, range: (&[u8], &[u8]), reverse: bool) -> Pairs<'_> {
        Box::new(self.source.element_names(id, range, reverse).inspect(|(name, _)| self.add(1, name.len())))
    }
}
