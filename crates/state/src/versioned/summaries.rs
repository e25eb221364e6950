//! Lets watchers that lag share one pass over the history.
//!
//! The first watcher that needs a stretch of revisions reads it, and leaves a *summary*: its keys, sorted. The others
//! only search that for their own. Those who come later are faster, so they catch up with the first before its
//! summaries are dropped.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::{Arc, Mutex};

use bytes::Bytes;

use super::change_row::{ChangeRows, Changed};
use crate::error::StateError;
use crate::model::key_range::KeyRange;
use crate::model::versioned::version::Position;
use crate::mutex::locked;

/// A revision whose keys take more memory than this is not summarized. Only feature level 9 has such revisions.
const SUMMARY_BYTES_MAX: usize = 4 << 20;
/// The memory that a summary takes besides its changes.
const SUMMARY_BYTES: usize = 256;

/// The changed keys of some whole revisions.
#[derive(Debug)]
pub(super) struct Summary {
    pub(super) revisions: Range<i64>,
    /// `None`: they are too many.
    changes: Option<Changes>,
    bytes: usize,
}

#[derive(Debug, Default)]
struct Changes {
    /// Sorted.
    keys: Vec<(Box<[u8]>, Position)>,
    ranges: Vec<(KeyRange, Position)>,
}

impl Summary {
    /// Summarizes `changes`, which are those of `revisions`, until it has read `bytes_max`. Adds what it has read to
    /// `read_bytes`. `None`: that would exceed `give_up_bytes`.
    pub(super) fn of(
        changes: ChangeRows<'_>,
        mut revisions: Range<i64>,
        (bytes_max, give_up_bytes): (usize, usize),
        read_bytes: &mut usize,
    ) -> Result<Option<Self>, StateError> {
        let (mut all, mut bytes, mut revision) = (Changes::default(), SUMMARY_BYTES, revisions.start);
        for change in changes {
            let change = change?;
            if std::mem::replace(&mut revision, change.at.revision) != revision && *read_bytes > bytes_max {
                revisions.end = revision;
                break;
            }
            *read_bytes += change.cost_bytes();
            if *read_bytes > give_up_bytes {
                return Ok(None);
            }
            match change.changed()? {
                Changed::Key(key) => {
                    bytes += size_of::<(Box<[u8]>, Position)>() + key.len();
                    all.keys.push((key[..].into(), change.at));
                }
                Changed::Within(KeyRange { start, end }) => {
                    bytes += size_of::<(KeyRange, Position)>() + start.len() + end.len();
                    let [start, end] = [start, end].map(|key| Bytes::copy_from_slice(&key));
                    all.ranges.push((KeyRange { start, end }, change.at));
                }
            }
            if bytes > SUMMARY_BYTES_MAX {
                return Ok(Some(Self {
                    revisions: revisions.start..revision + 1,
                    changes: None,
                    bytes: SUMMARY_BYTES,
                }));
            }
        }
        all.keys.sort_unstable();
        all.keys.shrink_to_fit();
        Ok(Some(Self { revisions, changes: Some(all), bytes }))
    }

    /// The changes that may concern a range, in order. `None`: so many that reading all changes is faster.
    pub(super) fn positions(&self, range: &KeyRange) -> Option<Vec<Position>> {
        let Changes { keys, ranges } = self.changes.as_ref()?;
        let from = &keys[keys.partition_point(|(key, _)| **key < *range.start)..];
        let within = &from[..from.partition_point(|(key, _)| range.ends_after(key))];
        if within.len() > keys.len() / 4 {
            return None;
        }
        let overlapping =
            ranges.iter().filter(|(other, _)| other.intersection(range).is_some()).map(|(_, at)| *at);
        let mut positions: Vec<_> = within.iter().map(|(_, at)| *at).chain(overlapping).collect();
        positions.sort_unstable();
        Some(positions)
    }
}

/// The latest summaries of one state machine.
#[derive(Debug, Default)]
pub(crate) struct Summaries(Mutex<Cache>);

#[derive(Debug, Default)]
struct Cache {
    /// By their first revisions. They do not overlap.
    by_start: BTreeMap<i64, Arc<Summary>>,
    /// The first revisions, oldest summary first.
    added: VecDeque<i64>,
    bytes: usize,
    bytes_max: usize,
}

impl Summaries {
    pub(super) fn set_limit(&self, bytes_max: usize) {
        locked(&self.0).bytes_max = bytes_max;
    }

    /// The summary with this revision. If there is none, returns where the next one starts.
    pub(super) fn find(&self, revision: i64) -> Result<Arc<Summary>, i64> {
        locked(&self.0).find(revision)
    }

    /// Keeps a summary, unless another watcher has been faster, and drops the oldest ones.
    pub(super) fn add(&self, summary: &Arc<Summary>) {
        let cache = &mut *locked(&self.0);
        let Range { start, end } = summary.revisions;
        if cache.find(start).is_err_and(|next| next >= end) {
            cache.by_start.insert(start, Arc::clone(summary));
            cache.added.push_back(start);
            cache.bytes += summary.bytes;
        }
        while cache.bytes > cache.bytes_max
            && let Some(oldest) = cache.added.pop_front().and_then(|start| cache.by_start.remove(&start))
        {
            cache.bytes -= oldest.bytes;
        }
    }
}

impl Cache {
    fn find(&self, revision: i64) -> Result<Arc<Summary>, i64> {
        match self.by_start.range(..=revision).next_back() {
            Some((_, summary)) if summary.revisions.contains(&revision) => Ok(Arc::clone(summary)),
            _ => Err(self.by_start.range(revision..).next().map_or(i64::MAX, |(start, _)| *start)),
        }
    }
}
