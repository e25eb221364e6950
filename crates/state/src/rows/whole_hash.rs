//! Returns a Redis hash that is stored as elements as one value.
//!
//! In release 71410b1, a hash is one value of up to 1 MiB, so programs copy it with a get or scan and a put. Such a
//! copy would lose all fields if it got only the header that the key stores. `docs/format.md` has the encodings,
//! under "Redis collections".
//!
//! Below level 15, a *small* hash is always stored as one value, so programs also expect it in the results of writes,
//! in conditions and in watches. Results are replicated: changing what [`Joiner`] returns needs a new level.
//!
//! Joining reads the whole hash. So a change is joined only on a server where its value is watched, and job queues do
//! not pay for it. A watch that resumes on another server may be reset.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::overlay::Overlay;
use crate::engine::{Engine, Row, Snapshot};
use crate::error::{EngineError, StateError};
use crate::format::redis::codec::LENGTH_BYTES;
use crate::format::redis::header::{self, LEN_END};
use crate::format::redis::kind::{HEADER_BYTES, Kind, Layout, Type, parse_header};
use crate::format::{MapRow, table};
use crate::model::level::LEVEL_OF_LARGE_WRITES;
use crate::model::request::Expected;

/// The size of the largest hash that reads return as one value, in bytes.
pub const WHOLE_HASH_BYTES_MAX: usize = 1 << 20;

const HASH: Type = Type::Collection(Kind::Hash);

/// The limits of a small hash.
const SMALL_FIELDS_MAX: u64 = 128;
pub(crate) const SMALL_BYTES_MAX: usize = HEADER_BYTES + (8 << 10);
/// How much a [`Joiner`] reads of hashes that turn out not to be small. A header does not have the size.
const DISCARDED_BYTES_MAX: u64 = 32 << 20;

/// Replaces the headers of small hashes with their fields. The default replaces none.
#[derive(Default)]
pub(crate) struct Joiner {
    discardable_bytes: u64,
}

impl Joiner {
    pub(crate) fn new(level: u8) -> Self {
        Self { discardable_bytes: if level >= LEVEL_OF_LARGE_WRITES { DISCARDED_BYTES_MAX } else { 0 } }
    }

    /// Joins only if a condition needs it, so that one on the header also holds.
    pub(crate) fn for_condition(level: u8, expected: &Expected) -> Self {
        if is_expected(expected) { Self::new(level) } else { Self::default() }
    }

    pub(crate) fn is_active(&self) -> bool {
        self.discardable_bytes > 0
    }

    pub(crate) fn in_snapshot(
        &mut self,
        snapshot: &impl Snapshot,
        row: MapRow,
    ) -> Result<MapRow, StateError> {
        let Some((start, end)) = self.range_of(&row) else { return Ok(row) };
        self.join(row, snapshot.range(&start, &end))
    }

    pub(crate) fn in_overlay<E: Engine>(
        &mut self,
        overlay: &mut Overlay<'_, E>,
        row: MapRow,
    ) -> Result<MapRow, StateError> {
        let Some((start, end)) = self.range_of(&row) else { return Ok(row) };
        overlay.order_maps();
        self.join(row, overlay.range(&start, &end))
    }

    /// The keys of the elements, if they are worth reading.
    fn range_of(&self, row: &MapRow) -> Option<(Bytes, Bytes)> {
        let id = row.elements.filter(|_| self.is_active() && has_few_fields(&row.value))?;
        Some((table::map_key(id, &[]), table::map_end(id)))
    }

    fn join(
        &mut self,
        mut row: MapRow,
        elements: impl Iterator<Item = Result<Row, EngineError>>,
    ) -> Result<MapRow, StateError> {
        match join(&row.value, SMALL_BYTES_MAX, || elements)? {
            Joined::Whole(whole) => row.value = whole,
            Joined::No { read_bytes } => {
                self.discardable_bytes = self.discardable_bytes.saturating_sub(read_bytes)
            }
        }
        Ok(row)
    }
}

/// Whether a condition compares the value with the fields of a hash.
pub(crate) fn is_expected(expected: &Expected) -> bool {
    matches!(expected, Expected::Value(value) if value.starts_with(HASH.header(Layout::Inline)))
}

/// Whether an encoded row has the header of a hash that may be small. Other rows are rarely decoded.
pub(crate) fn may_be_small(row: &Bytes) -> bool {
    has_few_fields(&row[row.len().saturating_sub(LEN_END)..])
        && MapRow::decode(row.clone()).is_ok_and(|row| row.elements.is_some() && has_few_fields(&row.value))
}

fn has_few_fields(value: &[u8]) -> bool {
    field_count(value).is_some_and(|fields| fields <= SMALL_FIELDS_MAX)
}

fn field_count(value: &[u8]) -> Option<u64> {
    let is_plain_hash = value.len() == LEN_END && parse_header(value) == Some((HASH, Layout::Rows));
    header::len(value).filter(|_| is_plain_hash).map(|len| len as u64)
}

/// The result of [`join`].
pub(crate) enum Joined {
    Whole(Bytes),
    /// The stored value applies. Callers limit the sum of `read_bytes`, because the size of a response does not show
    /// this work.
    No {
        read_bytes: u64,
    },
}

/// Encodes a key with elements as one value, if it is a hash that fits in `bytes_max`.
pub(crate) fn join<R: Iterator<Item = Result<Row, EngineError>>>(
    value: &[u8],
    bytes_max: usize,
    elements: impl FnOnce() -> R,
) -> Result<Joined, StateError> {
    let fields_max = (bytes_max.saturating_sub(HEADER_BYTES) / (2 * LENGTH_BYTES)) as u64;
    let Some(fields) = field_count(value).filter(|fields| *fields <= fields_max) else {
        return Ok(Joined::No { read_bytes: 0 });
    };
    let (mut whole, mut found, mut read_bytes) = (BytesMut::from(HASH.header(Layout::Inline)), 0, 0);
    for row in elements() {
        let element = MapRow::decode(row?.1)?.value;
        read_bytes += element.len() as u64;
        let fits = whole.len() + LENGTH_BYTES + element.len() <= bytes_max;
        let Some(field) = split(&element).filter(|_| fits) else { return Ok(Joined::No { read_bytes }) };
        for part in field {
            whole.put_u32_le(u32::try_from(part.len()).expect("it is shorter than the limit"));
            whole.put_slice(part);
        }
        found += 1;
    }
    // An unfinished import has fewer elements than its header says.
    Ok(if found == fields { Joined::Whole(whole.freeze()) } else { Joined::No { read_bytes } })
}

/// The name and the value of a field. `None` if the Redis port has not written this element.
fn split(mut element: &[u8]) -> Option<[&[u8]; 2]> {
    let name_bytes = element.try_get_u32_le().ok()?;
    element.split_at_checked(name_bytes as usize).map(Into::into)
}
