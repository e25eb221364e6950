//! What Redis would do: it runs units one by one, and knows of each write to a watched key.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use raftmap::state::Operation;
use raftmap::state::live::Body;
use raftmap_redis_data::draft::KeyState;

use super::store::{Stamp, Store};
use crate::run::execute::Replies;
use crate::unit::Unit;

pub(super) struct Model {
    pub(super) store: Store,
    /// How often the content of each key was written, and how often its expiry.
    writes: BTreeMap<Bytes, (usize, usize)>,
}

/// A key when a client began to watch it.
pub(super) struct Seen {
    key: Bytes,
    state: KeyState,
    writes: (usize, usize),
}

impl Model {
    pub(super) fn new(store: Store) -> Self {
        Self { store, writes: BTreeMap::new() }
    }

    /// Lets time pass as it does with an entry of the log.
    pub(super) fn advance(&mut self, stamp: Stamp) {
        self.store.apply(Body::Time, stamp);
    }

    /// Runs a unit that watches nothing, for a server whose clock shows `now_ms`.
    pub(super) fn run(&mut self, unit: &Arc<Unit>, now_ms: u64) -> Replies {
        let (replies, operations) = self.store.run(unit, now_ms);
        for operation in operations {
            let (contents, expiries) = self.writes.entry(operation.key().clone()).or_default();
            match operation {
                Operation::Extend(_) | Operation::ExpireAt(_) => *expiries += 1,
                Operation::Rename(rename) => {
                    *contents += 1;
                    self.writes.entry(rename.to).or_default().0 += 1;
                }
                _ => *contents += 1,
            }
        }
        replies
    }

    pub(super) fn see(&self, key: &Bytes) -> Seen {
        let writes = self.writes.get(key).copied().unwrap_or_default();
        Seen { key: key.clone(), state: self.store.state_of(key), writes }
    }

    /// Whether a transaction that watches the key must be discarded.
    pub(super) fn has_changed(&self, seen: &Seen) -> bool {
        let now = self.see(&seen.key);
        now.writes.0 != seen.writes.0 || now.state != seen.state
    }

    /// Whether it may be. An expiry that is changed and set back during its commit goes unnoticed.
    pub(super) fn was_touched(&self, seen: &Seen) -> bool {
        self.has_changed(seen) || self.see(&seen.key).writes != seen.writes
    }

    /// Whether the key was absent, has existed, and is absent again.
    pub(super) fn has_come_and_gone(&self, seen: &Seen) -> bool {
        seen.state.is_absent() && self.store.state_of(&seen.key).is_absent() && self.has_changed(seen)
    }
}
