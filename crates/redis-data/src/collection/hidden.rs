//! Removes any number of members of a large sorted set in one small transaction.
//!
//! Instead of deleting their rows, the set notes their range of [positions](super::ranks) as *hidden*. A timer then
//! deletes the rows in steps. Until it has, the skip list still counts them, so reads go through this file, which skips
//! the hidden ranges and corrects the ranks:
//!
//! ```text
//! member        a  b [c  d  e] f  g     c, d and e are hidden
//! stored rank   0  1  2  3  4  5  6     what the skip list counts
//! rank          0  1           2  3     what clients see
//! ```
//!
//! The ranges are sorted, and do not overlap. Each includes its start, but not its end.

use bytes::Bytes;
use raftmap_state::redis::header::Hidden;

use super::large::Large;
use super::ranks::LAST_POSITION;
use super::rows::{REMOVED_MAX, after, one_step};
use crate::memory::meter;
use crate::source::Pairs;

impl Large {
    /// The index of the range that hides a position.
    pub(super) fn hidden_at(&self, position: &[u8]) -> Option<usize> {
        let index = self.hidden.partition_point(|hidden| hidden.end <= position);
        self.hidden.get(index).is_some_and(|hidden| hidden.start <= position).then_some(index)
    }

    /// Notes that the rows of a hidden member are gone.
    pub(super) fn forget_hidden(&mut self, index: usize) {
        self.hidden[index].len = self.hidden[index].len.saturating_sub(1);
        if self.hidden[index].len == 0 {
            self.hidden.remove(index);
        }
    }

    /// Splits a range around the position of a member that is about to be added.
    pub(super) fn split_hidden(&mut self, index: usize, position: &[u8]) {
        let Hidden { start, end, len } = self.hidden[index].clone();
        let before = self.stored_rank(position).saturating_sub(self.stored_rank(&start));
        let parts = [
            Hidden { start, end: Bytes::copy_from_slice(position), len: before },
            Hidden { start: after(position), end, len: len.saturating_sub(before) },
        ];
        self.hidden.splice(index..=index, parts.into_iter().filter(|part| part.len > 0));
    }

    /// Removes the members from `start` (inclusive) to `end` (exclusive). Returns their number. They are only hidden if
    /// they are too many or too large to delete at once.
    pub(super) fn remove_range(&mut self, start: Bytes, end: Bytes) -> usize {
        let mut seen = 0;
        let few = one_step(self.links((&start, &end), false).take(REMOVED_MAX + 1).inspect(|_| seen += 1));
        let fit_one_step = seen == few.len() && seen <= REMOVED_MAX;
        if !fit_one_step {
            return self.hide(start, end);
        }
        if meter::expect_elements(few.len()).is_err() {
            return 0;
        }
        self.len = self.len.saturating_sub(few.len());
        // The rows of an empty set go with its key.
        if self.len > 0 {
            self.remove_members(&few);
        }
        few.len()
    }

    /// Hides a range, and merges it with those that it touches. Returns the number of members that were visible in it.
    fn hide(&mut self, start: Bytes, end: Bytes) -> usize {
        let removed = self.rank(&end).saturating_sub(self.rank(&start));
        if removed == 0 {
            return 0;
        }
        let first = self.hidden.partition_point(|hidden| hidden.end < start);
        let touched = first..self.hidden.partition_point(|hidden| hidden.start <= end);
        let merged = self.hidden.drain(touched).fold(Hidden { start, end, len: removed }, |all, one| {
            Hidden { start: all.start.min(one.start), end: all.end.max(one.end), len: all.len + one.len }
        });
        self.hidden.insert(first, merged);
        self.len = self.len.saturating_sub(removed);
        removed
    }

    /// One step of the timer: deletes the rows of the first hidden members.
    pub(super) fn sweep_hidden(&mut self) {
        let of_range =
            |Hidden { start, end, .. }: &Hidden| self.ranks.levels.links(&self.rows, (start, end), false);
        let step = one_step(self.hidden.iter().flat_map(of_range));
        self.remove_members(&step);
        let Some((last, _)) = step.last() else { return self.hidden.clear() };
        // Drop the ranges that this step has emptied. The one in which it has stopped starts after `last`.
        let mut removed = step.len();
        self.hidden.retain_mut(|hidden| {
            let of_this = hidden.len.min(removed);
            (hidden.len, removed) = (hidden.len - of_this, removed - of_this);
            if of_this > 0 {
                hidden.start = after(last);
            }
            hidden.len > 0
        });
    }

    fn stored_rank(&self, position: &[u8]) -> usize {
        self.ranks.rank(&self.rows, position)
    }

    /// The number of visible members before a position.
    pub(super) fn rank(&self, position: &[u8]) -> usize {
        if position == LAST_POSITION {
            return self.len;
        }
        let (before, later) =
            self.hidden.split_at(self.hidden.partition_point(|hidden| hidden.end <= position));
        // A position within a hidden range has the rank of the start of that range.
        let position = later.first().map_or(position, |hidden| position.min(&hidden.start));
        self.stored_rank(position).saturating_sub(before.iter().map(|hidden| hidden.len).sum())
    }

    /// The position of the member with this rank, which must exist.
    pub(super) fn position_at(&self, rank: usize) -> Bytes {
        let before = &self.hidden[..self.hidden.partition_point(|hidden| self.rank(&hidden.start) <= rank)];
        self.ranks.position_at(&self.rows, rank + before.iter().map(|hidden| hidden.len).sum::<usize>())
    }

    /// The positions of the visible members from `start` (inclusive) to `end` (exclusive). Each has a *link*: the digest
    /// of a long member, and nothing for others.
    pub(super) fn links<'a>(&'a self, (start, end): (&[u8], &[u8]), reverse: bool) -> Pairs<'a> {
        let later = &self.hidden[self.hidden.partition_point(|hidden| hidden.end <= start)..];
        let within = &later[..later.partition_point(|hidden| hidden.start < end)];
        if within.is_empty() {
            return self.ranks.levels.links(&self.rows, (start, end), reverse);
        }
        let (start, end) = (Bytes::copy_from_slice(start), Bytes::copy_from_slice(end));
        // Read the visible stretches: before the first range, between each two, and after the last.
        Box::new((0..=within.len()).flat_map(move |nth| {
            let (before, later) = within.split_at(if reverse { within.len() - nth } else { nth });
            let from = before.last().map_or(&start, |hidden| &hidden.end);
            let to = later.first().map_or(&end, |hidden| &hidden.start);
            self.ranks.levels.links(&self.rows, (from, to), reverse)
        }))
    }
}
