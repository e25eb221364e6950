//! A request of a `Pipeline` stream, between its arrival and its response.

use raftmap_proto::v1::tagged_response::Response;

use crate::api::Failure;
use crate::front::own_api::calls::authorize::ReturnedKeys;
use crate::front::port::arrival::Arrival;
use crate::front::port::meters::Kind;

/// A running request.
pub(super) struct RunningRequest {
    pub(super) tag: u64,
    pub(super) kind: Kind,
    pub(super) bytes: usize,
    pub(super) request_id: String,
    pub(super) arrival: Arrival,
    /// The keys whose values the response to a write returns, if any. The caller must still be allowed to read them.
    pub(super) returned: Option<Box<ReturnedKeys>>,
}

/// A finished request.
pub(super) struct FinishedRequest {
    pub(super) tag: u64,
    pub(super) kind: Kind,
    pub(super) bytes: usize,
    pub(super) result: Result<Response, Failure>,
}
