//! Computes a [`RangeSummary`] for each of several ranges, in steps of bounded work.
//!
//! **Invariant:** all steps read the same snapshot, so all summaries are of one revision.
//!
//! For example, two ranges have 30,000 and 20,000 keys. `step(20_000)` returns `false` twice, and then `true`. Writes
//! between the steps do not change the result.

use raftmap_raft::LogIndex;

use super::reader::MapView;
use crate::engine::Engine;
use crate::error::StateError;
use crate::model::map_name::MapName;
use crate::model::range_condition::RangeSummary;
use crate::model::turn::MapRange;
use crate::rows::scan::ScanCursor;

/// Drop a summarizer soon: its snapshot keeps deleted rows on disk.
pub struct Summarizer<E: Engine> {
    view: MapView<E>,
    ranges: std::vec::IntoIter<MapRange>,
    /// The scan of the current range, whose summary is the last one.
    cursor: Option<ScanCursor>,
    summaries: Vec<RangeSummary>,
}

impl<E: Engine> Summarizer<E> {
    /// None of the ranges may be in the versioned map.
    pub fn new(view: MapView<E>, ranges: Vec<MapRange>) -> Self {
        Self { view, ranges: ranges.into_iter(), cursor: None, summaries: Vec::new() }
    }

    /// Reads about `keys_max` further keys. Returns whether all ranges are complete.
    ///
    /// # Errors
    /// If the engine fails; the node must stop.
    pub fn step(&mut self, keys_max: u64) -> Result<bool, StateError> {
        let mut work = 0;
        loop {
            if let (Some(cursor), Some(summary)) = (&mut self.cursor, self.summaries.last_mut()) {
                work += cursor.for_next_keys(keys_max.saturating_sub(work), |record| summary.add(record))?;
                if !cursor.is_done() {
                    return Ok(false);
                }
            }
            let Some(range) = self.ranges.next() else { return Ok(true) };
            self.cursor = Some(self.view.keys_in(&range)?);
            self.summaries.push(RangeSummary::default());
        }
    }

    /// Returns the map and the earliest expiry time of each range in which a key expires. Above about `keys_max` keys,
    /// it stops reading and returns 0 for each range. The caller must then assume that a key expires now.
    ///
    /// # Errors
    /// If the engine fails; the node must stop.
    pub fn first_expiry_times(mut self, keys_max: u64) -> Result<Vec<(MapName, u64)>, StateError> {
        let maps: Vec<_> = self.ranges.as_slice().iter().map(|it| it.map.clone()).collect();
        if !self.step(keys_max)? {
            return Ok(maps.into_iter().map(|map| (map, 0)).collect());
        }
        Ok(maps
            .into_iter()
            .zip(self.summaries)
            .filter_map(|(map, it)| Some((map, it.first_expiring?.0)))
            .collect())
    }

    /// The revision of the snapshot.
    pub fn revision(&self) -> LogIndex {
        self.view.revision()
    }

    /// Returns one summary for each range. Call it after [`Self::step`] has returned `true`.
    pub fn into_summaries(self) -> Vec<RangeSummary> {
        self.summaries
    }
}
