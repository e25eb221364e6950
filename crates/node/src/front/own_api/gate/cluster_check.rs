//! Tells clients the identity of this cluster, and refuses requests that are meant for another one.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use http::{HeaderMap, HeaderValue};
use raftmap_client::{CLUSTER_HEADER, ReportedIdentity};
use tokio::time::timeout_at;

use crate::api::{Call, Code, Failure, ReadAndWrite};

/// The call whose response has the identity. It is never refused.
pub(crate) const MEMBERS: &str = "raftmap.v1.Cluster/Members";

/// These calls must also work on a server without data.
const DIAGNOSES: [&str; 2] = ["raftmap.v1.Cluster/Status", "raftmap.v1.Console/Overview"];

/// How long [`MEMBERS`] waits for the identity, or for the confirmation that there is none. It must be enough for
/// distant servers: their clients ask again and again until they know.
const CONFIRM_TIMEOUT: Duration = Duration::from_millis(700);

pub(crate) struct ClusterCheck<N> {
    node: Arc<N>,
    /// An identity never changes.
    known: OnceLock<HeaderValue>,
}

impl<N: ReadAndWrite> ClusterCheck<N> {
    pub(crate) fn new(node: Arc<N>) -> Self {
        Self { node, known: OnceLock::new() }
    }

    fn known(&self) -> Option<&HeaderValue> {
        self.known.get().or_else(|| {
            let header = ReportedIdentity::Known(self.node.cluster_identity()?).to_header()?;
            Some(self.known.get_or_init(|| header))
        })
    }

    /// A server that lags must not claim that its cluster has no identity: clients would take it for another cluster.
    async fn catch_up(&self, deadline: Instant) -> Result<(), Failure> {
        // Boxed, so that the future of each request stays small.
        Box::pin(self.node.confirm_read(Call { request_id: String::new(), deadline, trace: None })).await
    }

    /// Waits only if there is a leader. A new cluster then gets its identity in a moment, and takes writes right after
    /// that: a client that was told `unknown` would hold locks in a cluster that it cannot recognize.
    async fn becomes_ready(&self, deadline: Instant) -> bool {
        let mut readiness = self.node.readiness();
        if *readiness.borrow() {
            return true;
        }
        let members = self.node.members(Call { request_id: String::new(), deadline, trace: None }).await;
        members.is_ok_and(|response| response.members.iter().any(|member| member.leader))
            && matches!(
                timeout_at(deadline.into(), readiness.wait_for(|is_ready| *is_ready)).await,
                Ok(Ok(_))
            )
    }

    /// The header for the response to [`MEMBERS`].
    pub(crate) async fn report(&self, deadline: Instant) -> Option<HeaderValue> {
        let now = Instant::now();
        let until = now + CONFIRM_TIMEOUT.min(deadline.saturating_duration_since(now) / 2);
        let is_confirmed = self.known().is_none()
            && Box::pin(self.becomes_ready(until)).await
            && self.catch_up(until).await.is_ok();
        let otherwise = if is_confirmed { ReportedIdentity::Absent } else { ReportedIdentity::Unknown };
        self.known().cloned().or_else(|| otherwise.to_header())
    }

    /// Refuses a request for the call `path` if it names another cluster. It does not wait for the identity: a client
    /// that gave up meanwhile would not know that its write was not applied.
    pub(crate) fn check(&self, path: &str, request: &HeaderMap) -> Result<(), Failure> {
        let Some(expected) = request.get(CLUSTER_HEADER).filter(|_| path != MEMBERS) else { return Ok(()) };
        let reason = match self.known() {
            Some(own) if own == expected => return Ok(()),
            None if DIAGNOSES.contains(&path) => return Ok(()),
            Some(_) => "this server belongs to another cluster: check the client's endpoints",
            None => "this server cannot tell yet which cluster it belongs to; retry on another server",
        };
        Err(Failure { field: Some(CLUSTER_HEADER), ..Failure::not_applied(Code::NodeUnfit, reason) })
    }
}
