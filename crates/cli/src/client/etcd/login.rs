//! Logs in to a cluster of `raftmap etcd` with the password in `ETCDCTL_USER`, for all calls of this process.

use std::sync::{Mutex, PoisonError, mpsc};
use std::thread;
use std::time::Duration;

use buffa::Message;
use futures::stream::{FuturesUnordered, StreamExt};
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderValue, header};
use raftmap_client::{HttpConnection, Security, set_login};
use raftmap_etcd_proto::Unary;
use raftmap_etcd_proto::etcdserverpb::{AuthStatusRequest, AuthenticateRequest};

use super::access::User;
use crate::exit::Failure;

/// A token expires, by default after five minutes, but a command can wait for its user much longer.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(20);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// A gRPC message follows a flag and its length.
const FRAME_HEAD_BYTES: usize = 5;

/// Why a server has given no token.
#[derive(PartialEq, Eq)]
enum NoToken {
    /// It has no passwords, or is not in place of etcd.
    Needless,
    WrongPassword,
    /// It cannot be reached, or has no majority.
    Unavailable,
}

/// Sends this token from now on.
pub(crate) fn use_token(token: &str) -> Result<(), Failure> {
    let header = HeaderValue::try_from(format!("Bearer {token}"));
    header.map(set_login).map_err(|_| Failure::Usage("the token has invalid characters".to_owned()))
}

/// Logs in if a user is set, and starts a thread that renews the token. Further calls do nothing.
pub(crate) fn keep_logged_in(
    endpoints: &[String],
    security: &Security,
    timeout: Duration,
) -> Result<(), Failure> {
    static IS_STARTED: Mutex<bool> = Mutex::new(false);
    let mut is_started = IS_STARTED.lock().unwrap_or_else(PoisonError::into_inner);
    // The variable may be meant for another cluster, so a user without a password is no error here.
    let (false, Ok(Some(user))) = (*is_started, User::from_environment()) else { return Ok(()) };
    let (name, endpoints, security) = (user.name.clone(), endpoints.to_vec(), security.clone());
    let (sender, results) = mpsc::channel();
    let renew = async move {
        loop {
            let result = tokio::time::timeout(timeout, log_in_at_any(&endpoints, &security, &user)).await;
            let result = result.unwrap_or(Err(NoToken::Unavailable));
            let pause = if result == Err(NoToken::Unavailable) { RETRY_PAUSE } else { RENEWAL_INTERVAL };
            let _only_the_first_is_awaited = sender.send(result);
            tokio::time::sleep(pause).await;
        }
    };
    let failed = |error| Failure::Failed(format!("cannot log in: {error}"));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(failed)?;
    thread::Builder::new()
        .name("raftmap-login".to_owned())
        .spawn(move || runtime.block_on(renew))
        .map_err(failed)?;
    *is_started = true;
    match results.recv() {
        Ok(Err(NoToken::WrongPassword)) => Err(Failure::Failed(format!(
            "authentication failed: the cluster has no user {name} with this password: correct ETCDCTL_USER or ETCDCTL_PASSWORD"
        ))),
        Ok(Err(NoToken::Unavailable)) => {
            note!("raftmap: cannot log in as {name} yet: that needs a majority of the servers");
            Ok(())
        }
        _ => Ok(()),
    }
}

async fn log_in_at_any(endpoints: &[String], security: &Security, user: &User) -> Result<(), NoToken> {
    let mut logins: FuturesUnordered<_> = endpoints.iter().map(|at| log_in(at, security, user)).collect();
    loop {
        match logins.next().await.ok_or(NoToken::Unavailable)? {
            Err(NoToken::Unavailable) => {}
            result => return result,
        }
    }
}

async fn log_in(endpoint: &str, security: &Security, user: &User) -> Result<(), NoToken> {
    let server = HttpConnection::open(endpoint, security).await.map_err(|_| NoToken::Unavailable)?;
    // Only a server that uses passwords gets to see this one.
    let status = call(&server, &AuthStatusRequest {}).await?;
    if !status.enabled {
        return Err(NoToken::Needless);
    }
    let request = AuthenticateRequest { name: user.name.clone(), password: user.password.clone() };
    let response = call(&server, &request).await?;
    use_token(&response.token).map_err(|_| NoToken::Unavailable)
}

/// Uses gRPC, because the JSON gateway can be turned off.
async fn call<R: Unary>(server: &HttpConnection, request: &R) -> Result<R::Response, NoToken> {
    let message = request.encode_to_vec();
    let length = u32::try_from(message.len()).map_err(|_| NoToken::WrongPassword)?;
    let body = [&[0][..], &length.to_be_bytes(), &message].concat();
    let headers =
        HeaderMap::from_iter([(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"))]);
    let response = server.post(PathAndQuery::from_static(R::PATH), headers, body.into()).await;
    let response = response.map_err(|_| NoToken::Unavailable)?;
    match response.headers().get("grpc-status").map(HeaderValue::as_bytes) {
        // INVALID_ARGUMENT
        Some(b"3") => Err(NoToken::WrongPassword),
        // DEADLINE_EXCEEDED, RESOURCE_EXHAUSTED, UNAVAILABLE
        Some(b"4" | b"8" | b"14") => Err(NoToken::Unavailable),
        _ => response
            .body()
            .get(FRAME_HEAD_BYTES..)
            .and_then(|it| R::Response::decode_from_slice(it).ok())
            .ok_or(NoToken::Needless),
    }
}
