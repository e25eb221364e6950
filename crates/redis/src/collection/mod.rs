//! Hashes, sets and sorted sets. Each is a map of names to values: a set's values are empty, a sorted set's are scores.
//!
//! A small collection is one value of the map. Above a size limit, it is converted to one row per element (`large`),
//! and is never converted back.
//! `docs/format.md` describes both encodings.

mod kind;
mod large;
mod random;
mod ranks;
mod rows;
mod score;
mod sorted;

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use indexmap::IndexMap;
use raftmap::state::{ElementChanges, ElementsId, WHOLE_HASH_BYTES_MAX};

pub use self::kind::Kind;
use self::kind::{HEADER_BYTES, Layout, parse_header};
use self::large::Large;
pub(crate) use self::ranks::LAST_POSITION;
use self::rows::Rows;
pub use self::score::{SORTED_MEMBER_BYTES_MAX, encode_score};
pub(crate) use self::score::{after_score, decode_score, position};
use crate::refusal::{Refusal, WRONG_TYPE};
use crate::source::{Pairs, Source};

/// The limits of a small collection. Each change rewrites it as a whole.
const SMALL_LEN_MAX: usize = 128;
const SMALL_BYTES_MAX: usize = 8 << 10;
/// The size of the two lengths of an element in a small collection.
const LENGTHS_BYTES: usize = 2 * size_of::<u32>();

const NO_ELEMENTS: Refusal = Refusal::new(
    "ERR the key has the value of a large collection, but it was copied without its elements: delete it",
);

pub(crate) struct Collection {
    kind: Kind,
    form: Form,
    /// Whether it may be converted to rows. This is false, for example, while the cluster has servers of an earlier
    /// version.
    may_use_rows: bool,
    /// Whether an element has changed since [`Self::take_is_changed`].
    is_changed: bool,
}

enum Form {
    Small(Small),
    Large(Large),
}

#[derive(Default)]
struct Small {
    /// In the order in which they were added; in a sorted set, in its order.
    elements: IndexMap<Bytes, Bytes>,
    bytes: usize,
}

/// How a collection is written.
pub(crate) enum Encoded {
    Value(Bytes),
    /// `is_new`: the changes are all the elements, so they replace those that the key has.
    Rows {
        value: Bytes,
        changes: ElementChanges,
        is_new: bool,
    },
}

impl Collection {
    pub(crate) fn new(kind: Kind, may_use_rows: bool) -> Self {
        Self { kind, form: Form::Small(Small::default()), may_use_rows, is_changed: false }
    }

    /// Decodes the value of a key.
    pub(crate) fn decode(
        value: &Bytes,
        elements: Option<ElementsId>,
        source: &Arc<dyn Source>,
        may_use_rows: bool,
    ) -> Result<Self, Refusal> {
        let (kind, layout) = parse_header(value).ok_or(WRONG_TYPE)?;
        let mut rest = value.slice(HEADER_BYTES..);
        let form = match layout {
            Layout::Inline => {
                let mut small = Small { elements: IndexMap::new(), bytes: rest.len() };
                while !rest.is_empty() {
                    let (name, value) = take(&mut rest).zip(take(&mut rest)).ok_or(WRONG_TYPE)?;
                    small.elements.insert(name, value);
                }
                Form::Small(small)
            }
            Layout::Rows => {
                let len =
                    rest.try_get_u64_le().ok().and_then(|len| usize::try_from(len).ok()).ok_or(WRONG_TYPE)?;
                Form::Large(Large {
                    len,
                    rows: Rows::stored(Arc::clone(source), elements.ok_or(NO_ELEMENTS)?),
                })
            }
        };
        Ok(Self { form, ..Self::new(kind, may_use_rows) })
    }

    /// Encodes the collection; of a large one, only the rows that have changed since the last call.
    pub(crate) fn encode(&mut self) -> Encoded {
        match &mut self.form {
            Form::Small(small) => {
                let mut out = BytesMut::with_capacity(HEADER_BYTES + small.bytes);
                out.put_slice(self.kind.header(Layout::Inline));
                for part in small.elements.iter().flat_map(|(name, value)| [name, value]) {
                    // A request is far smaller than `u32::MAX`.
                    out.put_u32_le(u32::try_from(part.len()).unwrap_or(u32::MAX));
                    out.put_slice(part);
                }
                Encoded::Value(out.freeze())
            }
            Form::Large(large) => {
                let value =
                    [&self.kind.header(Layout::Rows)[..], &(large.len as u64).to_le_bytes()].concat().into();
                Encoded::Rows { value, is_new: !large.rows.is_stored(), changes: large.rows.take_changes() }
            }
        }
    }

    pub(crate) fn kind(&self) -> Kind {
        self.kind
    }

    /// About the memory for its elements; of a large one, for those that have changed.
    pub(crate) fn held_bytes(&self) -> usize {
        match &self.form {
            Form::Small(small) => small.bytes + small.elements.len() * size_of::<(Bytes, Bytes)>(),
            Form::Large(large) => large.rows.held_bytes(),
        }
    }

    /// Whether its elements are rows that belong to its key.
    pub(crate) fn has_stored_rows(&self) -> bool {
        matches!(&self.form, Form::Large(large) if large.rows.is_stored())
    }

    /// Whether an element has changed since the last call.
    pub(crate) fn take_is_changed(&mut self) -> bool {
        std::mem::take(&mut self.is_changed)
    }

    pub(crate) fn len(&self) -> usize {
        match &self.form {
            Form::Small(small) => small.elements.len(),
            Form::Large(large) => large.len,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(crate) fn get(&self, name: &[u8]) -> Option<Bytes> {
        match &self.form {
            Form::Small(small) => small.elements.get(name).cloned(),
            Form::Large(large) => large.get(name),
        }
    }

    /// Sets an element. Returns whether it is new.
    pub(crate) fn set(&mut self, name: Bytes, value: Bytes) -> bool {
        let previous = match &mut self.form {
            Form::Small(small) => small.set(self.kind, name, value.clone()),
            Form::Large(large) => large.replace(self.kind, &name, Some(&value)),
        };
        // As in Redis, setting a field to its value counts as a change for `WATCH`.
        self.is_changed |= self.kind == Kind::Hash || previous.as_ref() != Some(&value);
        self.convert_if_large();
        previous.is_none()
    }

    /// Removes an element. Returns whether it existed.
    pub(crate) fn remove(&mut self, name: &[u8]) -> bool {
        self.convert_if_large();
        let previous = match &mut self.form {
            Form::Small(small) => small.remove(name),
            Form::Large(large) => large.replace(self.kind, name, None),
        };
        self.is_changed |= previous.is_some();
        previous.is_some()
    }

    /// Converts a small collection to rows if it exceeds the limits.
    fn convert_if_large(&mut self) {
        if let Form::Small(small) = &self.form
            && self.may_use_rows
            && (small.elements.len() > SMALL_LEN_MAX || small.bytes > SMALL_BYTES_MAX)
        {
            let mut large = Large { len: 0, rows: Rows::default() };
            for (name, value) in &small.elements {
                large.replace(self.kind, name, Some(value));
            }
            self.form = Form::Large(large);
        }
    }

    /// All elements. Those of a large collection have no meaningful order.
    pub(crate) fn iter(&self) -> Pairs<'_> {
        match &self.form {
            Form::Small(small) => {
                Box::new(small.elements.iter().map(|(name, value)| (name.clone(), value.clone())))
            }
            Form::Large(large) => large.iter(),
        }
    }

    /// About `count` elements from a cursor on, and the next cursor; 0 at the end. As in Redis, a small collection is
    /// one page.
    pub(crate) fn page(&self, cursor: u64, count: usize) -> (u64, Vec<(Bytes, Bytes)>) {
        const PAGE_BYTES_MAX: usize = 4 << 20;
        match &self.form {
            Form::Small(_) => (0, self.iter().collect()),
            Form::Large(large) => large.page(cursor, count, PAGE_BYTES_MAX),
        }
    }
}

impl Small {
    fn set(&mut self, kind: Kind, name: Bytes, value: Bytes) -> Option<Bytes> {
        let name_bytes = name.len();
        self.bytes += LENGTHS_BYTES + name_bytes + value.len();
        let previous = if kind == Kind::SortedSet {
            let previous = self.elements.shift_remove(&name);
            self.elements.shift_insert(small_rank(&self.elements, &position(&value, &name)), name, value);
            previous
        } else {
            self.elements.insert(name, value)
        };
        previous.inspect(|value| self.bytes -= LENGTHS_BYTES + name_bytes + value.len())
    }

    fn remove(&mut self, name: &[u8]) -> Option<Bytes> {
        self.elements
            .shift_remove(name)
            .inspect(|value| self.bytes -= LENGTHS_BYTES + name.len() + value.len())
    }
}

/// The number of members of a small sorted set before a position.
fn small_rank(members: &IndexMap<Bytes, Bytes>, position: &[u8]) -> usize {
    members.partition_point(|member, score| score.iter().chain(member).lt(position))
}

/// Takes a length and that many bytes from the front.
fn take(rest: &mut Bytes) -> Option<Bytes> {
    let length = usize::try_from(rest.try_get_u32_le().ok()?).ok()?;
    (length <= rest.len()).then(|| rest.split_to(length))
}

/// Encodes a collection as the Redis port stores it, for imports: the value of its key and, if it is large, the changes
/// that set all its elements. The values of a set must be empty, and those of a sorted set come from [`encode_score`].
///
/// A hash that fits in 1 MiB is one value, which servers of earlier versions can store. Its next change converts it.
///
/// # Panics
/// If a member of a sorted set is longer than [`SORTED_MEMBER_BYTES_MAX`].
pub fn encode_collection(
    kind: Kind,
    elements: impl IntoIterator<Item = (Bytes, Bytes)>,
) -> (Bytes, Option<ElementChanges>) {
    let mut collection = Collection::new(kind, kind != Kind::Hash);
    for (name, value) in elements {
        assert!(kind != Kind::SortedSet || name.len() <= SORTED_MEMBER_BYTES_MAX, "the member is too long");
        collection.set(name, value);
    }
    if matches!(&collection.form, Form::Small(small) if HEADER_BYTES + small.bytes > WHOLE_HASH_BYTES_MAX) {
        collection.may_use_rows = true;
        collection.convert_if_large();
    }
    match collection.encode() {
        Encoded::Value(value) => (value, None),
        Encoded::Rows { value, changes, .. } => (value, Some(changes)),
    }
}

/// Encodes a hash with these fields as one value, whatever its size.
#[deprecated(note = "use `encode_collection`, which also encodes hashes that are too large for one value")]
pub fn hash_of(fields: impl IntoIterator<Item = (Bytes, Bytes)>) -> Bytes {
    let mut hash = Collection::new(Kind::Hash, false);
    for (field, value) in fields {
        hash.set(field, value);
    }
    let (Encoded::Value(value) | Encoded::Rows { value, .. }) = hash.encode();
    value
}
