//! Maps keys to the watchers that their changes wake.

use std::borrow::Borrow;
use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use raftmap_raft::LogIndex;
use raftmap_state::KeyRange;
use tokio::sync::Notify;

/// Wakes a watcher, and stores the first log entry that concerns it.
#[derive(Debug, Default)]
pub(super) struct Signal {
    /// The index of that entry; 0 if there is none.
    first: AtomicU64,
    raised: Notify,
}

impl Signal {
    fn raise(&self, index: LogIndex) {
        // An earlier index that was not taken yet is kept.
        let _earlier = self.first.compare_exchange(0, index.0, Ordering::AcqRel, Ordering::Acquire);
        self.raised.notify_one();
    }

    /// Takes the first entry since the last call that changed a watched key.
    pub(super) fn take(&self) -> Option<LogIndex> {
        Some(self.first.swap(0, Ordering::AcqRel)).filter(|first| *first > 0).map(LogIndex)
    }

    pub(super) fn is_raised(&self) -> bool {
        self.first.load(Ordering::Acquire) > 0
    }

    /// Waits until the signal is raised. The index may have been taken since.
    pub(super) async fn raised(&self) {
        self.raised.notified().await;
    }
}

/// The watchers of the same range, by number.
type Watchers<S> = HashMap<u64, Arc<S>>;

/// All watchers, by range. Most watch a single key or a prefix, which are found without a search.
#[derive(Debug, Default)]
pub(super) struct Interests<S = Signal> {
    keys: HashMap<Bytes, Watchers<S>>,
    prefixes: HashMap<Bytes, Watchers<S>>,
    /// The number of prefixes of each length.
    prefix_bytes: BTreeMap<usize, usize>,
    others: HashMap<KeyRange, Watchers<S>>,
    next_number: u64,
}

/// The kind of a range, which determines where it is stored.
enum Shape<'a> {
    Key(&'a [u8]),
    Prefix(&'a Bytes),
    Other,
}

fn shape(range: &KeyRange) -> Shape<'_> {
    let KeyRange { start, end } = range;
    if end.strip_suffix(&[0]) == Some(&start[..]) {
        return Shape::Key(start);
    }
    // The end of a prefix range is the prefix with its last byte incremented; trailing 0xff bytes are dropped.
    let significant_bytes = start.iter().rposition(|byte| *byte < u8::MAX).map_or(0, |last| last + 1);
    let is_prefix = match (start[..significant_bytes].split_last(), end.split_last()) {
        (None, None) => true,
        (Some((last, before)), Some((end, same))) => before == same && last + 1 == *end,
        _ => false,
    };
    if is_prefix { Shape::Prefix(start) } else { Shape::Other }
}

/// Removes a watcher. Returns whether it was the last one of `key`.
fn remove_watcher<K, Q, S>(all: &mut HashMap<K, Watchers<S>>, key: &Q, number: u64) -> bool
where
    K: Borrow<Q> + Hash + Eq,
    Q: Hash + Eq + ?Sized,
{
    let Some(watchers) = all.get_mut(key) else { return false };
    watchers.remove(&number);
    watchers.is_empty() && all.remove(key).is_some()
}

impl<S> Interests<S> {
    /// Adds a watcher, and returns the number with which to [remove](Self::remove) it.
    pub(super) fn add(&mut self, ranges: &[KeyRange], signal: &Arc<S>) -> u64 {
        let number = self.next_number;
        self.next_number += 1;
        for range in ranges {
            let watchers = match shape(range) {
                Shape::Key(key) => self.keys.entry(Bytes::copy_from_slice(key)).or_default(),
                Shape::Prefix(prefix) => self.prefixes.entry(prefix.clone()).or_insert_with(|| {
                    *self.prefix_bytes.entry(prefix.len()).or_default() += 1;
                    Watchers::new()
                }),
                Shape::Other => self.others.entry(range.clone()).or_default(),
            };
            watchers.insert(number, Arc::clone(signal));
        }
        number
    }

    pub(super) fn remove(&mut self, ranges: &[KeyRange], number: u64) {
        for range in ranges {
            match shape(range) {
                Shape::Key(key) => {
                    remove_watcher(&mut self.keys, key, number);
                }
                Shape::Prefix(prefix) => {
                    if remove_watcher(&mut self.prefixes, prefix, number)
                        && let Some(count) = self.prefix_bytes.get_mut(&prefix.len())
                    {
                        *count -= 1;
                        if *count == 0 {
                            self.prefix_bytes.remove(&prefix.len());
                        }
                    }
                }
                Shape::Other => {
                    remove_watcher(&mut self.others, range, number);
                }
            }
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.prefixes.is_empty() && self.others.is_empty()
    }

    /// The signals of the watchers of `key`.
    pub(super) fn of_key<'a>(&'a self, key: &'a [u8]) -> impl Iterator<Item = &'a Arc<S>> {
        let prefixes =
            self.prefix_bytes.range(..=key.len()).filter_map(|(bytes, _)| self.prefixes.get(&key[..*bytes]));
        let others =
            self.others.iter().filter(|(range, _)| range.contains(key)).map(|(_, watchers)| watchers);
        self.keys.get(key).into_iter().chain(prefixes).chain(others).flat_map(HashMap::values)
    }

    /// The signals of the watchers of any key in a range. This looks at all ranges.
    pub(super) fn within<'a>(&'a self, range: &'a KeyRange) -> impl Iterator<Item = &'a Arc<S>> {
        let keys = self.keys.iter().filter(|(key, _)| range.contains(key));
        let prefixes = self
            .prefixes
            .iter()
            .filter(|(prefix, _)| range.contains(prefix) || range.start.starts_with(prefix));
        let others = self
            .others
            .iter()
            .filter(|(other, _)| range.contains(&other.start) || other.contains(&range.start));
        let watchers =
            keys.chain(prefixes).map(|(_, watchers)| watchers).chain(others.map(|(_, watchers)| watchers));
        watchers.flat_map(HashMap::values)
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Arc<S>> {
        self.keys.values().chain(self.prefixes.values()).chain(self.others.values()).flat_map(HashMap::values)
    }
}

impl Interests {
    /// Raises the signals of all watchers of `key`, which the entry at `index` changed.
    pub(super) fn changed(&self, index: LogIndex, key: &Bytes) {
        self.of_key(key).for_each(|signal| signal.raise(index));
    }

    /// Raises all signals, because the changes from `index` on are unknown.
    pub(super) fn all_changed(&self, index: LogIndex) {
        self.all().for_each(|signal| signal.raise(index));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(start: &'static [u8], end: &'static [u8]) -> KeyRange {
        KeyRange { start: Bytes::from_static(start), end: Bytes::from_static(end) }
    }

    #[test]
    fn a_key_wakes_exactly_the_watchers_whose_ranges_contain_it() {
        let ranges = [
            range(b"", b""),
            range(b"a/", b"a0"),
            range(b"a/1", b"a/1\0"),
            range(b"a/1", b"a/3"),
            range(b"b\xff", b"c"),
            range(b"b", b""),
            range(b"\xff", b""),
        ];
        let mut interests: Interests = Interests::default();
        let watchers = ranges.clone().map(|range| {
            let signal = Arc::new(Signal::default());
            let number = interests.add(std::slice::from_ref(&range), &signal);
            (range, signal, number)
        });
        assert_eq!((interests.keys.len(), interests.prefixes.len(), interests.others.len()), (1, 4, 2));
        let keys: [&[u8]; 9] =
            [b"a", b"a/", b"a/1", b"a/1\0", b"a/2", b"a/3", b"b\xff\x01", b"c", b"\xff\xff"];
        for (index, key) in (1..).zip(keys) {
            interests.changed(LogIndex(index), &Bytes::from_static(key));
            interests.changed(LogIndex(index + 1), &Bytes::from_static(key));
            for (range, signal, _) in &watchers {
                assert_eq!(
                    signal.take(),
                    range.contains(key).then_some(LogIndex(index)),
                    "{range:?} {key:?}"
                );
            }
        }
        let woken = |start, end| -> Vec<_> {
            let deleted = range(start, end);
            let is_woken = |signal| interests.within(&deleted).any(|woken| Arc::ptr_eq(woken, signal));
            (0..watchers.len()).filter(|nth| is_woken(&watchers[*nth].1)).collect()
        };
        assert_eq!(woken(b"a/2", b"b"), [0, 1, 3]);
        assert_eq!(woken(b"a", b"a/1"), [0, 1]);
        assert_eq!(woken(b"a/1", b"b\xff"), [0, 1, 2, 3, 5]);
        assert_eq!(woken(b"c", b""), [0, 5, 6]);
        for (range, _, number) in watchers {
            interests.remove(&[range], number);
        }
        assert!(interests.is_empty() && interests.prefix_bytes.is_empty());
    }
}
