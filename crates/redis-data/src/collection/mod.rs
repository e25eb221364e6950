//! How all keys but strings are stored; `docs/format.md` describes the encodings. Lists and streams have their own
//! modules.
//!
//! Hashes, sets and sorted sets are a [`Collection`]: a map of names to values. A set's values are empty, a sorted set's
//! are scores. A small one is one value of the map. Above a size limit, it is converted to one row per element
//! (`large`), and is never converted back.
//!
//! A hash with a long field or value is converted early: job libraries change short fields beside a job's data, and
//! should not rewrite that each time. Other hashes stay one value for longer, which keeps the order of their fields, as
//! Redis does.

mod field_expiry;
mod hidden;
mod label;
mod large;
mod list;
mod members;
mod random;
mod ranks;
mod rows;
pub(crate) mod saved_hash;
mod skipped;
mod sorted;
mod stream;
mod structure;

use bytes::Bytes;
use indexmap::IndexMap;
pub(crate) use raftmap_state::redis::header::due_ms;
pub(crate) use raftmap_state::redis::kind::HEADER_BYTES;
pub use raftmap_state::redis::kind::{Kind, Type};
use raftmap_state::redis::kind::{Layout, parse_header};
use raftmap_state::redis::score::position;
pub(crate) use raftmap_state::redis::score::{after_score, decode_score, encode_score};

use self::large::{Large, digest_of};
pub use self::list::List;
#[cfg(test)]
pub(crate) use self::members::STORES_OLD_MEMBERS;
pub(crate) use self::ranks::{LAST_POSITION, Ranks, SharedRanks};
pub(crate) use self::rows::Encoded;
use self::rows::{Rows, Stored};
pub use self::stream::Pending;
pub(crate) use self::stream::id::STREAM_NAME_BYTES_MAX;
pub use self::stream::id::{StreamId, parse_stream_id};
pub(crate) use self::stream::{Consumer, Entry, Group, Stream, Trim};
pub(crate) use self::structure::Structure;
use crate::codec::{LENGTH_BYTES, put_bytes, take_bytes};
use crate::memory::meter;
use crate::refusal::{Refusal, WRONG_TYPE};
use crate::source::Pairs;

/// The limits of a small collection. Each change rewrites it, but a small one logs only the difference.
const SMALL_LEN_MAX: usize = 128;
const SMALL_BYTES_MAX: usize = 8 << 10;
/// The lower limit for a hash with a long name or value, such as a job: its short fields change, and its data does not.
const SMALL_JOB_BYTES_MAX: usize = 512;
/// Redis keeps the order of a hash's fields only if no name or value is longer than this. Rows do not keep it.
const ORDERED_BYTES_MAX: usize = 64;
/// The size of the two lengths of an element in a small collection.
const LENGTHS_BYTES: usize = 2 * LENGTH_BYTES;

pub(crate) struct Collection {
    kind: Kind,
    form: Form,
    /// Whether an element has changed since [`Structure::take_is_changed`].
    is_changed: bool,
}

enum Form {
    Small(Small),
    Large(Box<Large>),
}

#[derive(Default)]
struct Small {
    /// In the order in which they were added; in a sorted set, in its order.
    elements: IndexMap<Bytes, Bytes>,
    bytes: usize,
}

impl Collection {
    pub(crate) fn new(kind: Kind) -> Self {
        Self { kind, form: Form::Small(Small::default()), is_changed: false }
    }

    /// Decodes the value of a key.
    fn decode(value: &Bytes, stored: Stored<'_>) -> Result<Self, Refusal> {
        let Some((Type::Collection(kind), layout)) = parse_header(value) else { return Err(WRONG_TYPE) };
        let mut rest = value.slice(HEADER_BYTES..);
        let form = match layout {
            Layout::Inline => {
                let mut small = Small { elements: IndexMap::default(), bytes: rest.len() };
                while !rest.is_empty() {
                    let (name, value) = take_bytes(&mut rest).zip(take_bytes(&mut rest)).ok_or(WRONG_TYPE)?;
                    small.elements.insert(name, value);
                }
                Form::Small(small)
            }
            _ => Form::Large(
                Large::decode(kind, layout, value, Rows::stored(stored)?).ok_or(WRONG_TYPE)?.into(),
            ),
        };
        Ok(Self { form, ..Self::new(kind) })
    }

    /// Encodes the collection; of a large one, only the rows that have changed since the last call.
    pub(crate) fn encode(&mut self) -> Encoded {
        match &mut self.form {
            Form::Small(small) => {
                let mut out = Type::Collection(self.kind).header(Layout::Inline).to_vec();
                out.reserve(small.bytes);
                small
                    .elements
                    .iter()
                    .flat_map(|(name, value)| [name, value])
                    .for_each(|part| put_bytes(&mut out, part));
                Encoded::Value(out.into())
            }
            Form::Large(large) => large.encode(self.kind),
        }
    }

    pub(crate) fn kind(&self) -> Kind {
        self.kind
    }

    /// About the memory for its elements; of a large one, for those that have changed.
    fn held_bytes(&self) -> usize {
        match &self.form {
            Form::Small(small) => small.bytes + small.elements.len() * size_of::<(Bytes, Bytes)>(),
            Form::Large(large) => large.rows.held_bytes(),
        }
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
            Form::Large(large) => large.get(digest_of(name)).map(|element| element.value()),
        }
    }

    /// Unlike [`Self::get`], this does not read many large values.
    pub(crate) fn contains(&self, name: &[u8]) -> bool {
        match &self.form {
            Form::Small(small) => small.elements.contains_key(name),
            Form::Large(large) => large.contains(digest_of(name)),
        }
    }

    /// Sets an element. Returns whether it is new.
    pub(crate) fn set(&mut self, name: Bytes, value: Bytes) -> bool {
        self.set_with(name, |_| Some(value)).is_none()
    }

    /// Sets an element to what `new` returns for its present value, if anything. Returns that value.
    pub(crate) fn set_with(
        &mut self,
        name: Bytes,
        new: impl FnOnce(Option<&Bytes>) -> Option<Bytes>,
    ) -> Option<Bytes> {
        let (kind, is_changed) = (self.kind, &mut self.is_changed);
        let new = |previous: Option<&Bytes>| {
            let value = new(previous);
            // As in Redis, setting a field to its value counts as a change for `WATCH`.
            *is_changed |= value.is_some() && (kind == Kind::Hash || previous != value.as_ref());
            value
        };
        let previous = match &mut self.form {
            Form::Small(small) => {
                let previous = small.elements.get(&name).cloned();
                new(previous.as_ref()).into_iter().for_each(|value| small.set(kind, name.clone(), value));
                previous
            }
            // One command can name millions of elements. Its draft is discarded.
            Form::Large(_) if meter::is_short() => None,
            Form::Large(large) => {
                large.change(kind, &name, |previous| new(previous).or_else(|| previous.cloned()))
            }
        };
        self.convert_if_large();
        previous
    }

    /// Removes an element. Returns whether it existed.
    pub(crate) fn remove(&mut self, name: &[u8]) -> bool {
        self.convert_if_large();
        let existed = match &mut self.form {
            Form::Small(small) => small.remove(name).is_some(),
            Form::Large(_) if meter::is_short() => false,
            Form::Large(large) if self.kind == Kind::SortedSet => {
                large.change(self.kind, name, |_| None).is_some()
            }
            Form::Large(large) => {
                let digest = digest_of(name);
                large.contains(digest).then(|| large.remove(digest)).is_some()
            }
        };
        self.is_changed |= existed;
        existed
    }

    /// Converts a small collection to rows if it exceeds the limits.
    fn convert_if_large(&mut self) {
        let Form::Small(small) = &self.form else { return };
        let is_large = small.elements.len() > SMALL_LEN_MAX || small.bytes > SMALL_BYTES_MAX;
        let is_job = || {
            self.kind == Kind::Hash
                && small.bytes > SMALL_JOB_BYTES_MAX
                && small.elements.iter().any(|(name, value)| name.len().max(value.len()) > ORDERED_BYTES_MAX)
        };
        if is_large || is_job() {
            self.convert();
        }
    }

    fn convert(&mut self) {
        if let Form::Small(small) = &self.form {
            let mut large = Large::default();
            for (name, value) in &small.elements {
                large.change(self.kind, name, |_| Some(value.clone()));
            }
            self.form = Form::Large(Box::new(large));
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
    fn set(&mut self, kind: Kind, name: Bytes, value: Bytes) {
        let name_bytes = name.len();
        self.bytes += LENGTHS_BYTES + name_bytes + value.len();
        let previous = if kind == Kind::SortedSet {
            let previous = self.elements.shift_remove(&name);
            self.elements.shift_insert(small_rank(&self.elements, &position(&value, &name)), name, value);
            previous
        } else {
            self.elements.insert(name, value)
        };
        self.bytes -= previous.map_or(0, |value| LENGTHS_BYTES + name_bytes + value.len());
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
