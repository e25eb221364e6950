//! Decodes the request of each method, and runs it.

use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, stream};
use http::request::Parts;
use raftmap_etcd_proto::etcdserverpb as pb;
use raftmap_node::front::HeldMemory;

use crate::auth::calls;
use crate::call::Call;
use crate::cluster::{changes, maintenance, members, snapshot};
use crate::encoding::format::{Format, Message};
use crate::error::Error;
use crate::method::Method;
use crate::users::accounts::Change;
use crate::wire::{Holds, Reply, Requests, Source};
use crate::{auth, election, health, kv, lease, lock, watch};

/// The body of a request, with the memory that it and its response hold.
pub(crate) struct Input {
    pub(crate) call: Arc<Call>,
    /// `None` once a stream has taken it.
    pub(crate) source: Option<Source>,
    pub(crate) memory: HeldMemory,
    /// The only message, if the call may have to run again.
    kept: Option<Bytes>,
}

impl Input {
    pub(crate) fn new(call: Call, source: Source) -> Self {
        Self { memory: call.http.memory(), call: Arc::new(call), source: Some(source), kept: None }
    }

    /// Reads the only message.
    async fn message<M: Message>(&mut self) -> Result<M, Error> {
        let bytes = match (self.kept.take(), &mut self.source) {
            (Some(bytes), _) => bytes,
            (None, source) => {
                source.as_mut().expect("a body is read once").message(&self.call, &self.memory).await?
            }
        };
        self.kept = self.call.shared.users.is_some().then(|| bytes.clone());
        self.call.format.decode(bytes)
    }

    fn messages<M: Message>(&mut self) -> Requests<M> {
        Requests::new(self.source.take().expect("a body is read once"), &self.call)
    }
}

/// Runs a method, and again if it was decided by users that have changed.
pub(crate) async fn run(method: Method, input: &mut Input, request: &Parts) -> Result<Reply, Error> {
    loop {
        input.call.begin_checks();
        match run_once(method, input, request).await {
            Err(error)
                if input.kept.is_some()
                    && Box::pin(input.call.may_succeed_now(&error, input.call.guard())).await => {}
            result => return result,
        }
    }
}

/// Runs the most frequent methods. The others are boxed, so that the future of these is small.
async fn run_once(method: Method, input: &mut Input, request: &Parts) -> Result<Reply, Error> {
    let operation = match method {
        Method::Range => kv::Operation::range(input.message().await?)?,
        Method::Put => kv::Operation::put(input.message().await?)?,
        Method::DeleteRange => kv::Operation::delete(input.message().await?)?,
        Method::Txn => kv::Operation::txn(input.message().await?)?,
        _ => return Box::pin(run_on_data(method, input, request)).await,
    };
    kv::run(&input.call, operation).await
}

async fn run_on_data(method: Method, input: &mut Input, request: &Parts) -> Result<Reply, Error> {
    let call = &Arc::clone(&input.call);
    let format = call.format;
    Ok(match method {
        Method::RangeStream => kv::range_stream(call, input.message().await?).await?,
        Method::Compact => format.reply(&kv::compact(call, input.message().await?).await?),
        Method::Watch => {
            Reply::encoded_stream(call, Holds::Nothing, watch::serve(Arc::clone(call), input.messages()))
        }
        Method::LeaseGrant => format.reply(&lease::grant(call, input.message().await?).await?),
        Method::LeaseRevoke => format.reply(&lease::revoke(call, input.message().await?).await?),
        Method::LeaseKeepAlive => keep_alive(call, input.messages()).await?,
        Method::LeaseTimeToLive => format.reply(&lease::time_to_live(call, input.message().await?).await?),
        Method::LeaseLeases => format.reply(&lease::list(call, input.message().await?).await?),
        Method::Lock => format.reply(&lock::lock(call, input.message().await?).await?),
        Method::Unlock => format.reply(&lock::unlock(call, input.message().await?).await?),
        Method::Campaign => format.reply(&election::campaign(call, input.message().await?).await?),
        Method::Proclaim => format.reply(&election::proclaim(call, input.message().await?).await?),
        Method::Leader => format.reply(&election::leader(call, input.message().await?).await?),
        Method::Observe => {
            Reply::stream(call, election::observe(Arc::clone(call), input.message().await?).await?)
        }
        Method::Resign => format.reply(&election::resign(call, input.message().await?).await?),
        _ => Box::pin(run_on_cluster(method, input, request)).await?,
    })
}

async fn run_on_cluster(method: Method, input: &mut Input, request: &Parts) -> Result<Reply, Error> {
    let call = &Arc::clone(&input.call);
    let format = call.format;
    Ok(match method {
        Method::MemberList => format.reply(&members::list(call, input.message().await?, request).await?),
        Method::MemberAdd => format.reply(&changes::add(call, input.message().await?).await?),
        Method::MemberUpdate => format.reply(&changes::update(call, input.message().await?).await?),
        Method::MemberRemove => format.reply(&changes::remove(call, input.message().await?).await?),
        Method::MemberPromote => format.reply(&changes::promote(call, input.message().await?).await?),
        Method::Alarm => format.reply(&maintenance::alarm(call, input.message().await?).await?),
        Method::MoveLeader => format.reply(&maintenance::move_leader(call, input.message().await?).await?),
        Method::Status => format.reply(&maintenance::status(call, input.message().await?).await?),
        Method::Defragment => format.reply(&Box::pin(kv::defragment(call, input.message().await?)).await?),
        Method::Snapshot => Reply::stream(call, snapshot::save(call, input.message().await?).await?),
        Method::HealthCheck => format.reply(&health::check(call, &input.message().await?)?),
        Method::HealthWatch => Reply::stream(call, health::watch(call, &input.message().await?)),
        _ => Box::pin(run_on_users(method, input)).await?,
    })
}

async fn run_on_users(method: Method, input: &mut Input) -> Result<Reply, Error> {
    let call = &Arc::clone(&input.call);
    let format = call.format;
    Ok(match method {
        Method::Authenticate => format.reply(&auth::authenticate(call, input.message().await?).await?),
        Method::UserAdd => format.reply(&calls::add_user(call, input.message().await?).await?),
        Method::UserChangePassword => format.reply(&calls::set_password(call, input.message().await?).await?),
        Method::UserGet => format.reply(&calls::get_user(call, input.message().await?).await?),
        Method::RoleGet => format.reply(&calls::get_role(call, input.message().await?).await?),
        Method::AuthStatus => format.reply(&auth::status(call, input.message().await?).await?),
        Method::UserList => format.reply(&calls::list_users(call, input.message().await?).await?),
        Method::RoleList => format.reply(&calls::list_roles(call, input.message().await?).await?),
        _ => format.reply(&calls::change(call, change_of_users(method, input).await?).await?),
    })
}

async fn change_of_users(method: Method, input: &mut Input) -> Result<Change, Error> {
    Ok(match method {
        Method::AuthEnable => input.message().await.map(|pb::AuthEnableRequest {}| Change::Enable)?,
        Method::AuthDisable => input.message().await.map(|pb::AuthDisableRequest {}| Change::Disable)?,
        Method::UserDelete => Change::DeleteUser(input.message::<pb::AuthUserDeleteRequest>().await?.name),
        Method::UserGrantRole => Change::GrantRole(input.message().await?),
        Method::UserRevokeRole => Change::RevokeRole(input.message().await?),
        Method::RoleAdd => Change::AddRole(input.message::<pb::AuthRoleAddRequest>().await?.name),
        Method::RoleDelete => Change::DeleteRole(input.message::<pb::AuthRoleDeleteRequest>().await?.role),
        Method::RoleGrantPermission => Change::Grant(input.message().await?),
        Method::RoleRevokePermission => Change::Revoke(input.message().await?),
        _ => unreachable!("{method:?} has run already"),
    })
}

/// In JSON, the first renewal decides the HTTP status. Patroni takes a 200 without a time to live for a lost lease.
async fn keep_alive(call: &Arc<Call>, requests: Requests<pb::LeaseKeepAliveRequest>) -> Result<Reply, Error> {
    let mut renewals = lease::keep_alive(Arc::clone(call), requests).boxed().fuse();
    let first = match call.format {
        Format::Grpc => None,
        Format::Json => tokio::select! {
            first = renewals.next() => first.transpose()?,
            error = call.interrupted() => return Err(error),
        },
    };
    Ok(Reply::stream(call, stream::iter(first.map(Ok)).chain(renewals)))
}
