//! The published messages, for a port that delivers them to its own subscribers.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use raftmap_state::{ChangedKeys, Fed, Feed, KeyRange, MapName, locked};
use tokio::sync::Notify;
use tokio::time::sleep;

use super::watches::Interest;
use super::{Node, POLL_INTERVAL};

/// A [`Feed`] that follows the state machine of a node. It costs nothing while it is stopped.
pub struct MessageFeed {
    node: Node,
    bytes_max: usize,
    started: Mutex<Option<Started>>,
    woken: Arc<Notify>,
}

struct Started {
    feed: Arc<Feed>,
    maps: Arc<[MapName]>,
    /// Identifies the state machine of the feed.
    changed: ChangedKeys,
    /// Makes a follower apply entries without delay, and signals when a snapshot replaces the state machine.
    interest: Interest,
}

impl MessageFeed {
    /// Creates a stopped feed. See [`Feed::start`] for `bytes_max`.
    pub fn new(node: Node, bytes_max: usize) -> Self {
        Self { node, bytes_max, started: Mutex::default(), woken: Arc::default() }
    }

    /// Starts the feed, unless it runs, and sets the maps whose changed keys it returns.
    pub fn start(&self, maps: Arc<[MapName]>) {
        let mut started = locked(&self.started);
        let started = started.get_or_insert_with(|| self.attach(Arc::clone(&maps)));
        started.feed.set_maps(Arc::clone(&maps));
        started.maps = maps;
    }

    /// Stops the feed, and discards what was not read.
    pub fn stop(&self) {
        *locked(&self.started) = None;
    }

    fn attach(&self, maps: Arc<[MapName]>) -> Started {
        let (shared, woken) = (&self.node.shared, Arc::clone(&self.woken));
        // No key is empty.
        let no_key = KeyRange { start: Bytes::new(), end: Bytes::from_static(&[0]) };
        let interest = shared.watches.register(vec![no_key], &shared.state);
        let changed = shared.state.changed_keys();
        let feed = Feed::start(&changed, self.bytes_max, Box::new(move || woken.notify_one()));
        feed.set_maps(Arc::clone(&maps));
        // The reader has to wait for the new signal.
        self.woken.notify_one();
        Started { feed, maps, changed, interest }
    }

    fn take(&self) -> Option<Fed> {
        let mut started = locked(&self.started);
        let started = started.as_mut()?;
        if started.changed.is_same(&self.node.shared.state.changed_keys()) {
            return started.feed.take();
        }
        // A snapshot contains no messages.
        *started = self.attach(Arc::clone(&started.maps));
        Some(Fed::Gap)
    }

    /// Waits for the next changes. Only one task may call this.
    pub async fn next(&self) -> Fed {
        loop {
            let signal = locked(&self.started).as_ref().map(|started| Arc::clone(&started.interest.signal));
            let Some(signal) = signal else {
                self.woken.notified().await;
                continue;
            };
            if !self.node.state().is_ok_and(|state| state.is_readable()) {
                sleep(POLL_INTERVAL).await;
                continue;
            }
            if let Some(fed) = self.take() {
                return fed;
            }
            tokio::select! {
                () = self.woken.notified() => {}
                () = signal.raised() => {}
            }
        }
    }
}
