//! The blocked commands of a database, in order of arrival. It has no I/O and no clock.
//!
//! A draft *claims* a waiter before it runs its command. Until the draft is committed or discarded, no other draft gets
//! that waiter, and it cannot leave. So a waiter either gets what was taken for it, or nothing was.

use std::collections::BTreeSet;

use bytes::Bytes;
use foldhash::{HashMap, HashMapExt};
use raftmap_redis_data::command::Wanted;

use crate::unit::WaiterId;

/// The memory for a waiter, for each of its keys, and for each key that has waiters, with the task that follows it.
const WAITER_BYTES: usize = 2 << 10;
const PLACE_BYTES: usize = 192;
const QUEUE_BYTES: usize = 2 << 10;

pub(super) struct Waiters<W> {
    all: HashMap<WaiterId, Entry<W>>,
    queues: HashMap<Bytes, Vec<(Wanted, BTreeSet<WaiterId>)>>,
    last_id: WaiterId,
    bytes: usize,
}

struct Entry<W> {
    waiter: W,
    keys: Vec<Bytes>,
    is_claimed: bool,
    /// What has happened during the claim: another draft has passed it over, or it wanted to leave.
    is_skipped: bool,
    is_leaving: bool,
}

impl<W> Waiters<W> {
    pub(super) fn new() -> Self {
        Self { all: HashMap::new(), queues: HashMap::new(), last_id: 0, bytes: 0 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// About the memory that all waiters take.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The most that a further waiter adds to [`Self::bytes`].
    pub(super) fn bytes_for(&self, keys: &[Bytes]) -> usize {
        let new_keys = keys.iter().filter(|key| !self.queues.contains_key(*key));
        waiter_bytes(keys) + new_keys.map(|key| queue_bytes(key)).sum::<usize>()
    }

    pub(super) fn add(&mut self, keys: Vec<Bytes>, wanted: &Wanted, waiter: W) -> WaiterId {
        self.last_id += 1;
        self.bytes += waiter_bytes(&keys);
        for key in &keys {
            let queues = self.queues.entry(key.clone()).or_default();
            self.bytes += if queues.is_empty() { queue_bytes(key) } else { 0 };
            match queues.iter_mut().find(|(of, _)| of == wanted) {
                Some((_, queue)) => _ = queue.insert(self.last_id),
                None => queues.push((wanted.clone(), [self.last_id].into())),
            }
        }
        self.all.insert(
            self.last_id,
            Entry { waiter, keys, is_claimed: false, is_skipped: false, is_leaving: false },
        );
        self.last_id
    }

    /// What the waiters of a key want.
    pub(super) fn wanted_at(&self, key: &[u8]) -> Vec<Wanted> {
        self.queues.get(key).into_iter().flatten().map(|(wanted, _)| wanted.clone()).collect()
    }

    /// Claims a waiter, unless it is gone or claimed.
    pub(super) fn claim(&mut self, id: WaiterId) -> Option<&W> {
        self.all.get_mut(&id)?.claim()
    }

    /// Claims the first waiter of a queue that came after `after` and is not claimed.
    pub(super) fn claim_next(
        &mut self,
        key: &[u8],
        wanted: &Wanted,
        after: WaiterId,
    ) -> Option<(WaiterId, &W)> {
        let (_, queue) = self.queues.get(key)?.iter().find(|(of, _)| of == wanted)?;
        let id =
            *queue.range(after + 1..).find(|id| self.all.get_mut(id).and_then(Entry::claim).is_some())?;
        Some((id, &self.all[&id].waiter))
    }

    /// Ends a claim that has had no effect. Returns the waiter if it may have missed an item meanwhile, and must look
    /// again.
    pub(super) fn release(&mut self, id: WaiterId) -> Option<&W> {
        if self.all.get(&id)?.is_leaving {
            self.remove(id);
        }
        let entry = self.all.get_mut(&id)?;
        entry.is_claimed = false;
        std::mem::take(&mut entry.is_skipped).then_some(&entry.waiter)
    }

    /// Drops a waiter: at once, or when its claim is released.
    pub(super) fn withdraw(&mut self, id: WaiterId) {
        match self.all.get_mut(&id) {
            Some(entry) if entry.is_claimed => entry.is_leaving = true,
            _ => drop(self.remove(id)),
        }
    }

    /// Ends a claim that has a result for its waiter.
    pub(super) fn remove(&mut self, id: WaiterId) -> Option<W> {
        let Entry { waiter, keys, .. } = self.all.remove(&id)?;
        self.bytes -= waiter_bytes(&keys);
        for key in keys {
            let Some(queues) = self.queues.get_mut(&key) else { continue };
            queues.retain_mut(|(_, queue)| !(queue.remove(&id) && queue.is_empty()));
            if queues.is_empty() {
                self.queues.remove(&key);
                self.bytes -= queue_bytes(&key);
            }
        }
        Some(waiter)
    }
}

fn waiter_bytes(keys: &[Bytes]) -> usize {
    WAITER_BYTES + keys.iter().map(|key| PLACE_BYTES + key.len()).sum::<usize>()
}

fn queue_bytes(key: &[u8]) -> usize {
    QUEUE_BYTES + 2 * key.len()
}

impl<W> Entry<W> {
    fn claim(&mut self) -> Option<&W> {
        self.is_skipped = std::mem::replace(&mut self.is_claimed, true);
        (!self.is_skipped).then_some(&self.waiter)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use raftmap_redis_data::collection::Type;

    use super::*;

    const ITEM: Wanted = Wanted::Element(Type::List);

    #[derive(Default)]
    struct Expected {
        keys: Vec<Bytes>,
        is_claimed: bool,
        is_skipped: bool,
        has_left: bool,
    }

    /// Drafts claim, conflict and commit at random, while clients come and go.
    #[test]
    fn a_waiter_is_served_once_in_order_or_leaves_unserved() {
        for seed in 0..2000 {
            let (mut rng, mut waiters) = (fastrand::Rng::with_seed(seed), Waiters::new());
            let mut model = BTreeMap::<WaiterId, Expected>::new();
            for step in 0.. {
                let keys: Vec<Bytes> = (0..rng.usize(1..3)).map(|_| vec![rng.u8(..3)].into()).collect();
                let chosen = rng.choice(model.keys().copied()).map(|id| (id, model[&id].is_claimed));
                match (rng.u8(..5), chosen) {
                    (0 | 1, _) if step < 200 => {
                        _ = model.insert(
                            waiters.add(keys.clone(), &ITEM, ()),
                            Expected { keys, ..Expected::default() },
                        )
                    }
                    (_, None) if step >= 200 => break,
                    (2, _) => {
                        let mut queue = model.iter_mut().filter(|(_, waiter)| waiter.keys.contains(&keys[0]));
                        let first = queue.find_map(|(id, waiter)| {
                            waiter.is_skipped = std::mem::replace(&mut waiter.is_claimed, true);
                            (!waiter.is_skipped).then_some(*id)
                        });
                        assert_eq!(
                            waiters.claim_next(&keys[0], &ITEM, 0).map(|(id, ())| id),
                            first,
                            "seed {seed}"
                        );
                    }
                    (3, Some((id, true))) if rng.bool() => {
                        assert_eq!(waiters.remove(id), model.remove(&id).map(drop), "seed {seed}")
                    }
                    (3, Some((id, true))) => {
                        let Expected { keys, is_skipped, has_left, .. } = model.remove(&id).unwrap();
                        assert_eq!(waiters.release(id).is_some(), is_skipped && !has_left, "seed {seed}");
                        model.extend((!has_left).then(|| (id, Expected { keys, ..Expected::default() })));
                    }
                    (4, Some((id, _))) => {
                        waiters.withdraw(id);
                        model.entry(id).and_modify(|waiter| waiter.has_left = true);
                        model.retain(|_, waiter| waiter.is_claimed || !waiter.has_left);
                    }
                    _ => {}
                }
                assert_eq!(waiters.all.len(), model.len(), "seed {seed}");
            }
            assert!(waiters.queues.is_empty(), "seed {seed}");
        }
    }
}
