//! Fetches snapshots from other servers into separate directories, while the node keeps running.

use std::pin::pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use raftmap_client::with_causes;
use raftmap_os::descriptors::is_lack;
use raftmap_raft::{GroupId, LogIndex, Membership, NodeId, Snapshot, StateId};
use raftmap_replica::Event;
use raftmap_state::{StateError, locked};
use raftmap_state_disk::{DiskOptions, RowCopy};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use super::failstop::{Failstop, NodeError};
use super::inbox::Inbox;
use super::meters::Meters;
use super::state::StateSlot;
use super::state_dirs::StateDirs;
use crate::peers::{FetchError, HeldSnapshot, Peers, SnapshotSource};

/// Fetches snapshots for the replica.
pub(crate) struct SnapshotFetcher {
    pub(crate) peers: Arc<Peers>,
    pub(crate) runtime: Handle,
    pub(crate) dirs: StateDirs,
    pub(crate) group: GroupId,
    pub(crate) options: DiskOptions,
    /// The initial membership, for snapshots from before its first change.
    pub(crate) initial_members: Membership,
    pub(crate) inbox: Inbox,
    pub(crate) failstop: Failstop,
    /// Cancels the latest fetch.
    pub(crate) cancel: Mutex<CancellationToken>,
}

impl SnapshotFetcher {
    /// Starts to fetch a snapshot from `from`, which must have applied `at_least`. The replica is notified of the
    /// result.
    pub(super) fn fetch(&self, from: NodeId, at_least: LogIndex) {
        let state = match self.dirs.next() {
            Ok(state) => state,
            Err(error) if is_lack(&error) => return self.inbox.event(Event::SnapshotFailed),
            Err(error) => return self.failstop.fail(NodeError::StateDirs(Arc::new(error))),
        };
        let (peers, dir) = (Arc::clone(&self.peers), self.dirs.path(state));
        let (group, options, dirs) = (self.group, self.options, self.dirs.clone());
        let (initial_members, inbox, failstop) =
            (self.initial_members.clone(), self.inbox.clone(), self.failstop.clone());
        let cancelled = CancellationToken::new();
        *locked(&self.cancel) = cancelled.clone();
        self.runtime.spawn(async move {
            // The block drops the fetch before the replica is notified, because the next fetch may start then.
            let fetched = {
                let mut copying = peers.copying();
                let mut fetch = pin!(peers.fetch_snapshot(from, at_least, group, dir, options));
                loop {
                    tokio::select! {
                        fetched = &mut fetch => break fetched,
                        () = cancelled.cancelled() => break Err(FetchError::Cancelled),
                        Ok(()) = copying.changed() => {
                            if let Some(index) = copying.borrow().and_then(|status| status.index) {
                                inbox.event(Event::SnapshotBegun(index));
                            }
                        }
                    }
                }
            };
            inbox.event(match fetched {
                Ok(header) => {
                    let membership = header.membership.map_or(initial_members, |(_, membership)| membership);
                    let position = header.applied.position;
                    Event::SnapshotReady(Snapshot { position, membership, state })
                }
                Err(error) if error.ends_node() => {
                    return failstop.fail(NodeError::Snapshot(Arc::new(error)));
                }
                Err(FetchError::Cancelled) => Event::SnapshotFailed,
                Err(error) => {
                    // The fetch may have lacked the descriptors to delete its directory. While that exists, no other
                    // fetch gets its number.
                    if !matches!(error, FetchError::Exists(_))
                        && dirs.exists(state).unwrap_or(false)
                        && let Err(error) = discard(dirs, state, &failstop)
                    {
                        return failstop.fail(error);
                    }
                    let error = with_causes(&error);
                    tracing::warn!(%from, error, "fetching a snapshot failed; this server will try again");
                    Event::SnapshotFailed
                }
            });
        });
    }

    /// Cancels a running fetch and removes its files.
    pub(super) fn cancel(&self) {
        locked(&self.cancel).cancel();
    }

    /// Deletes a fetched snapshot that is not needed, in the background.
    ///
    /// # Errors
    /// Fails if the thread cannot be started.
    pub(super) fn discard(&self, state: StateId) -> Result<(), NodeError> {
        discard(self.dirs.clone(), state, &self.failstop)
    }
}

fn discard(dirs: StateDirs, state: StateId, failstop: &Failstop) -> Result<(), NodeError> {
    let remove = move || dirs.remove(state).map_err(|source| NodeError::StateDirs(Arc::new(source)));
    failstop.spawn("discard", remove).map(drop)
}

/// Provides snapshots of the state machine to other servers.
pub(crate) struct StateSource {
    pub(crate) slot: StateSlot,
    pub(crate) failstop: Failstop,
    pub(crate) meters: Arc<Meters>,
}

impl SnapshotSource for StateSource {
    fn snapshot(&self) -> Result<Option<HeldSnapshot>, StateError> {
        let hold = self.slot.get();
        let fit = hold.copyable();
        if !fit.load(Ordering::Acquire) {
            return Ok(None);
        }
        let reader = hold.reader.snapshot()?;
        let bytes = hold.bytes();
        Ok(Some(HeldSnapshot { reader, hold, bytes, fit }))
    }

    fn failed(&self, error: StateError) {
        if !error.is_bad_value() && !error.lacks_descriptors() {
            self.failstop.fail(error.into());
        }
    }

    fn row(&self, row_key: &[u8]) -> Option<RowCopy> {
        let state = self.slot.get();
        let is_right = state.copyable().load(Ordering::Acquire) || state.is_halted.load(Ordering::Acquire);
        match is_right.then(|| state.engine.copy_row(row_key))? {
            Ok(copy) => Some(copy),
            Err(error) => {
                tracing::warn!(
                    error = with_causes(&error),
                    "cannot send a value that another server has lost"
                );
                None
            }
        }
    }

    fn log_written_for(&self) -> Duration {
        self.meters.log_written_for()
    }
}
