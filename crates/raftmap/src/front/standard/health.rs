//! `grpc.health.v1.Health`: whether this server can serve requests, for load balancers and for clients that choose a
//! server.

use std::sync::Arc;

use connectrpc::{ConnectError, RequestContext, Response, ServiceRequest, ServiceResult, ServiceStream};
use futures::{StreamExt, stream};
use raftmap_proto::health;
use raftmap_proto::health::health_check_response::ServingStatus;
use raftmap_proto::health::{HealthCheckRequest, HealthCheckResponse};
use raftmap_proto::v1::{CLUSTER_SERVICE_NAME, MAP_SERVICE_NAME};
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;

use crate::api::{Code, Failure};
use crate::front::client_text::excerpt;
use crate::front::status;

/// The server as a whole, and its services. All have the same status.
const SERVICES: [&str; 3] = ["", MAP_SERVICE_NAME, CLUSTER_SERVICE_NAME];

/// The health service.
pub(super) struct Health {
    server: Server,
    watches: Arc<Semaphore>,
    watches_max: usize,
}

/// The state of this server.
#[derive(Clone)]
struct Server {
    ready: watch::Receiver<bool>,
    stop: CancellationToken,
}

impl Health {
    pub(super) fn new(ready: watch::Receiver<bool>, watches_max: usize, stop: CancellationToken) -> Self {
        let watches = Arc::new(Semaphore::new(watches_max.min(Semaphore::MAX_PERMITS)));
        Self { server: Server { ready, stop }, watches, watches_max }
    }
}

impl Server {
    /// Returns the status of `service`. [`Self::changed`] waits for later changes.
    fn status(&mut self, service: &str) -> ServingStatus {
        let ready = *self.ready.borrow_and_update();
        if !SERVICES.contains(&service) {
            ServingStatus::SERVICE_UNKNOWN
        } else if ready && !self.stop.is_cancelled() {
            ServingStatus::SERVING
        } else {
            ServingStatus::NOT_SERVING
        }
    }

    async fn changed(&mut self) {
        tokio::select! {
            () = self.stop.cancelled() => {}
            changed = self.ready.changed() => if changed.is_err() {
                // The node has stopped. It has already reported that it is not ready.
                self.stop.cancelled().await;
            },
        }
    }

    /// Waits until the status of `service` differs from `sent`. Returns `None` if the server is stopping and
    /// `sent` is already the final status. A status that changes back before it is sent is skipped.
    async fn next(&mut self, service: &str, sent: Option<ServingStatus>) -> Option<ServingStatus> {
        loop {
            let status = self.status(service);
            if sent != Some(status) {
                return Some(status);
            }
            if self.stop.is_cancelled() {
                return None;
            }
            self.changed().await;
        }
    }
}

#[allow(refining_impl_trait, reason = "the responses are plain messages")]
impl health::Health for Health {
    async fn check(
        &self,
        _ctx: RequestContext,
        request: ServiceRequest<'_, HealthCheckRequest>,
    ) -> ServiceResult<HealthCheckResponse> {
        match self.server.clone().status(request.service) {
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
        let watch = (self.server.clone(), request.service.to_owned(), None, permit);
        let statuses = stream::unfold(watch, |(mut server, service, sent, permit)| async move {
            let status = server.next(&service, sent).await?;
            Some((status, (server, service, Some(status), permit)))
        });
        let messages = statuses.map(|status| Ok(HealthCheckResponse { status: status.into() }));
        Ok(Response::new(Box::pin(messages)))
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    /// After the node has stopped, its channel is closed. A watcher must wait then, not loop.
    #[tokio::test]
    async fn a_watch_continues_after_the_node_has_stopped() {
        let (node, ready) = watch::channel(true);
        let stop = CancellationToken::new();
        let mut server = Server { ready, stop: stop.clone() };
        assert_eq!(server.next("", None).await, Some(ServingStatus::SERVING));
        node.send_replace(false);
        drop(node);
        assert_eq!(server.next("", Some(ServingStatus::SERVING)).await, Some(ServingStatus::NOT_SERVING));
        let rest = server.next("", Some(ServingStatus::NOT_SERVING));
        let mut rest = std::pin::pin!(rest);
        assert_eq!(rest.as_mut().now_or_never(), None);
        stop.cancel();
        assert_eq!(rest.await, None);
    }

    /// The same status is never sent twice in a row.
    #[tokio::test]
    async fn a_status_that_changes_back_before_it_is_sent_is_skipped() {
        let (node, ready) = watch::channel(true);
        let mut server = Server { ready, stop: CancellationToken::new() };
        let sent = server.next("", None).await;
        node.send_replace(false);
        node.send_replace(true);
        assert_eq!(server.next("", sent).now_or_never(), None);
        node.send_replace(false);
        assert_eq!(server.next("", sent).await, Some(ServingStatus::NOT_SERVING));
    }
}
