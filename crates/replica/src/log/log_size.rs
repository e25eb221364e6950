//! The disk space that the log takes, and how it is spread over the entries. Only the log knows what a write costs: an
//! entry of a few bytes can take two blocks, or share one with hundreds.
//!
//! Compaction, the kept tail and `raftmap_log_bytes` all use this measure.

use std::collections::VecDeque;

use raftmap_log::Recovered;
use raftmap_raft::{LogIndex, Write, WriteId};

/// The size of the log on disk, with marks at some of its entries. Positions are in bytes, and never decrease, because
/// only the difference between two of them matters.
#[derive(Clone, Debug, Default)]
pub struct LogSize {
    /// Some entries, in ascending order, each with the position of its end.
    marks: VecDeque<(LogIndex, u64)>,
    base: u64,
    base_index: LogIndex,
    end: u64,
    /// The writes that the log has not reported yet. Until then, they count with this size of their entries.
    unsynced: VecDeque<(WriteId, u64)>,
    /// The log's last report.
    written_bytes: u64,
}

impl LogSize {
    /// The size of the log at the start.
    pub fn of(recovered: &Recovered) -> Self {
        Self {
            marks: recovered.sizes.iter().copied().collect(),
            base_index: recovered.base.as_ref().map_or(LogIndex(0), |base| base.position.index),
            end: recovered.sizes.last().map_or(0, |last| last.1),
            ..Self::default()
        }
    }

    /// Keeps only marks that are `step_bytes` apart.
    pub(crate) fn thinned(mut self, step_bytes: u64) -> Self {
        let mut last = self.base;
        self.marks.retain(|mark| {
            let is_kept = mark.1 - last >= step_bytes;
            last = if is_kept { mark.1 } else { last };
            is_kept
        });
        self.marks.shrink_to_fit();
        self
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.end - self.base
    }

    pub(crate) fn end(&self) -> u64 {
        self.end
    }

    pub(crate) fn base_index(&self) -> LogIndex {
        self.base_index
    }

    /// Adds a write. Sets a mark whenever the log has grown by `step_bytes`.
    pub(crate) fn wrote(&mut self, write: &Write, step_bytes: u64) {
        if let Some(to) = write.truncate_to {
            self.forget_from(to.next());
        }
        if let Some(base) = &write.base {
            self.base_index = base.position.index;
            while let Some((_, position)) = self.marks.pop_front_if(|mark| mark.0 <= base.position.index) {
                self.base = position;
            }
        }
        let before = self.end;
        for entry in &write.entries {
            self.end += entry.size_bytes() as u64;
            if self.end - self.marks.back().map_or(self.base, |mark| mark.1) >= step_bytes {
                // A snapshot may have moved the end of the log to before a mark.
                self.forget_from(entry.index);
                self.marks.push_back((entry.index, self.end));
            }
        }
        self.unsynced.push_back((write.id, self.end - before));
    }

    /// Adds what the writes up to `last` have taken besides their entries; see [`crate::Event::Persisted`].
    pub(crate) fn synced(&mut self, last: WriteId, written_bytes: u64) {
        let synced = std::iter::from_fn(|| self.unsynced.pop_front_if(|write| write.0 <= last));
        let counted_bytes: u64 = synced.map(|write| write.1).sum();
        self.end += written_bytes.saturating_sub(self.written_bytes + counted_bytes);
        self.written_bytes = written_bytes;
    }

    fn forget_from(&mut self, index: LogIndex) {
        while self.marks.pop_back_if(|mark| mark.0 >= index).is_some() {}
    }

    /// The last mark up to `limit` after which at least `bytes` remain.
    pub(crate) fn last_mark(&self, limit: LogIndex, bytes: u64) -> Option<LogIndex> {
        let after = self.marks.partition_point(|mark| mark.0 <= limit && self.end - mark.1 >= bytes);
        Some(self.marks[after.checked_sub(1)?].0)
    }

    /// The size of the log after a mark; with `None`, of all of it.
    pub(crate) fn bytes_after(&self, index: Option<LogIndex>) -> u64 {
        let at = index.and_then(|index| self.marks.binary_search_by_key(&index, |mark| mark.0).ok());
        self.end - at.map_or(self.base, |at| self.marks[at].1)
    }

    /// The first mark after which the log takes no more than `bytes`.
    pub(crate) fn first_mark_within(&self, bytes: u64) -> LogIndex {
        if self.bytes() <= bytes {
            return self.base_index;
        }
        let at = self.marks.partition_point(|mark| self.end - mark.1 > bytes);
        self.marks.get(at).map_or(LogIndex(u64::MAX), |mark| mark.0)
    }
}
