//! The row of a [large write](crate::large) whose parts are arriving.

use bytes::{BufMut, Bytes, BytesMut};

use super::{DecodeError, Decoder};
use crate::model::map_name::MapId;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StageRow {
    /// The parts are stored like the elements of a key, so they go to value files and are removed in steps.
    pub(crate) elements: MapId,
    /// A log time.
    pub(crate) deadline_ms: u64,
    /// The number of different parts so far.
    pub(crate) received: u32,
    /// The highest position among them.
    pub(crate) last: u32,
}

impl StageRow {
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(24);
        out.put_u64_le(self.elements.0);
        out.put_u64_le(self.deadline_ms);
        out.put_u32_le(self.received);
        out.put_u32_le(self.last);
        out.freeze()
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        const WHAT: &str = "row of a stage";
        let mut decoder = Decoder::new(bytes);
        let row = Self {
            elements: MapId(decoder.u64_le(WHAT)?),
            deadline_ms: decoder.u64_le(WHAT)?,
            received: decoder.u32_le(WHAT)?,
            last: decoder.u32_le(WHAT)?,
        };
        decoder.end(WHAT)?;
        row.elements.is_of_elements().then_some(row).ok_or(DecodeError::Malformed { what: WHAT })
    }
}
