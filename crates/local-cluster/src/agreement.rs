//! Waits until the servers of a local cluster are idle and have the same state.

use std::time::Duration;

use raftmap_client::{Client, MemberStatus};
use raftmap_proto::v1::member_status::State;
use raftmap_raft::{LogIndex, NodeId};
use tokio::time::Instant;

use super::error::EVENT_TIMEOUT;
use super::{CLIENT, LocalCluster, LocalClusterError, pause_after_survey};

/// Time limit for a status request.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// The common state of the servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Agreement {
    /// The leader.
    pub leader: NodeId,
    /// The last entry of every log, which all servers have applied.
    pub applied: LogIndex,
}

impl LocalCluster {
    /// A server's own status, if it responds.
    pub async fn status(&self, id: NodeId) -> Option<MemberStatus> {
        let member = self.member(id).ok()?;
        let builder = Client::builder([member.client_listen.to_string()], self.tls(CLIENT).ok()?);
        let client = builder.discover(false).timeout(STATUS_TIMEOUT).connect().await.ok()?;
        let status = client.status().await.ok()?;
        status.members.into_iter().find(|member| member.id == id.0)
    }

    /// Waits until these idle servers agree: one of them leads, all are in its term, have the same applied index and
    /// running digest, and none is damaged.
    ///
    /// # Errors
    /// Fails if they do not agree after a minute.
    pub async fn agree(&self, ids: &[NodeId]) -> Result<Agreement, LocalClusterError> {
        let deadline = Instant::now() + EVENT_TIMEOUT;
        loop {
            let (began, mut statuses) = (Instant::now(), Vec::new());
            for id in ids {
                statuses.extend(self.status(*id).await);
            }
            if statuses.len() == ids.len()
                && let Some(agreement) = agreement(&statuses)
            {
                return Ok(agreement);
            }
            if Instant::now() > deadline {
                let said = statuses.iter().map(|status| format!("\n{status:?}")).collect();
                return Err(LocalClusterError::NoAgreement { said });
            }
            pause_after_survey(began).await;
        }
    }
}

fn agreement(statuses: &[MemberStatus]) -> Option<Agreement> {
    let state_of = |status: &MemberStatus| {
        let digest = status.running_digest.clone();
        (status.term, status.last_log_index, status.applied_index, status.damaged, digest)
    };
    let leader = statuses.iter().find(|status| status.state == State::LEADER)?;
    let is_idle = !leader.damaged && leader.applied_index == leader.last_log_index;
    let same = statuses.iter().all(|status| state_of(status) == state_of(leader));
    let agreement = Agreement { leader: NodeId(leader.id), applied: LogIndex(leader.applied_index) };
    (is_idle && same).then_some(agreement)
}
