//! What identifies the entries, groups and consumers of a stream.

/// The ID of an entry of a stream: its time in the upper 64 bits, and its sequence number in the lower ones.
pub type StreamId = u128;

/// The longest name of a group or consumer. It is a part of the names of rows.
pub(crate) const STREAM_NAME_BYTES_MAX: usize = 4 << 10;

/// Parses `TIME-SEQUENCE`, or `TIME` for its first ID.
pub fn parse_stream_id(word: &[u8]) -> Option<StreamId> {
    let text = std::str::from_utf8(word).ok()?;
    let (time, sequence) = text.split_once('-').unwrap_or((text, "0"));
    Some(
        StreamId::from(time.parse::<u64>().ok()?) << u64::BITS
            | StreamId::from(sequence.parse::<u64>().ok()?),
    )
}
