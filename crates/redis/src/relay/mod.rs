//! Forwards units to the leader, so that all that use a busy key share its lane there.
//!
//! A follower forwards blocking commands, and units with a key that has had a conflict within the last second. While the
//! leader runs a large unit, it forwards all writes. It never repeats a forwarded unit: if the answer is lost, the
//! client's connection is closed. Without a link to the leader, it runs all units itself.
//!
//! | module | task |
//! |---|---|
//! | `following`, `link` | the follower's end |
//! | `accepted` | the leader's end |
//! | `messages`, `units`, `results` | their encodings |
//! | `transport` | sends and receives messages |
//! | `mesh` | further links between all servers, for their subscribers and clients |

mod accepted;
mod following;
mod link;
mod mesh;
mod messages;
mod results;
mod transport;
mod units;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use foldhash::HashMap;
use tokio::sync::watch;

pub(crate) use self::accepted::accept;
pub(crate) use self::following::follow_leader;
use self::link::Link;
pub(crate) use self::mesh::{Answers, Mesh, link_servers};
use self::messages::ToFollower;
pub(crate) use self::messages::fuzz;
use self::transport::Outbox;
use crate::unit::Key;

/// How long a key counts as busy after its last use.
const BUSY_FOR: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Relay {
    link: watch::Sender<Option<Arc<Link>>>,
    busy: Mutex<Busy>,
    has_busy: AtomicBool,
    followers: Mutex<Vec<Outbox>>,
    /// How many [`Gathering`]s exist.
    gatherings: Mutex<usize>,
}

/// The followers forward all writes until it is dropped.
pub(crate) struct Gathering<'a>(&'a Relay);

impl Drop for Gathering<'_> {
    fn drop(&mut self) {
        self.0.count_gatherings(|count| count - 1);
    }
}

#[derive(Default)]
struct Busy {
    until: HashMap<Key, Instant>,
    /// When keys that are no longer busy are removed next.
    sweep_at: Option<Instant>,
}

impl Relay {
    /// The link to the leader, if that is another server, and takes units.
    pub(crate) fn link(&self) -> Option<Arc<Link>> {
        self.link.borrow().clone()
    }

    /// Signals when [`Self::link`] changes.
    pub(crate) fn links(&self) -> watch::Receiver<Option<Arc<Link>>> {
        self.link.subscribe()
    }

    /// Whether the leader has asked for all writes.
    pub(crate) fn forwards_all(&self) -> bool {
        self.link.borrow().as_ref().is_some_and(|link| link.takes_all())
    }

    /// The link to the leader, if writes of these keys are to run there.
    pub(crate) fn link_for(&self, mut keys: impl Iterator<Item = Key>) -> Option<Arc<Link>> {
        if self.forwards_all() {
            return self.link();
        }
        if !self.has_busy.load(Ordering::Relaxed) {
            return None;
        }
        let (mut busy, now) = (self.busy.lock().unwrap_or_else(PoisonError::into_inner), Instant::now());
        if busy.sweep_at.is_none_or(|sweep_at| sweep_at <= now) {
            busy.until.retain(|_, until| *until > now);
            busy.sweep_at = Some(now + BUSY_FOR);
            self.has_busy.store(!busy.until.is_empty(), Ordering::Relaxed);
        }
        let key = keys.find(|key| busy.until.contains_key(key))?;
        busy.until.insert(key, now + BUSY_FOR);
        self.link()
    }

    pub(crate) fn note_busy(&self, keys: impl Iterator<Item = Key>) {
        let (mut busy, now) = (self.busy.lock().unwrap_or_else(PoisonError::into_inner), Instant::now());
        if busy.sweep_at.is_some_and(|sweep_at| sweep_at + BUSY_FOR <= now) {
            // No client has written for a while, so that nothing was removed.
            *busy = Busy::default();
        }
        busy.sweep_at.get_or_insert(now + BUSY_FOR);
        busy.until.extend(keys.map(|key| (key, now + BUSY_FOR)));
        self.has_busy.store(!busy.until.is_empty(), Ordering::Relaxed);
    }

    /// Asks the followers to forward all writes of these keys. Their direct commands never conflict themselves, but can
    /// make a lane starve.
    pub(crate) fn announce_busy(&self, keys: impl Iterator<Item = Key>) {
        self.announce(&ToFollower::Busy(keys.collect()));
    }

    /// Needs the feature level of large writes.
    pub(crate) fn gather_writes(&self) -> Gathering<'_> {
        self.count_gatherings(|count| count + 1);
        Gathering(self)
    }

    fn count_gatherings(&self, change: impl FnOnce(usize) -> usize) {
        let mut count = self.gatherings.lock().unwrap_or_else(PoisonError::into_inner);
        let had_any = *count > 0;
        *count = change(*count);
        if had_any != (*count > 0) {
            self.announce(&ToFollower::ForwardAll(!had_any));
        }
    }

    /// Tells a follower that this server takes units, and whether it wants all.
    fn add_follower(&self, follower: &Outbox) {
        follower.send(ToFollower::Busy(Vec::new()).encode());
        let gatherings = self.gatherings.lock().unwrap_or_else(PoisonError::into_inner);
        if *gatherings > 0 {
            follower.send(ToFollower::ForwardAll(true).encode());
        }
        let mut followers = self.followers.lock().unwrap_or_else(PoisonError::into_inner);
        followers.retain(Outbox::is_open);
        followers.push(follower.clone());
    }

    fn announce(&self, message: &ToFollower) {
        let mut followers = self.followers.lock().unwrap_or_else(PoisonError::into_inner);
        // A list of busy keys is only a hint, and would be outdated after a full outbox.
        let (is_hint, message) = (matches!(message, ToFollower::Busy(_)), message.encode());
        followers.retain(|follower| (is_hint && follower.is_full()) || follower.send(message.clone()));
    }
}
