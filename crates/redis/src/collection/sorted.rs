//! Reads a sorted set in its order. A *position* is an encoded score followed by a member.

use bytes::Bytes;

use super::ranks::{LAST_POSITION, Ranks};
use super::score::{SCORE_BYTES, position};
use super::{Collection, Form, Kind, small_rank};
use crate::source::Pairs;

/// Skipping up to this many members is faster than looking up a rank.
const SKIPPED_MAX: usize = 64;

impl Collection {
    /// The number of members before a position.
    pub(crate) fn rank(&self, position: &[u8]) -> usize {
        match &self.form {
            Form::Small(small) => small_rank(&small.elements, position),
            Form::Large(large) => large.rank(position),
        }
    }

    /// The position of the member with this rank; after the last one if there are fewer.
    pub(crate) fn position_at(&self, rank: usize) -> Bytes {
        match &self.form {
            _ if rank >= self.len() => Bytes::from_static(LAST_POSITION),
            Form::Small(small) => small
                .elements
                .get_index(rank)
                .map(|(member, score)| position(score, member))
                .unwrap_or_default(),
            Form::Large(large) => large.position_at(rank),
        }
    }

    /// The position of the first member that is not less than `member`. As in Redis, this assumes that the order of the
    /// members is that of the set, as it is if all have the same score.
    pub(crate) fn position_of_member(&self, member: &[u8]) -> Bytes {
        let [lowest, highest] =
            [false, true].map(|reverse| self.range((&[], LAST_POSITION), reverse, 0).next());
        let (Some((_, lowest)), Some((_, highest))) = (lowest, highest) else { return Bytes::new() };
        if lowest == highest {
            return position(&lowest, member);
        }
        let mut ranks = 0..self.len();
        while !ranks.is_empty() {
            let middle = ranks.start.midpoint(ranks.end);
            let is_less = self.position_at(middle).get(SCORE_BYTES..).is_some_and(|other| other < member);
            ranks = if is_less { middle + 1..ranks.end } else { ranks.start..middle };
        }
        self.position_at(ranks.start)
    }

    /// The members and their encoded scores from the position `start` (inclusive) to `end` (exclusive), without the
    /// first `skipped` ones in the order of reading.
    pub(crate) fn range<'a>(
        &'a self,
        (start, end): (&[u8], &[u8]),
        reverse: bool,
        skipped: usize,
    ) -> Pairs<'a> {
        if skipped > SKIPPED_MAX {
            return match reverse {
                true => {
                    self.range((start, &self.position_at(self.rank(end).saturating_sub(skipped))), true, 0)
                }
                false => {
                    self.range((&self.position_at(self.rank(start).saturating_add(skipped)), end), false, 0)
                }
            };
        }
        match &self.form {
            Form::Small(small) => {
                let members = small.elements.get_range(self.rank(start)..self.rank(end)).unwrap_or_default();
                let members = members.iter().map(|(member, score)| (member.clone(), score.clone()));
                if reverse { Box::new(members.rev().skip(skipped)) } else { Box::new(members.skip(skipped)) }
            }
            Form::Large(large) => Box::new(large.range((start, end), reverse).skip(skipped)),
        }
    }

    /// Removes the members of a large set from the position `start` (inclusive) to `end` (exclusive), however many they
    /// are. Returns their number.
    pub(crate) fn hide(&mut self, start: Bytes, end: Bytes) -> usize {
        self.convert();
        let Form::Large(large) = &mut self.form else { unreachable!("it was converted") };
        self.is_changed = true;
        large.hide(start, end)
    }

    /// What is remembered of its ranks, if it is a large sorted set.
    pub(crate) fn ranks(&mut self) -> Option<&mut Ranks> {
        match &mut self.form {
            Form::Large(large) if self.kind == Kind::SortedSet => Some(&mut large.ranks),
            _ => None,
        }
    }
}
