//! Removes any number of members of a sorted set at once: their range of positions is hidden, and later steps remove
//! the rows. Until then, the ranks in the rows count them.

use bytes::{BufMut, Bytes};

use super::large::{Hidden, Large};
use super::ranks::LAST_POSITION;
use super::rows::{after, one_step};
use super::score::SCORE_BYTES;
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

    /// The index of the range that hides a member with this score.
    pub(super) fn hidden_at(&self, score: &[u8], member: &[u8]) -> Option<usize> {
        let is_at_or_before = |bound: &Bytes| bound.iter().le(score.iter().chain(member));
        let index = self.hidden.partition_point(|hidden| is_at_or_before(&hidden.end));
        self.hidden.get(index).is_some_and(|hidden| is_at_or_before(&hidden.start)).then_some(index)
    }

    /// Notes that the rows of a hidden member are gone.
    pub(super) fn forget_hidden(&mut self, index: usize) {
        self.hidden[index].len = self.hidden[index].len.saturating_sub(1);
        self.hidden.retain(|hidden| hidden.len > 0);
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
    pub(super) fn hide(&mut self, start: Bytes, end: Bytes) -> usize {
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
        let of_range =
            |Hidden { start, end, .. }: &Hidden| self.ranks.level(&self.rows, 0, (start, end), false);
        let step =
            one_step(self.hidden.iter().flat_map(of_range).map(|(position, _)| (position, Bytes::new())));
        // Each removal searches the preceding rows, and would have to skip those removed so far.
        for (position, _) in step.iter().rev() {
            let (score, member) = position.split_at(SCORE_BYTES.min(position.len()));
            self.remove_member(score, member);
        }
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

    /// The members and their scores from the position `start` (inclusive) to `end` (exclusive).
    pub(super) fn range<'a>(&'a self, (start, end): (&[u8], &[u8]), reverse: bool) -> Pairs<'a> {
        let read = move |start: &[u8], end: &[u8]| {
            let positions = self.ranks.level(&self.rows, 0, (start, end), reverse);
            positions.map(|(mut score, _)| (score.split_off(SCORE_BYTES.min(score.len())), score))
        };
        if self.hidden.is_empty() {
            return Box::new(read(start, end));
        }
        let starts = [start].into_iter().chain(self.hidden.iter().map(|hidden| start.max(&hidden.end)));
        let ends = self.hidden.iter().map(|hidden| end.min(&hidden.start)).chain([end]);
        let parts = starts.zip(ends).filter(|(start, end)| start < end);
        let mut parts: Vec<_> = parts.map(|(start, end)| (start.to_vec(), end.to_vec())).collect();
        if reverse {
            parts.reverse();
        }
        Box::new(parts.into_iter().flat_map(move |(start, end)| read(&start, &end)))
    }
}
