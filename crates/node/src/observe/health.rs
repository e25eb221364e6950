//! The health checks that several ports serve.
//!
//! The liveness check ignores disk space, because a restart frees none. etcd's `/health?serializable=true` differs in
//! this.

use futures::{Stream, stream};
use http::{StatusCode, Uri};
use raftmap_proto::health::health_check_response::ServingStatus;
use serde_json::json;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// What a health check asks, with the meaning that etcd gives it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Probe {
    /// The server can read its own data.
    Live,
    /// It can serve requests.
    Ready,
    /// It is ready, and lacks no disk space.
    Healthy,
    /// It is ready, and since its start, it has been found at its address and has caught up. etcd has no such check.
    Rejoined,
}

impl Probe {
    /// The check that a request for `/readyz` asks for.
    pub(super) fn of_readyz(uri: &Uri) -> Self {
        if has_parameter(uri, "rejoined=true") { Self::Rejoined } else { Self::Ready }
    }

    /// The check that a request for `/health` asks for.
    pub fn of_health(uri: &Uri) -> Self {
        let has = |wanted| has_parameter(uri, wanted);
        match (has("serializable=true"), has("exclude=NOSPACE")) {
            (true, _) => Self::Live,
            (false, true) => Self::Ready,
            (false, false) => Self::Healthy,
        }
    }
}

fn has_parameter(uri: &Uri, wanted: &str) -> bool {
    uri.query().unwrap_or_default().split('&').any(|part| part == wanted)
}

/// The status and JSON of `/health`, as etcd has it.
pub fn page(result: Result<(), String>) -> (StatusCode, String) {
    let reason = result.err();
    let is_healthy = reason.is_none();
    let body = json!({ "health": is_healthy.to_string(), "reason": reason.unwrap_or_default() });
    (if is_healthy { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }, body.to_string())
}

/// The status that `grpc.health.v1.Health` reports on a port.
#[derive(Clone)]
pub struct GrpcHealth {
    services: &'static [&'static str],
    ready: watch::Receiver<bool>,
    stop: CancellationToken,
}

impl GrpcHealth {
    /// All `services` are serving while the node is `ready`, until `stop` is cancelled.
    pub fn new(
        services: &'static [&'static str],
        ready: watch::Receiver<bool>,
        stop: CancellationToken,
    ) -> Self {
        Self { services, ready, stop }
    }

    /// The status of `service`, now and after each change.
    pub fn watch(self, service: &str) -> impl Stream<Item = ServingStatus> + use<> {
        // An unknown name can be long, and is not kept.
        let is_known = self.services.contains(&service);
        stream::unfold((self, None), move |(mut health, sent)| async move {
            let status = health.next(is_known, sent).await?;
            Some((status, (health, Some(status))))
        })
    }

    /// Returns the status of `service`.
    pub fn check(mut self, service: &str) -> ServingStatus {
        self.status(self.services.contains(&service))
    }

    /// [`Self::changed`] waits for later changes.
    fn status(&mut self, is_known: bool) -> ServingStatus {
        let ready = *self.ready.borrow_and_update();
        if !is_known {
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

    /// Waits until the status of a service differs from `sent`. Returns `None` if the server is stopping and
    /// `sent` is already the final status. A status that changes back before it is sent is skipped.
    async fn next(&mut self, is_known: bool, sent: Option<ServingStatus>) -> Option<ServingStatus> {
        loop {
            let status = self.status(is_known);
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

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    /// After the node has stopped, its channel is closed. A watcher must wait then, not loop.
    #[tokio::test]
    async fn a_watch_continues_after_the_node_has_stopped() {
        let (node, ready) = watch::channel(true);
        let stop = CancellationToken::new();
        let mut server = GrpcHealth::new(&[""], ready, stop.clone());
        assert_eq!(server.next(true, None).await, Some(ServingStatus::SERVING));
        node.send_replace(false);
        drop(node);
        assert_eq!(server.next(true, Some(ServingStatus::SERVING)).await, Some(ServingStatus::NOT_SERVING));
        let rest = server.next(true, Some(ServingStatus::NOT_SERVING));
        let mut rest = std::pin::pin!(rest);
        assert_eq!(rest.as_mut().now_or_never(), None);
        stop.cancel();
        assert_eq!(rest.await, None);
    }

    /// The same status is never sent twice in a row.
    #[tokio::test]
    async fn a_status_that_changes_back_before_it_is_sent_is_skipped() {
        let (node, ready) = watch::channel(true);
        let mut server = GrpcHealth::new(&[""], ready, CancellationToken::new());
        let sent = server.next(true, None).await;
        node.send_replace(false);
        node.send_replace(true);
        assert_eq!(server.next(true, sent).now_or_never(), None);
        node.send_replace(false);
        assert_eq!(server.next(true, sent).await, Some(ServingStatus::NOT_SERVING));
    }
}
