//! The servers that a client can use: those of a cluster over the network, or the one in its own process.

use std::sync::Arc;

use raftmap_proto::v1::MembersResponse;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::calls::{Call, StreamingCall};
use crate::isolation;
use crate::local::Local;
use crate::message_stream::MessageStream;
use crate::network::{Cluster, ClusterMark, Link, Refresher, Target};
use crate::retry::{Failed, Next};

pub(crate) enum Servers {
    Remote { cluster: Arc<Cluster>, refresher: Refresher, created: std::time::Instant },
    Local(Local),
}

/// One server.
#[derive(Clone)]
pub(crate) enum Server {
    Remote(Arc<Link>),
    Local(Local),
}

impl Servers {
    /// The servers of a cluster, whose members are refreshed in the background.
    pub(crate) fn of_cluster(cluster: Arc<Cluster>) -> Self {
        Self::Remote { refresher: cluster.keep_fresh(), cluster, created: std::time::Instant::now() }
    }

    /// Fails if a test server is running, and these servers may be a real cluster.
    pub(crate) fn check_isolation(&self) -> Result<(), Failed> {
        let Self::Remote { cluster, created, .. } = self else { return Ok(()) };
        match isolation::refusal(cluster.seeds(), *created) {
            Some(reason) => Err(Failed { next: Next::End, ..Failed::not_sent("", reason) }),
            None => Ok(()),
        }
    }

    /// Chooses the server for the next attempt, by `deadline` at the latest.
    pub(crate) async fn pick(&self, target: Target, deadline: Instant) -> Server {
        match self {
            Self::Remote { cluster, refresher, .. } => {
                let link = cluster.pick(target);
                if link.is_open() {
                    return Server::Remote(link);
                }
                refresher.restart_if_ended(cluster);
                // Boxed because it is rare: see `Attempts::retry`.
                Server::Remote(Box::pin(cluster.reachable(link, deadline)).await)
            }
            Self::Local(local) => Server::Local(local.clone()),
        }
    }

    /// Updates the choice of servers after a failed attempt at `server`.
    pub(crate) fn record_failure(&self, server: &Server, failed: &Failed) {
        if let (Self::Remote { cluster, .. }, Server::Remote(link)) = (self, server) {
            cluster.record_failure(link, failed);
        }
    }

    /// Updates the known members from a server's response.
    pub(crate) fn adopt(&self, members: &MembersResponse) {
        if let Self::Remote { cluster, .. } = self {
            cluster.adopt(members);
        }
    }

    /// What is known of the cluster's identity. Nothing for a server in this process, whose cluster cannot change.
    pub(crate) fn mark(&self) -> ClusterMark {
        match self {
            Self::Remote { cluster, .. } => cluster.mark(),
            Self::Local(_) => ClusterMark::default(),
        }
    }

    /// If only another cluster responds, makes that the cause. It explains more than the failure at one address.
    pub(crate) fn explained(&self, failed: Failed) -> Failed {
        let Self::Remote { cluster, .. } = self else { return failed };
        match cluster.foreign_endpoints() {
            Some(endpoints) if failed.next == Next::Elsewhere => failed.meeting_only(&endpoints),
            _ => failed,
        }
    }

    /// The permits for reads, if their number is limited.
    pub(crate) fn reads(&self) -> Option<&Semaphore> {
        match self {
            Self::Remote { cluster, .. } => Some(&cluster.reads),
            Self::Local(_) => None,
        }
    }

    /// The permits to open a scan or to count, if their number is limited.
    pub(crate) fn openings(&self) -> Option<&Semaphore> {
        match self {
            Self::Remote { cluster, .. } => Some(&cluster.openings),
            Self::Local(_) => None,
        }
    }
}

impl Server {
    /// The server's `host:port`; empty for the server in this process.
    pub(crate) fn name(&self) -> &str {
        match self {
            Self::Remote(link) => link.server(),
            Self::Local(_) => "",
        }
    }

    /// After a refusal: reads the credentials again. Returns whether another attempt will have newer ones.
    pub(crate) async fn renew_credentials(&self, is_first_refusal: bool) -> bool {
        match self {
            Self::Remote(link) => link.connection.renew_credentials(is_first_refusal).await,
            Self::Local(_) => false,
        }
    }

    /// Makes a call, and waits for the response until `until`.
    pub(crate) async fn call<C: Call>(&self, request: &C, until: Instant) -> Result<C::Response, Failed> {
        let response = match self {
            Self::Remote(link) => request.over_network(link, until).await,
            Self::Local(local) => local.call(request, until).await,
        };
        if C::FAILURE_IS_HARMLESS { response.map_err(Failed::without_effect) } else { response }
    }

    /// Makes a call and returns its messages. The server in this process must send the first one by `until`.
    pub(crate) async fn open<C: StreamingCall>(
        &self,
        request: &C,
        until: Instant,
    ) -> Result<MessageStream<C::Message>, Failed> {
        match self {
            Self::Remote(link) => request.over_network(link).await,
            Self::Local(local) => local.open(request, until).await,
        }
    }
}
