//! Status, alarms, and the transfer of leadership.

use std::time::Instant;

use raftmap_etcd_proto::etcdserverpb::alarm_request::AlarmAction;
use raftmap_etcd_proto::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmResponse, AlarmType, MoveLeaderRequest, MoveLeaderResponse,
    StatusRequest, StatusResponse,
};
use raftmap_node::node::NodeId;
use raftmap_replica::ReplicaStatus;

use super::members::{ALARMS, field, is_learner};
use super::publish::{ALARM_TYPES, own_alarms};
use crate::call::Call;
use crate::encoding::format::known;
use crate::error::{self, Error, refused};
use crate::quota::Quota;
use crate::shared::{ETCD_VERSION, Shared};

/// The size to which the state can grow. So alerts on etcd's quota also warn of a full disk.
pub(crate) fn quota_bytes(shared: &Shared, state_bytes: u64, status: &ReplicaStatus) -> u64 {
    let usable_bytes = status.space.map(|space| space.free_bytes.saturating_sub(space.required_bytes()));
    let limits = usable_bytes.map(|bytes| state_bytes + bytes).into_iter();
    limits.chain(shared.quota.as_ref().map(|quota| quota.bytes_max)).min().unwrap_or(state_bytes)
}

pub(crate) async fn status(call: &Call, _: StatusRequest) -> Result<StatusResponse, Error> {
    let node = &call.shared.node;
    let (status, bytes) = (node.replica_status().await?, node.state_bytes());
    let signed = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
    // Tools take a server with errors for unusable, which one with a slow disk is not.
    let mut errors: Vec<_> = node.unready_reason().await.into_iter().collect();
    if status.space.is_some_and(|space| space.is_low()) {
        errors.extend(node.kept_history_advice());
        errors.push("the disk is nearly full".to_owned());
    }
    // Tools look for etcd's text.
    let alarm = |quota| format!("memberID:{} alarm:NOSPACE {}", status.raft.id.0, Quota::advice(quota));
    errors.extend(call.shared.reached_quota().map(alarm));
    Ok(StatusResponse {
        header: call.shared.current_header()?.into(),
        version: ETCD_VERSION.to_owned(),
        storage_version: ETCD_VERSION.to_owned(),
        db_size: signed(bytes),
        db_size_in_use: signed(bytes),
        db_size_quota: signed(quota_bytes(&call.shared, bytes, &status)),
        leader: status.raft.leader.map_or(0, |leader| leader.0),
        raft_index: status.raft.commit.0,
        raft_term: status.raft.term.0,
        raft_applied_index: status.raft.applied.0,
        is_learner: status.membership.learners.contains(&status.raft.id)
            && is_learner(&call.shared, &status, status.raft.id),
        errors,
    })
}

/// Lists the alarms of all members. They end with their causes, so they can neither be raised nor cleared.
pub(crate) async fn alarm(call: &Call, request: AlarmRequest) -> Result<AlarmResponse, Error> {
    let (action, wanted) = (known("action", request.action)?, known("alarm", request.alarm)?);
    let (status, records) = (call.shared.node.replica_status().await?, call.shared.node.records());
    let mut alarms = Vec::new();
    for id in status.membership.all().into_iter().filter(|id| [0, id.0].contains(&request.member_id)) {
        let raised = if id == status.raft.id {
            own_alarms(&call.shared, &status)
        } else {
            field(&records, id, ALARMS)
        };
        let found = ALARM_TYPES
            .iter()
            .filter(|(alarm, name)| raised.contains(name) && [AlarmType::NONE, *alarm].contains(&wanted));
        alarms.extend(found.map(|(alarm, _)| AlarmMember { member_id: id.0, alarm: (*alarm).into() }));
    }
    let alarms = match action {
        AlarmAction::GET => alarms,
        AlarmAction::ACTIVATE if wanted == AlarmType::NONE => Vec::new(),
        AlarmAction::DEACTIVATE if alarms.is_empty() => Vec::new(),
        _ => {
            return Err(Error::unsupported(
                "an alarm lasts exactly as long as its cause; see `raftmap status`",
            ));
        }
    };
    Ok(AlarmResponse { header: call.shared.current_header()?.into(), alarms })
}

pub(crate) async fn move_leader(
    call: &Call,
    request: MoveLeaderRequest,
) -> Result<MoveLeaderResponse, Error> {
    call.check_admin()?;
    let (node, target) = (&call.shared.node, NodeId(request.target_id));
    let status = node.replica_status().await?;
    if status.raft.leader != Some(status.raft.id) {
        return Err(refused("etcdserver: not leader"));
    }
    if !status.membership.is_voter(target) {
        return Err(refused("etcdserver: bad leader transferee"));
    }
    let (mut leader, deadline) = (node.leader(), call.node_call().deadline);
    if target != status.raft.id {
        node.hand_over(Some(target)).await;
    }
    let elected = tokio::time::timeout(deadline.saturating_duration_since(Instant::now()), async {
        let is_target = |leader: &Option<NodeId>| *leader == Some(target);
        leader.wait_for(is_target).await.is_ok()
    });
    match elected.await {
        Ok(true) => Ok(MoveLeaderResponse { header: call.shared.current_header()?.into() }),
        _ => Err(error::TIMED_OUT),
    }
}
