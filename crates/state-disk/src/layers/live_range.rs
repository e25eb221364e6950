//! Iterates over the live rows of one source, and seeks past its [stretches](super::stretches) of dead rows.
//!
//! A removed row stays in its table until a merge, and in its layer while a view sees it. The first scan walks such
//! rows, and records where they are. Otherwise, each read of a queue would walk all items that were taken before.

use std::sync::Arc;

use bytes::Bytes;

use super::layer_range::LayerRange;
use super::recent::{Layer, View};
use super::stretches::key_after;
use raftmap_state::engine::merge::{End, Source, SourceRow};
use raftmap_state::format::layout::Part;

/// A seek takes about as long as walking this many rows.
const SEEK_ROWS: u64 = 16;
/// A single dead row is not worth the search for a stretch.
const SEARCH_AFTER_ROWS: u64 = 2;
/// A cheaper walk is not recorded: a seek would save too little.
const RECORDED_ROWS_MIN: u64 = SEEK_ROWS + 8;
/// A longer walk is recorded in parts, since commits wait while a layer checks one.
const RECORDED_ROWS_MAX: u64 = 1024;

/// Returns the rows of the tables in a range, with their tombstones.
pub(crate) type OpenTables = Box<dyn Fn(&[u8], &[u8]) -> Source + Send>;

enum Origin {
    Layer(Arc<Layer>),
    Tables(OpenTables),
}

struct LiveRange {
    view: View,
    origin: Origin,
    /// Whether a layer may have removed rows that the source shows.
    has_removals: bool,
    /// The range that was not read yet: `start` is inclusive, `end` exclusive.
    start: Vec<u8>,
    end: Vec<u8>,
    /// The rows of that range; `None` before a seek.
    rows: Option<Source>,
}

/// Consecutive dead rows.
struct Walk {
    /// The start of their range, or its end if they are read from the back.
    from: Bytes,
    /// Seeks count as [`SEEK_ROWS`].
    rows: u64,
}

impl View {
    /// The rows of a range in each layer, newest first, and then in the tables.
    pub(crate) fn sources(&self, part: Part, start: &[u8], end: &[u8], tables: OpenTables) -> Vec<Source> {
        let origins = self.layers().iter().cloned().map(Origin::Layer).chain([Origin::Tables(tables)]);
        // History is dropped by whole tables, so it has no dead rows.
        if part == Part::History {
            return origins.map(|origin| origin.open(self, part, start, end)).collect();
        }
        let has_removals = self.has_removals();
        let live = |(nth, origin)| -> Source {
            // The newest layer shows its own removals.
            let has_removals = has_removals && nth > 0;
            let (view, start, end) = (self.clone(), start.to_vec(), end.to_vec());
            Box::new(LiveRange { view, origin, has_removals, start, end, rows: None })
        };
        origins.enumerate().map(live).collect()
    }
}

impl Origin {
    fn open(&self, view: &View, part: Part, start: &[u8], end: &[u8]) -> Source {
        match self {
            Self::Layer(layer) => {
                Box::new(LayerRange::new(view.clone(), Arc::clone(layer), part, start, end).map(Ok))
            }
            Self::Tables(open) => open(start, end),
        }
    }
}

impl LiveRange {
    fn next_live(&mut self, end: End) -> Option<SourceRow> {
        let mut walk = None;
        let next = loop {
            match self.next_row(end) {
                Some(Ok((key, value))) if value.is_none() || self.is_removed(&key) => {
                    self.pass(&key, end);
                    let from =
                        || if end == End::Front { Bytes::copy_from_slice(&key) } else { key_after(&key) };
                    self.walk_on(walk.get_or_insert_with(|| Walk { from: from(), rows: 0 }), end);
                }
                next => break next,
            }
        };
        if let Some(walk) = walk {
            self.record(&walk, end);
        }
        match &next {
            Some(Ok((key, _))) => self.pass(key, end),
            // With a block missing, live rows could be recorded as dead.
            Some(Err(_)) => (self.rows, self.end) = (None, Vec::new()),
            None => {}
        }
        next
    }

    /// Counts a dead row, and seeks if a stretch follows.
    fn walk_on(&mut self, walk: &mut Walk, end: End) {
        walk.rows += 1;
        if walk.rows >= SEARCH_AFTER_ROWS && self.skip(end) {
            walk.rows += SEEK_ROWS;
        }
        if walk.rows >= RECORDED_ROWS_MAX {
            self.record(walk, end);
            // The parts touch, so they become one stretch.
            *walk = Walk { from: Bytes::copy_from_slice(self.bound(end)), rows: 0 };
        }
    }

    fn next_row(&mut self, end: End) -> Option<SourceRow> {
        if self.rows.is_none() && self.start < self.end {
            self.rows = Some(self.origin.open(&self.view, Part::Rows, &self.start, &self.end));
        }
        end.next(self.rows.as_mut()?)
    }

    fn is_removed(&self, key: &[u8]) -> bool {
        self.has_removals && self.view.has_removed(key)
    }

    fn bound(&mut self, end: End) -> &mut Vec<u8> {
        if end == End::Front { &mut self.start } else { &mut self.end }
    }

    /// Takes a key that was read out of the range.
    fn pass(&mut self, key: &[u8], end: End) {
        key.clone_into(self.bound(end));
        if end == End::Front {
            self.start.push(0);
        }
    }

    /// Takes the stretch at this end out of the range, if there is one.
    fn skip(&mut self, end: End) -> bool {
        let (at, from_back) = (self.view.at(), end == End::Back);
        let bound = if from_back { &self.end } else { &self.start };
        let moved = match &self.origin {
            Origin::Layer(layer) => layer.skip_dead(bound, at, from_back),
            Origin::Tables(_) => self.view.dead_in_tables().skip(bound, at, from_back),
        };
        let Some(moved) = moved else { return false };
        moved[..].clone_into(self.bound(end));
        self.rows = None;
        true
    }

    /// The range reaches no further than the dead rows, so that new items of a queue do not split it.
    fn record(&self, Walk { from, rows }: &Walk, end: End) {
        self.view.count_dead_rows(*rows);
        if *rows < RECORDED_ROWS_MIN {
            return;
        }
        let range = match end {
            End::Front => (from.clone(), Bytes::copy_from_slice(&self.start)),
            End::Back => (Bytes::copy_from_slice(&self.end), from.clone()),
        };
        let (at, open) = (self.view.at(), self.view.open_commits());
        match &self.origin {
            Origin::Layer(layer) => layer.add_dead(&range, at, &open),
            Origin::Tables(_) => _ = self.view.dead_in_tables().add(&range, at, &open),
        }
    }
}

impl Iterator for LiveRange {
    type Item = SourceRow;

    fn next(&mut self) -> Option<SourceRow> {
        self.next_live(End::Front)
    }
}

impl DoubleEndedIterator for LiveRange {
    fn next_back(&mut self) -> Option<SourceRow> {
        self.next_live(End::Back)
    }
}
