//! The token that the program `raftmap` has got for the password of an etcd user.
//!
//! It is not part of [`crate::security::Security`], because it is replaced while connections are open, and also works without TLS.

use std::sync::{PoisonError, RwLock};

use hyper::Request;
use hyper::header::{AUTHORIZATION, HeaderValue};

static LOGIN: RwLock<Option<HeaderValue>> = RwLock::new(None);

/// Sets the `authorization` header of all further calls of this process. So it must use only one cluster.
pub fn set_login(mut authorization: HeaderValue) {
    authorization.set_sensitive(true);
    *LOGIN.write().unwrap_or_else(PoisonError::into_inner) = Some(authorization);
}

/// Other calls than raftmap's get no token: one that has expired must not prevent the next login.
pub(super) fn with_login<B>(mut request: Request<B>) -> Request<B> {
    if let Some(login) = &*LOGIN.read().unwrap_or_else(PoisonError::into_inner)
        && request.uri().path().starts_with("/raftmap.")
    {
        request.headers_mut().insert(AUTHORIZATION, login.clone());
    }
    request
}
