//! A collection with a row for each element, so that a change costs the same at any size.
//!
//! The row of an element is named by a digest of the element's name. So names can have any length, a cursor is a
//! number that is valid at every server, and a random element is near a random digest.

use aws_lc_rs::digest::{SHA256, digest};
use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::kind::Kind;
use super::ranks;
use super::rows::Rows;
use crate::source::Pairs;

/// The first byte of the rows of elements, and the end of their range.
const ELEMENTS: u8 = 0;
const END: &[u8] = &[ELEMENTS + 1];
/// A cursor has the highest bits of a digest. Some clients can only store integers up to 2⁵³.
const CURSOR_SHIFT: u32 = u128::BITS - 52;
/// A random element is chosen among this many elements after a random digest. This reduces the bias from unequal gaps
/// between digests.
pub(super) const RANDOM_WINDOW: usize = 32;

pub(super) struct Large {
    pub(super) len: usize,
    pub(super) rows: Rows,
}

/// A cryptographic hash, so that no client can find two names with the same row.
fn digest_of(name: &[u8]) -> u128 {
    digest(&SHA256, name).as_ref().get_u128()
}

fn row_name(digest: u128) -> Bytes {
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
    pub(super) fn get(&self, name: &[u8]) -> Option<Bytes> {
        self.rows.get(&row_name(digest_of(name))).map(|row| decode_row(row).1)
    }

    /// Sets or removes an element. Returns its previous value.
    pub(super) fn replace(&mut self, kind: Kind, name: &[u8], value: Option<&[u8]>) -> Option<Bytes> {
        let digest = digest_of(name);
        let row_name = row_name(digest);
        let previous = self.rows.get(&row_name).map(|row| decode_row(row).1);
        if previous.as_deref() == value {
            return previous;
        }
        match value {
            Some(value) => self.rows.set(row_name, encode_row(name, value)),
            None => self.rows.remove(row_name),
        }
        self.len = (self.len + usize::from(value.is_some())).saturating_sub(previous.is_some().into());
        if kind == Kind::SortedSet {
            if let Some(score) = &previous {
                ranks::remove(&mut self.rows, &[score, name].concat(), ranks::height(digest));
            }
            if let Some(score) = value {
                ranks::insert(&mut self.rows, &[score, name].concat(), ranks::height(digest));
            }
        }
        previous
    }

    /// All elements, in the order of their digests.
    pub(super) fn iter(&self) -> Pairs<'_> {
        Box::new(self.rows.range(&[ELEMENTS], END, false).map(|(_, row)| decode_row(row)))
    }

    /// About `count` elements from a cursor on, and the next cursor; 0 at the end.
    pub(super) fn page(&self, cursor: u64, count: usize, bytes_max: usize) -> (u64, Vec<(Bytes, Bytes)>) {
        let Some(first) = u128::from(cursor).checked_mul(1 << CURSOR_SHIFT) else { return (0, Vec::new()) };
        let (mut elements, mut bytes, mut last) = (Vec::new(), 0, cursor);
        for (name, row) in self.rows.range(&row_name(first), END, false) {
            let next = name.slice(1..).try_get_u128().map_or(0, |digest| digest >> CURSOR_SHIFT);
            let next = u64::try_from(next).unwrap_or(0);
            // Elements with the same cursor are on the same page.
            if (elements.len() >= count || bytes >= bytes_max) && next > last {
                return (next, elements);
            }
            (bytes, last) = (bytes + row.len(), next);
            elements.push(decode_row(row));
        }
        (0, elements)
    }

    pub(super) fn random(&self) -> Option<(Bytes, Bytes)> {
        let start = row_name(fastrand::u128(..));
        let wrapped = std::iter::once_with(|| self.rows.range(&[ELEMENTS], &start, false)).flatten();
        let nth = fastrand::usize(..self.len.clamp(1, RANDOM_WINDOW));
        self.rows.range(&start, END, false).chain(wrapped).nth(nth).map(|(_, row)| decode_row(row))
    }
}
