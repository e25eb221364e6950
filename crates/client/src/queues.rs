//! The calls of one client that would conflict wait for each other, in the order of their arrival.
//!
//! A call waits only for earlier calls, so there is no deadlock. It waits for one only if either of the two writes a key
//! that the other reads.
//!
//! For example, payments 1 and 2 read a price, call 3 changes it, and payment 4 reads it. The first two run at once. Call 3
//! waits for both, and payment 4 waits for call 3, so that a stream of payments cannot starve it.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

#[cfg(test)]
use raftmap_test_clock::{Instant, timeout_at};
use tokio::sync::Notify;
#[cfg(not(test))]
use tokio::time::{Instant, timeout_at};

/// A map and a key.
pub(crate) type Name = (Arc<str>, bytes::Bytes);

/// The keys that a call reads and writes, each sorted and distinct.
#[derive(Clone, Debug, Default)]
pub(crate) struct Keys {
    pub(crate) read: Vec<Name>,
    pub(crate) written: Vec<Name>,
}

impl Keys {
    pub(crate) fn updated(names: &[Name]) -> Self {
        Self { read: names.to_vec(), written: names.to_vec() }
    }

    pub(crate) fn add(&mut self, other: Self) {
        for (own, other) in [(&mut self.read, other.read), (&mut self.written, other.written)] {
            own.extend(other);
            own.sort_unstable();
            own.dedup();
        }
    }

    fn all(&self) -> impl Iterator<Item = &Name> {
        self.read.iter().chain(self.written.iter().filter(|name| self.read.binary_search(name).is_err()))
    }
}

/// The keys that calls use or wait for.
#[derive(Default)]
pub(crate) struct Queues(Mutex<ByKey>);

#[derive(Default)]
struct ByKey {
    queues: HashMap<Name, Queue>,
    /// Wakes each call, by the number of its arrival.
    calls: BTreeMap<u64, Arc<Notify>>,
    arrivals: u64,
}

/// The numbers of the calls for one key.
struct Queue {
    readers: BTreeSet<u64>,
    writers: BTreeSet<u64>,
    /// When a server last responded to a running call, or to one that such a call waits for.
    progressed: Instant,
}

/// The place of a call in the queues of its keys. It leaves them when it is dropped.
pub(super) struct Place<'a> {
    queues: &'a Queues,
    keys: Keys,
    number: u64,
}

impl Queues {
    fn lock(&self) -> MutexGuard<'_, ByKey> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether another queued call reads one of the `written` keys, for which the writer has not queued at its `own`
    /// place. The write would then make that call conflict.
    pub(super) fn would_overtake(&self, written: &[Name], own: Option<&Place<'_>>) -> bool {
        let (by_key, number) = (self.lock(), own.map(|own| own.number));
        let mut queues = written.iter().filter_map(|name| by_key.queues.get(name));
        queues.any(|queue| {
            number.is_none_or(|number| !queue.writers.contains(&number))
                && queue.readers.iter().any(|reader| Some(*reader) != number)
        })
    }

    /// Waits for the earlier calls that would conflict. Returns `None` if they make no progress for `timeout`.
    pub(super) async fn wait(&self, keys: Keys, timeout: Duration) -> Option<Place<'_>> {
        let (arrived, woken) = (Instant::now(), Arc::new(Notify::new()));
        let place = self.join(keys, arrived, &woken);
        while !place.may_run() {
            if timeout_at(Instant::now() + timeout / 4, woken.notified()).await.is_err() {
                let progressed = place.progressed()?;
                if progressed.max(arrived).elapsed() >= timeout {
                    return None;
                }
                place.record_progress_at(progressed);
            }
        }
        Some(place)
    }

    /// Joins all queues at once, so that a call waits only for earlier ones. If calls took their keys one by one, each
    /// would block its first key while it waits for the second, and the waits would multiply.
    fn join(&self, keys: Keys, now: Instant, woken: &Arc<Notify>) -> Place<'_> {
        let mut by_key = self.lock();
        by_key.arrivals += 1;
        let number = by_key.arrivals;
        by_key.calls.insert(number, Arc::clone(woken));
        let new = || Queue { readers: BTreeSet::new(), writers: BTreeSet::new(), progressed: now };
        for name in &keys.read {
            by_key.queues.entry(name.clone()).or_insert_with(new).readers.insert(number);
        }
        for name in &keys.written {
            by_key.queues.entry(name.clone()).or_insert_with(new).writers.insert(number);
        }
        Place { queues: self, keys, number }
    }
}

impl Place<'_> {
    fn may_run(&self) -> bool {
        let by_key = self.queues.lock();
        let has_none_before = |calls: &BTreeSet<u64>| calls.first().is_none_or(|first| *first >= self.number);
        self.keys.read.iter().all(|name| has_none_before(&by_key.queues[name].writers))
            && self.keys.written.iter().all(|name| has_none_before(&by_key.queues[name].readers))
    }

    fn progressed(&self) -> Option<Instant> {
        let by_key = self.queues.lock();
        self.keys.all().map(|name| by_key.queues[name].progressed).max()
    }

    /// Tells the calls behind this one that it is worth waiting.
    pub(super) fn record_progress(&self) {
        self.record_progress_at(Instant::now());
    }

    fn record_progress_at(&self, at: Instant) {
        let mut by_key = self.queues.lock();
        for name in self.keys.all() {
            if let Some(queue) = by_key.queues.get_mut(name) {
                queue.progressed = queue.progressed.max(at);
            }
        }
    }
}

/// Removes a call from the readers or the writers of a key. Returns the calls of the `other` side that this unblocks.
///
/// For example, the writers are 1 and 5, and the readers 2, 3 and 6. If 1 leaves, this returns 2 and 3.
fn leave<'a>(
    own: &mut BTreeSet<u64>,
    other: &'a BTreeSet<u64>,
    number: u64,
) -> impl Iterator<Item = u64> + use<'a> {
    let was_first = own.first() == Some(&number);
    own.remove(&number);
    let last = if was_first { own.first().copied().unwrap_or(u64::MAX) } else { number };
    other.range(number..=last).copied().filter(move |call| *call != number)
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let ByKey { queues, calls, .. } = &mut *self.queues.lock();
        calls.remove(&self.number);
        let wake = |call: u64| calls[&call].notify_one();
        for name in self.keys.all() {
            let Some(Queue { readers, writers, .. }) = queues.get_mut(name) else { continue };
            leave(readers, writers, self.number).for_each(wake);
            leave(writers, readers, self.number).for_each(wake);
            if readers.is_empty() && writers.is_empty() {
                queues.remove(name);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use raftmap_test_clock::sleep;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(8);

    /// Keys that are read and written, or with `?` only read, or with `!` only written.
    fn keys(words: &[&'static str]) -> Keys {
        let without = |mark: char| {
            let words = words.iter().filter(|word| !word.ends_with(mark));
            words.map(|word| (Arc::default(), word.trim_end_matches(['?', '!']).into())).collect()
        };
        Keys { read: without('!'), written: without('?') }
    }

    /// Each call has its keys for a second. Returns the second in which each has ended, and whether it has run.
    async fn run(calls: &[&[&'static str]], has_response: bool) -> Vec<(u64, bool)> {
        let (queues, start) = (Queues::default(), Instant::now());
        let call = async |words: &&[&'static str]| {
            let place = queues.wait(keys(words), TIMEOUT).await;
            if let Some(place) = &place {
                sleep(Duration::from_millis(if has_response { 1000 } else { 9000 })).await;
                if has_response {
                    place.record_progress();
                }
            }
            (start.elapsed().as_secs(), place.is_some())
        };
        let ends = join_all(calls.iter().map(call)).await;
        assert!(queues.lock().queues.is_empty() && queues.lock().calls.is_empty());
        ends
    }

    #[test]
    fn calls_wait_as_long_as_those_before_them_progress() {
        raftmap_test_clock::run(async {
            let mut calls: Vec<&[&str]> = vec![&["b"]; 20];
            calls.extend([&["a", "b"][..], &["a"], &["c"]]);
            let expected: Vec<_> = (1..=22).chain([1]).map(|second| (second, true)).collect();
            assert_eq!(run(&calls, true).await, expected);
        });
    }

    #[test]
    fn a_call_for_several_keys_is_not_passed_by_later_ones() {
        raftmap_test_clock::run(async {
            let ends = run(&[&["a"], &["a", "b"], &["b"], &["b"]], true).await;
            assert_eq!(ends, [1, 2, 3, 4].map(|second| (second, true)));
        });
    }

    #[test]
    fn calls_wait_only_if_one_writes_what_the_other_reads() {
        raftmap_test_clock::run(async {
            let ends =
                run(&[&["a?", "b"], &["a?", "c"], &["a!"], &["a!"], &["a?"], &["a?"], &["a"]], true).await;
            assert_eq!(ends, [1, 1, 2, 2, 3, 3, 4].map(|second| (second, true)));
        });
    }

    #[test]
    fn only_an_unannounced_write_to_what_others_read_overtakes_them() {
        raftmap_test_clock::run(async {
            let queues = Queues::default();
            let _other = queues.wait(keys(&["a?", "b!"]), TIMEOUT).await;
            let own = queues.wait(keys(&["a?", "c?"]), TIMEOUT).await;
            let overtakes = |key| queues.would_overtake(&keys(&[key]).written, own.as_ref());
            assert_eq!(["a", "b", "c", "d"].map(overtakes), [true, false, false, false]);
            assert!(queues.would_overtake(&keys(&["c"]).written, None));
        });
    }

    #[test]
    fn calls_give_up_together_if_no_server_responds() {
        raftmap_test_clock::run(async {
            assert_eq!(run(&[&["a"][..]; 3], false).await, [(9, true), (8, false), (8, false)]);
        });
    }
}
