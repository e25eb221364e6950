//! Describes a node and its cluster for clients.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use raftmap_log::{RestoredFrom, ServerAddresses};
use raftmap_proto::v1;
use raftmap_raft::{FollowerStatus, Membership, NodeId, RoleName};
use raftmap_replica::{GaveWay, Reason, ReplicaStatus, Stall, StateHealth, Unready};
use raftmap_state::LEVEL;

use super::Node;
use crate::VERSION;
use crate::api::{Code, Failure};
use crate::observe::health::Probe;
use crate::observe::limits;
use crate::observe::memory_bytes;
use crate::peers::{DisconnectReason, PeerStatus};
use crate::runtime::millis;

/// A server finds its leader, and applies its log again, well within this time.
const START_TIME: Duration = Duration::from_secs(10);
/// How long after a start the addresses of members are awaited instead of withheld.
const ADMISSION_TIME: Duration = Duration::from_secs(3);

impl Node {
    /// Returns why this server cannot serve requests, or `None` if it can.
    pub async fn unready_reason(&self) -> Option<String> {
        match self.replica_status().await {
            Ok(status) => self.unready_reason_of(&status),
            Err(failure) => Some(failure.reason),
        }
    }

    /// Why this server sends its clients away, if it does: it cannot serve them, and other servers probably can.
    #[doc(hidden)]
    pub fn refusal(&self) -> Option<Failure> {
        self.shared.refusal.borrow().as_ref().map(refusal_failure)
    }

    /// Waits until there is a [refusal](Self::refusal). It does not keep the node running.
    #[doc(hidden)]
    pub fn refuses(&self) -> impl Future<Output = Failure> + Send + use<> {
        let mut refusal = self.shared.refusal.subscribe();
        async move {
            let found =
                refusal.wait_for(Option::is_some).await.ok().and_then(|it| it.as_ref().map(refusal_failure));
            match found {
                Some(failure) => failure,
                None => std::future::pending().await,
            }
        }
    }

    /// Whether this server has just started, so that requests should wait until it is ready instead of failing.
    #[doc(hidden)]
    pub fn is_starting(&self) -> bool {
        self.shared.started_at.elapsed() < START_TIME
    }

    /// The result of a health check.
    #[doc(hidden)]
    pub async fn probe(&self, probe: Probe) -> Result<(), String> {
        if probe == Probe::Live {
            let hangs = *self.shared.stall.borrow() == Some(Stall::Reads);
            return if hangs { Err(Unready::Stalled(Stall::Reads).to_string()) } else { Ok(()) };
        }
        let status = self.replica_status().await.map_err(|failure| failure.reason)?;
        let lacks_space = status.refuses_puts || status.space.is_some_and(|space| space.is_low());
        let alarm = (probe == Probe::Healthy && lacks_space).then(|| "ALARM NOSPACE".to_owned());
        self.unready_reason_of(&status).or(alarm).map_or(Ok(()), Err)?;
        if probe == Probe::Rejoined {
            return Box::pin(self.shared.rejoining.check(self, &self.shared.peers, status.raft.damaged))
                .await;
        }
        Ok(())
    }

    /// Adds the reasons why connections to other servers are missing, if this server needs them.
    fn unready_reason_of(&self, status: &ReplicaStatus) -> Option<String> {
        let unready = status.unready.as_ref()?;
        let mut text = unready.to_string();
        text.extend(self.shared.addresses.presence().obstacle().map(|obstacle| format!("; {obstacle}")));
        let needs_others = matches!(
            unready,
            Unready::New(_)
                | Unready::CutOff { .. }
                | Unready::Fails(Reason::NoQuorum { .. } | Reason::NoLeader)
        );
        let missing = self.shared.peers.status().into_iter().filter(|peer| {
            needs_others && status.membership.is_voter(peer.id) && !status.connected.contains(&peer.id)
        });
        for PeerStatus { id, disconnect_reason, .. } in missing {
            if let Some(DisconnectReason { reason, .. }) = disconnect_reason {
                text.push_str(&format!("; no connection to server {id}: {reason}"));
            }
        }
        let needs_snapshot =
            matches!(unready, Unready::Behind | Unready::Fails(Reason::StateLost | Reason::Quarantined));
        if let Some((from, reason)) = self.shared.peers.copy_failure().filter(|_| needs_snapshot) {
            text.push_str(&format!(
                "; the last attempt to copy a snapshot from server {from} failed: {reason}"
            ));
        }
        Some(text)
    }

    /// The end of a message about a missing leader, if this server has no connection to some others.
    pub(super) fn missing_servers(&self) -> Option<String> {
        let missing = self.shared.peers.status().into_iter().filter(|peer| peer.connected.is_none());
        let names: Vec<_> = missing.map(|peer| format!("server {}", peer.id)).collect();
        (!names.is_empty()).then(|| format!("; no connection to {}", names.join(" and ")))
    }

    /// The client address of a member. A server that may be a copy withholds it, because it would lead the copy's
    /// clients to the originals.
    pub(super) fn client_address(&self, id: NodeId) -> Option<String> {
        let known =
            self.addresses_of(id).filter(|_| self.shared.addresses.presence().obstacle().is_none())?;
        Some(known.client_address).filter(|address| !address.is_empty() && !self.shared.hides_client_address)
    }

    /// The status, for a response with client addresses. An ordinary start does not withhold them.
    #[doc(hidden)]
    pub async fn status_with_addresses(&self) -> Result<ReplicaStatus, Failure> {
        let wait_max = ADMISSION_TIME.saturating_sub(self.shared.started_at.elapsed());
        let _still_held = tokio::time::timeout(wait_max, self.shared.addresses.presence().admitted()).await;
        self.replica_status().await
    }

    pub(super) fn describe_members(&self, status: &ReplicaStatus) -> v1::MembersResponse {
        let member = |id: NodeId| {
            let peer_address = self.addresses_of(id).map(|known| known.peer_address).unwrap_or_default();
            let client_address = self.client_address(id).unwrap_or_default();
            v1::Member {
                id: id.0,
                client_address,
                role: role(&status.membership, id).into(),
                leader: status.raft.leader == Some(id),
                version: if id == status.raft.id { VERSION.to_owned() } else { String::new() },
                peer_address,
            }
        };
        let initial_member = |initial_member: &ServerAddresses| v1::MemberAddresses {
            id: initial_member.node.0,
            peer_address: initial_member.peer_address.clone(),
            client_address: initial_member.client_address.clone(),
        };
        v1::MembersResponse {
            term: status.raft.term.0,
            members: status.membership.all().into_iter().map(member).collect(),
            membership_index: status.members_index.0,
            restored_from: self.shared.identity.restored_from().map(restored_from).into(),
            cluster_id: Bytes::copy_from_slice(&self.shared.identity.cluster().to_be_bytes()),
            founding_members: self.shared.identity.founding_members().iter().map(initial_member).collect(),
            ..v1::MembersResponse::default()
        }
    }

    pub(super) fn describe_status(&self, status: &ReplicaStatus) -> v1::StatusResponse {
        // This server includes itself even if it is not a member yet, or no longer one.
        let ids: BTreeSet<NodeId> = status.membership.all().into_iter().chain([status.raft.id]).collect();
        let members = ids.into_iter().map(|id| {
            let member = if id == status.raft.id {
                self.describe_self(status)
            } else {
                let follower = status.raft.followers.iter().find(|follower| follower.id == id);
                self.describe_other(id, status, follower)
            };
            v1::MemberStatus { role: role(&status.membership, id).into(), ..member }
        });
        v1::StatusResponse {
            request_id: String::new(),
            answered_by: status.raft.id.0,
            members: members.collect(),
        }
    }

    fn describe_self(&self, status: &ReplicaStatus) -> v1::MemberStatus {
        let raft = &status.raft;
        let meters = &self.shared.meters;
        let (writes_answered, reads_answered) = meters.answered();
        let space = status.space;
        let is_full = space.is_some_and(|space| space.is_low());
        let kept_history = || self.kept_history_advice().filter(|_| is_full);
        let gave_way =
            || status.gave_way.map(|GaveWay { to, reason, .. }| format!("gave way to server {to}: {reason}"));
        let copy = *self.shared.peers.copying().borrow();
        v1::MemberStatus {
            elected_by: match raft.role {
                RoleName::Leader => meters.elected_by(raft.term).into_iter().map(|id| id.0).collect(),
                _ => Vec::new(),
            },
            memory_bytes: memory_bytes().unwrap_or_default(),
            disk_nearly_full: is_full,
            limits_reached: limits::reached(self.shared.is_index_full.load(Ordering::Relaxed)),
            disk_free_bytes: space.map_or(0, |space| space.free_bytes),
            disk_required_bytes: space.map_or(0, |space| space.required_bytes()),
            log_write_p99_us: meters.log_write_p99_us().unwrap_or_default(),
            writes_answered,
            reads_answered,
            state: match raft.role {
                RoleName::Follower => v1::member_status::State::FOLLOWER,
                RoleName::PreCandidate => v1::member_status::State::PRE_CANDIDATE,
                RoleName::Candidate => v1::member_status::State::CANDIDATE,
                RoleName::Leader => v1::member_status::State::LEADER,
            }
            .into(),
            reachable: true,
            term: raft.term.0,
            last_log_index: raft.durable.0,
            commit_index: raft.commit.0,
            applied_index: raft.applied.0,
            damaged: raft.damaged && status.formation_wait.is_none(),
            is_new: status.formation_wait.is_some(),
            problem: self
                .unready_reason_of(status)
                .or_else(kept_history)
                .or_else(gave_way)
                .unwrap_or_default(),
            state_lost: !status.state.is_usable(),
            quarantined: status.state == StateHealth::Quarantined,
            states_differ: status.state == StateHealth::StatesDiffer,
            log_base_index: raft.base.index.0,
            feature_level: u32::from(status.level),
            feature_level_understood: u32::from(LEVEL),
            version: VERSION.to_owned(),
            uptime_ms: millis(self.shared.started_at.elapsed()),
            // 0 means that there is no certificate.
            certificate_left_ms: self.shared.peers.certificates_left().map_or(0, |left| millis(left).max(1)),
            clock_ahead_ms: status.clock.wrong_skew_ms().unwrap_or(0),
            cluster_time_ahead_ms: status.clock.wrong_cluster_time_ms().unwrap_or(0),
            copies_from: copy.map_or(0, |copy| copy.from.0),
            copied_bytes: copy.map_or(0, |copy| copy.bytes),
            copy_bytes: copy.map_or(0, |copy| copy.total_bytes),
            log_bytes: status.log_bytes,
            log_kept_for: status.log_kept_for.iter().map(|id| id.0).collect(),
            running_digest: Bytes::copy_from_slice(&status.digest.to_be_bytes()),
            ..self.describe_address(raft.id)
        }
    }

    /// The status of another member, which only the leader knows.
    fn describe_other(
        &self,
        id: NodeId,
        status: &ReplicaStatus,
        follower: Option<&FollowerStatus>,
    ) -> v1::MemberStatus {
        let address = self.describe_address(id);
        let Some(follower) = follower else {
            return v1::MemberStatus { reachable: status.connected.contains(&id), ..address };
        };
        let applied = status.applied_by.iter().find(|(by, _)| *by == id);
        v1::MemberStatus {
            reachable: follower.recently_active && status.connected.contains(&id),
            last_log_index: follower.matched.0,
            applied_index: applied.map_or(0, |(_, applied)| applied.0),
            lag: status.raft.last.index.0.saturating_sub(follower.matched.0),
            damaged: follower.damaged,
            needs_snapshot: follower.needs_snapshot,
            ..address
        }
    }

    /// The address of a server, and how long it has been disconnected.
    fn describe_address(&self, id: NodeId) -> v1::MemberStatus {
        let peer = self.shared.peers.status().into_iter().find(|peer| peer.id == id);
        let (disconnected_at, why) =
            peer.map(|peer| (peer.away_since, peer.disconnect_reason)).unwrap_or_default();
        v1::MemberStatus {
            id: id.0,
            refused: why.as_ref().is_some_and(|why| why.refused),
            problem: why.map(|why| why.reason).unwrap_or_default(),
            away_ms: disconnected_at.map_or(0, |since| millis(since.elapsed()).max(1)),
            client_address: self.client_address(id).unwrap_or_default(),
            ..v1::MemberStatus::default()
        }
    }
}

fn refusal_failure(refusal: &Unready) -> Failure {
    let code = match refusal {
        Unready::Fails(reason) => reason.code(),
        Unready::CutOff { .. } => Code::NoLeader,
        _ => Code::NodeUnfit,
    };
    Failure::not_applied(code, refusal.to_string())
}

fn role(membership: &Membership, id: NodeId) -> v1::member::Role {
    if membership.is_voter(id) {
        v1::member::Role::VOTER
    } else if membership.learners.contains(&id) {
        v1::member::Role::LEARNER
    } else {
        v1::member::Role::ROLE_UNSPECIFIED
    }
}

fn restored_from(from: RestoredFrom) -> v1::RestoredFrom {
    v1::RestoredFrom {
        index: from.position.index.0,
        term: from.position.term.0,
        digest: Bytes::copy_from_slice(&from.digest.to_be_bytes()),
    }
}
