//! What a call learns from the *gate*, which checks the rights and limits of each HTTP request.

use std::sync::Arc;
use std::time::Instant;

use connectrpc::RequestContext;

use crate::front::port::callers::access::Caller;
use crate::front::port::memory::budget::Reservation;
use crate::users::Rights;

/// The gate stores this in the extensions of each request that it admits.
#[derive(Clone)]
pub(crate) struct Admitted {
    pub(crate) caller: Caller,
    pub(crate) rights: Arc<Rights>,
    /// The time at which the caller stops waiting.
    pub(crate) deadline: Instant,
    /// The memory that is reserved for the request and its response.
    pub(crate) share: Arc<Reservation>,
}

impl Admitted {
    pub(crate) fn of(ctx: &RequestContext) -> &Self {
        ctx.extensions().get().expect("all requests pass the gate")
    }
}
