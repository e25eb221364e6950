//! What a member tells a server that does not take part yet, in JSON.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::FutureExt;
use raftmap_log::Identity;
use raftmap_raft::NodeId;
use raftmap_replica::copies::{Report, Standing};
use serde::{Deserialize, Serialize};

use super::Node;
use crate::api::{Backend, Call};
use crate::peers::DescribeCluster;

const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);

/// A member and the state of its cluster.
#[derive(Debug, Deserialize, Serialize)]
pub struct PeerReport {
    /// The text of its identity file.
    pub identity: String,
    has_leader: bool,
    #[serde(default)]
    standing: Option<SentStanding>,
    /// In place of etcd, the same object has a field `members`.
    #[serde(default)]
    member_ids: Vec<u64>,
}

#[derive(Debug, Deserialize, Serialize)]
struct SentStanding(#[serde(with = "StandingFields")] Standing);

#[derive(Deserialize, Serialize)]
#[serde(remote = "Standing")]
struct StandingFields {
    is_copy: bool,
    term: u64,
    has_voted: bool,
    last: (u64, u64),
    kept: (u64, u64),
}

/// Reads an answer, unless it comes from another server than member `id` of the cluster of `own`.
pub(super) fn parse(answer: &[u8], id: NodeId, own: &Identity) -> Option<Report> {
    let PeerReport { identity, has_leader, standing, member_ids } = serde_json::from_slice(answer).ok()?;
    let expected = (id, own.cluster(), own.founding_hash());
    let is_member =
        Identity::parse(&identity).is_ok_and(|it| (it.node(), it.cluster(), it.founding_hash()) == expected);
    let is_asker_removed = !member_ids.is_empty() && !member_ids.contains(&own.node().0);
    let standing = standing.map(|sent| sent.0);
    (is_member || identity.is_empty()).then_some(Report { has_leader, standing, is_asker_removed })
}

impl Node {
    /// This member's report.
    ///
    /// # Errors
    /// Fails if the node has stopped.
    #[doc(hidden)]
    pub async fn peer_report(&self) -> Result<PeerReport, String> {
        let raft = self.replica_status().await.map_err(|failure| failure.reason)?.raft;
        let call =
            Call { request_id: String::new(), deadline: Instant::now() + CONFIRM_TIMEOUT, trace: None };
        let has_leader = raft.leader.is_some() && self.confirm_read(call).await.is_ok();
        // After the confirmation, they include each member that was added before the question.
        let membership = self.replica_status().await.map_err(|failure| failure.reason)?.membership;
        Ok(PeerReport {
            identity: self.identity().to_text(),
            has_leader,
            member_ids: membership.all().into_iter().map(|id| id.0).collect(),
            standing: Standing::current(&raft, self.shared.as_copy).map(SentStanding),
        })
    }

    /// Answers with the report alone.
    pub(super) fn reporter(&self) -> DescribeCluster {
        let shared = Arc::downgrade(&self.shared);
        Box::new(move || {
            let node = shared.upgrade().map(Self::of);
            async move {
                let report = node.ok_or("it is stopping")?.peer_report().await?;
                serde_json::to_vec(&report).map(Bytes::from).map_err(|error| error.to_string())
            }
            .boxed()
        })
    }
}
