//! Answers probes while a member converts its data or waits to join, so that it is not restarted meanwhile.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use http::{HeaderMap, Request, Response};
use hyper::body::Incoming;
use raftmap_node::api::Failure;
use raftmap_node::front::{Admission, ClientPortConfig, HttpCall, HttpPort, HttpService, Security};
use raftmap_state::validate::RequestLimits;
use tokio_util::sync::CancellationToken;

use super::listen::Bound;
use crate::encoding::format::Format;
use crate::method::Route;
use crate::wire::ReplyBody;
use crate::{error, health};

/// A usual start takes less. Its clients wait in the queue of their socket, and see no error.
const QUIET_TIME: Duration = Duration::from_secs(1);
const CONNECTIONS_MAX: usize = 256;

/// Serves `sockets` until `start` has ended.
pub(super) async fn meanwhile<T>(
    sockets: &[&Bound],
    tls: Option<&Security>,
    start: impl Future<Output = T>,
) -> T {
    let mut start = pin!(start);
    if let Ok(started) = tokio::time::timeout(QUIET_TIME, &mut start).await {
        return started;
    }
    let stop = CancellationToken::new();
    let config = ClientPortConfig {
        connections_max: CONNECTIONS_MAX,
        connections_per_address_max: CONNECTIONS_MAX,
        handshakes_max: CONNECTIONS_MAX / 2,
        drain_timeout: QUIET_TIME,
        ..ClientPortConfig::default()
    };
    let open = |bound: &&Bound| {
        let (entrance, service) = (bound.try_clone()?.entrance(tls), Arc::new(Starting(stop.clone())));
        let limits = RequestLimits::default();
        HttpPort::open_at(entrance, Admission::Everyone, config.clone(), &limits, service, stop.clone())
    };
    let warn = |error: &_| tracing::warn!(%error, "cannot answer probes during the start");
    let ports: Vec<_> = sockets.iter().map(open).filter_map(|port| port.inspect_err(warn).ok()).collect();
    let started = start.await;
    stop.cancel();
    join_all(ports.into_iter().map(HttpPort::close)).await;
    started
}

/// The token is cancelled when the start has ended.
struct Starting(CancellationToken);

impl HttpService for Starting {
    type Body = ReplyBody;

    async fn handle(self: Arc<Self>, _: HttpCall, request: Request<Incoming>) -> Response<ReplyBody> {
        if let Some(page) = health::page_while_starting(request.uri().path()) {
            return page;
        }
        self.0.cancelled().await;
        // Clients repeat a call after these errors, and then reach the member. "No leader" would cancel a watch.
        let format = Format::of(request.headers());
        let is_long = Route::of(format, request.uri().path()).is_ok_and(Route::is_long);
        format.error_response(&if is_long { error::STARTING } else { error::NO_LEADER })
    }

    fn reject(&self, request: &HeaderMap, _: &Failure) -> Response<ReplyBody> {
        Format::of(request).error_response(&error::STARTING)
    }

    fn is_probe(&self, path: &str) -> bool {
        health::is_probe(path)
    }
}
