//! The IDs of entries in arguments and replies.

use std::ops::RangeInclusive;

use bytes::Bytes;

use crate::collection::{Entry, StreamId, parse_stream_id};
use crate::refusal::Refusal;
use crate::reply::Reply;

pub(super) const INVALID_ID: Refusal =
    Refusal::new("ERR Invalid stream ID specified as stream command argument");

pub(super) fn first_at(time_ms: u64) -> StreamId {
    StreamId::from(time_ms) << u64::BITS
}

/// Parses `TIME-SEQUENCE`, or `TIME` for its first ID.
pub(super) fn exact(word: &[u8]) -> Result<StreamId, Refusal> {
    parse_stream_id(word).ok_or(INVALID_ID)
}

/// Like [`exact`], with `-` and `+` for the lowest and the highest ID.
pub(super) fn or_limit(word: &[u8]) -> Result<StreamId, Refusal> {
    match word {
        b"-" => Ok(0),
        b"+" => Ok(StreamId::MAX),
        _ => exact(word),
    }
}

/// Parses an end of a range. The prefix `(` excludes the ID.
pub(super) fn bound(word: &[u8], is_end: bool) -> Result<StreamId, Refusal> {
    let excluded = word.strip_prefix(b"(").filter(|id| !id.is_empty());
    let id = excluded.map_or_else(|| or_limit(word), exact)?;
    let id = if is_end && !word.contains(&b'-') { id | StreamId::from(u64::MAX) } else { id };
    match (excluded, is_end) {
        (None, _) => Ok(id),
        (_, false) => id.checked_add(1).ok_or(Refusal::new("ERR invalid start ID for the interval")),
        (_, true) => id.checked_sub(1).ok_or(Refusal::new("ERR invalid end ID for the interval")),
    }
}

pub(super) fn range(start: &[u8], end: &[u8]) -> Result<RangeInclusive<StreamId>, Refusal> {
    Ok(bound(start, false)?..=bound(end, true)?)
}

/// The IDs after `id`.
pub(super) fn following(id: StreamId) -> RangeInclusive<StreamId> {
    id.checked_add(1).map_or(RangeInclusive::new(1, 0), |next| next..=StreamId::MAX)
}

pub(super) fn text(id: StreamId) -> Bytes {
    format!("{}-{}", id >> u64::BITS, id & StreamId::from(u64::MAX)).into()
}

pub(super) fn reply(id: StreamId) -> Reply {
    Reply::Bulk(text(id))
}

pub(super) fn entry_reply((id, fields): Entry) -> Reply {
    Reply::Array(vec![reply(id), Reply::Array(fields.into_iter().map(Reply::Bulk).collect())])
}
