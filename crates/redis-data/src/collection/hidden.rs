//! Removes any number of members of a sorted set at once: their range of positions is hidden, and later steps remove
//! the rows. Until then, the ranks in the rows count them.

use bytes::{BufMut, Bytes};

use super::large::{Hidden, Large};
use super::ranks::LAST_POSITION;
use super::rows::{REMOVED_MAX, after, one_step};
use crate::codec::{put_bytes, put_len, take_bytes, take_count, take_each};
use crate::source::Pairs;

impl Large {
    pub(super) fn put_hidden(&self, out: &mut Vec<u8>) {
        put_len(out, self.hidden.len());
        for Hidden { start, end, len } in &self.hidden {
            put_bytes(out, start);
            put_bytes(out, end);
            out.put_u64_le(*len as u64);
        }
    }

    pub(super) fn take_hidden(&mut self, rest: &mut Bytes) -> Option<()> {
        let take = |rest: &mut Bytes| {
            Some(Hidden { start: take_bytes(rest)?, end: take_bytes(rest)?, len: take_count(rest)? })
        };
        self.hidden = take_each(rest, take)?;
        Some(())
    }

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

    /// Removes the members from `start` (inclusive) to `end` (exclusive). Returns their number.
    pub(super) fn remove_range(&mut self, start: Bytes, end: Bytes) -> usize {
        let mut seen = 0;
        let few = one_step(self.links((&start, &end), false).take(REMOVED_MAX + 1).inspect(|_| seen += 1));
        if seen > few.len().min(REMOVED_MAX) {
            return self.hide(start, end);
        }
        self.len = self.len.saturating_sub(few.len());
        // The rows of an empty set go with its key.
        if self.len > 0 {
            self.remove_members(&few);
        }
        few.len()
    }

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

    /// Removes the rows of some hidden members.
    pub(super) fn sweep_hidden(&mut self) {
        let of_range = |Hidden { start, end, .. }: &Hidden| self.ranks.links(&self.rows, (start, end), false);
        let step = one_step(self.hidden.iter().flat_map(of_range));
        self.remove_members(&step);
        let Some((last, _)) = step.last() else { return self.hidden.clear() };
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

    /// The number of members before a position.
    pub(super) fn rank(&self, position: &[u8]) -> usize {
        if position == LAST_POSITION {
            return self.len;
        }
        let (before, later) =
            self.hidden.split_at(self.hidden.partition_point(|hidden| hidden.end <= position));
        let position = later.first().map_or(position, |hidden| position.min(&hidden.start));
        self.stored_rank(position).saturating_sub(before.iter().map(|hidden| hidden.len).sum())
    }

    /// The position of the member with this rank, which must exist.
    pub(super) fn position_at(&self, rank: usize) -> Bytes {
        let before = &self.hidden[..self.hidden.partition_point(|hidden| self.rank(&hidden.start) <= rank)];
        self.ranks.position_at(&self.rows, rank + before.iter().map(|hidden| hidden.len).sum::<usize>())
    }

    /// Like [`Ranks::links`](super::Ranks::links), without hidden members.
    pub(super) fn links<'a>(&'a self, (start, end): (&[u8], &[u8]), reverse: bool) -> Pairs<'a> {
        let later = &self.hidden[self.hidden.partition_point(|hidden| hidden.end <= start)..];
        let within = &later[..later.partition_point(|hidden| hidden.start < end)];
        if within.is_empty() {
            return self.ranks.links(&self.rows, (start, end), reverse);
        }
        let (start, end) = (Bytes::copy_from_slice(start), Bytes::copy_from_slice(end));
        Box::new((0..=within.len()).flat_map(move |nth| {
            let (before, later) = within.split_at(if reverse { within.len() - nth } else { nth });
            let from = before.last().map_or(&start, |hidden| &hidden.end);
            let to = later.first().map_or(&end, |hidden| &hidden.start);
            self.ranks.links(&self.rows, (from, to), reverse)
        }))
    }
}
