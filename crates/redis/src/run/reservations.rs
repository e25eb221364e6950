//! The keys that large units are using. It has no I/O and no clock.
//!
//! **Invariant:** a large unit waits only for earlier large units, so none waits for ever.
//!
//! Without reservations, a large unit would conflict again and again with the workers of its queue. So it *reserves* each
//! key that it uses, until it has ended. For example, a script takes 2 s to move 100,000 jobs out of `queue`. Meanwhile,
//! `LPUSH queue` is not committed: it leaves its lane, waits for the script, and runs again. `LLEN queue` and writes to
//! other keys do not wait.
//!
//! Like lanes, reservations only prevent conflicts. The conditions of transactions keep results right without them.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use foldhash::HashSet;
use raftmap_redis_data::draft::KeyObserver;
use raftmap_state::locked;
use tokio::sync::watch;

use crate::unit::{Key, lane_key};

/// The keys are spread over this many sets, so that none is locked for long while it grows.
const SHARDS: usize = 32;

#[derive(Default)]
pub(super) struct Reservations {
    /// The earliest one is first.
    all: Mutex<Vec<Arc<Reserved>>>,
    has_any: AtomicBool,
}

/// The keys of one unit.
#[derive(Default)]
pub(super) struct Reserved {
    keys: [Mutex<HashSet<Key>>; SHARDS],
    phase: watch::Sender<Phase>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Running,
    /// It keeps its place among large units, but small ones pass it.
    Waiting,
    Ended,
}

/// Releases its keys on drop.
pub(super) struct Reservation {
    of: Arc<Reservations>,
    reserved: Arc<Reserved>,
}

/// The reservations that a unit must respect.
#[derive(Default)]
pub(super) struct Earlier(Vec<Arc<Reserved>>);

impl Reservations {
    pub(super) fn reserve(self: &Arc<Self>, keys: impl IntoIterator<Item = Key>) -> Reservation {
        let reserved = Arc::new(Reserved::default());
        keys.into_iter().for_each(|key| reserved.add(key));
        let mut all = locked(&self.all);
        all.push(Arc::clone(&reserved));
        self.has_any.store(true, Ordering::Relaxed);
        Reservation { of: Arc::clone(self), reserved }
    }

    /// Those before `own`; all that are running for a unit that has none.
    pub(super) fn before(&self, own: Option<&Reservation>) -> Earlier {
        if !self.has_any.load(Ordering::Relaxed) {
            return Earlier::default();
        }
        let is_other =
            |reserved: &&Arc<Reserved>| own.is_none_or(|own| !Arc::ptr_eq(&own.reserved, reserved));
        let binds = |reserved: &&Arc<Reserved>| own.is_some() || *reserved.phase.borrow() == Phase::Running;
        Earlier(locked(&self.all).iter().take_while(is_other).filter(binds).cloned().collect())
    }
}

impl Reserved {
    fn shard(&self, key: Key) -> MutexGuard<'_, HashSet<Key>> {
        locked(&self.keys[usize::from(key.to_le_bytes()[0]) % SHARDS])
    }

    fn add(&self, key: Key) {
        self.shard(key).insert(key);
    }

    pub(super) async fn ended(&self) {
        drop(self.phase.subscribe().wait_for(|phase| *phase == Phase::Ended).await);
    }

    /// Waits until small units may change its keys.
    pub(super) async fn passable(&self) {
        drop(self.phase.subscribe().wait_for(|phase| *phase != Phase::Running).await);
    }
}

impl Earlier {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The latest one that has this key.
    pub(super) fn of_key(&self, key: Key) -> Option<Arc<Reserved>> {
        self.0.iter().rfind(|reserved| reserved.shard(key).contains(&key)).cloned()
    }
}

impl Reservation {
    pub(super) fn set_waiting(&self, is_waiting: bool) {
        self.reserved.phase.send_replace(if is_waiting { Phase::Waiting } else { Phase::Running });
    }

    /// Reserves each key that a draft reads.
    pub(super) fn extender(&self) -> KeyObserver {
        let reserved = Arc::clone(&self.reserved);
        Arc::new(move |database, key| reserved.add(lane_key(database, key)))
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut all = locked(&self.of.all);
        all.retain(|other| !Arc::ptr_eq(other, &self.reserved));
        self.of.has_any.store(!all.is_empty(), Ordering::Relaxed);
        drop(all);
        self.reserved.phase.send_replace(Phase::Ended);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn a_unit_only_waits_for_earlier_reservations_of_its_keys() {
        let all = Arc::new(Reservations::default());
        let (first, second) = (all.reserve([1, 2]), all.reserve([2, 3]));
        let waits = |own| [1, 2, 3, 4].map(|key| all.before(own).of_key(key).is_some());
        assert_eq!(waits(None), [true, true, true, false]);
        assert_eq!(waits(Some(&first)), [false; 4]);
        assert_eq!(waits(Some(&second)), [true, true, false, false]);
        let awaited = all.before(Some(&second)).of_key(2).unwrap();
        assert_eq!(awaited.ended().now_or_never(), None);
        drop(first);
        assert_eq!(awaited.ended().now_or_never(), Some(()));
        drop(second);
        assert!(all.before(None).is_empty());
    }

    #[test]
    fn only_small_units_pass_a_reservation_that_waits() {
        let all = Arc::new(Reservations::default());
        let (first, second) = (all.reserve([1]), all.reserve([]));
        let awaited = all.before(None).of_key(1).unwrap();
        assert_eq!(awaited.passable().now_or_never(), None);
        first.set_waiting(true);
        assert_eq!((awaited.passable().now_or_never(), awaited.ended().now_or_never()), (Some(()), None));
        assert_eq!([None, Some(&second)].map(|own| all.before(own).of_key(1).is_some()), [false, true]);
    }
}
