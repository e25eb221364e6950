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

    /// The keys that are in both ranges; `None`: there are none.
    pub(crate) fn intersection(&self, other: &Self) -> Option<Self> {
        let start = (&self.start).max(&other.start);
        let end = if !self.end.is_empty() && other.ends_after(&self.end) { &self.end } else { &other.end };
        (self.ends_after(start) && other.ends_after(start))
            .then(|| Self { start: start.clone(), end: end.clone() })
    }

    /// Whether the range contains the key.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.start[..] <= *key && self.ends_after(key)
    }
}
