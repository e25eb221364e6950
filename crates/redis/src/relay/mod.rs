//! Forwards units to the leader, so that all that use a busy key share its lane there.
//!
//! A follower forwards blocking commands, and units with a key that has had a conflict within the last second. While the
//! leader runs a large unit, it forwards all writes. It never repeats a forwarded unit: if the answer is lost, the
//! client's connection is closed. Without a link to the leader, it runs all units itself.
//!
//! | module | task |
//! |---|---|
//! | `busy` | which keys are forwarded |
//! | `following`, `link` | the follower's end; the leader's is `run::forwarded` |
//! | `messages`, `units`, `results` | their encodings |
//! | `transport` | sends and receives messages |
//! | `mesh` | further links between all servers, for their subscribers and clients |

mod busy;
mod following;
mod link;
pub(crate) mod mesh;
pub(crate) mod messages;
mod results;
pub(crate) mod transport;
pub(crate) mod units;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use raftmap_state::locked;
use tokio::sync::watch;

use self::busy::BusyKeys;
pub(crate) use self::following::follow_leader;
use self::link::Link;
pub(crate) use self::mesh::{Answers, Mesh, link_servers};
use self::messages::ToFollower;
pub(crate) use self::messages::fuzz;
use self::transport::Outbox;
use crate::host::now;
use crate::unit::Key;

#[derive(Default)]
pub(crate) struct Relay {
    link: watch::Sender<Option<Arc<Link>>>,
    busy: Mutex<BusyKeys>,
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
    pub(crate) fn link_for(&self, keys: impl Iterator<Item = Key>) -> Option<Arc<Link>> {
        if self.forwards_all() {
            return self.link();
        }
        if !self.has_busy.load(Ordering::Relaxed) {
            return None;
        }
        self.with_busy(|busy, now| busy.renew(keys, now)).then(|| self.link())?
    }

    pub(crate) fn note_busy(&self, keys: impl Iterator<Item = Key>) {
        self.with_busy(|busy, now| busy.add(keys, now));
    }

    fn with_busy<T>(&self, change: impl FnOnce(&mut BusyKeys, Instant) -> T) -> T {
        let mut busy = locked(&self.busy);
        let result = change(&mut busy, now());
        // All writes read the flag, so it is only written when it changes.
        if self.has_busy.load(Ordering::Relaxed) == busy.is_empty() {
            self.has_busy.store(!busy.is_empty(), Ordering::Relaxed);
        }
        result
    }

    /// Asks the followers to forward all writes of these keys. Their direct commands never conflict themselves, but can
    /// make a lane starve.
    pub(crate) fn announce_busy(&self, keys: impl Iterator<Item = Key>) {
        self.announce(&ToFollower::Busy(keys.collect()));
    }

    /// Asks the followers to forward all writes.
    pub(crate) fn gather_writes(&self) -> Gathering<'_> {
        self.count_gatherings(|count| count + 1);
        Gathering(self)
    }

    fn count_gatherings(&self, change: impl FnOnce(usize) -> usize) {
        let mut count = locked(&self.gatherings);
        let had_any = *count > 0;
        *count = change(*count);
        if had_any != (*count > 0) {
            self.announce(&ToFollower::ForwardAll(!had_any));
        }
    }

    /// Tells a follower that this server takes units, and whether it wants all.
    pub(crate) fn add_follower(&self, follower: &Outbox) {
        follower.send(ToFollower::Busy(Vec::new()).encode());
        let gatherings = locked(&self.gatherings);
        if *gatherings > 0 {
            follower.send(ToFollower::ForwardAll(true).encode());
        }
        let mut followers = locked(&self.followers);
        followers.retain(Outbox::is_open);
        followers.push(follower.clone());
    }

    /// For a link that turns out to belong to the mesh.
    pub(crate) fn remove_follower(&self, follower: &Outbox) {
        locked(&self.followers).retain(|it| !it.is_same(follower));
    }

    fn announce(&self, message: &ToFollower) {
        let mut followers = locked(&self.followers);
        // A list of busy keys is only a hint, and would be outdated after a full outbox.
        let (is_hint, message) = (matches!(message, ToFollower::Busy(_)), message.encode());
        followers.retain(|follower| (is_hint && follower.is_full()) || follower.send(message.clone()));
    }
}
