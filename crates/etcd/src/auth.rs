//! etcd's users and passwords. The password of a user is one of its tokens, and so is the token that it gets for it.
//! Nothing is stored, and the token is valid at all servers for as long as it is in their users files.

use http::{HeaderMap, header};
use raftmap::api::{Code, Failure};
use raftmap::front::HttpCall;
use raftmap::users::Token;
use raftmap_etcd_proto::etcdserverpb::{
    AuthStatusRequest, AuthStatusResponse, AuthenticateRequest, AuthenticateResponse,
};

use crate::call::Call;
use crate::error::{self, Error};

/// Identifies the caller by the token in its request or, if there is none, by its connection.
pub(crate) fn identify(call: &mut HttpCall, headers: &HeaderMap) -> Result<(), Error> {
    let value = headers.get("token").or_else(|| headers.get(header::AUTHORIZATION));
    let token = value.map(|value| value.to_str().unwrap_or_default()).filter(|token| !token.is_empty());
    if let Some(token) = token {
        call.authenticate(token.strip_prefix("Bearer ").unwrap_or(token))?;
    }
    match call.rights() {
        Ok(_) => Ok(()),
        // This tells clients to authenticate.
        Err(failure) if failure.code == Code::Unauthenticated && call.has_users_file() => {
            Err(error::NO_USER.because_of(failure))
        }
        Err(failure) => Err(Error::explained(failure)),
    }
}

pub(crate) fn authenticate(call: &Call, request: AuthenticateRequest) -> Result<AuthenticateResponse, Error> {
    let AuthenticateRequest { name, password } = request;
    if !call.http.has_users_file() {
        call.http.rights().map_err(Error::explained)?;
        return Err(error::NO_AUTHENTICATION);
    }
    let failed = |failure| error::AUTHENTICATION_FAILED.because_of(failure);
    call.http.check_token(&password).map_err(failed)?;
    let Some(token) = password.parse::<Token>().ok().filter(|token| token.name() == name) else {
        return Err(failed(Failure::not_applied(Code::Unauthenticated, "the token belongs to another user")));
    };
    // Without the password's line end, which a header cannot contain.
    let token = token.secret_text().to_owned();
    Ok(AuthenticateResponse { header: call.shared.current_header()?.into(), token })
}

pub(crate) fn status(call: &Call, _: &AuthStatusRequest) -> Result<AuthStatusResponse, Error> {
    Ok(AuthStatusResponse {
        header: call.shared.current_header()?.into(),
        enabled: call.http.has_users_file(),
    })
}
