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

/// Sorts and merges the ranges. Copies the keys, since a watch outlives its request.
pub(crate) fn merged(mut ranges: Vec<KeyRange>) -> Vec<KeyRange> {
    if ranges.is_empty() {
        ranges.push(KeyRange::default());
    }
    ranges.retain(|range| range.ends_after(&range.start));
    ranges.sort_by(|a, b| a.start.cmp(&b.start));
    let mut merged: Vec<KeyRange> = Vec::with_capacity(ranges.len());
    for range in ranges {
        match merged.last_mut() {
            Some(last) if last.end.is_empty() || range.start <= last.end => {
                if !last.end.is_empty() && (range.end.is_empty() || range.end > last.end) {
                    last.end = range.end;
                }
            }
            _ => merged.push(range),
        }
    }
    let copy = |key: Bytes| Bytes::copy_from_slice(&key);
    merged
        .into_iter()
        .map(|KeyRange { start, end }| KeyRange { start: copy(start), end: copy(end) })
        .collect()
}

/// Whether a key is in one of these [`merged`] ranges.
pub(crate) fn contains(ranges: &[KeyRange], key: &[u8]) -> bool {
    let started = ranges.partition_point(|range| range.start[..] <= *key);
    started > 0 && ranges[started - 1].ends_after(key)
}
