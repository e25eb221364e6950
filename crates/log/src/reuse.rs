//! Reuses old segments. Filling a new segment with zeros is as much work for the disk as writing its entries, and
//! appends have to wait meanwhile.
//!
//! A [`crate::Cut`] renames a segment that the log no longer needs. The new name marks the file as incomplete, so a
//! restart would remove it. The next [`crate::Preparation`] gives it the next segment's number. Its old blocks stay but
//! do not count, because their generation is lower.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::thread;
use std::time::{Duration, Instant};

use crate::block::{BLOCK_BYTES, Block, classify};
use crate::disk::aligned::AlignedBuffer;
use crate::disk::{Disk, Space, read_past_cache};
use crate::error::LogError;
use crate::options::LogOptions;
use crate::segment::{Segment, SegmentFolder};

/// The maximum number of kept segments, since they take space in addition to the log. A log of the default size frees
/// three at a time.
const KEPT_MAX: usize = 4;

/// Old segments are verified in pieces of this size, with pauses. Otherwise, appends would have to wait for the disk.
/// This allows up to 64 MiB per second.
const PIECE_BYTES: usize = 1 << 20;
const PIECE_PAUSE: Duration = Duration::from_millis(16);

/// A reader's guard: while it exists, the segment with this number and all later ones are not reused.
pub(crate) type Hold = Arc<u64>;

/// Decides which old segments to keep, and gives them new numbers.
#[derive(Default)]
pub(crate) struct Reuse {
    /// Segments up to this number are never kept. Segments from before the start can have another size, or corrupted
    /// blocks after their last batch. If such a block were after the end of the log, the next start would consider the
    /// log damaged.
    excluded: AtomicU64,
    /// The free disk space that the server requires, from the last call of [`Self::measured`]. No segment is kept if
    /// less than twice as much is free.
    required_bytes: AtomicU64,
    /// A segment that became full within this time is reused without verification. Verifying every segment would be as
    /// much work for the disk as writing the log.
    sound_for: Duration,
    /// When each segment became full; only for segments since the start.
    filled: Mutex<BTreeMap<u64, Instant>>,
    /// The old numbers of the kept segments.
    kept: Mutex<Vec<u64>>,
    /// The lowest segment that each reader may read.
    holds: Mutex<Vec<Weak<u64>>>,
}

impl Reuse {
    /// `last` is the last segment of the log at the start.
    pub(crate) fn new(last: u64, options: &LogOptions) -> Self {
        Self { excluded: AtomicU64::new(last), sound_for: options.sound_for, ..Self::default() }
    }

    /// Records that segment `number` is full.
    pub(crate) fn filled(&self, number: u64) {
        locked(&self.filled).insert(number, Instant::now());
    }

    /// Excludes segments up to `number` from reuse.
    pub(crate) fn exclude(&self, number: u64) {
        self.excluded.fetch_max(number, Ordering::AcqRel);
    }

    /// Holds segment `first` and all later ones for a reader. The caller must have the index locked, and the log must
    /// still need `first`; otherwise, the segment could be reused before it is read.
    pub(crate) fn hold(&self, first: u64) -> Hold {
        let hold = Arc::new(first);
        let mut holds = locked(&self.holds);
        holds.retain(|other| other.strong_count() > 0);
        holds.push(Arc::downgrade(&hold));
        hold
    }

    /// Whether to keep segment `number`, which the log no longer needs.
    fn keeps(&self, number: u64, space: Space) -> bool {
        let held = locked(&self.holds).iter().filter_map(Weak::upgrade).any(|first| *first <= number);
        let excluded = number <= self.excluded.load(Ordering::Acquire);
        !held && !excluded && !self.is_space_low(space) && locked(&self.kept).len() < KEPT_MAX
    }

    fn is_space_low(&self, space: Space) -> bool {
        space.free_bytes < self.required_bytes.load(Ordering::Relaxed).saturating_mul(2)
    }

    /// Durably removes a segment from the log, and keeps it for reuse if possible.
    pub(crate) fn retire<D: Disk>(&self, folder: &SegmentFolder<D>, number: u64) -> Result<(), LogError> {
        let age = locked(&self.filled).remove(&number).map(|at| at.elapsed());
        let is_fresh = age.is_some_and(|age| age < self.sound_for);
        if self.keeps(number, folder.space()?) && (is_fresh || is_intact(folder, number)) {
            folder.keep(number)?;
            locked(&self.kept).push(number);
            return Ok(());
        }
        folder.remove(number)?;
        folder.sync()
    }

    /// Creates segment `number` from a kept one or, if there is none, as a new file of `bytes` bytes.
    pub(crate) fn next_segment<D: Disk>(
        &self,
        folder: &SegmentFolder<D>,
        number: u64,
        bytes: u64,
    ) -> Result<Segment<D>, LogError> {
        let old = locked(&self.kept).pop();
        match old {
            Some(old) => folder.reuse(old, number),
            None => folder.make(number, bytes, &[]),
        }
    }

    /// Removes all kept segments if the free disk space is close to what the server requires.
    pub(crate) fn measured<D: Disk>(
        &self,
        folder: &SegmentFolder<D>,
        space: Space,
        required_bytes: u64,
    ) -> Result<(), LogError> {
        self.required_bytes.store(required_bytes, Ordering::Relaxed);
        if !self.is_space_low(space) {
            return Ok(());
        }
        let kept = std::mem::take(&mut *locked(&self.kept));
        kept.into_iter().try_for_each(|old| folder.remove_kept(old))
    }
}

/// Whether no block of a segment is corrupted. Such a block after the end of the log would be mistaken for damage.
fn is_intact<D: Disk>(folder: &SegmentFolder<D>, number: u64) -> bool {
    let Ok(segment) = folder.open(number) else { return false };
    let (path, mut piece) = (folder.segment_path(number), AlignedBuffer::default());
    let is_intact = |block: &[u8]| !matches!(classify(block), Block::Corrupted | Block::UnknownVersion(_));
    let mut offset = 0;
    while offset < segment.bytes() {
        if offset > 0 {
            thread::sleep(PIECE_PAUSE);
        }
        let left = usize::try_from(segment.bytes() - offset).unwrap_or(usize::MAX);
        piece.resize(left.min(PIECE_BYTES));
        let read = read_past_cache(&folder.disk, &path, &segment.file, &mut piece, offset);
        if read.is_err() || !piece.as_chunks::<BLOCK_BYTES>().0.iter().all(|block| is_intact(block)) {
            return false;
        }
        offset += piece.len() as u64;
    }
    true
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn excluded_and_held_segments_are_not_kept_and_none_if_space_is_short() {
        let space = |free_bytes| Space { free_bytes, total_bytes: 1000 };
        let reuse = Reuse::new(3, &LogOptions::default());
        reuse.required_bytes.store(100, Ordering::Relaxed);
        let kept = |free_bytes| {
            let keeps = |number: &u64| reuse.keeps(*number, space(free_bytes));
            (1..=9).filter(keeps).collect::<Vec<u64>>()
        };
        assert_eq!((kept(200), kept(199)), (vec![4, 5, 6, 7, 8, 9], vec![]));
        reuse.exclude(5);
        reuse.exclude(2);
        assert_eq!(kept(200), [6, 7, 8, 9]);
        let holds = [reuse.hold(9), reuse.hold(8)];
        assert_eq!(kept(200), [6, 7]);
        drop(holds);
        assert_eq!(kept(200), [6, 7, 8, 9]);
        locked(&reuse.kept).extend([6, 7, 8, 9]);
        assert_eq!(kept(200), [0; 0], "the maximum number is already kept");
    }
}
