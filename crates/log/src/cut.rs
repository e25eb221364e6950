//! Removes segments that the log no longer needs, on a thread other than the writer's. A few are kept for reuse;
//! see [`crate::reuse`].
//!
//! Segments are removed in ascending order, and each removal is durable before the next one. After a crash, the
//! remaining segments have no gap, and the next start removes the rest.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};

use raftmap_raft::LogIndex;

use crate::batch::Position;
use crate::block::BLOCK_BYTES;
use crate::disk::Disk;
use crate::error::LogError;
use crate::index::Index;
use crate::reader::Shared;
use crate::recovered::SegmentUse;

/// The segments on the disk, up to the one in use.
pub(crate) struct Segments {
    /// Number and size in bytes, in ascending order.
    on_disk: VecDeque<(u64, u64)>,
    /// Alive while a [`Cut`] exists.
    cut: Weak<()>,
}

impl Segments {
    /// Takes the numbers and sizes in bytes of all segments, in ascending order.
    pub(crate) fn new(on_disk: impl IntoIterator<Item = (u64, u64)>) -> Self {
        Self { on_disk: on_disk.into_iter().collect(), cut: Weak::new() }
    }

    /// Adds the next segment in use.
    pub(crate) fn add(&mut self, number: u64, bytes: u64) {
        self.on_disk.push_back((number, bytes));
    }

    /// The total size of the segments that a log with `index` needs, in bytes.
    pub(crate) fn bytes(&self, index: &Index) -> u64 {
        let first = self.on_disk.partition_point(|(number, _)| *number < index.first_segment());
        self.on_disk.range(first..).map(|(_, bytes)| bytes).sum()
    }

    /// The size and first entry of each segment whose number is at least `removed`.
    pub(crate) fn uses(&self, index: &Index, removed: u64) -> Vec<SegmentUse> {
        let segment_use = |(number, bytes): &(u64, u64)| SegmentUse {
            number: *number,
            first: index.first_in(*number),
            bytes: *bytes,
        };
        self.on_disk.iter().filter(|(number, _)| *number >= removed).map(segment_use).collect()
    }

    /// See [`crate::Recovered::sizes`]. The log ends at `end`.
    pub(crate) fn sizes(&self, index: &Index, end: &Position) -> Vec<(LogIndex, u64)> {
        let (mut starts, mut total) = (BTreeMap::new(), 0);
        for (number, bytes) in &self.on_disk {
            starts.insert(*number, total);
            total += bytes;
        }
        let offset = |segment: u64, block: u32| starts[&segment] + u64::from(block) * BLOCK_BYTES as u64;
        let last = index.last().index;
        let mut offsets = index.spans(index.base().index.next(), last).map(|(span, _)| {
            (span.first.previous(), offset(span.segment, span.block_number) + u64::from(span.start))
        });
        let Some((_, first)) = offsets.next() else { return Vec::new() };
        let offsets = offsets.chain([(last, offset(end.generation, end.block_number))]);
        offsets.map(|(index, offset)| (index, offset - first)).collect()
    }

    /// Returns the task that removes unnecessary segments. `None` if there are none, or another one exists. Segments
    /// that an earlier task did not remove are included.
    pub(crate) fn cut<D: Disk>(&mut self, shared: &Arc<Shared<D>>, lock: &Arc<D::Lock>) -> Option<Cut<D>> {
        if self.cut.strong_count() > 0 {
            return None;
        }
        let (removed, needed) = (shared.removed_below(), shared.index().first_segment());
        self.on_disk.drain(..self.on_disk.partition_point(|(number, _)| *number < removed));
        let numbers: Vec<u64> =
            self.on_disk.iter().map(|(number, _)| *number).take_while(|number| *number < needed).collect();
        if numbers.is_empty() {
            return None;
        }
        let alive = Arc::new(());
        self.cut = Arc::downgrade(&alive);
        Some(Cut { shared: shared.clone(), numbers, lock: lock.clone(), alive })
    }
}

/// Removes segments that the log no longer needs. This can run on any thread. If it is dropped, the next one removes
/// them.
pub struct Cut<D: Disk> {
    shared: Arc<Shared<D>>,
    numbers: Vec<u64>,
    /// Keeps the data directory locked until the last segment is removed.
    lock: Arc<D::Lock>,
    alive: Arc<()>,
}

impl<D: Disk> Cut<D> {
    /// The numbers of the segments to remove, in ascending order.
    pub fn numbers(&self) -> &[u64] {
        &self.numbers
    }

    /// Removes the segments.
    ///
    /// # Errors
    /// If the disk fails now or failed before. The log then fails too.
    pub fn run(self) -> Result<(), LogError> {
        let Self { shared, numbers, lock, alive } = self;
        for number in numbers {
            shared.check()?;
            shared.reuse.retire(&shared.folder, number).map_err(|error| shared.fail(error))?;
            shared.set_removed(number);
        }
        drop((lock, alive));
        Ok(())
    }
}
