//! Who is calling. A cluster's users come from a file or from its log, never from both.
//!
//! With a file, the password of a user is one of its tokens, and so is the token that it gets for it. Clusters with
//! etcd's kind of trust have replicated users instead, which etcd's calls manage.

pub(crate) mod calls;

use http::HeaderMap;
use raftmap_etcd_proto::etcdserverpb::{
    AuthStatusRequest, AuthStatusResponse, AuthenticateRequest, AuthenticateResponse,
};
use raftmap_node::api::{Code, Failure};
use raftmap_node::users::Token;

use crate::call::Call;
use crate::error::{self, Error};
use crate::users::accounts::Accounts;

/// The headers that can have a token. The gateway passes those with a prefix on without it.
const TOKEN_HEADERS: [&str; 4] =
    ["token", "authorization", "grpc-metadata-token", "grpc-metadata-authorization"];

/// Identifies the caller by the token in its request or, if there is none, by its connection.
pub(crate) async fn identify(call: &mut Call, headers: &HeaderMap) -> Result<(), Error> {
    let value = TOKEN_HEADERS.into_iter().find_map(|name| headers.get(name));
    let token = value.map(|value| value.to_str().unwrap_or_default()).filter(|token| !token.is_empty());
    let token = token.map(|token| token.strip_prefix("Bearer ").unwrap_or(token));
    call.http.identify(token).await?;
    match call.http.rights() {
        Ok(_) => Ok(()),
        Err(failure) if call.shared.users.is_some() => Err(failure.into()),
        // This tells clients to authenticate.
        Err(failure) if failure.code == Code::Unauthenticated && call.http.has_users_file() => {
            Err(error::NO_USER.because_of(failure))
        }
        Err(failure) => Err(Error::explained(failure)),
    }
}

pub(crate) async fn authenticate(
    call: &Call,
    request: AuthenticateRequest,
) -> Result<AuthenticateResponse, Error> {
    let AuthenticateRequest { name, password } = request;
    let token = match call.shared.users {
        Some(_) => calls::log_in(call, &name, password).await?,
        None => token_of_file(call, &name, &password)?,
    };
    Ok(AuthenticateResponse { header: call.shared.current_header()?.into(), token })
}

fn token_of_file(call: &Call, name: &str, password: &str) -> Result<String, Error> {
    if !call.http.has_users_file() {
        call.http.rights().map_err(Error::explained)?;
        return Err(error::NO_AUTHENTICATION);
    }
    let failed = |failure| error::AUTHENTICATION_FAILED.because_of(failure);
    call.http.check_token(password).map_err(failed)?;
    let Some(token) = password.parse::<Token>().ok().filter(|token| token.name() == name) else {
        return Err(failed(Failure::not_applied(Code::Unauthenticated, "the token belongs to another user")));
    };
    // Without the password's line end, which a header cannot contain.
    Ok(token.secret_text().to_owned())
}

pub(crate) async fn status(call: &Call, _: AuthStatusRequest) -> Result<AuthStatusResponse, Error> {
    let (enabled, auth_revision) = match call.shared.users {
        Some(_) => {
            let records = call.latest_records().await?;
            (Accounts(&records).is_enabled(), Accounts(&records).revision())
        }
        None => (call.http.has_users_file(), 0),
    };
    Ok(AuthStatusResponse { header: call.shared.current_header()?.into(), enabled, auth_revision })
}
