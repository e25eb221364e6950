//! Access to the [versioned map](raftmap_state::versioned), for the port that etcd's clients use. It checks no rights.

mod changes;
mod feed;
mod shared;
mod space;
mod upkeep;
mod watch;
mod writes;

use std::ops::Deref;
use std::sync::Arc;

use raftmap_state::StateError;
use raftmap_state::versioned::View;
use raftmap_state_disk::DiskEngine;

pub(super) use self::feed::Feed;
pub(super) use self::shared::Versioned;
pub(super) use self::upkeep::run_upkeep;
pub use self::watch::VersionedWatch;
use super::Node;
use crate::api::{Call, Code, Consistency, Failure, ReadOptions};
use crate::runtime::StateHandle;

/// The versioned map of a node at one moment. Reads can wait for the disk: see [`Node::read_rows`]. Drop it soon,
/// because it keeps deleted data on disk.
#[derive(Clone)]
pub struct VersionedView {
    view: View<DiskEngine>,
    /// Keeps the files as long as the view, even if a snapshot replaces the state.
    state: Arc<StateHandle>,
    node: Node,
}

impl Deref for VersionedView {
    type Target = View<DiskEngine>;

    fn deref(&self) -> &Self::Target {
        &self.view
    }
}

impl VersionedView {
    /// Checks the result of a read from this view. If the read has failed, the node stops.
    ///
    /// # Errors
    /// Fails if the read has failed, or if this server has found its state to be wrong meanwhile.
    pub fn check<T>(&self, read: Result<T, StateError>) -> Result<T, Failure> {
        let read = read.map_err(|error| self.node.state_failed(error))?;
        if !self.state.is_readable() {
            let reason = "this server's data may be wrong; retry on another server";
            return Err(Failure::not_applied(Code::NodeUnfit, reason));
        }
        Ok(read)
    }
}

#[doc(hidden)]
impl Node {
    /// Waits until the state can be read with these options, and opens a view of the versioned map.
    ///
    /// # Errors
    /// Fails as a get does.
    pub async fn open_versioned(&self, options: ReadOptions, call: Call) -> Result<VersionedView, Failure> {
        self.shared.meters.count_read();
        // A server that is ready needs nothing from its replica for a stale read.
        if options.consistency == Consistency::Stale && *self.shared.ready.borrow() {
            let view = self.versioned_view()?;
            if view.index() >= options.min_revision {
                return Ok(view);
            }
        }
        self.await_readable(options, call).await?;
        self.versioned_view()
    }

    /// The current revision of the versioned map, as far as this server has applied the log.
    ///
    /// # Errors
    /// Fails if the engine has failed. The node then stops.
    pub fn versioned_revision(&self) -> Result<i64, Failure> {
        Ok(self.versioned_view()?.revision())
    }

    fn versioned_view(&self) -> Result<VersionedView, Failure> {
        let state = self.state()?;
        let view = state.reader.open_versioned_view().map_err(|error| self.state_failed(error))?;
        Ok(VersionedView { view, state, node: self.clone() })
    }
}
