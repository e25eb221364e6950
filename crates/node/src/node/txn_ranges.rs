//! Reads the ranges on which transactions depend. A large one takes many steps, so it holds up no other reads.

use std::sync::Arc;
use std::time::Instant;

use raftmap_raft::LogIndex;
use raftmap_state::{Commit, MapName, MapRange, MapView, RangeCondition, RangeSummary, Summarizer};
use raftmap_state_disk::DiskEngine;

use super::Node;
use crate::api::{Call, Consistency, Failure, ReadOptions};
use crate::runtime::StateHandle;

const KEYS_PER_STEP: u64 = 20_000;
/// A turn reads only so many keys to find out when its ranges expire.
const SEARCHED_KEYS_MAX: u64 = 1000;

impl Node {
    pub(super) async fn summarize_ranges(
        &self,
        view: MapView<DiskEngine>,
        ranges: Vec<MapRange>,
        deadline: Instant,
    ) -> Result<Vec<RangeSummary>, Failure> {
        let mut is_done = ranges.is_empty();
        let mut ranges = Summarizer::new(view, ranges);
        while !is_done {
            let step = move || ranges.step(KEYS_PER_STEP).map(|is_done| (ranges, is_done));
            (ranges, is_done) = self
                .read_rows(usize::MAX, deadline, step)
                .await?
                .map_err(|error| self.state_failed(error))?;
        }
        Ok(ranges.into_summaries())
    }

    /// Keep the returned state as long as the view. It keeps the files on disk, even if a snapshot replaces them.
    async fn local_view(
        &self,
        deadline: Instant,
    ) -> Result<(MapView<DiskEngine>, Arc<StateHandle>), Failure> {
        let state = self.state()?;
        let view = self
            .read_rows(1, deadline, move || state.reader.open_view().map(|view| (view, Arc::clone(&state))))
            .await?;
        view.map_err(|error| self.state_failed(error))
    }

    /// Compares the ranges of a commit with this server's state. Call it last, since the leader remembers few entries.
    pub(super) async fn add_ranges(
        &self,
        commit: &mut Commit,
        conditions: &[RangeCondition],
        call: &Call,
    ) -> Result<(), Failure> {
        let min_revision = conditions.iter().map(|it| it.revision).max().unwrap_or(LogIndex(0));
        self.await_readable(ReadOptions { consistency: Consistency::Stale, min_revision }, call.clone())
            .await?;
        let (view, _state) = self.local_view(call.deadline).await?;
        let revision = view.revision();
        let ranges = conditions.iter().map(|it| it.of.clone()).collect();
        commit.depend_on(conditions, &self.summarize_ranges(view, ranges, call.deadline).await?, revision);
        Ok(())
    }

    /// When the first keys of some ranges expire, as far as this server knows.
    pub(super) async fn first_expiry_times(
        &self,
        ranges: &[MapRange],
        deadline: Instant,
    ) -> Result<Vec<(MapName, u64)>, Failure> {
        if ranges.is_empty() {
            return Ok(Vec::new());
        }
        let (view, _state) = self.local_view(deadline).await?;
        let ranges = Summarizer::new(view, ranges.to_vec());
        let times =
            self.read_rows(usize::MAX, deadline, move || ranges.first_expiry_times(SEARCHED_KEYS_MAX));
        times.await?.map_err(|error| self.state_failed(error))
    }
}
