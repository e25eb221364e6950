//! What the gate passes on to the calls.

use std::sync::Arc;
use std::time::Instant;

use connectrpc::RequestContext;

use super::access::Caller;
use super::budget::Reservation;
use crate::users::Rights;

/// What the gate knows about a request that it has admitted. It is an extension of the request.
#[derive(Clone)]
pub(super) struct Admitted {
    pub(super) caller: Caller,
    pub(super) rights: Arc<Rights>,
    /// The time at which the caller stops waiting.
    pub(super) deadline: Instant,
    /// The memory that is reserved for the request and its response.
    pub(super) share: Arc<Reservation>,
}

impl Admitted {
    pub(super) fn of(ctx: &RequestContext) -> &Self {
        ctx.extensions().get().expect("all requests pass the gate")
    }
}
