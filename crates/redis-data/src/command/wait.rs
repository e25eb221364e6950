//! What a blocking command waits for, and how long.

use std::time::Duration;

use bytes::Bytes;

use crate::collection::Type;
use crate::refusal::Refusal;

pub(super) const NEGATIVE_TIMEOUT: Refusal = Refusal::new("ERR timeout is negative");
pub(super) const LARGE_TIMEOUT: Refusal = Refusal::new("ERR timeout is out of range");

/// What a command waits for. If one finds nothing at a key, so do all that want the same.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wanted {
    /// An element of a list or of a sorted set, which it takes.
    Element(Type),
    /// An entry of a stream that this group has not delivered.
    OfGroup(Bytes),
    /// An entry of a stream, which it only reads.
    Entry,
}

pub struct Wait {
    pub keys: Vec<Bytes>,
    pub wanted: Wanted,
    /// `None`: no limit.
    pub timeout: Option<Duration>,
}
