//! Converts and checks single fields of messages.

use bytes::Bytes;
use raftmap_raft::{GroupId, LogIndex, MessageError, NodeId, PayloadError, Term};

/// Upper limit of terms and log indexes. No cluster reaches it, and additions to smaller numbers do not overflow.
pub(super) const NUMBER_END: u64 = 1 << 62;

/// Maximum length of a reason. The rest is cut off.
pub(super) const REASON_BYTES_MAX: usize = 1024;

/// Why a frame is invalid. No correct peer of this version sends such a frame.
#[derive(Debug, thiserror::Error, PartialEq)]
pub(in crate::peers) enum WireError {
    /// It is not valid protobuf, or needs too much memory.
    #[error("a frame is malformed: {0}")]
    Protobuf(#[from] buffa::DecodeError),
    /// A variant is unset or unknown to this version.
    #[error("{0} is unset or unknown: does the other server run another version?")]
    Variant(&'static str),
    /// A byte string has the wrong length.
    #[error("{what} has {found} bytes instead of {expected}")]
    Length {
        /// The name of the field.
        what: &'static str,
        /// The required length.
        expected: usize,
        /// The actual length.
        found: usize,
    },
    /// A number is out of range.
    #[error("{what} cannot be {value}")]
    Number {
        /// The name of the field.
        what: &'static str,
        /// Its value.
        value: u64,
    },
    /// This server does not host the group.
    #[error("this server does not host group {0}")]
    Group(GroupId),
    /// A log entry cannot be decoded.
    #[error("entry {index}: {error}")]
    Payload {
        /// The entry.
        index: LogIndex,
        /// The cause.
        error: PayloadError,
    },
    /// An invalid Raft message.
    #[error(transparent)]
    Message(#[from] MessageError),
    /// A response or a refusal of the state machine cannot be decoded.
    #[error("an answer is malformed: {0}")]
    Answer(#[from] raftmap_state::DecodeError),
    /// A response was sent in place of a refusal, or the reverse.
    #[error("{0} has the wrong type")]
    Kind(&'static str),
}

pub(super) fn number(what: &'static str, value: u64) -> Result<u64, WireError> {
    if value < NUMBER_END { Ok(value) } else { Err(WireError::Number { what, value }) }
}

pub(super) fn index(what: &'static str, value: u64) -> Result<LogIndex, WireError> {
    number(what, value).map(LogIndex)
}

pub(super) fn term(what: &'static str, value: u64) -> Result<Term, WireError> {
    number(what, value).map(Term)
}

pub(in crate::peers) fn node(what: &'static str, value: u64) -> Result<NodeId, WireError> {
    if value > 0 { Ok(NodeId(value)) } else { Err(WireError::Number { what, value }) }
}

pub(in crate::peers) fn u128_into_wire(value: u128) -> Bytes {
    Bytes::copy_from_slice(&value.to_le_bytes())
}

pub(in crate::peers) fn u128_from_wire(what: &'static str, bytes: &[u8]) -> Result<u128, WireError> {
    let length = |_| WireError::Length { what, expected: 16, found: bytes.len() };
    bytes.try_into().map(u128::from_le_bytes).map_err(length)
}

/// Prepares a text from another server for the log: replaces control characters, which could forge a line or move a
/// cursor, and limits its length.
pub(in crate::peers) fn printable(text: &str) -> String {
    let text = &text[..text.floor_char_boundary(REASON_BYTES_MAX)];
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect()
}
