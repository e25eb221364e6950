//! The sets of keys that rights consist of.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use raftmap_state::KeyRange;

/// A set of keys: those with some prefixes, or in some ranges.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Prefixes {
    /// The ranges of each role, shared by all users with that role: separate copies would need far more memory than
    /// the file. Each part is sorted and not empty, and its ranges do not overlap.
    pub(super) parts: Vec<Arc<[KeyRange]>>,
    /// Whether one range has all keys.
    pub(super) is_all: bool,
}

impl Prefixes {
    /// The set of all keys.
    pub fn all() -> Self {
        Self::of_ranges(vec![KeyRange::default()])
    }

    /// The set of the keys in these ranges.
    pub fn of_ranges(mut ranges: Vec<KeyRange>) -> Self {
        ranges.sort_by(|a, b| a.start.cmp(&b.start));
        ranges.dedup_by(|later, earlier| {
            let overlaps = earlier.contains(&later.start);
            if overlaps && !reaches(&earlier.end, &later.end) {
                earlier.end = later.end.clone();
            }
            overlaps
        });
        let is_all = ranges.first() == Some(&KeyRange::default());
        Self { parts: if ranges.is_empty() { Vec::new() } else { vec![ranges.into()] }, is_all }
    }

    /// The ranges of its keys, which may overlap.
    pub fn ranges(&self) -> impl Iterator<Item = &KeyRange> {
        self.parts.iter().flat_map(|part| &part[..])
    }

    pub(super) fn add(&mut self, more: &Self) {
        self.parts.extend(more.parts.iter().cloned());
        self.is_all |= more.is_all;
    }

    /// Whether the set has no keys.
    pub fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// Whether `key` is in the set.
    pub fn contains(&self, key: &[u8]) -> bool {
        // This runs for each key of each request, so users with access to all keys skip the search.
        self.is_all || self.end_after(key).is_some()
    }

    /// Whether the set has all keys from `start` up to, but excluding, `end`. An empty `end` is the end of the map.
    pub fn cover(&self, start: &[u8], end: &[u8]) -> bool {
        let mut from = start;
        while let Some(reached) = self.end_after(from) {
            if reaches(reached, end) {
                return true;
            }
            from = reached;
        }
        false
    }

    /// The end of a range that contains `key`, if there is one. It is empty for the end of the map.
    pub fn end_after(&self, key: &[u8]) -> Option<&Bytes> {
        self.parts.iter().find_map(|part| {
            let last = part[..part.partition_point(|range| range.start <= key)].last()?;
            last.contains(key).then_some(&last.end)
        })
    }
}

/// Whether one end of a range is at or after another.
fn reaches(end: &[u8], other: &[u8]) -> bool {
    end.is_empty() || (!other.is_empty() && other <= end)
}

/// The first key after all keys with `prefix`; empty if there is none.
fn successor(prefix: &[u8]) -> Bytes {
    let Some(last) = prefix.iter().rposition(|byte| *byte < u8::MAX) else { return Bytes::new() };
    let mut successor = prefix[..=last].to_vec();
    successor[last] += 1;
    successor.into()
}

impl FromIterator<Bytes> for Prefixes {
    fn from_iter<I: IntoIterator<Item = Bytes>>(prefixes: I) -> Self {
        Self::of_ranges(
            prefixes.into_iter().map(|start| KeyRange { end: successor(&start), start }).collect(),
        )
    }
}

/// Shows some of the prefixes, for messages.
impl fmt::Display for Prefixes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const SHOWN_MAX: usize = 8;
        // Only the first ranges of each part are merged, so that a refusal stays cheap with many.
        let first = Self::of_ranges(
            self.parts.iter().flat_map(|part| part.iter().take(SHOWN_MAX).cloned()).collect(),
        );
        let Some(shown) = first.parts.first() else { return f.write_str("nothing") };
        if first.is_all {
            return f.write_str("every key");
        }
        let are_prefixes = shown.iter().all(|range| range.end == successor(&range.start));
        f.write_str(if are_prefixes { "keys that begin with " } else { "the keys " })?;
        for (index, KeyRange { start, end }) in shown.iter().take(SHOWN_MAX).enumerate() {
            let comma = if index > 0 { ", " } else { "" };
            match are_prefixes {
                true => write!(f, "{comma}{}", Quoted(start))?,
                false => write!(f, "{comma}[{}, {})", Quoted(start), Quoted(end))?,
            }
        }
        let all = shown.len() <= SHOWN_MAX && self.parts.iter().all(|part| part.len() <= SHOWN_MAX);
        if all { Ok(()) } else { f.write_str(" and others") }
    }
}

/// Quotes a key for a message: escapes bytes that are not text, and limits the length.
pub(super) struct Quoted<'a>(pub(super) &'a [u8]);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const BYTES_MAX: usize = 64;
        let shown = &self.0[..self.0.len().min(BYTES_MAX)];
        let dots = if shown.len() < self.0.len() { "..." } else { "" };
        write!(f, "\"{}\"{dots}", shown.escape_ascii())
    }
}
