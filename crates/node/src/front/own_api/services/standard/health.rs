//! `grpc.health.v1.Health`: whether this server can serve requests, for load balancers and for clients that choose a
//! server.

use std::sync::Arc;

use connectrpc::{ConnectError, RequestContext, Response, ServiceRequest, ServiceResult, ServiceStream};
use futures::StreamExt;
use raftmap_proto::health;
use raftmap_proto::health::health_check_response::ServingStatus;
use raftmap_proto::health::{HealthCheckRequest, HealthCheckResponse};
use raftmap_proto::v1::{CLUSTER_SERVICE_NAME, MAP_SERVICE_NAME};
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;

use crate::api::{Code, Failure};
use crate::front::port::client_text::excerpt;
use crate::front::port::status;
use crate::observe::health::GrpcHealth;

/// The server as a whole, and its services. All have the same status.
const SERVICES: [&str; 3] = ["", MAP_SERVICE_NAME, CLUSTER_SERVICE_NAME];

/// The health service.
pub(super) struct Health {
    server: GrpcHealth,
    watches: Arc<Semaphore>,
    watches_max: usize,
}

impl Health {
    pub(super) fn new(ready: watch::Receiver<bool>, watches_max: usize, stop: CancellationToken) -> Self {
        let watches = Arc::new(Semaphore::new(watches_max.min(Semaphore::MAX_PERMITS)));
        Self { server: GrpcHealth::new(&SERVICES, ready, stop), watches, watches_max }
    }
}

#[allow(refining_impl_trait, reason = "the responses are plain messages")]
impl health::Health for Health {
    async fn check(
        &self,
        _ctx: RequestContext,
        request: ServiceRequest<'_, HealthCheckRequest>,
    ) -> ServiceResult<HealthCheckResponse> {
        match self.server.clone().check(request.service) {
            ServingStatus::SERVICE_UNKNOWN => {
                let reason = format!("unknown service {}", excerpt(request.service));
                Err(ConnectError::not_found(reason))
            }
            status => Ok(Response::new(HealthCheckResponse { status: status.into() })),
        }
    }

    async fn watch(
        &self,
        _ctx: RequestContext,
        request: ServiceRequest<'_, HealthCheckRequest>,
    ) -> ServiceResult<ServiceStream<HealthCheckResponse>> {
        // The error is UNIMPLEMENTED: with any other, gRPC clients treat the server as failed and send it no requests.
        let permit = Arc::clone(&self.watches).try_acquire_owned().map_err(|_| {
            let reason = "this server has reached its limit of health watchers: use Check";
            let failure = Failure::not_applied(Code::Unsupported, reason).over_limit(self.watches_max as u64);
            status::error(&failure)
        })?;
        let messages = self.server.clone().watch(request.service).map(move |status| {
            let _held_by_stream = &permit;
            Ok(HealthCheckResponse { status: status.into() })
        });
        Ok(Response::new(Box::pin(messages)))
    }
}
