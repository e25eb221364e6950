//! Lists of marks as strings, which both Redis clients and typed maps can read and write.

use raftmap_client::typed::{Codec, CodecError};
use raftmap_lincheck::transactions::Mark;

/// All marks have the same size, so the response to `APPEND` tells the length of the list.
pub(super) const MARK_BYTES: usize = 10;

pub(super) fn encode(mark: Mark) -> String {
    format!("{mark:MARK_BYTES$}")
}

pub(super) fn decode(stored: &[u8]) -> Result<Vec<Mark>, String> {
    let parse = |chunk: &[u8]| {
        let mark = str::from_utf8(chunk).ok()?.trim_start().parse().ok()?;
        (chunk.len() == MARK_BYTES).then_some(mark)
    };
    let marks: Option<_> = stored.chunks(MARK_BYTES).map(parse).collect();
    marks.ok_or_else(|| format!("\"{}\" is no list of marks", stored.escape_ascii()))
}

pub(super) struct Marks;

impl Codec<Vec<Mark>> for Marks {
    fn encode(&self, marks: &Vec<Mark>) -> Result<Vec<u8>, CodecError> {
        Ok(marks.iter().flat_map(|mark| encode(*mark).into_bytes()).collect())
    }

    fn decode(&self, stored: &[u8]) -> Result<Vec<Mark>, CodecError> {
        Ok(decode(stored)?)
    }
}
