//! What reads and writes return for a key.

use std::num::NonZeroU64;

use bytes::Bytes;
use raftmap_raft::LogIndex;

/// A key with its value and metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// The key.
    pub key: Bytes,
    /// Its value.
    pub value: Bytes,
    /// The log index of the write that set it.
    pub revision: LogIndex,
    /// The cluster time in milliseconds at which the key expires; `None`: never.
    pub expires_at_ms: Option<NonZeroU64>,
}
