//! Leases.

use std::sync::Arc;

use futures::{Stream, StreamExt};
use raftmap::api::{Code, Failure};
use raftmap::state::versioned::{Keys, Outcome, Rejection, Request};
use raftmap::users::MapRights;
use raftmap_etcd_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest,
    LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
};

use crate::call::{Call, MANY_KEYS};
use crate::error::{self, Error};
use crate::wire::Requests;

/// Shorter times to live are raised to this, as etcd does. A lease must outlast an election.
const TTL_SECONDS_MIN: i64 = 2;

/// How many renewals of one stream run at once. A client sends those of all its leases together.
const RENEWALS_MAX: usize = 256;

/// A lease needs no right of its own, but is useless without any key.
fn check_any(rights: &MapRights, to_write: bool) -> Result<(), Failure> {
    if !rights.write().is_empty() || (!to_write && !rights.read().is_empty()) {
        return Ok(());
    }
    Err(Failure::not_applied(Code::Denied, "this user has no such permission in the map etcd"))
}

/// Checks that the caller may write all keys of a lease; 0: none. This is needed to add a key, too, because a foreign key
/// would keep the lease's owner from revoking it.
pub(crate) async fn check_owner(call: &Call, id: i64) -> Result<(), Error> {
    if id == 0 || call.check(MapRights::check_drop).is_ok() {
        return Ok(());
    }
    let keys = call.read(&call.view(false).await?, MANY_KEYS, move |view| view.leased_keys(id)).await?;
    call.check(|rights| keys.into_iter().try_for_each(|key| rights.check_write_keys(&Keys::One(key))))
}

pub(crate) async fn grant(call: &Call, request: LeaseGrantRequest) -> Result<LeaseGrantResponse, Error> {
    call.check(|rights| check_any(rights, true))?;
    let id = if request.id == 0 { fastrand::i64(1..) } else { request.id };
    let ttl = request.ttl.max(TTL_SECONDS_MIN);
    let (revision, _) = call.write(Request::Grant { lease: id, ttl_seconds: ttl.cast_unsigned() }).await?;
    Ok(LeaseGrantResponse { header: call.shared.header(revision).into(), id, ttl })
}

pub(crate) async fn revoke(
    call: &Call,
    LeaseRevokeRequest { id }: LeaseRevokeRequest,
) -> Result<LeaseRevokeResponse, Error> {
    call.check(|rights| check_any(rights, true))?;
    check_owner(call, id).await?;
    let (revision, _) = call.write(Request::Revoke(id)).await?;
    Ok(LeaseRevokeResponse { header: call.shared.header(revision).into() })
}

/// Renews leases, and responds in the order of the requests.
pub(crate) fn keep_alive(
    call: Arc<Call>,
    requests: Requests<LeaseKeepAliveRequest>,
) -> impl Stream<Item = Result<LeaseKeepAliveResponse, Error>> + Send {
    let renew = move |request: Result<LeaseKeepAliveRequest, Error>| {
        let call = Arc::clone(&call);
        // This stream is not polled while its client reads nothing, and a write that never ends would block the session
        // that all writes of this server share.
        tokio::spawn(async move { renew(&call, request?.id).await })
    };
    requests
        .into_stream()
        .map(renew)
        .buffered(RENEWALS_MAX)
        .map(|renewed| renewed.unwrap_or(Err(error::STOPPED)))
}

async fn renew(call: &Call, id: i64) -> Result<LeaseKeepAliveResponse, Error> {
    call.check(|rights| check_any(rights, true))?;
    let answer = call.shared.write(Request::Renew(id), call.node_call()).await?;
    let ttl = match answer.result {
        Ok(Outcome::Lease { ttl_seconds }) => ttl_seconds.cast_signed(),
        Err(Rejection::LeaseNotFound) => 0,
        other => unreachable!("the result of a renewal is {other:?}"),
    };
    Ok(LeaseKeepAliveResponse { header: call.shared.header(answer.revision).into(), id, ttl })
}

pub(crate) async fn time_to_live(
    call: &Call,
    request: LeaseTimeToLiveRequest,
) -> Result<LeaseTimeToLiveResponse, Error> {
    let LeaseTimeToLiveRequest { id, keys: with_keys } = request;
    call.check(|rights| check_any(rights, false))?;
    let view = call.view(false).await?;
    let (lease, keys) = match with_keys {
        true => call.read(&view, MANY_KEYS, move |view| Ok((view.lease(id)?, view.leased_keys(id)?))).await?,
        false => (call.read(&view, 1, move |view| view.lease(id)).await?, Vec::new()),
    };
    call.check(|rights| keys.iter().try_for_each(|key| rights.check_read_keys(&Keys::One(key.clone()))))?;
    let now_ms = call.shared.node.cluster_clock().now_ms();
    let (ttl, granted_ttl) = lease.map_or((-1, 0), |lease| {
        let left_seconds = (lease.expires_at_ms.saturating_sub(now_ms) / 1000).min(lease.ttl_seconds);
        (left_seconds.cast_signed(), lease.ttl_seconds.cast_signed())
    });
    Ok(LeaseTimeToLiveResponse {
        header: call.shared.header(view.revision()).into(),
        id,
        ttl,
        granted_ttl,
        keys,
    })
}

pub(crate) async fn list(call: &Call, _: LeaseLeasesRequest) -> Result<LeaseLeasesResponse, Error> {
    call.check(|rights| check_any(rights, false))?;
    let view = call.view(false).await?;
    let leases = call.read(&view, MANY_KEYS, |view| view.leases()).await?;
    let leases = leases.into_iter().map(|id| LeaseStatus { id }).collect();
    Ok(LeaseLeasesResponse { header: call.shared.header(view.revision()).into(), leases })
}
