//! `CLIENT NO-EVICT`: whether a client that stalls can be disconnected.

use futures::FutureExt;
use futures::future::Either;
use raftmap_node::api::Failure;
use raftmap_node::front::AcceptedConnection;

use crate::server::clients::Switches;

/// Waits for a step of a client. Fails if it stalls and others need its memory, unless it has turned that off.
pub(super) fn may_stall<F: Future>(
    accepted: &AcceptedConnection,
    switches: Switches,
    step: F,
) -> impl Future<Output = Result<F::Output, Failure>> + use<F> {
    if switches.no_evict { Either::Left(step.map(Ok)) } else { Either::Right(accepted.wait_for(step)) }
}
