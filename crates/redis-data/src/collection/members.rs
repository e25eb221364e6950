//! Adds, moves and finds the members of a large sorted set.
//!
//! **Invariant:** the positions of members sort as Redis sorts the members: by score, then by their bytes.
//!
//! | member | its position |
//! |---|---|
//! | *short:* up to 128 bytes | the score, and the member |
//! | *long:* stored once, in a row of its own | a *stem* (the score and the first 128 bytes), and a [`Label`] |
//!
//! For example, two jobs of 5,000 bytes have the same score, and differ only at their ends. They share a stem, and the
//! lesser one gets the lesser label. So only adding a member and finding a lexical bound must compare long members.
//!
//! Earlier versions stored members of up to 16 KiB like short ones. Their remaining bytes cannot be compared with labels.
//! So where a stem has such members, new ones are stored likewise, and longer ones get a stem of 16 KiB.

use bytes::{Buf, Bytes};
use raftmap_state::redis::row::LONG_MEMBERS;
use raftmap_state::redis::score::{SORTED_MEMBER_BYTES_MAX, position, score_at};

use super::label::Label;
use super::large::{Element, Large, digest_of, row_name};
use super::ranks::{self, LAST_POSITION, TOP};
use super::rows::after;

/// A longer member is long, and its stem has this many of its bytes.
const SHORT_BYTES_MAX: usize = 128;
/// If no label is free, at least this many members on each side get new ones.
const SPREAD_MIN: usize = 32;

#[cfg(test)]
thread_local! {
    /// Lets a test create old data, in which members of up to 16 KiB are stored like short ones.
    pub(crate) static STORES_OLD_MEMBERS: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

/// Where a member belongs.
enum Place {
    Short(Bytes),
    /// With the positions of the last lesser member of the stem, and of the next one.
    Long {
        stem: Bytes,
        lower: Option<Bytes>,
        upper: Option<Bytes>,
    },
}

fn long_row(digest: u128) -> Bytes {
    [&[LONG_MEMBERS][..], &digest.to_be_bytes()].concat().into()
}

/// The position after all that begin with a stem.
fn end_of(stem: &[u8]) -> Bytes {
    match stem.iter().rposition(|byte| *byte < u8::MAX) {
        Some(last) => [&stem[..last], &[stem[last] + 1]].concat().into(),
        None => Bytes::from_static(LAST_POSITION),
    }
}

/// The digest of the member with this position and [link](Self::links).
pub(super) fn digest_at(position: &Bytes, mut link: &[u8]) -> u128 {
    link.try_get_u128().unwrap_or_else(|_| digest_of(&position[score_at(position).len()..]))
}

impl Large {
    pub(super) fn long_member(&self, digest: u128) -> Bytes {
        self.rows.get(&long_row(digest)).unwrap_or_default()
    }

    /// The member with this position and link, and its score.
    pub(super) fn member(&self, position: &Bytes, mut link: &[u8]) -> (Bytes, Bytes) {
        let score = score_at(position);
        match link.try_get_u128() {
            Ok(digest) => (self.long_member(digest), score),
            Err(_) => (position.slice(score.len()..), score),
        }
    }

    pub(super) fn member_at(&self, position: &Bytes) -> Bytes {
        self.member(position, &ranks::link_at(&self.rows, position)).0
    }

    fn place(&self, score: &[u8], member: &[u8]) -> Place {
        if member.len() <= SHORT_BYTES_MAX {
            return Place::Short(position(score, member));
        }
        let stem = position(score, &member[..SHORT_BYTES_MAX]);
        let first = self.ranks.levels.links(&self.rows, (&after(&stem), &end_of(&stem)), false).next();
        match first {
            #[cfg(test)]
            None if STORES_OLD_MEMBERS.get() && member.len() <= SORTED_MEMBER_BYTES_MAX => {
                Place::Short(position(score, member))
            }
            None => Place::Long { stem, lower: None, upper: None },
            Some((first, link)) if !link.is_empty() && first.len() < SORTED_MEMBER_BYTES_MAX => {
                self.search(stem, member)
            }
            _ if member.len() <= SORTED_MEMBER_BYTES_MAX => Place::Short(position(score, member)),
            _ => self.search(position(score, &member[..SORTED_MEMBER_BYTES_MAX]), member),
        }
    }

    /// A binary search on each level of the ranks.
    fn search(&self, stem: Bytes, member: &[u8]) -> Place {
        let (mut lower, mut upper, end) = (None::<Bytes>, None::<Bytes>, end_of(&stem));
        for level in (0..=TOP).rev() {
            let (start, end) = (after(lower.as_ref().unwrap_or(&stem)), upper.as_ref().unwrap_or(&end));
            let between: Vec<Bytes> = self
                .ranks
                .levels
                .level(&self.rows, level, (&start, end), false)
                .map(|(position, _)| position)
                .collect();
            let lesser = between.partition_point(|position| self.member_at(position)[..] < *member);
            (lower, upper) =
                (between[..lesser].last().cloned().or(lower), between.get(lesser).cloned().or(upper));
        }
        Place::Long { stem, lower, upper }
    }

    /// A position that separates the lesser members from the others. `member` need not exist.
    pub(super) fn bound(&self, score: &[u8], member: &[u8]) -> Bytes {
        match self.place(score, member) {
            Place::Short(position) => position,
            Place::Long { stem, lower, .. } => after(&lower.unwrap_or(stem)),
        }
    }

    /// Gives a member a new score, or removes it. `stored` is its row, even if it is hidden.
    pub(super) fn move_member(
        &mut self,
        member: &[u8],
        digest: u128,
        stored: Option<&Element>,
        score: Option<&Bytes>,
    ) {
        match stored {
            Some(stored) => _ = self.unlink(&stored.position(), digest),
            None => self.ranks.prepare(&self.rows, self.len),
        }
        let was_long = matches!(stored, Some(Element::Long { .. }));
        let Some(score) = score else { return self.remove_rows(digest, was_long) };
        match self.place(score, member) {
            Place::Short(position) => {
                if was_long {
                    self.rows.remove(long_row(digest));
                }
                self.rows.set(row_name(digest), Element::encode_whole(member, score));
                self.link(&position, Bytes::new(), digest);
            }
            Place::Long { stem, lower, upper } => {
                if !was_long {
                    self.rows.set(long_row(digest), Bytes::copy_from_slice(member));
                }
                let label = Label::between(lower.as_deref().map(Label::at), upper.as_deref().map(Label::at))
                    .unwrap_or_else(|| self.spread(&stem, &after(lower.as_ref().unwrap_or(&stem))));
                self.link_long(&label.position(&stem), digest);
            }
        }
    }

    /// Removes the rows of members, which are given by their ascending positions and links. The caller updates `len` or
    /// `hidden`.
    pub(super) fn remove_members(&mut self, members: &[(Bytes, Bytes)]) {
        // Each removal searches the preceding rows, and would have to skip those removed so far.
        for (position, link) in members.iter().rev() {
            let digest = digest_at(position, link);
            self.remove_rows(digest, !link.is_empty());
            self.ranks.prepare(&self.rows, self.len);
            self.ranks.remove(&mut self.rows, position, ranks::height(digest));
        }
    }

    fn remove_rows(&mut self, digest: u128, is_long: bool) {
        self.rows.remove(row_name(digest));
        if is_long {
            self.rows.remove(long_row(digest));
        }
    }

    fn link(&mut self, position: &[u8], link: Bytes, digest: u128) {
        if let Some(index) = self.hidden_at(position) {
            self.split_hidden(index, position);
        }
        self.ranks.levels.prepare_addition(&self.rows, self.len);
        self.ranks.insert(&mut self.rows, position, link, ranks::height(digest));
    }

    fn link_long(&mut self, position: &[u8], digest: u128) {
        self.has_long = true;
        self.rows.set(row_name(digest), Element::encode_long(position));
        self.link(position, Bytes::copy_from_slice(&digest.to_be_bytes()), digest);
    }

    /// Takes a member out of the ranks. Returns whether it was hidden.
    fn unlink(&mut self, position: &[u8], digest: u128) -> bool {
        self.ranks.prepare(&self.rows, self.len);
        self.ranks.remove(&mut self.rows, position, ranks::height(digest));
        self.hidden_at(position).inspect(|index| self.forget_hidden(*index)).is_some()
    }

    /// Spaces the labels around a position evenly, and returns a free one there. The more members that takes, the wider
    /// their spaces must be, so that large windows are rare.
    fn spread(&mut self, stem: &[u8], at: &[u8]) -> Label {
        let mut width = SPREAD_MIN;
        let (before, later, low, step) = loop {
            let side = |range: (&[u8], &[u8]), reverse| {
                let mut all = self.ranks.levels.links(&self.rows, range, reverse).fuse();
                let window: Vec<_> = all.by_ref().take(width).collect();
                (window, all.next().map(|(outside, _)| Label::at(&outside).number))
            };
            let ((before, low), (later, high)) =
                (side((&after(stem), at), true), side((at, &end_of(stem)), false));
            let spaces = (before.len() + later.len() + 2) as u128;
            let step = high.unwrap_or(u128::MAX).saturating_sub(low.unwrap_or(0)) / spaces;
            if step >> u32::BITS >= spaces.saturating_pow(3) || low.or(high).is_none() {
                break (before, later, low.unwrap_or(0), step);
            }
            width *= 2;
        };
        let label = |nth: usize| Label::new(low + step * (nth as u128 + 1));
        let mut moved = Vec::new();
        for (nth, (position, link)) in before.iter().rev().chain(&later).enumerate() {
            let digest = digest_at(position, link);
            if self.unlink(position, digest) {
                self.remove_rows(digest, true);
            } else {
                moved.push((label(nth + usize::from(nth >= before.len())), digest));
            }
        }
        moved.into_iter().for_each(|(label, digest)| self.link_long(&label.position(stem), digest));
        label(before.len())
    }
}
