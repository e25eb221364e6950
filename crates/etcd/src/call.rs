//! One request of a client.

use std::sync::Arc;

use raftmap::api::Failure;
use raftmap::front::HttpCall;
use raftmap::node::VersionedView;
use raftmap::state::StateError;
use raftmap::state::versioned::{Outcome, Request};
use raftmap::users::MapRights;

use crate::error::{self, Error};
use crate::shared::Shared;
use crate::wire::Format;

/// The weight of a read whose number of keys is unknown. It runs on a thread where it blocks no other clients.
pub(crate) const MANY_KEYS: usize = usize::MAX;

/// A request, or a stream of them.
pub(crate) struct Call {
    pub(crate) shared: Arc<Shared>,
    pub(crate) http: HttpCall,
    pub(crate) format: Format,
    /// Whether the client wants an error instead of waiting while there is no leader.
    pub(crate) requires_leader: bool,
    /// Whether it is a stream or waits for something, so that each step has its own deadline.
    pub(crate) is_long: bool,
}

impl Call {
    /// Checks the current rights of the caller in the versioned map.
    pub(crate) fn check(&self, check: impl FnOnce(&MapRights) -> Result<(), Failure>) -> Result<(), Error> {
        Ok(check(self.http.rights()?.in_etcd())?)
    }

    pub(crate) fn node_call(&self) -> raftmap::api::Call {
        if self.is_long { self.http.next_node_call() } else { self.http.node_call() }
    }

    /// Opens a view with everything that was acknowledged before; if `is_serializable`, only at this server.
    pub(crate) async fn view(&self, is_serializable: bool) -> Result<VersionedView, Error> {
        Ok(self
            .shared
            .node
            .open_versioned(self.shared.read_options(is_serializable), self.node_call())
            .await?)
    }

    /// Runs `read`, which reads about `keys` keys.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        view: &VersionedView,
        keys: usize,
        read: impl FnOnce(&VersionedView) -> Result<T, StateError> + Send + 'static,
    ) -> Result<T, Error> {
        let view = view.clone();
        let read = move || view.check(read(&view));
        Ok(self.shared.node.read_rows(keys, self.node_call().deadline, read).await??)
    }

    /// Waits until a long response may hold its snapshot while it is sent.
    pub(crate) async fn long_response(&self) -> Result<impl Send + Sync + use<>, Error> {
        Ok(self.http.hold_snapshot(self.node_call().deadline).await?)
    }

    /// Applies a request. Returns the revision after it, and what it did.
    pub(crate) async fn write(&self, request: Request) -> Result<(i64, Outcome), Error> {
        let answer = self.shared.write(request, self.node_call()).await?;
        Ok((answer.revision, answer.result?))
    }

    /// Waits until a long call must end, and returns the reason.
    pub(crate) fn interrupted(&self) -> impl Future<Output = Error> + Send + use<> {
        let (stop, mut ready, requires_leader) =
            (self.shared.stop.clone(), self.shared.ready.clone(), self.requires_leader);
        async move {
            tokio::select! {
                () = stop.cancelled() => error::STOPPED,
                _ = ready.wait_for(|ready| !ready), if requires_leader => error::NO_LEADER,
            }
        }
    }
}
