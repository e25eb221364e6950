//! The [records](Records) and the members of the cluster, for the port that etcd's clients use. It checks no rights.

use std::sync::Arc;
use std::time::Instant;

use raftmap_log::ServerAddresses;
use raftmap_raft::{ChangeRefusal, LogIndex, NodeId};
use raftmap_replica::{Failure as ReplicaFailure, MemberCall, Reason, ReplicaStatus, RequestKind};
use raftmap_state::validate::RequestLimits;
use raftmap_state::{MapName, Records, RecordsChange, Write, WriteRequest};
use tokio::sync::oneshot;

use super::{Node, POLL_INTERVAL};
use crate::api::{Call, Failure, FailureOutcome, ReadOptions};
use crate::peers::PeerStatus;
use crate::runtime::Reply;

#[doc(hidden)]
impl Node {
    /// The records, as far as this server has applied the log.
    pub fn records(&self) -> Arc<Records> {
        self.shared.state.records()
    }

    /// Changes records, at most once. For `guard`, see [`Self::write_guarded`].
    ///
    /// # Errors
    /// Fails as a put does, or with a failure that [is outdated](Failure::is_outdated).
    pub async fn change_records(
        &self,
        change: RecordsChange,
        guard: Option<LogIndex>,
        call: Call,
    ) -> Result<(), Failure> {
        let request = WriteRequest::Txn(change.0);
        // The limits that an operator sets are for keys.
        RequestLimits::default().check_write(&request, None)?;
        self.write_once(&MapName::records(), &request, guard, call).await.map(drop)
    }

    /// Changes the members, also if this server is a follower. The inner error says why the leader has refused.
    ///
    /// # Errors
    /// Fails if no leader has decided.
    pub async fn call_members(&self, change: MemberCall, call: Call) -> Result<Result<(), Reason>, Failure> {
        match self.change_members_when_idle(RequestKind::Members(change), call).await? {
            Err(ReplicaFailure {
                reason:
                    reason @ (Reason::Members(_)
                    | Reason::MemberRemoved { .. }
                    | Reason::VotesAlready { .. }
                    | Reason::NotAMember { .. }),
                ..
            }) => Ok(Err(reason)),
            result => result.map(Ok).map_err(|failure| self.failure(failure)),
        }
    }

    /// Only one change of members runs at a time, and the previous one is done soon.
    pub(super) async fn change_members_when_idle(
        &self,
        kind: RequestKind,
        call: Call,
    ) -> Result<Result<(), ReplicaFailure>, Failure> {
        loop {
            let (reply, answer) = oneshot::channel();
            self.submit(kind.clone(), call.clone(), Reply::Write(reply))?;
            match answer.await.map_err(|_| self.stopped_failure(FailureOutcome::Unknown))? {
                Err(ReplicaFailure { reason: Reason::Members(ChangeRefusal::Busy), .. })
                    if Instant::now() + POLL_INTERVAL < call.deadline =>
                {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
                result => return Ok(result.map(drop)),
            }
        }
    }

    /// The state of this server's replica.
    ///
    /// # Errors
    /// Fails if the node has stopped.
    pub async fn replica_status(&self) -> Result<ReplicaStatus, Failure> {
        self.shared.inbox.status().await.map_err(|_| self.stopped_failure(FailureOutcome::NotApplied))
    }

    /// The addresses of a server, if they are known.
    pub fn addresses_of(&self, id: NodeId) -> Option<ServerAddresses> {
        let known = self.shared.addresses.of(id)?;
        if !self.shared.identity.has_etcd_trust() {
            return Some(known);
        }
        // Such a cluster learns the client address of a member when that starts.
        let published = self.records().get(&Records::member_key(id, Records::CLIENT_ADDRESS)).cloned();
        let client_address = String::from_utf8_lossy(&published.unwrap_or_default()).into_owned();
        Some(ServerAddresses { client_address, ..known })
    }

    /// Whether what a member has published may lead to the original of this cluster, of which this server is a copy.
    pub fn may_lead_to_original(&self, id: NodeId) -> bool {
        let (presence, known) = (self.shared.addresses.presence(), self.shared.addresses.of(id));
        let has_left = known.is_some_and(|known| presence.routes().has_left(id, &known.peer_address));
        has_left || presence.obstacle().is_some()
    }

    /// The connections to the other servers.
    pub fn peers(&self) -> Vec<PeerStatus> {
        self.shared.peers.status()
    }

    /// The first few servers that were refused because they belong to another cluster.
    pub fn foreign_peers(&self) -> Vec<NodeId> {
        self.shared.peers.foreign()
    }

    /// The request for a write of the client port, whose rights were checked just now.
    pub(super) fn checked_now(&self, write: Write) -> RequestKind {
        match self.guard() {
            Some(guard) => RequestKind::Guarded(write, guard),
            None => RequestKind::Write(write),
        }
    }

    /// The version of the users, if they are replicated.
    pub(super) fn guard(&self) -> Option<LogIndex> {
        self.shared.identity.has_etcd_trust().then(|| self.records().version(Records::USERS))
    }

    /// The maps that have keys.
    ///
    /// # Errors
    /// Fails as a get does.
    pub async fn read_maps(&self, options: ReadOptions, call: Call) -> Result<Vec<MapName>, Failure> {
        self.await_readable(options, call).await?;
        self.read_state(&self.state()?, |state| state.reader.maps()).await
    }
}
