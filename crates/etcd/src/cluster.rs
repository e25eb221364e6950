//! Members, status and alarms.

use std::sync::PoisonError;

use http::header;
use http::request::Parts;
use raftmap::ReadAndWrite;
use raftmap::node::NodeId;
use raftmap_etcd_proto::etcdserverpb::alarm_request::AlarmAction;
use raftmap_etcd_proto::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmResponse, AlarmType, DefragmentRequest, DefragmentResponse, Member,
    MemberListRequest, MemberListResponse, StatusRequest, StatusResponse,
};
use raftmap_proto::v1;

use crate::call::Call;
use crate::error::Error;
use crate::health::ETCD_VERSION;
use crate::wire::known;

pub(crate) async fn members(
    call: &Call,
    request: MemberListRequest,
    head: &Parts,
) -> Result<MemberListResponse, Error> {
    let node = &call.shared.node;
    if request.linearizable {
        node.confirm_read(call.node_call()).await?;
    }
    let members = node.members(call.node_call()).await?.members;
    let mut urls = call.shared.urls.lock().unwrap_or_else(PoisonError::into_inner);
    urls.extend(node.etcd_urls());
    urls.retain(|id, _| members.iter().any(|member| member.id == id.0));
    let own = node.identity().node();
    let client_url = |id: NodeId| match urls.contains_key(&own) {
        true => urls.get(&id).cloned(),
        // The port is only for this machine, so its clients are to stay with it.
        false => (id == own).then(|| requested_url(call, head)),
    };
    let member = |member: &v1::Member| Member {
        id: member.id,
        name: format!("server-{}", member.id),
        peer_urls: vec![format!("raftmap://{}", member.peer_address)],
        client_urls: client_url(NodeId(member.id)).into_iter().collect(),
        is_learner: member.role == v1::member::Role::LEARNER,
    };
    Ok(MemberListResponse {
        header: call.shared.current_header()?.into(),
        members: members.iter().map(member).collect(),
    })
}

/// The URL at which the client has reached this port.
fn requested_url(call: &Call, request: &Parts) -> String {
    let listen = &call.shared.listen;
    let named = request.uri.authority().map(|authority| authority.as_str());
    let named = named.or_else(|| request.headers.get(header::HOST)?.to_str().ok());
    // gRPC clients name their first endpoint to all servers.
    match named.filter(|_| listen.address.ip().is_unspecified()) {
        Some(authority) => listen.url(authority),
        None => listen.url(&listen.address.to_string()),
    }
}

async fn own_status(call: &Call) -> Result<v1::MemberStatus, Error> {
    let status = call.shared.node.status(call.node_call()).await?;
    Ok(status.members.into_iter().find(|member| member.id == status.answered_by).unwrap_or_default())
}

pub(crate) async fn status(call: &Call, _: StatusRequest) -> Result<StatusResponse, Error> {
    let (node, own) = (&call.shared.node, own_status(call).await?);
    let size = i64::try_from(node.state_bytes()).unwrap_or(i64::MAX);
    let disk = own.disk_nearly_full.then(|| "the disk is nearly full".to_owned());
    // Tools take a server with errors for unusable, which one with a slow disk is not.
    let is_error =
        |problem: &String| !problem.is_empty() && (own.disk_nearly_full || !call.shared.is_ready());
    let leader = node.leader().borrow().map_or(0, |leader| leader.0);
    Ok(StatusResponse {
        header: call.shared.current_header()?.into(),
        version: ETCD_VERSION.to_owned(),
        db_size: size,
        db_size_in_use: size,
        leader,
        raft_index: own.commit_index,
        raft_term: own.term,
        raft_applied_index: own.applied_index,
        is_learner: own.role == v1::member::Role::LEARNER,
        errors: Some(own.problem).filter(is_error).into_iter().chain(disk).collect(),
    })
}

/// Lists the alarms of this server. They end with their causes, so they can neither be raised nor cleared.
pub(crate) async fn alarm(call: &Call, request: AlarmRequest) -> Result<AlarmResponse, Error> {
    let (action, wanted) = (known("action", request.action)?, known("alarm", request.alarm)?);
    let own = own_status(call).await?;
    let is_of_this_server = [0, own.id].contains(&request.member_id);
    let raised = [(AlarmType::NOSPACE, own.disk_nearly_full), (AlarmType::CORRUPT, own.states_differ)];
    let alarms: Vec<_> = raised
        .into_iter()
        .filter(|(alarm, is_raised)| {
            *is_raised && is_of_this_server && [AlarmType::NONE, *alarm].contains(&wanted)
        })
        .map(|(alarm, _)| AlarmMember { member_id: own.id, alarm: alarm.into() })
        .collect();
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

/// Succeeds at once, because the engine frees space by itself. Jobs that were set up for etcd can stay.
pub(crate) fn defragment(call: &Call, _: &DefragmentRequest) -> Result<DefragmentResponse, Error> {
    Ok(DefragmentResponse { header: call.shared.current_header()?.into() })
}
