//! One request of a client.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use http::HeaderMap;
use raftmap_node::Backend;
use raftmap_node::api::{Code, Failure};
use raftmap_node::front::{Directory, HttpCall};
use raftmap_node::node::VersionedView;
use raftmap_node::users::MapRights;
use raftmap_raft::LogIndex;
use raftmap_state::versioned::{Outcome, Request};
use raftmap_state::{Records, RecordsChange, StateError};
use tokio::sync::OwnedSemaphorePermit;

use crate::encoding::format::Format;
use crate::error::{self, Error};
use crate::shared::Shared;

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
    /// Whether it reports changes, which it would miss in silence at a server that is cut off.
    pub(crate) is_watch: bool,
    pub(crate) is_gzip: bool,
    /// One of [`Shared::streams`].
    pub(crate) stream_permit: Option<OwnedSemaphorePermit>,
    /// The version of the replicated users from before its rights were checked.
    checked_under: AtomicU64,
}

impl Call {
    pub(crate) fn new(shared: Arc<Shared>, http: HttpCall, format: Format, headers: &HeaderMap) -> Self {
        let requires_leader = ["hasleader", "grpc-metadata-hasleader"]
            .into_iter()
            .any(|name| headers.get(name).is_some_and(|value| value == "true"));
        let checked_under = AtomicU64::new(shared.users_version().unwrap_or_default().0);
        Self {
            shared,
            http,
            format,
            requires_leader,
            is_long: false,
            is_watch: false,
            is_gzip: false,
            stream_permit: None,
            checked_under,
        }
    }

    /// From now on, the call's writes are refused if the replicated users change.
    pub(crate) fn begin_checks(&self) {
        self.shared.users_version().inspect(|version| self.checked_under.store(version.0, Ordering::Relaxed));
    }

    pub(crate) fn guard(&self) -> Option<LogIndex> {
        self.shared.users.as_ref().map(|_| LogIndex(self.checked_under.load(Ordering::Relaxed)))
    }

    /// Asks the leader whether the replicated users have changed since this version.
    pub(crate) async fn users_have_changed(&self, since: Option<LogIndex>) -> bool {
        self.is_up_to_date().await && self.shared.users_version() != since
    }

    /// Whether there are replicated users, and this server has now applied all their changes.
    pub(crate) async fn is_up_to_date(&self) -> bool {
        let Some(users) = &self.shared.users else { return false };
        users.catch_up(self.node_call()).await
    }

    /// Whether a call that failed so, without any effect, can have another result with the current users.
    pub(crate) async fn may_succeed_now(&self, error: &Error, guard: Option<LogIndex>) -> bool {
        match error.failure.as_deref() {
            Some(failure) if failure.is_outdated() => self.is_up_to_date().await,
            Some(failure) if failure.code == Code::Denied => self.users_have_changed(guard).await,
            _ => false,
        }
    }

    /// The records with all changes that were acknowledged before.
    pub(crate) async fn latest_records(&self) -> Result<Arc<Records>, Error> {
        self.shared.node.confirm_read(self.node_call()).await?;
        Ok(self.shared.node.records())
    }

    pub(crate) async fn change_records(&self, change: RecordsChange) -> Result<(), Error> {
        Ok(self.shared.node.change_records(change, self.guard(), self.node_call()).await?)
    }

    /// Checks that the caller may manage the cluster and its users.
    pub(crate) fn check_admin(&self) -> Result<(), Error> {
        let reason = "this call needs an operator, or the role root";
        self.http.rights()?.admin().ok_or_else(|| Failure::not_applied(Code::Denied, reason).into())
    }

    /// For calls that etcd reserves for the role root, and that a users file does not.
    pub(crate) fn check_root(&self) -> Result<(), Error> {
        if self.shared.users.is_some() { self.check_admin() } else { Ok(()) }
    }

    /// Checks the current rights of the caller in the versioned map.
    pub(crate) fn check(&self, check: impl FnOnce(&MapRights) -> Result<(), Failure>) -> Result<(), Error> {
        Ok(check(self.http.rights()?.in_etcd())?)
    }

    pub(crate) fn node_call(&self) -> raftmap_node::api::Call {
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
        if let Some(opened_before) = self.shared.node.crowding_views() {
            self.http.end_snapshots_before(opened_before);
        }
        Ok(self.http.hold_snapshot(self.node_call().deadline).await?)
    }

    /// Applies a request. Returns the revision after it, and what it did.
    pub(crate) async fn write(&self, request: Request) -> Result<(i64, Outcome), Error> {
        let answer = self.shared.write(request, self.guard(), self.node_call()).await?;
        Ok((answer.revision, answer.result?))
    }

    /// The error that the client gets for `error`.
    ///
    /// After "no leader", Go's client cancels its watches and gives up its leases; after another `UNAVAILABLE`, it
    /// resumes them. A server that stops, starts or lags is not ready, but its cluster may well have a leader.
    pub(crate) fn reported(&self, error: Error) -> Error {
        if !self.is_long || error.message != error::NO_LEADER.message {
            return error;
        }
        let shared = &self.shared;
        if shared.stop.is_cancelled() || shared.node.is_shut_down() {
            Error { failure: error.failure, ..error::STOPPED }
        } else if !shared.has_been_ready.load(Ordering::Relaxed) {
            Error { failure: error.failure, ..error::STARTING }
        } else if let Some(refusal) = shared.node.refusal().filter(|refusal| refusal.code == Code::NodeUnfit)
        {
            Error::explained(refusal)
        } else {
            error
        }
    }

    /// Waits until a long call must end, and returns the reason. Several can hold at once: see [`Self::reported`].
    pub(crate) fn interrupted(&self) -> impl Future<Output = Error> + Send + use<> {
        let (stop, mut ready, requires_leader) =
            (self.shared.stop.clone(), self.shared.ready.clone(), self.requires_leader);
        // One that requires a leader ends anyway, and its client wants to know that there is none.
        let moves_on = self.is_watch && !requires_leader;
        let refuses = self.shared.node.refuses();
        async move {
            tokio::select! {
                () = stop.cancelled() => error::STOPPED,
                refusal = refuses, if moves_on => Error::explained(refusal),
                _ = ready.wait_for(|ready| !ready), if requires_leader => error::NO_LEADER,
            }
        }
    }
}
