//! Ranges of keys in which all rows of one source are dead: removed, or only marks of a removal. A source is a layer, or
//! all tables together.
//!
//! A dead row stays dead. If its key is set again, that is a new row of the newest layer. So a stretch ends only where a
//! row is added to its own source. Forgetting a stretch is always safe: the next scan walks it once more.
//!
//! Stretches are only in memory. Until the tables are merged, a scan seeks once for each live key between dead ones. Expired
//! keys are not dead until later entries have removed them.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};

use bytes::Bytes;

/// The number of a commit.
pub(super) type Sequence = u64;

/// From the first key (inclusive) to the second (exclusive).
pub(super) type KeyRange = (Bytes, Bytes);

/// The memory for the stretches of one source, and that of a stretch in addition to its keys.
const BYTES_MAX: usize = 2 << 20;
const STRETCH_OVERHEAD_BYTES: usize = 96;

/// If more rows are added to a stretch at once, the parts between the others are not worth keeping.
const SPLITS_MAX: usize = 16;

#[derive(Clone, Debug, Default)]
pub(super) struct Stretches {
    /// They do not overlap. They touch if, when they were recorded, an open view could skip one but not the other.
    by_start: BTreeMap<Bytes, Stretch>,
    bytes: usize,
    uses: u64,
}

#[derive(Clone, Debug)]
struct Stretch {
    end: Bytes,
    /// The view of an earlier commit may see rows there.
    since: Sequence,
    /// The value of [`Stretches::uses`] at its last use.
    last_use: u64,
}

/// The smallest key after `key`.
pub(super) fn key_after(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

fn memory_bytes(start: &[u8], stretch: &Stretch) -> usize {
    start.len() + stretch.end.len() + STRETCH_OVERHEAD_BYTES
}

impl Stretches {
    pub(super) fn ranges(&self) -> Vec<KeyRange> {
        self.by_start.iter().map(|(start, stretch)| (start.clone(), stretch.end.clone())).collect()
    }

    /// How far a scan of commit `at` can move the start of its range, or the end if it reads `from_back`.
    pub(super) fn skip(&mut self, bound: &[u8], at: Sequence, from_back: bool) -> Option<Bytes> {
        let mut moved: Option<Bytes> = None;
        loop {
            let bound = moved.as_deref().unwrap_or(bound);
            let before = (Unbounded, if from_back { Excluded(bound) } else { Included(bound) });
            let Some((start, stretch)) = self.by_start.range_mut::<[u8], _>(before).next_back() else {
                return moved;
            };
            let covers = if from_back { *bound <= stretch.end } else { *bound < stretch.end };
            if !covers || stretch.since > at {
                return moved;
            }
            self.uses += 1;
            stretch.last_use = self.uses;
            moved = Some(if from_back { start.clone() } else { stretch.end.clone() });
        }
    }

    /// Records that a scan of commit `at` has found only dead rows in a range. `open` are the commits of all open views.
    /// Returns the parts that were not known.
    pub(super) fn add(&mut self, range: &KeyRange, at: Sequence, open: &[Sequence]) -> Vec<KeyRange> {
        let (mut unknown, mut next) = (Vec::new(), range.0.clone());
        for (start, stretch) in self.touching(range) {
            if stretch.since > at {
                // A later view has recorded it. Otherwise, this one would walk it every time.
                self.carve(start, stretch, range);
                continue;
            }
            if next < start {
                unknown.push((next.clone(), start));
            }
            next = next.max(stretch.end);
        }
        if next < range.1 {
            unknown.push((next, range.1.clone()));
        }
        self.uses += 1;
        for (start, end) in unknown.iter().cloned() {
            self.insert(start, Stretch { end, since: at, last_use: self.uses });
        }
        self.join(range, open);
        self.trim();
        unknown
    }

    /// Takes the keys of new rows out of a stretch. They must ascend, and no two stretches may have some of them.
    pub(super) fn split<'a>(&mut self, mut keys: impl DoubleEndedIterator<Item = &'a [u8]>) {
        keys.by_ref().take(SPLITS_MAX).for_each(|key| self.split_at(key));
        if let Some(first) = keys.next() {
            self.cut(first, keys.next_back().unwrap_or(first));
        }
    }

    /// Takes the key of a new row out of its stretch, if it is in one.
    pub(super) fn split_at(&mut self, key: &[u8]) {
        self.cut(key, key);
    }

    /// Takes the keys from `first` to `last` out of the stretch that has `first`.
    fn cut(&mut self, first: &[u8], last: &[u8]) {
        let found = self.by_start.range::<[u8], _>((Unbounded, Included(first))).next_back();
        let Some((start, stretch)) = found.filter(|(_, stretch)| *first < stretch.end) else { return };
        self.carve(start.clone(), stretch.clone(), &(Bytes::copy_from_slice(first), key_after(last)));
        self.trim();
    }

    /// Replaces a stretch by its parts before and after a range.
    fn carve(&mut self, start: Bytes, stretch: Stretch, range: &KeyRange) {
        self.remove(&start);
        self.insert(start.clone(), Stretch { end: (&range.0).min(&stretch.end).clone(), ..stretch });
        self.insert(start.max(range.1.clone()), stretch);
    }

    /// The stretches that overlap or touch a range, in order.
    fn touching(&self, (start, end): &KeyRange) -> Vec<(Bytes, Stretch)> {
        let before = self.by_start.range::<Bytes, _>(..=end).rev();
        let touching = before.take_while(|(_, stretch)| stretch.end >= *start);
        let mut touching: Vec<_> =
            touching.map(|(start, stretch)| (start.clone(), stretch.clone())).collect();
        touching.reverse();
        touching
    }

    /// Joins the stretches in a range without holes, unless an open view would lose one of them.
    fn join(&mut self, range: &KeyRange, open: &[Sequence]) {
        let mut touching = self.touching(range).into_iter();
        let Some((mut start, mut joined)) = touching.next() else { return };
        for (next_start, next) in touching {
            let between = joined.since.min(next.since)..joined.since.max(next.since);
            if open.iter().any(|at| between.contains(at)) {
                (start, joined) = (next_start, next);
                continue;
            }
            joined = Stretch { end: next.end, since: between.end, last_use: self.uses };
            self.remove(&start);
            self.remove(&next_start);
            self.insert(start.clone(), joined.clone());
        }
    }

    fn insert(&mut self, start: Bytes, stretch: Stretch) {
        if start < stretch.end {
            self.bytes += memory_bytes(&start, &stretch);
            self.by_start.insert(start, stretch);
        }
    }

    fn remove(&mut self, start: &[u8]) {
        self.bytes -= self.by_start.remove(start).map_or(0, |stretch| memory_bytes(start, &stretch));
    }

    /// Beyond the limit, forgets at least half, those that were used least recently.
    fn trim(&mut self) {
        while self.bytes > BYTES_MAX {
            let mut uses: Vec<u64> = self.by_start.values().map(|stretch| stretch.last_use).collect();
            let (_, &mut median, _) = uses.select_nth_unstable(self.by_start.len() / 2);
            self.by_start.retain(|_, stretch| stretch.last_use > median);
            self.bytes = self.by_start.iter().map(|(start, stretch)| memory_bytes(start, stretch)).sum();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(start: &str, end: &str) -> KeyRange {
        (start.to_owned().into(), end.to_owned().into())
    }

    #[test]
    fn a_stretch_is_skipped_from_its_commit_on_and_only_from_within() {
        let mut stretches = Stretches::default();
        stretches.add(&range("c", "m"), 5, &[]);
        let mut skip = |bound: &str, at| [false, true].map(|back| stretches.skip(bound.as_bytes(), at, back));
        assert_eq!(skip("f", 5), [Some("m".into()), Some("c".into())]);
        assert_eq!(skip("c", 6), [Some("m".into()), None]);
        assert_eq!(skip("m", 6), [None, Some("c".into())]);
        assert_eq!([skip("f", 4), skip("b", 6), skip("n", 6)], [[None, None], [None, None], [None, None]]);
    }

    #[test]
    fn stretches_are_joined_unless_an_open_view_would_lose_one() {
        let mut stretches = Stretches::default();
        stretches.add(&range("c", "f"), 1, &[1]);
        assert_eq!(stretches.add(&range("a", "m"), 2, &[1, 2]), [range("a", "c"), range("f", "m")]);
        assert_eq!(stretches.add(&range("a", "p"), 3, &[1, 3]), [range("m", "p")]);
        assert_eq!(stretches.ranges(), [range("a", "c"), range("c", "f"), range("f", "p")]);
        assert_eq!([1, 3].map(|at| stretches.skip(b"d", at, false)), [Some("f".into()), Some("p".into())]);
        assert_eq!(stretches.add(&range("a", "p"), 3, &[3]), []);
        assert_eq!(stretches.ranges(), [range("a", "p")]);
    }

    #[test]
    fn an_earlier_view_can_skip_what_it_has_walked() {
        let mut stretches = Stretches::default();
        stretches.add(&range("a", "m"), 2, &[1, 2]);
        assert_eq!(stretches.add(&range("c", "k"), 1, &[1, 2]), [range("c", "k")]);
        assert_eq!([1, 2].map(|at| stretches.skip(b"d", at, false)), [Some("k".into()), Some("m".into())]);
    }

    #[test]
    fn new_rows_split_a_stretch_into_a_limited_number_of_parts() {
        let mut stretches = Stretches::default();
        stretches.add(&range("a", "z"), 1, &[]);
        ["a", "k", "z"].map(str::as_bytes).into_iter().for_each(|key| stretches.split_at(key));
        assert_eq!(stretches.ranges(), [range("a\0", "k"), range("k\0", "z")]);
        let keys: Vec<_> = (100..200).map(|number| format!("m{number}")).collect();
        stretches.split(keys.iter().map(String::as_bytes));
        let ranges = stretches.ranges();
        assert_eq!(ranges[SPLITS_MAX + 1..], [range("m115\0", "m116"), range("m199\0", "z")]);
    }

    #[test]
    fn stretches_in_use_outlast_the_others() {
        let mut stretches = Stretches::default();
        stretches.add(&range("a", "b"), 1, &[]);
        for number in 0..2 * BYTES_MAX / 2000 {
            stretches.add(&range(&format!("c{number:01000}"), &format!("c{number:01000}x")), 1, &[]);
            assert!(stretches.bytes <= BYTES_MAX && stretches.skip(b"a", 1, false).is_some());
        }
    }
}
