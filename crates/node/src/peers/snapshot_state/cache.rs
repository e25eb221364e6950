//! Holds the views of the state that are being sent, or kept for a while so that a receiver can resume.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use raftmap_raft::NodeId;
use tokio_util::sync::CancellationToken;

/// At most one view for each peer, and a limited number in total: a view keeps old rows on disk.
#[derive(Debug)]
pub(in crate::peers) struct SnapshotCache<V> {
    entries_max: usize,
    state: Mutex<State<V>>,
}

#[derive(Debug)]
struct State<V> {
    next: u64,
    entries: BTreeMap<NodeId, Kept<V>>,
}

#[derive(Debug)]
struct Kept<V> {
    /// An increasing number. The entry with the lowest one was started or released first.
    number: u64,
    view: Option<Arc<V>>,
    /// Whether the view is being read.
    in_use: bool,
    /// Cancelled when a newer connection replaces the entry.
    taken_over: CancellationToken,
}

/// A peer's entry in the cache. Dropping it removes the entry and its view.
#[derive(Debug)]
pub(crate) struct Entry<'a, V> {
    cache: &'a SnapshotCache<V>,
    peer: NodeId,
    taken_over: CancellationToken,
}

impl<V> SnapshotCache<V> {
    pub(in crate::peers) fn new(entries_max: usize) -> Self {
        let state = State { next: 0, entries: BTreeMap::new() };
        Self { entries_max: entries_max.max(1), state: Mutex::new(state) }
    }

    fn state(&self) -> MutexGuard<'_, State<V>> {
        self.state.lock().expect("nothing panics while it holds this lock")
    }

    /// Returns an entry for the peer. An existing one is taken over with its view. If the cache is full, the view that
    /// has been unused for longest is removed. `None`: all views are being read.
    pub(crate) fn entry(&self, peer: NodeId) -> Option<Entry<'_, V>> {
        let mut state = self.state();
        let before = state.entries.remove(&peer);
        if state.entries.len() >= self.entries_max {
            let idle = state.entries.iter().filter(|(_, kept)| !kept.in_use);
            let oldest = idle.min_by_key(|(_, kept)| kept.number).map(|(id, _)| *id)?;
            if let Some(evicted) = state.entries.remove(&oldest) {
                evicted.taken_over.cancel();
            }
        }
        let view = before.and_then(|before| {
            before.taken_over.cancel();
            before.view
        });
        let (number, taken_over) = (state.number(), CancellationToken::new());
        state.entries.insert(peer, Kept { number, view, in_use: true, taken_over: taken_over.clone() });
        Some(Entry { cache: self, peer, taken_over })
    }

    pub(crate) fn entries_max(&self) -> usize {
        self.entries_max
    }
}

impl<V> State<V> {
    fn number(&mut self) -> u64 {
        self.next += 1;
        self.next
    }
}

impl<V> Entry<'_, V> {
    /// The cached view.
    pub(crate) fn view(&self) -> Option<Arc<V>> {
        self.with(|kept, _| kept.view.clone()).flatten()
    }

    /// Stores a view, and replaces the previous one.
    pub(crate) fn store(&self, view: Arc<V>) {
        self.with(|kept, _| kept.view = Some(view));
    }

    /// Marks the view as unused.
    pub(crate) fn release(&self) {
        self.with(|kept, number| (kept.in_use, kept.number) = (false, number));
    }

    /// Waits until another connection has taken over the entry.
    pub(crate) async fn lost(&self) {
        self.taken_over.cancelled().await;
    }

    /// Calls `f` with the cached entry, unless another connection has taken it over.
    fn with<T>(&self, f: impl FnOnce(&mut Kept<V>, u64) -> T) -> Option<T> {
        let mut state = self.cache.state();
        let number = state.number();
        if self.taken_over.is_cancelled() {
            return None;
        }
        state.entries.get_mut(&self.peer).map(|kept| f(kept, number))
    }
}

impl<V> Drop for Entry<'_, V> {
    fn drop(&mut self) {
        let mut state = self.cache.state();
        // The token is cancelled under this lock. If it is cancelled, the entry belongs to another connection.
        if !self.taken_over.is_cancelled() {
            state.entries.remove(&self.peer);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_connection_takes_over_the_view_of_its_peer() {
        let cache = SnapshotCache::new(2);
        let first = cache.entry(NodeId(1)).unwrap();
        assert_eq!(first.view(), None);
        first.store(Arc::new("view"));
        let second = cache.entry(NodeId(1)).unwrap();
        assert!(first.taken_over.is_cancelled() && !second.taken_over.is_cancelled());
        assert_eq!(second.view(), Some(Arc::new("view")));
        // An entry that was taken over has no effect any more.
        first.store(Arc::new("late"));
        drop(first);
        assert_eq!(second.view(), Some(Arc::new("view")));
        drop(second);
        assert_eq!(cache.entry(NodeId(1)).unwrap().view(), None, "the view was removed with its entry");
    }

    #[test]
    fn the_longest_unused_view_is_evicted_but_never_one_in_use() {
        let cache = SnapshotCache::new(2);
        let [first, second] = [1, 2].map(|id| cache.entry(NodeId(id)).unwrap());
        first.store(Arc::new(1));
        assert!(cache.entry(NodeId(3)).is_none(), "both are being read");
        assert!(cache.entry(NodeId(1)).is_some(), "a peer takes over its own entry");
        drop((first, second));

        let [first, second] = [1, 2].map(|id| cache.entry(NodeId(id)).unwrap());
        second.release();
        first.release();
        let third = cache.entry(NodeId(3)).unwrap();
        assert!(
            second.taken_over.is_cancelled()
                && !first.taken_over.is_cancelled()
                && !third.taken_over.is_cancelled()
        );
        drop(second);
        assert!(cache.entry(NodeId(2)).is_some(), "another one is unused");
        assert!(first.taken_over.is_cancelled());
    }
}
