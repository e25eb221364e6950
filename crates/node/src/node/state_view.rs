//! Direct reads of the state, for ports that run the commands of other protocols.

use std::ops::Deref;
use std::sync::Arc;

use bytes::Bytes;
use raftmap_state::{ElementView, KeyRange, MapName, Scan, StateError, Tracked, Watch, Watcher};
use raftmap_state_disk::DiskEngine;

use super::Node;
use super::watches::Interest;
use crate::api::{Call, Failure, ReadOptions};
use crate::runtime::StateHandle;

/// All maps of a node at one revision. It checks no rights. Reads can wait for the disk: see [`Node::read_rows`]. Drop
/// it soon, because it keeps deleted data on disk.
pub struct StateView(Arc<OpenState>);

struct OpenState {
    view: ElementView<DiskEngine>,
    /// Keeps the files as long as the view, even if a snapshot replaces the state.
    _state: Arc<StateHandle>,
    node: Node,
}

impl Deref for StateView {
    type Target = ElementView<DiskEngine>;

    fn deref(&self) -> &Self::Target {
        &self.0.view
    }
}

impl StateView {
    /// Stops the node after a failed read, unless only a value is damaged. Returns the failure for the client.
    pub fn fail(&self, error: StateError) -> Failure {
        self.0.node.state_failed(error)
    }

    /// The same view for another read, which must have begun before this view was requested.
    #[must_use]
    pub fn share(&self) -> Self {
        self.0.node.shared.meters.count_read();
        Self(Arc::clone(&self.0))
    }
}

/// Signals changes of some keys, in whichever map. It can also signal without one.
pub struct KeyChanges(Interest);

impl KeyChanges {
    /// Waits for a change that this server has applied since the last call, or since it began to watch.
    pub async fn next(&self) {
        self.0.signal.raised().await;
    }
}

#[doc(hidden)]
impl Node {
    /// Starts to watch keys.
    pub fn key_changes(&self, map: MapName, keys: &[Bytes]) -> KeyChanges {
        let range = |key: &Bytes| KeyRange { start: key.clone(), end: [key, &[0][..]].concat().into() };
        let watcher = Watcher::new(Watch { ranges: keys.iter().map(range).collect(), ..Watch::default() });
        let ranges = watcher.map(|watcher| watcher.in_map(map).qualified_ranges()).unwrap_or_default();
        KeyChanges(self.shared.watches.register(ranges, &self.shared.state))
    }

    /// Starts to note the writes of keys.
    pub fn track(&self, map: &MapName, keys: &[Bytes]) -> Tracked {
        self.shared.state.opened().map(|state| state.reader.track(map, keys)).unwrap_or_default()
    }

    /// How many keys of Redis databases have expired since this server has opened its state.
    pub fn expired_keys(&self) -> u64 {
        self.shared.state.opened().map_or(0, |state| state.reader.expired_keys())
    }

    /// The first keys in a range, including timers, as far as this server has applied the log.
    ///
    /// # Errors
    /// Fails if the node has stopped.
    pub async fn first_keys(&self, map: MapName, range: KeyRange, limit: u32) -> Result<Vec<Bytes>, Failure> {
        let scan = Scan { start: range.start, end: range.end, limit, reverse: false, keys_only: true };
        let read = move |state: &StateHandle| state.reader.scan_with_timers(&map, &scan)?.next_page(u64::MAX);
        let page = self.read_state(&self.state()?, read).await?;
        Ok(page.records.into_iter().map(|record| record.key).collect())
    }

    /// Waits until the state can be read with these options, and opens a view of it.
    ///
    /// # Errors
    /// Fails as a get does.
    pub async fn open_state(&self, options: ReadOptions, call: Call) -> Result<StateView, Failure> {
        self.await_readable(options, call).await?;
        let state = self.state()?;
        let view = state.reader.open_element_view().map_err(|error| self.state_failed(error))?;
        self.shared.meters.count_read();
        Ok(StateView(Arc::new(OpenState { view, _state: state, node: self.clone() })))
    }
}
