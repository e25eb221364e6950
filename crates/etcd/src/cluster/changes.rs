//! Adds, promotes, moves and removes members. Tools retry by the texts of the errors.

use std::time::{Duration, Instant};

use raftmap_etcd_proto::etcdserverpb::{
    Member, MemberAddRequest, MemberAddResponse, MemberPromoteRequest, MemberRemoveRequest,
    MemberRemoveResponse, MemberUpdateRequest,
};
use raftmap_node::api::{Code, Failure, FailureOutcome};
use raftmap_node::node::{NodeId, StopCause};
use raftmap_raft::ChangeRefusal;
use raftmap_replica::{MemberCall, Reason};
use raftmap_state::{MemberAddress, Records, RecordsChange};

use super::members::{self, PEER_URLS};
use crate::call::Call;
use crate::error::{self, Error, Status, refused};
use crate::shared::Own;
use crate::url::Url;

/// The record that changes whenever peer URLs are assigned, so that two members cannot get the same at once.
const ASSIGNED: &[u8] = b"peer-urls-assigned";

/// How long a server that has asked for its own removal waits to learn of it.
const OWN_REMOVAL_WAIT: Duration = Duration::from_secs(1);

const RETRY_AFTER: Duration = Duration::from_millis(50);

/// Tools wait for etcd's 5 s, and a connection is noticed a little late.
const STEADY_AFTER: Duration = Duration::from_secs(4);

const UNHEALTHY: Error = Error::new(Status::Unavailable, "etcdserver: unhealthy cluster");
const NOT_FOUND: Error = Error::new(Status::NotFound, "etcdserver: member not found");

/// The response to every change but an addition has only a header and the members.
type Changed = MemberRemoveResponse;

/// The members before a change, if the caller may make one.
async fn begin(call: &Call) -> Result<(&Own, Vec<Member>), Error> {
    let Some(own) = call.shared.own() else {
        return Err(Error::unsupported("this call is not supported: use `raftmap member`"));
    };
    call.latest_records().await?;
    call.check_admin()?;
    Ok((own, members::all(&call.shared).await?))
}

/// Checks the peer URLs for a member.
fn peer_urls(own: &Own, texts: &[String], id: u64, members: &[Member]) -> Result<Vec<Url>, Error> {
    let urls = Url::list(&texts.join(","))
        .ok()
        .filter(|urls| !urls.is_empty() && urls.iter().all(|url| !url.is_unix));
    let urls =
        urls.ok_or(Error::new(Status::InvalidArgument, "etcdserver: given member URLs are invalid"))?;
    let mut taken = members.iter().filter(|member| member.id != id).flat_map(|member| &member.peer_urls);
    let is_wanted = |taken: Url| urls.iter().any(|url| url.address.eq_ignore_ascii_case(&taken.address));
    if taken.any(|taken| taken.parse().is_ok_and(is_wanted)) {
        return Err(refused("etcdserver: Peer URLs already exists"));
    }
    if urls.iter().any(|url| url.has_tls != own.has_peer_tls) {
        // etcd accepts that, and its tests rely on it.
        tracing::warn!(
            urls = Url::join(&urls),
            "members use TLS either all or none: one with these peer URLs cannot connect"
        );
    }
    Ok(urls)
}

fn assignment(records: &Records, id: NodeId, urls: &[Url]) -> RecordsChange {
    let mut change = RecordsChange::default();
    change.if_unchanged(records, ASSIGNED);
    change.set(ASSIGNED, "");
    change.set(Records::member_key(id, PEER_URLS), Url::join(urls));
    change
}

/// Adds a member at these URLs, or moves it there.
fn placement(id: NodeId, urls: &[Url]) -> MemberCall {
    let peer_address = urls[0].address.clone();
    // The member publishes its client address when it starts.
    MemberCall::Add(MemberAddress {
        node_id: id,
        client_address: peer_address.clone(),
        peer_address,
        replaces: None,
    })
}

pub(crate) async fn add(call: &Call, request: MemberAddRequest) -> Result<MemberAddResponse, Error> {
    let (own, before) = begin(call).await?;
    let (records, urls) = (call.shared.node.records(), peer_urls(own, &request.peer_urls, 0, &before)?);
    if request.is_learner && before.iter().filter(|member| member.is_learner).count() >= own.learners_max {
        return Err(refused("etcdserver: too many learner members in cluster"));
    }
    check_health(call, own, None).await?;
    // An attempt that failed or is still running has left its ID.
    let earlier = records.of_members(PEER_URLS).find(|(_, known)| **known == Url::join(&urls));
    let earlier = earlier.map(|(id, _)| id).filter(|id| before.iter().all(|member| member.id != id.0));
    let id = earlier.unwrap_or_else(|| NodeId(fastrand::u64(1..)));
    let (mut change, waits) =
        (assignment(&records, id, &urls), Records::member_key(id, Records::WAITS_FOR_PROMOTION));
    if request.is_learner {
        change.set(waits, "")
    } else {
        change.delete(waits)
    }
    call.change_records(change).await?;
    let Changed { header, members } = apply(call, placement(id, &urls)).await?;
    let peer_urls = urls.iter().map(Url::to_string).collect();
    let member = Member { id: id.0, peer_urls, is_learner: request.is_learner, ..Member::default() };
    Ok(MemberAddResponse { header, member: member.into(), members })
}

pub(crate) async fn update(call: &Call, request: MemberUpdateRequest) -> Result<Changed, Error> {
    let (own, before) = begin(call).await?;
    let (records, urls) =
        (call.shared.node.records(), peer_urls(own, &request.peer_urls, request.id, &before)?);
    let id = find(request.id, &before)?;
    call.change_records(assignment(&records, id, &urls)).await?;
    apply(call, placement(id, &urls)).await
}

pub(crate) async fn promote(call: &Call, request: MemberPromoteRequest) -> Result<Changed, Error> {
    let (_, before) = begin(call).await?;
    apply(call, MemberCall::Promote(find(request.id, &before)?)).await
}

pub(crate) async fn remove(call: &Call, request: MemberRemoveRequest) -> Result<Changed, Error> {
    let (node, (own, mut members)) = (&call.shared.node, begin(call).await?);
    let (id, header) = (find(request.id, &members)?, call.shared.current_header()?.into());
    check_health(call, own, Some(id)).await?;
    if id != node.identity().node() {
        return apply(call, MemberCall::Remove(id)).await;
    }
    match node.call_members(MemberCall::Remove(id), call.node_call()).await {
        Ok(result) => result.map_err(refusal)?,
        // The leader may close the connection before its response is sent.
        Err(failure) if failure.outcome == FailureOutcome::Unknown => {
            let stop = tokio::time::timeout(OWN_REMOVAL_WAIT, node.stopped()).await;
            if !stop.is_ok_and(|stop| stop.cause == StopCause::Removed) {
                return Err(failure.into());
            }
        }
        Err(failure) => return Err(failure.into()),
    }
    members.retain(|member| member.id != id.0);
    Ok(Changed { header, members })
}

fn find(id: u64, members: &[Member]) -> Result<NodeId, Error> {
    members.iter().any(|member| member.id == id).then_some(NodeId(id)).ok_or(NOT_FOUND)
}

async fn apply(call: &Call, change: MemberCall) -> Result<Changed, Error> {
    let before = members::all(&call.shared).await?;
    decide(call, &change).await?;
    // A follower has not applied it yet. The change stands even if this fails, as after the removal of the leader.
    let members = match call.latest_records().await {
        Ok(_) => members::all(&call.shared).await?,
        Err(_) => {
            before.into_iter().filter(|member| change != MemberCall::Remove(NodeId(member.id))).collect()
        }
    };
    Ok(Changed { header: call.shared.current_header()?.into(), members })
}

/// Repeats a change that a change of the leader has interrupted, as its own removal does. That is harmless.
async fn decide(call: &Call, change: &MemberCall) -> Result<(), Error> {
    let mut may_be_applied = false;
    loop {
        let failure = match call.shared.node.call_members(change.clone(), call.node_call()).await {
            Ok(Err(Reason::VotesAlready { .. })) if may_be_applied => return Ok(()),
            Ok(result) => return result.map_err(refusal),
            Err(failure) => failure,
        };
        may_be_applied |= failure.outcome == FailureOutcome::Unknown;
        let may_pass = matches!(failure.code, Code::NoLeader | Code::NoQuorum | Code::LeadershipLost);
        if !may_pass || Instant::now() + RETRY_AFTER >= call.node_call().deadline {
            return Err(if may_be_applied {
                Failure::unknown(failure.code, failure.reason)
            } else {
                failure
            }
            .into());
        }
        tokio::time::sleep(RETRY_AFTER).await;
    }
}

/// `--strict-reconfig-check`: a majority of the voters, without one that leaves, must have been connected for a while.
async fn check_health(call: &Call, own: &Own, leaving: Option<NodeId>) -> Result<(), Error> {
    let voters = call.shared.node.replica_status().await?.membership.voters;
    let (own_id, since) = (call.shared.node.identity().node(), call.shared.connected_since.borrow().clone());
    let is_steady =
        |id: &&NodeId| **id == own_id || since.get(id).is_some_and(|since| since.elapsed() >= STEADY_AFTER);
    let needed = match leaving {
        None => voters.len() / 2 + 1,
        Some(id) if voters.len() > 1 && voters.contains(&id) && (id == own_id || since.contains_key(&id)) => {
            (voters.len() - 1) / 2 + 2
        }
        // No majority depends on it.
        Some(_) => 0,
    };
    if own.checks_changes && voters.iter().filter(is_steady).count() < needed {
        Err(UNHEALTHY)
    } else {
        Ok(())
    }
}

fn refusal(reason: Reason) -> Error {
    match reason {
        Reason::VotesAlready { .. } => refused("etcdserver: can only promote a learner member"),
        Reason::Members(ChangeRefusal::NotCaughtUp { .. }) => {
            refused("etcdserver: can only promote a learner member which is in sync with leader")
        }
        Reason::Members(ChangeRefusal::InvalidMembership) => {
            refused("etcdserver: re-configuration failed due to not enough started members")
        }
        Reason::Members(ChangeRefusal::Busy) => error::TIMED_OUT,
        Reason::Members(_) => UNHEALTHY,
        _ => NOT_FOUND,
    }
}
