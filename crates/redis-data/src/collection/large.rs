//! A collection with a row for each element, so that a change costs the same at any size.
//!
//! The row of an element is named by a digest of the element's name. So names can have any length, a cursor is a
//! number that is valid at every server, and a random element is near a random digest.

use aws_lc_rs::digest::{SHA256, digest};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use raftmap_state::redis::header::{self, Hidden};
use raftmap_state::redis::kind::{DUE_NOW, Kind, Layout, Type};
use raftmap_state::redis::row::ITEMS;
use raftmap_state::redis::score::{position, score_at};

use super::ranks::{LAST_POSITION, Ranks};
use super::rows::{Encoded, Rows};
use crate::source::Pairs;

const END: &[u8] = &[ITEMS + 1];
/// A cursor has the highest bits of a digest: few enough for any client, and for Lua's fourteen digits.
const CURSOR_BITS: u32 = 28;
/// In the row of a long member, this replaces the length of the name.
const LONG: u32 = u32::MAX;

#[derive(Default)]
pub(super) struct Large {
    pub(super) len: usize,
    pub(super) rows: Rows,
    /// Of a hash: the number of fields with an expiry time.
    pub(super) expiring: usize,
    /// Of a sorted set: its order, and the removed ranges that still have rows, in that order.
    pub(super) ranks: Ranks,
    pub(super) hidden: Vec<Hidden>,
    /// Of a sorted set: whether it has ever had a [long member](super::members).
    pub(super) has_long: bool,
}

/// The row of an element.
pub(super) enum Element {
    Whole { name: Bytes, value: Bytes },
    Long { position: Bytes },
}

/// A cryptographic hash, so that no client can find two names with the same row.
pub(super) fn digest_of(name: &[u8]) -> u128 {
    digest(&SHA256, name).as_ref().get_u128()
}

pub(super) fn row_name(digest: u128) -> Bytes {
    [&[ITEMS][..], &digest.to_be_bytes()].concat().into()
}

pub(super) fn digest_in(row_name: &[u8]) -> u128 {
    row_name.last_chunk().map_or(0, |digest| u128::from_be_bytes(*digest))
}

impl Element {
    pub(super) fn encode_whole(name: &[u8], value: &[u8]) -> Bytes {
        let mut row = BytesMut::with_capacity(size_of::<u32>() + name.len() + value.len());
        // A request is far smaller than `u32::MAX`.
        row.put_u32_le(u32::try_from(name.len()).unwrap_or(u32::MAX));
        row.put_slice(name);
        row.put_slice(value);
        row.freeze()
    }

    pub(super) fn encode_long(position: &[u8]) -> Bytes {
        [&LONG.to_le_bytes(), position].concat().into()
    }

    fn decode(mut row: Bytes) -> Self {
        match row.try_get_u32_le().unwrap_or(0) {
            LONG => Self::Long { position: row },
            name_bytes => Self::Whole { name: row.split_to(row.len().min(name_bytes as usize)), value: row },
        }
    }

    pub(super) fn value(&self) -> Bytes {
        match self {
            Self::Whole { value, .. } => value.clone(),
            Self::Long { position } => score_at(position),
        }
    }

    /// Of a member of a sorted set.
    pub(super) fn position(&self) -> Bytes {
        match self {
            Self::Whole { name, value } => position(value, name),
            Self::Long { position } => position.clone(),
        }
    }
}

impl Large {
    /// Decodes the value of a key.
    pub(super) fn decode(kind: Kind, layout: Layout, value: &Bytes, rows: Rows) -> Option<Self> {
        let has_long = layout == Layout::Unlimited;
        let mut large = Self { len: header::len(value)?, rows, has_long, ..Self::default() };
        if layout.is_extended() {
            match kind {
                Kind::Hash => large.expiring = header::expiring_fields(value)?,
                Kind::Set | Kind::SortedSet => large.hidden = header::hidden_ranges(value)?,
            }
        }
        Some(large)
    }

    pub(super) fn encode(&mut self, kind: Kind) -> Encoded {
        self.ranks.levels.write(&mut self.rows);
        let due_ms = self.due_ms();
        self.rows.encode(match kind {
            _ if due_ms.is_none() && !self.has_long => {
                header::start(Type::Collection(kind), Layout::Rows, self.len, None)
            }
            Kind::Hash => header::encode_hash(self.len, due_ms, self.expiring),
            Kind::Set | Kind::SortedSet => {
                header::encode_sorted_set(self.len, due_ms, &self.hidden, self.has_long)
            }
        })
    }

    pub(super) fn due_ms(&self) -> Option<u64> {
        if self.hidden.is_empty() { self.next_expiry_ms() } else { Some(DUE_NOW) }
    }

    fn is_visible(&self, element: &Element) -> bool {
        self.hidden.is_empty() || self.hidden_at(&element.position()).is_none()
    }

    pub(super) fn get(&self, digest: u128) -> Option<Element> {
        self.rows.get(&row_name(digest)).map(Element::decode).filter(|element| self.is_visible(element))
    }

    pub(super) fn contains(&self, digest: u128) -> bool {
        if self.hidden.is_empty() {
            self.rows.contains(&row_name(digest))
        } else {
            self.get(digest).is_some()
        }
    }

    /// The name and the value of an element.
    pub(super) fn pair(&self, digest: u128, element: Element) -> (Bytes, Bytes) {
        match element {
            Element::Whole { name, value } => (name, value),
            Element::Long { position } => (self.long_member(digest), score_at(&position)),
        }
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
        let stored = self.rows.get(&row_name).map(Element::decode);
        let previous = stored.as_ref().filter(|stored| self.is_visible(stored)).map(Element::value);
        self.set_expiry(digest, None);
        let value = change(previous.as_ref());
        if previous == value {
            return previous;
        }
        self.len = (self.len + usize::from(value.is_some())).saturating_sub(previous.is_some().into());
        match &value {
            _ if kind == Kind::SortedSet => self.move_member(name, digest, stored.as_ref(), value.as_ref()),
            Some(value) => self.rows.set(row_name, Element::encode_whole(name, value)),
            None => self.rows.remove(row_name),
        }
        previous
    }

    /// Removes an element of a hash or a set, which must exist.
    pub(super) fn remove(&mut self, digest: u128) {
        self.set_expiry(digest, None);
        self.rows.remove(row_name(digest));
        self.len = self.len.saturating_sub(1);
    }

    /// All elements, in no meaningful order.
    pub(super) fn iter(&self) -> Pairs<'_> {
        if !self.hidden.is_empty() {
            let links = self.links((&[], LAST_POSITION), false);
            return Box::new(links.map(|(position, link)| self.member(&position, &link)));
        }
        let rows = self.rows.range(&[ITEMS], END, false);
        Box::new(rows.map(|(name, row)| self.pair(digest_in(&name), Element::decode(row))))
    }

    /// The digests of the elements from `first` on, also of hidden ones.
    pub(super) fn digests(&self, first: u128) -> impl Iterator<Item = u128> + use<'_> {
        self.rows.names(&row_name(first), END, false).map(|name| digest_in(&name))
    }

    /// About `count` elements from a cursor on, and the next cursor; 0 at the end. Only a single element can exceed
    /// `bytes_max`.
    pub(super) fn page(&self, cursor: u64, count: usize, bytes_max: usize) -> (u64, Vec<(Bytes, Bytes)>) {
        let Some(first) = u128::from(cursor).checked_mul(1 << (u128::BITS - CURSOR_BITS)) else {
            return (0, Vec::new());
        };
        let (mut elements, mut bytes, mut last) = (Vec::new(), 0, None);
        for (read, (name, row)) in self.rows.range(&row_name(first), END, false).enumerate() {
            let (digest, row_bytes) = (digest_in(&name), row.len());
            let next = u64::try_from(digest >> (u128::BITS - CURSOR_BITS)).unwrap_or(0);
            // Elements with the same cursor are on the same page.
            let may_end = last.replace(next).is_some_and(|last| next > last);
            if may_end && (read >= count || bytes >= bytes_max) {
                return (next, elements);
            }
            let pair =
                Some(Element::decode(row)).filter(|it| self.is_visible(it)).map(|it| self.pair(digest, it));
            bytes += pair.as_ref().map_or(row_bytes, |(name, value)| name.len() + value.len());
            if may_end && bytes > bytes_max {
                return (next, elements);
            }
            elements.extend(pair);
        }
        (0, elements)
    }
}
