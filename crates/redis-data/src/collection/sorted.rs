//! Reads a sorted set in its order. A *position* is an encoded score followed by a member, or by [what stands for a long
//! one](super::members). It is valid until the set changes.

use bytes::Bytes;
use raftmap_state::redis::score::{position, score_at};

use super::large::digest_of;
use super::ranks::{LAST_POSITION, Ranks};
use super::{Collection, Form, Kind, LENGTHS_BYTES, small_rank};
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

    /// The rank of a member, and its encoded score.
    pub(crate) fn rank_of(&self, member: &[u8]) -> Option<(usize, Bytes)> {
        match &self.form {
            Form::Small(small) => {
                small.elements.get_full(member).map(|(rank, _, score)| (rank, score.clone()))
            }
            Form::Large(large) => {
                large.get(digest_of(member)).map(|it| (large.rank(&it.position()), it.value()))
            }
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
            Form::Large(large) if rank <= SKIPPED_MAX => {
                large.links((&[], LAST_POSITION), false).nth(rank).unwrap_or_default().0
            }
            Form::Large(large) => large.position_at(rank),
        }
    }

    /// The position of the first member that is not less than `member`. As in Redis, this assumes that the order of the
    /// members is that of the set, as it is if all have the same score.
    pub(crate) fn position_of_member(&self, member: &[u8]) -> Bytes {
        if let Form::Large(large) = &self.form {
            let end =
                |reverse| large.links((&[], LAST_POSITION), reverse).next().map(|(at, _)| score_at(&at));
            if let Some(score) = end(false).filter(|lowest| end(true).as_ref() == Some(lowest)) {
                return large.bound(&score, member);
            }
        }
        let mut ranks = 0..self.len();
        while !ranks.is_empty() {
            let middle = ranks.start.midpoint(ranks.end);
            let is_less = match &self.form {
                Form::Small(small) => {
                    small.elements.get_index(middle).is_some_and(|(other, _)| other[..] < *member)
                }
                Form::Large(large) => large.member_at(&large.position_at(middle))[..] < *member,
            };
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
            Form::Large(large) => {
                let links = large.links((start, end), reverse).skip(skipped);
                Box::new(links.map(|(position, link)| large.member(&position, &link)))
            }
        }
    }

    /// Removes the members from the position `start` (inclusive) to `end` (exclusive), however many and long they are.
    /// Returns their number. All servers must know hidden ranges.
    pub(crate) fn remove_range(&mut self, start: Bytes, end: Bytes) -> usize {
        let removed = match &mut self.form {
            _ if start >= end => 0,
            Form::Small(small) => {
                let ranks = small_rank(&small.elements, &start)..small_rank(&small.elements, &end);
                for (member, score) in small.elements.drain(ranks.start..ranks.end.max(ranks.start)) {
                    small.bytes -= LENGTHS_BYTES + member.len() + score.len();
                }
                ranks.len()
            }
            Form::Large(large) => large.remove_range(start, end),
        };
        self.is_changed |= removed > 0;
        removed
    }

    /// What is remembered of its ranks, if it is a large sorted set.
    pub(crate) fn ranks(&mut self) -> Option<&mut Ranks> {
        match &mut self.form {
            Form::Large(large) if self.kind == Kind::SortedSet => Some(&mut large.ranks),
            _ => None,
        }
    }
}
