//! Tells whether keys were written since a revision, also if their rows no longer show it: a key may have been created
//! and deleted again. This is local to a server, and costs nothing while no key is tracked.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use foldhash::fast::RandomState;
use raftmap_raft::LogIndex;

use crate::format::redis::DATABASE_PREFIX;
use crate::model::map_name::MapName;
use crate::model::turn::key_hash;
use crate::mutex::locked;

/// An empty tracker keeps room for so many keys.
const KEPT_CAPACITY: usize = 1024;

#[derive(Default)]
pub(crate) struct Tracker {
    keys: Mutex<HashMap<u64, TrackedKey, RandomState>>,
    has_keys: AtomicBool,
    /// The writes up to this index are noted.
    applied: AtomicU64,
    /// The keys of Redis databases that have expired, for `INFO`.
    expired_keys: AtomicU64,
}

#[derive(Default)]
struct TrackedKey {
    users: usize,
    written: LogIndex,
}

impl Tracker {
    pub(crate) fn new(applied: LogIndex) -> Self {
        Self { applied: applied.0.into(), ..Self::default() }
    }

    #[inline]
    pub(crate) fn note(&self, map: &MapName, key: &[u8], index: LogIndex) {
        if self.has_keys.load(Ordering::Acquire) {
            locked(&self.keys).entry(key_hash(map, key)).and_modify(|tracked| tracked.written = index);
        }
    }

    pub(crate) fn count_expired(&self, map: &MapName) {
        if map.is_default() || map.as_str().starts_with(DATABASE_PREFIX) {
            self.expired_keys.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(crate) fn expired_keys(&self) -> u64 {
        self.expired_keys.load(Ordering::Relaxed)
    }

    /// Must be called before any reader can see the entries.
    pub(crate) fn applied_to(&self, index: LogIndex) {
        self.applied.store(index.0, Ordering::Release);
    }

    pub(crate) fn track(self: &Arc<Self>, map: &MapName, keys: &[Bytes]) -> Tracked {
        let hashes: Vec<_> = keys.iter().map(|key| key_hash(map, key)).collect();
        // One key at a time, so that a million do not hold up the state machine.
        for hash in &hashes {
            let mut keys = locked(&self.keys);
            keys.entry(*hash).or_default().users += 1;
            self.has_keys.store(true, Ordering::Release);
        }
        Tracked { tracker: Arc::clone(self), hashes, since: LogIndex(0) }
    }
}

/// Keys whose writes are noted until this is dropped.
#[derive(Default)]
pub struct Tracked {
    tracker: Arc<Tracker>,
    hashes: Vec<u64>,
    since: LogIndex,
}

impl Tracked {
    /// About the memory for each key.
    pub const KEY_BYTES: usize = 64;

    /// Ignores the writes up to the revision of a linearizable read, which must have begun after the tracking.
    #[must_use]
    pub fn since(mut self, revision: LogIndex) -> Self {
        self.since = revision;
        self
    }

    /// The revision up to which none of the keys was written; `None` if one was. It stops growing if a snapshot
    /// replaces the state.
    pub fn unwritten_through(&self) -> Option<LogIndex> {
        let applied = LogIndex(self.tracker.applied.load(Ordering::Acquire));
        let is_written =
            |hash| locked(&self.tracker.keys).get(hash).is_some_and(|key| key.written > self.since);
        (!self.hashes.iter().any(is_written)).then_some(applied)
    }
}

impl Drop for Tracked {
    fn drop(&mut self) {
        for hash in &self.hashes {
            let mut keys = locked(&self.tracker.keys);
            match keys.entry(*hash) {
                Entry::Occupied(key) if key.get().users == 1 => drop(key.remove()),
                key => drop(key.and_modify(|key| key.users -= 1)),
            }
            if keys.is_empty() {
                keys.shrink_to(KEPT_CAPACITY);
                self.tracker.has_keys.store(false, Ordering::Release);
            }
        }
    }
}
