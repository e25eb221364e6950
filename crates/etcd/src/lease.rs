//! Leases.

use std::sync::Arc;

use bytes::Bytes;
use futures::{Stream, StreamExt};
use raftmap_etcd_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest,
    LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
};
use raftmap_node::api::{Code, Failure};
use raftmap_node::node::VersionedView;
use raftmap_node::users::{MapRights, Prefixes};
use raftmap_state::StateError;
use raftmap_state::versioned::{Keys, Outcome, Rejection, Request};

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
    check_owner_in(call, id, false).await
}

async fn check_owner_in(call: &Call, id: i64, is_serializable: bool) -> Result<(), Error> {
    if id == 0 || call.check(MapRights::check_drop).is_ok() {
        return Ok(());
    }
    let (view, rights) = (call.view(is_serializable).await?, call.http.rights()?);
    let foreign =
        call.read(&view, MANY_KEYS, move |view| foreign_key(view, id, rights.in_etcd().write())).await?;
    foreign.map_or(Ok(()), |key| call.check(|rights| rights.check_write_keys(&Keys::One(key))))
}

/// A key of a lease that is not `allowed`. Each step skips a whole range, so the number of keys does not matter.
fn foreign_key(view: &VersionedView, id: i64, allowed: &Prefixes) -> Result<Option<Bytes>, StateError> {
    let mut start = Bytes::new();
    while let Some(key) = view.next_leased_key(id, &start)? {
        match allowed.end_after(&key) {
            None => return Ok(Some(key)),
            Some(end) if end.is_empty() => break,
            Some(end) => start = end.clone(),
        }
    }
    Ok(None)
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
    let answer = loop {
        // The renewals of a stream run at once, so each has its own guard.
        let guard = call.shared.users_version();
        let renewed = async {
            call.check(|rights| check_any(rights, true))?;
            check_owner_in(call, id, true).await?;
            call.shared.write(Request::Renew(id), guard, call.node_call()).await
        };
        match renewed.await {
            Err(error) if call.may_succeed_now(&error, guard).await => {}
            result => break result?,
        }
    };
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
    // After an outage or a restore, a lease is only extended a second after the election.
    let is_overdue = lease.as_ref().is_some_and(|lease| lease.expires_at_ms <= now_ms);
    let spared_until_ms = if is_overdue {
        call.read(&view, 1, move |view| view.lease_spared_until_ms(id)).await?
    } else {
        None
    };
    let (ttl, granted_ttl) = lease.map_or((-1, 0), |lease| {
        let left_seconds = (spared_until_ms.unwrap_or(lease.expires_at_ms).saturating_sub(now_ms) / 1000)
            .min(lease.ttl_seconds);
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
    let rights = Some(call.http.rights()?).filter(|rights| !rights.admin());
    // As in etcd, a replicated user must be able to read all their keys. A user of a file gets the leases of its keys.
    let needs_all = call.shared.users.is_some();
    let read = move |view: &VersionedView| {
        let mut leases = Vec::new();
        for id in view.leases()? {
            match rights.as_ref().map_or(Ok(None), |rights| foreign_key(view, id, rights.in_etcd().read()))? {
                None => leases.push(id),
                Some(key) if needs_all => return Ok((leases, Some(key))),
                Some(_) => {}
            }
        }
        Ok((leases, None))
    };
    let (leases, foreign) = call.read(&view, MANY_KEYS, read).await?;
    foreign.map_or(Ok(()), |key| call.check(|rights| rights.check_read_keys(&Keys::One(key))))?;
    let leases = leases.into_iter().map(|id| LeaseStatus { id }).collect();
    Ok(LeaseLeasesResponse { header: call.shared.header(view.revision()).into(), leases })
}
