//! Returns a Redis hash that is stored as elements as one value.
//!
//! In release 71410b1, a hash is one value of up to 1 MiB, so programs copy it with a get or scan and a put. Such a
//! copy would lose all fields if it got only the header that the key stores. `docs/format.md` has the encodings,
//! under "Redis collections". Applying an entry never uses this.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::engine::{EngineError, Row};
use crate::error::StateError;
use crate::format::MapRow;

/// The size of the largest hash that reads return as one value, in bytes.
pub const WHOLE_HASH_BYTES_MAX: usize = 1 << 20;

/// How the value of a hash begins if its fields follow, and if they are elements.
const WHOLE: &[u8] = b"\0raftmap hash 1\0";
const HEADER: &[u8] = b"\0raftmap hash 2\0";
/// The size of the length of a field's name or value.
const LENGTH_BYTES: usize = size_of::<u32>();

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
    let fields = value.strip_prefix(HEADER).and_then(|count| count.try_into().ok()).map(u64::from_le_bytes);
    let fields_max = (bytes_max.saturating_sub(WHOLE.len()) / (2 * LENGTH_BYTES)) as u64;
    let Some(fields) = fields.filter(|fields| *fields <= fields_max) else {
        return Ok(Joined::No { read_bytes: 0 });
    };
    let (mut whole, mut found, mut read_bytes) = (BytesMut::from(WHOLE), 0, 0);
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
