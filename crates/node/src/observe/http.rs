//! The monitoring port: `/metrics`, `/healthz` and `/readyz` over plain HTTP/1.1.
//!
//! It is read-only and does not expose the map's contents. It should still not be reachable from untrusted networks.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::BoxFuture;
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use metrics_exporter_prometheus::PrometheusHandle;
use raftmap_state::locked;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::AbortHandle;
use tokio::time::{interval, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::debug;

use super::health::{self, Probe};
use crate::listen;

/// Maximum number of connections. A further one replaces the oldest, so that a probe always finds room.
const CONNECTIONS_MAX: usize = 32;

/// Time limit for a whole connection. Scrapers reconnect.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(30);

/// Time limit for a request head.
const HEAD_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum size of a request head.
const HEAD_BYTES_MAX: usize = 16 << 10;

/// Interval at which histogram samples are aggregated. Otherwise, they would accumulate until the next scrape.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(10);

/// Returns whether a node passes a health check, or else the reason.
pub type Probes = Arc<dyn Fn(Probe) -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

/// The open monitoring port. It is closed on drop.
pub struct Observation {
    address: SocketAddr,
    _open: DropGuard,
}

/// The data that the port serves.
struct Served {
    metrics: PrometheusHandle,
    probes: Probes,
}

impl Observation {
    /// Serves monitoring requests on `listener`. `/healthz` returns 200 while the process runs. The other checks return
    /// 200, or 503 with the reason from `probes`.
    ///
    /// # Errors
    /// Fails if the listener's address cannot be determined.
    pub fn open(listener: TcpListener, metrics: PrometheusHandle, probes: Probes) -> io::Result<Self> {
        let address = listener.local_addr()?;
        let stop = CancellationToken::new();
        tokio::spawn(stop.clone().run_until_cancelled_owned(upkeep(metrics.clone())));
        let served = Arc::new(Served { metrics, probes });
        tokio::spawn(stop.clone().run_until_cancelled_owned(accept(listener, served, stop.clone())));
        Ok(Self { address, _open: stop.drop_guard() })
    }

    /// The address that it listens on.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

/// Aggregates the samples of histograms periodically. A process without a monitoring port must run this itself.
pub async fn upkeep(metrics: PrometheusHandle) {
    let mut ticks = interval(UPKEEP_INTERVAL);
    loop {
        ticks.tick().await;
        metrics.run_upkeep();
    }
}

async fn accept(listener: TcpListener, served: Arc<Served>, stop: CancellationToken) {
    let open = Mutex::new(VecDeque::<AbortHandle>::new());
    listen::accept(listener, &stop, |socket, address| {
        let served = Arc::clone(&served);
        let connection = tokio::spawn(stop.clone().run_until_cancelled_owned(async move {
            match timeout(CONNECTION_TIMEOUT, serve(socket, served)).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => debug!(%address, %error, "disconnected"),
                Err(_) => debug!(%address, "disconnected: timed out"),
            }
        }));
        let mut open = locked(&open);
        open.retain(|connection| !connection.is_finished());
        if open.len() == CONNECTIONS_MAX {
            open.pop_front().inspect(AbortHandle::abort);
        }
        open.push_back(connection.abort_handle());
        // So that it can read its request before a flood replaces it.
        tokio::task::yield_now()
    })
    .await;
}

async fn serve(socket: TcpStream, served: Arc<Served>) -> hyper::Result<()> {
    let service = service_fn(move |request| {
        let served = Arc::clone(&served);
        async move { Ok::<_, Infallible>(served.answer(&request).await) }
    });
    http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_buf_size(HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(socket), service)
        .await
}

impl Served {
    async fn answer(&self, request: &Request<Incoming>) -> Response<Full<Bytes>> {
        if !matches!(*request.method(), Method::GET | Method::HEAD) {
            return text(StatusCode::METHOD_NOT_ALLOWED, "method not allowed: use GET\n".to_owned());
        }
        match request.uri().path() {
            "/metrics" => {
                let mut response = text(StatusCode::OK, self.metrics.render());
                let content_type =
                    header::HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
                response.headers_mut().insert(header::CONTENT_TYPE, content_type);
                response
            }
            // This one and `/livez` are the paths that probes for etcd use.
            "/health" => {
                let (status, body) = health::page((self.probes)(Probe::of_health(request.uri())).await);
                text(status, body)
            }
            "/healthz" => text(StatusCode::OK, "ok\n".to_owned()),
            "/livez" => match (self.probes)(Probe::Live).await {
                Ok(()) => text(StatusCode::OK, "ok\n".to_owned()),
                Err(reason) => text(StatusCode::SERVICE_UNAVAILABLE, format!("not live: {reason}\n")),
            },
            "/readyz" => match (self.probes)(Probe::of_readyz(request.uri())).await {
                Ok(()) => text(StatusCode::OK, "ready\n".to_owned()),
                Err(reason) => text(StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {reason}\n")),
            },
            _ => text(StatusCode::NOT_FOUND, "not found: use /metrics, /healthz or /readyz\n".to_owned()),
        }
    }
}

fn text(status: StatusCode, body: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = status;
    response
}
