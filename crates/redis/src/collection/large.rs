//! A collection with a row for each element, so that a change costs the same at any size.
//!
//! The row of an element is named by a digest of the element's name. So names can have any length, a cursor is a
//! number that is valid at every server, and a random element is near a random digest.

use aws_lc_rs::digest::{SHA256, digest};
use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::kind::{DUE_NOW, Kind, Layout, Type};
use super::ranks::{self, LAST_POSITION, Ranks};
use super::rows::{Encoded, Rows};
use super::score::SCORE_BYTES;
use crate::codec::{take_count, take_u64};
use crate::source::Pairs;

/// The first byte of the rows of elements, and the end of their range.
const ELEMENTS: u8 = 0;
const END: &[u8] = &[ELEMENTS + 1];
/// A cursor has the highest bits of a digest. Some clients can only store integers up to 2⁵³.
const CURSOR_SHIFT: u32 = u128::BITS - 52;
/// A random element is chosen among this many elements after a random digest. This reduces the bias from unequal gaps
/// between digests.
pub(super) const RANDOM_WINDOW: usize = 32;

#[derive(Default)]
pub(super) struct Large {
    pub(super) len: usize,
    pub(super) rows: Rows,
    /// Of a hash: the number of fields with an expiry time.
    pub(super) expiring: usize,
    /// Of a sorted set: its order, and the removed ranges that still have rows, in that order.
    pub(super) ranks: Ranks,
    pub(super) hidden: Vec<Hidden>,
}

/// A range of positions with `len` removed members, and no others.
#[derive(Clone)]
pub(super) struct Hidden {
    pub(super) start: Bytes,
    pub(super) end: Bytes,
    pub(super) len: usize,
}

/// A cryptographic hash, so that no client can find two names with the same row.
pub(super) fn digest_of(name: &[u8]) -> u128 {
    digest(&SHA256, name).as_ref().get_u128()
}

pub(super) fn row_name(digest: u128) -> Bytes {
    [&[ELEMENTS][..], &digest.to_be_bytes()].concat().into()
}

fn encode_row(name: &[u8], value: &[u8]) -> Bytes {
    let mut row = BytesMut::with_capacity(size_of::<u32>() + name.len() + value.len());
    // A request is far smaller than `u32::MAX`.
    row.put_u32_le(u32::try_from(name.len()).unwrap_or(u32::MAX));
    row.put_slice(name);
    row.put_slice(value);
    row.freeze()
}

fn decode_row(mut row: Bytes) -> (Bytes, Bytes) {
    let name_bytes = row.try_get_u32_le().unwrap_or(0) as usize;
    (row.split_to(name_bytes.min(row.len())), row)
}

impl Large {
    /// Decodes a value after its header.
    pub(super) fn decode(kind: Kind, layout: Layout, mut rest: Bytes, rows: Rows) -> Option<Self> {
        let mut large = Self { len: take_count(&mut rest)?, rows, ..Self::default() };
        if layout == Layout::Extended {
            let _due_ms = take_u64(&mut rest)?;
            match kind {
                Kind::Hash => large.expiring = take_count(&mut rest)?,
                Kind::Set | Kind::SortedSet => large.take_hidden(&mut rest)?,
            }
        }
        Some(large)
    }

    pub(super) fn encode(&mut self, kind: Kind) -> Encoded {
        self.ranks.write(&mut self.rows);
        let Some(due_ms) = self.due_ms() else {
            let mut out = Type::Collection(kind).header(Layout::Rows);
            out.put_u64_le(self.len as u64);
            return self.rows.encode(out);
        };
        let mut out = Type::Collection(kind).extended_header(self.len, Some(due_ms));
        match kind {
            Kind::Hash => out.put_u64_le(self.expiring as u64),
            Kind::Set | Kind::SortedSet => self.put_hidden(&mut out),
        }
        self.rows.encode(out)
    }

    pub(super) fn due_ms(&self) -> Option<u64> {
        if self.hidden.is_empty() { self.next_expiry_ms() } else { Some(DUE_NOW) }
    }

    pub(super) fn get(&self, name: &[u8]) -> Option<Bytes> {
        let value = decode_row(self.rows.get(&row_name(digest_of(name)))?).1;
        self.hidden_at(&value, name).is_none().then_some(value)
    }

    /// Sets or removes an element, as `change` says for its present value. Returns that value. A field loses its expiry
    /// time.
    pub(super) fn change(
        &mut self,
        kind: Kind,
        name: &[u8],
        change: impl FnOnce(Option<&Bytes>) -> Option<Bytes>,
    ) -> Option<Bytes> {
        let digest = digest_of(name);
        let row_name = row_name(digest);
        let stored = self.rows.get(&row_name).map(|row| decode_row(row).1);
        let hidden_at = stored.as_ref().and_then(|score| self.hidden_at(score, name));
        let previous = stored.clone().filter(|_| hidden_at.is_none());
        self.set_expiry(digest, None);
        let value = change(previous.as_ref());
        if previous == value {
            return previous;
        }
        if let Some((index, score)) = hidden_at.zip(stored) {
            self.remove_member(&score, name);
            self.forget_hidden(index);
        }
        match &value {
            Some(value) => self.rows.set(row_name, encode_row(name, value)),
            None => self.rows.remove(row_name),
        }
        self.len = (self.len + usize::from(value.is_some())).saturating_sub(previous.is_some().into());
        if kind == Kind::SortedSet {
            self.ranks.prepare(&self.rows, self.len);
            if let Some(score) = &previous {
                self.ranks.remove(&mut self.rows, &[score, name].concat(), ranks::height(digest));
            }
            if let Some(score) = &value {
                let position = [score, name].concat();
                self.hidden_at(score, name).into_iter().for_each(|index| self.split_hidden(index, &position));
                self.ranks.insert(&mut self.rows, &position, ranks::height(digest));
            }
        }
        previous
    }

    /// Removes the rows of a hidden member.
    pub(super) fn remove_member(&mut self, score: &[u8], member: &[u8]) {
        let digest = digest_of(member);
        self.rows.remove(row_name(digest));
        self.ranks.prepare(&self.rows, self.len);
        self.ranks.remove(&mut self.rows, &[score, member].concat(), ranks::height(digest));
    }

    /// All elements, in no meaningful order.
    pub(super) fn iter(&self) -> Pairs<'_> {
        if !self.hidden.is_empty() {
            return self.range((&[], LAST_POSITION), false);
        }
        Box::new(self.rows.range(&[ELEMENTS], END, false).map(|(_, row)| decode_row(row)))
    }

    /// About `count` elements from a cursor on, and the next cursor; 0 at the end.
    pub(super) fn page(&self, cursor: u64, count: usize, bytes_max: usize) -> (u64, Vec<(Bytes, Bytes)>) {
        let Some(first) = u128::from(cursor).checked_mul(1 << CURSOR_SHIFT) else { return (0, Vec::new()) };
        let (mut elements, mut bytes, mut last) = (Vec::new(), 0, cursor);
        for (read, (name, row)) in self.rows.range(&row_name(first), END, false).enumerate() {
            let next = name.slice(1..).try_get_u128().map_or(0, |digest| digest >> CURSOR_SHIFT);
            let next = u64::try_from(next).unwrap_or(0);
            // Elements with the same cursor are on the same page.
            if (read >= count || bytes >= bytes_max) && next > last {
                return (next, elements);
            }
            (bytes, last) = (bytes + row.len(), next);
            elements
                .extend(Some(decode_row(row)).filter(|(name, value)| self.hidden_at(value, name).is_none()));
        }
        (0, elements)
    }

    pub(super) fn random(&self) -> Option<(Bytes, Bytes)> {
        if !self.hidden.is_empty() {
            let mut score = self.position_at(fastrand::usize(..self.len.max(1)));
            return Some((score.split_off(SCORE_BYTES.min(score.len())), score));
        }
        let start = row_name(fastrand::u128(..));
        let wrapped = std::iter::once_with(|| self.rows.range(&[ELEMENTS], &start, false)).flatten();
        let nth = fastrand::usize(..self.len.clamp(1, RANDOM_WINDOW));
        self.rows.range(&start, END, false).chain(wrapped).nth(nth).map(|(_, row)| decode_row(row))
    }
}
