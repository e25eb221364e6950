//! Iterates over a range of one layer in memory, from both ends.

use std::collections::VecDeque;
use std::iter::FusedIterator;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;

use super::recent::{Layer, View};
use raftmap_state::engine::RowChange;
use raftmap_state::format::layout::Part;

/// How many rows the first fetch copies. Each further one copies twice as many.
const ROWS_FIRST: usize = 8;
/// The limit for one fetch, during which the layer is locked.
const ROWS_MAX: usize = 256;

/// The changed rows of a range, sorted by key. `None` as value: the row was removed. Most removed rows are missing; see
/// [`View::has_removed`].
pub(crate) struct LayerRange {
    layer: Arc<Layer>,
    part: Part,
    /// Keeps the row versions that the range needs.
    view: View,
    front: VecDeque<RowChange>,
    /// The range of the rows that are in neither queue; `None`: there are none.
    unread: Option<(Bound<Bytes>, Bound<Bytes>)>,
    back: VecDeque<RowChange>,
    rows_per_fetch: usize,
}

impl LayerRange {
    pub(super) fn new(view: View, layer: Arc<Layer>, part: Part, start: &[u8], end: &[u8]) -> Self {
        let bounds = || (Bytes::copy_from_slice(start), Bytes::copy_from_slice(end));
        let unread =
            (start < end).then(bounds).map(|(start, end)| (Bound::Included(start), Bound::Excluded(end)));
        Self {
            layer,
            part,
            view,
            front: VecDeque::new(),
            unread,
            back: VecDeque::new(),
            rows_per_fetch: ROWS_FIRST,
        }
    }

    /// Copies the next rows from the layer.
    fn fetch(&mut self, from_back: bool) -> Vec<RowChange> {
        let Some((start, end)) = self.unread.take() else { return Vec::new() };
        let unread = (start.as_ref().map(|key| &key[..]), end.as_ref().map(|key| &key[..]));
        let rows = self.layer.some_rows(self.part, unread, self.view.at(), self.rows_per_fetch, from_back);
        if let Some((last, _)) = rows.last().filter(|_| rows.len() == self.rows_per_fetch) {
            let last = Bound::Excluded(last.clone());
            self.unread = Some(if from_back { (start, last) } else { (last, end) });
        }
        self.rows_per_fetch = (self.rows_per_fetch * 2).min(ROWS_MAX);
        rows
    }
}

impl Iterator for LayerRange {
    type Item = RowChange;

    fn next(&mut self) -> Option<RowChange> {
        if self.front.is_empty() {
            self.front = self.fetch(false).into();
        }
        self.front.pop_front().or_else(|| self.back.pop_front())
    }
}

impl DoubleEndedIterator for LayerRange {
    fn next_back(&mut self) -> Option<RowChange> {
        if self.back.is_empty() {
            self.back = self.fetch(true).into_iter().rev().collect();
        }
        self.back.pop_back().or_else(|| self.front.pop_back())
    }
}

impl FusedIterator for LayerRange {}
