//! Direct reads of the state, for ports that run the commands of other protocols.

use std::ops::Deref;
use std::sync::Arc;

use raftmap_state::{DiskEngine, ElementView, StateError};

use super::Node;
use crate::api::{Call, Failure, ReadOptions};
use crate::runtime::StateHandle;

/// All maps of a node at one revision. It checks no rights. Reads can wait for the disk: see [`Node::read_rows`]. Drop
/// it soon, because it keeps deleted data on disk.
pub struct StateView {
    view: ElementView<DiskEngine>,
    /// Keeps the files as long as the view, even if a snapshot replaces the state.
    _state: Arc<StateHandle>,
    node: Node,
}

impl Deref for StateView {
    type Target = ElementView<DiskEngine>;

    fn deref(&self) -> &Self::Target {
        &self.view
    }
}

impl StateView {
    /// Stops the node after a failed read. Returns the failure for the client.
    pub fn fail(&self, error: StateError) -> Failure {
        self.node.state_failed(error)
    }
}

impl Node {
    /// Waits until the state can be read with these options, and opens a view of it.
    ///
    /// # Errors
    /// Fails as a get does.
    #[doc(hidden)]
    pub async fn open_state(&self, options: ReadOptions, call: Call) -> Result<StateView, Failure> {
        self.await_readable(options, call).await?;
        let state = self.shared.state.get();
        let view = state.reader.open_element_view().map_err(|error| self.state_failed(error))?;
        self.shared.meters.count_read();
        Ok(StateView { view, _state: state, node: self.clone() })
    }
}
