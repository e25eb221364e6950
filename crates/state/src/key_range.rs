//! A range of keys, for watches and for the versioned map.

use bytes::Bytes;

/// A range of keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct KeyRange {
    /// The first key (inclusive).
    pub start: Bytes,
    /// The end (exclusive). Empty: the range goes to the last key.
    pub end: Bytes,
}

impl KeyRange {
    pub(crate) fn ends_after(&self, key: &[u8]) -> bool {
        self.end.is_empty() || key < &self.end[..]
    }

    /// Whether the range contains the key.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.start[..] <= *key && self.ends_after(key)
    }
}
