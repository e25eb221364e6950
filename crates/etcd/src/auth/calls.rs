//! The calls on replicated users and roles.

use std::sync::Arc;

use bcrypt::Version;
use bytes::Bytes;
use data_encoding::BASE64;
use raftmap_etcd_proto::authpb::permission::Type;
use raftmap_etcd_proto::authpb::{Permission, User};
use raftmap_etcd_proto::etcdserverpb::{
    AuthEnableResponse, AuthRoleGetRequest, AuthRoleGetResponse, AuthRoleListRequest, AuthRoleListResponse,
    AuthUserAddRequest, AuthUserChangePasswordRequest, AuthUserGetRequest, AuthUserGetResponse,
    AuthUserListRequest, AuthUserListResponse,
};
use raftmap_node::api::{Code, Failure};
use raftmap_state::{Records, RecordsChange};

use crate::call::Call;
use crate::error::{self, Error, Status};
use crate::users::accounts::{Accounts, Change, ROOT, TOKEN_KEY};
use crate::users::directory::ReplicatedUsers;
use crate::users::tokens::Tokens;

/// bcrypt ignores the rest of a longer password.
const PASSWORD_BYTES_MAX: usize = 72;

/// The response to every change has only a header.
type Changed = AuthEnableResponse;

fn users(call: &Call) -> Result<&ReplicatedUsers, Error> {
    let instead = "this call is not supported: users and roles are in the file of `raftmap serve --users`";
    call.shared.users.as_deref().ok_or_else(|| Error::unsupported(instead))
}

/// The latest records, if the caller may manage users.
async fn for_admin(call: &Call) -> Result<Arc<Records>, Error> {
    users(call)?;
    let records = call.latest_records().await?;
    call.check_admin().map(|()| records)
}

pub(crate) async fn change(call: &Call, change: Change) -> Result<Changed, Error> {
    let plan = Accounts(&*for_admin(call).await?).plan(&change)?;
    if !plan.is_empty() {
        call.change_records(plan).await?;
        // A follower has not applied it yet, and would serve stale reads with the old users, also after a crash. The
        // change stands even if this fails.
        call.is_up_to_date().await;
    }
    Ok(Changed { header: call.shared.current_header()?.into() })
}

pub(crate) async fn add_user(call: &Call, request: AuthUserAddRequest) -> Result<Changed, Error> {
    let AuthUserAddRequest { name, password, options, hashed_password } = request;
    let password =
        if options.no_password { Bytes::new() } else { hash(call, password, &hashed_password).await? };
    let options = options.into_option().unwrap_or_default().into();
    change(call, Change::AddUser(User { name: name.into(), password, roles: Vec::new(), options })).await
}

pub(crate) async fn set_password(
    call: &Call,
    request: AuthUserChangePasswordRequest,
) -> Result<Changed, Error> {
    // As in etcd, the user then cannot log in.
    let is_empty = request.password.is_empty() && request.hashed_password.is_empty();
    let password =
        if is_empty { Bytes::new() } else { hash(call, request.password, &request.hashed_password).await? };
    change(call, Change::SetPassword { user: request.name, password }).await
}

async fn hash(call: &Call, password: String, hashed: &str) -> Result<Bytes, Error> {
    let users = users(call)?;
    call.check_admin()?;
    if !hashed.is_empty() {
        let hash = BASE64.decode(hashed.as_bytes()).ok().filter(|_| password.is_empty());
        return hash.map(Bytes::from).ok_or_else(|| Error::invalid("send a password, or its hash in base64"));
    }
    if password.len() > PASSWORD_BYTES_MAX {
        return Err(Error::invalid(format!("a password can have {PASSWORD_BYTES_MAX} bytes")));
    }
    let cost = users.settings.bcrypt_cost;
    let hash =
        users.hash(call.node_call().deadline, move || bcrypt::hash_with_result(password, cost)).await?;
    let hash = hash.map_err(|error| Failure::not_applied(Code::Unspecified, error.to_string()))?;
    Ok(hash.format_for_version(Version::TwoA).into())
}

/// Checks a password, and returns a token.
pub(super) async fn log_in(call: &Call, name: &str, password: String) -> Result<String, Error> {
    let records = call.latest_records().await?;
    if !Accounts(&records).is_enabled() {
        return Err(error::NO_AUTHENTICATION);
    }
    if !users(call)?.allows_passwords() {
        return Err(Error::new(Status::Unknown, "auth: token signing attempted with verify-only key"));
    }
    let failed = || {
        error::AUTHENTICATION_FAILED
            .because_of(Failure::not_applied(Code::Unauthenticated, "wrong user or password"))
    };
    let account = Accounts(&records).user(name).map_err(|_| failed())?;
    if account.user.options.no_password {
        let message = "auth: authentication failed, password was given for no password user";
        return Err(Error::new(Status::Unknown, message));
    }
    let hash = String::from_utf8_lossy(&account.user.password).into_owned();
    let verify = move || bcrypt::verify(password, &hash).unwrap_or(false);
    if !users(call)?.hash(call.node_call().deadline, verify).await? {
        return Err(failed());
    }
    let key = match records.get(TOKEN_KEY) {
        Some(key) => key.clone(),
        None => make_token_key(call, &records).await?,
    };
    let key = users(call)?.token_key(&key);
    Ok(Tokens::issue(&key, name, account.password_generation, call.shared.node.cluster_clock().now_ms()))
}

async fn make_token_key(call: &Call, records: &Records) -> Result<Bytes, Error> {
    let mut key = vec![0; 32];
    aws_lc_rs::rand::fill(&mut key)
        .map_err(|_| Failure::not_applied(Code::Unspecified, "cannot read random numbers"))?;
    let mut change = RecordsChange::default();
    change.if_unchanged(records, TOKEN_KEY);
    change.set(TOKEN_KEY, key.clone());
    call.change_records(change).await.map(|()| key.into())
}

pub(crate) async fn get_user(call: &Call, request: AuthUserGetRequest) -> Result<AuthUserGetResponse, Error> {
    users(call)?;
    let records = call.latest_records().await?;
    if call.http.login().is_none_or(|login| login.name != request.name) {
        call.check_admin()?;
    }
    let roles = Accounts(&records).user(&request.name)?.user.roles;
    Ok(AuthUserGetResponse { header: call.shared.current_header()?.into(), roles })
}

pub(crate) async fn get_role(call: &Call, request: AuthRoleGetRequest) -> Result<AuthRoleGetResponse, Error> {
    users(call)?;
    let records = call.latest_records().await?;
    let own = call.http.login().and_then(|login| Accounts(&records).user(&login.name).ok());
    if !own.is_some_and(|own| own.has_role(&request.role)) {
        call.check_admin()?;
    }
    let mut perm = Accounts(&records).role(&request.role)?.key_permission;
    if request.role == ROOT {
        let (key, range_end) = (Bytes::new(), Bytes::from_static(&[0]));
        perm = vec![Permission { perm_type: Type::READWRITE.into(), key, range_end }];
    }
    Ok(AuthRoleGetResponse { header: call.shared.current_header()?.into(), perm })
}

pub(crate) async fn list_users(call: &Call, _: AuthUserListRequest) -> Result<AuthUserListResponse, Error> {
    let users = Accounts(&*for_admin(call).await?).users().map(|account| text(&account.user.name)).collect();
    Ok(AuthUserListResponse { header: call.shared.current_header()?.into(), users })
}

pub(crate) async fn list_roles(call: &Call, _: AuthRoleListRequest) -> Result<AuthRoleListResponse, Error> {
    let roles = Accounts(&*for_admin(call).await?).roles().map(|role| text(&role.name)).collect();
    Ok(AuthRoleListResponse { header: call.shared.current_header()?.into(), roles })
}

fn text(name: &[u8]) -> String {
    String::from_utf8_lossy(name).into_owned()
}
