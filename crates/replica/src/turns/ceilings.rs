//! How far keys may expire in the maps of turns.
//!
//! A turn has a *ceiling* in each map where its keys expire: the time just before the first of them does. Expiry in that
//! map stops at its lowest ceiling. Most turns end before theirs is reached, and delay nothing.
//!
//! **Invariant:** a new ceiling is at most [`LATE_MS_MAX`] before the arrival of its turn. So however turns follow each
//! other, a key expires at most two turns late: one that a turn has waited for, and that turn itself.
//!
//! For example, a turn begins at 10 s and reads a key that expires at 11 s. From then on, no key of its map expires. A
//! second turn arrives at 12 s for a key that is overdue, too. It waits, because it would keep the map at 11 s.
//!
//! One ceiling for all maps would let a slow script of one user prolong the locks and leases of all others. One for each
//! key would have to be known to each read, scan and watch.
//!
//! A new TTL in a listed range is not held, because the owner of a lock gives up if its renewal is late. The turn then
//! gets a ceiling at that moment.

use raftmap_raft::LogIndex;
use raftmap_state::{Claim, MapName, TurnId};

/// A turn may begin while the expiry of its map is at most this late. So short turns need not wait for each other.
const LATE_MS_MAX: u64 = 50;

/// A ceiling that time has passed outlasts its turn by a *grace period*, in which owners of locks can send renewals. A
/// turn of 80 ms gets none, one of 300 ms gets 300 ms, and one of 2 s gets 500 ms.
const GRACE_MS_MIN: u64 = 100;
const GRACE_MS_MAX: u64 = 500;

/// The leader's clocks, in milliseconds.
#[derive(Clone, Copy, Debug)]
pub struct TurnTime {
    /// Measures how long turns and waits last.
    pub monotonic_ms: u64,
    /// The time at which keys expire.
    pub cluster_ms: u64,
}

#[derive(Debug)]
struct Ceiling {
    map: MapName,
    cluster_ms: u64,
    /// The ceiling that the turn asked for, which goes to the log. The state machine raises it to the map's expiry time.
    /// The result is `cluster_ms`, unless expiry still pauses at the start of the term.
    asked_ms: u64,
    owner: Owner,
    /// Whether a hold was logged for its map after time passed this ceiling.
    is_logged: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum Owner {
    Turn(TurnId),
    /// The grace period begins when the entry `last` is applied, which takes long for a large write.
    Grace {
        last: LogIndex,
        length_ms: u64,
        ends_ms: Option<u64>,
    },
}

#[derive(Debug, Default)]
pub(super) struct Ceilings(Vec<Ceiling>);

impl Ceilings {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The cluster time up to which the keys of a map can have expired.
    fn time_in(&self, map: &MapName, now: TurnTime) -> u64 {
        self.0.iter().filter(|it| it.map == *map).map(|it| it.cluster_ms).fold(now.cluster_ms, u64::min)
    }

    /// Whether a turn that has waited for `waited_ms` would keep a map late.
    pub(super) fn is_too_late_for(&self, claim: &Claim, now: TurnTime, waited_ms: u64) -> bool {
        let earliest_ms = now.cluster_ms.saturating_sub(waited_ms + LATE_MS_MAX);
        claim.expiring.iter().any(|(map, first_ms)| self.ceiling_ms(map, *first_ms, now) < earliest_ms)
    }

    /// A ceiling is never before the time that its map has reached, because expired keys cannot return.
    fn ceiling_ms(&self, map: &MapName, first_expiry_ms: u64, now: TurnTime) -> u64 {
        first_expiry_ms.saturating_sub(1).max(self.time_in(map, now))
    }

    pub(super) fn add(&mut self, id: TurnId, claim: &Claim, now: TurnTime, waited_ms: u64) {
        debug_assert!(!self.is_too_late_for(claim, now, waited_ms), "such a turn waits");
        for (map, first_ms) in &claim.expiring {
            let cluster_ms = self.ceiling_ms(map, *first_ms, now);
            self.0.push(Ceiling {
                map: map.clone(),
                cluster_ms,
                asked_ms: first_ms.saturating_sub(1),
                owner: Owner::Turn(id),
                is_logged: false,
            });
        }
    }

    /// Lets no further key of a map expire during a turn.
    pub(super) fn add_now(&mut self, id: TurnId, map: &MapName, TurnTime { cluster_ms, .. }: TurnTime) {
        let owner = Owner::Turn(id);
        if !self.0.iter().any(|it| it.owner == owner && it.map == *map && it.cluster_ms <= cluster_ms) {
            self.0.push(Ceiling {
                map: map.clone(),
                cluster_ms,
                asked_ms: cluster_ms,
                owner,
                is_logged: false,
            });
        }
    }

    /// Moves all ceilings to the present after a correction of cluster time, which has made their times meaningless.
    pub(super) fn stop_at(&mut self, now: TurnTime) {
        for ceiling in &mut self.0 {
            ceiling.cluster_ms = now.cluster_ms.saturating_sub(1);
            ceiling.asked_ms = 0;
            ceiling.is_logged = false;
        }
    }

    /// `last` is the last entry of the turn.
    pub(super) fn turn_ended(&mut self, id: TurnId, now: TurnTime, lasted_ms: u64, last: LogIndex) {
        for ceiling in self.0.iter_mut().filter(|ceiling| ceiling.owner == Owner::Turn(id)) {
            let (last, length_ms) = if lasted_ms >= GRACE_MS_MIN && ceiling.cluster_ms < now.cluster_ms {
                (last, lasted_ms.min(GRACE_MS_MAX))
            } else {
                (LogIndex(0), 0)
            };
            ceiling.owner = Owner::Grace { last, length_ms, ends_ms: None };
        }
    }

    /// Removes the ceilings whose grace is over. Returns whether there were any.
    pub(super) fn lift(&mut self, now: TurnTime, applied: LogIndex) -> bool {
        let before = self.0.len();
        self.0.retain_mut(|ceiling| match &mut ceiling.owner {
            Owner::Grace { last, length_ms, ends_ms } if applied >= *last => {
                *ends_ms.get_or_insert(now.monotonic_ms + *length_ms) > now.monotonic_ms
            }
            _ => true,
        });
        self.0.len() < before
    }

    pub(super) fn has_unlogged(&self, cluster_ms: u64) -> bool {
        self.0.iter().any(|ceiling| ceiling.cluster_ms < cluster_ms && !ceiling.is_logged)
    }

    pub(super) fn logged(&mut self, cluster_ms: u64) {
        self.0.iter_mut().for_each(|ceiling| ceiling.is_logged |= ceiling.cluster_ms < cluster_ms);
    }

    /// The maps whose lowest ceiling is before `cluster_ms`, with the time to log for it, in order.
    pub(super) fn passed(&self, cluster_ms: u64) -> Vec<(MapName, u64)> {
        let passed = self.0.iter().filter(|ceiling| ceiling.cluster_ms < cluster_ms);
        let mut passed: Vec<_> = passed.map(|ceiling| (ceiling.map.clone(), ceiling.asked_ms)).collect();
        passed.sort_unstable();
        passed.dedup_by(|later, first| later.0 == first.0);
        passed
    }
}
