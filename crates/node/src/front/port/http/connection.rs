//! Serves HTTP/2 or HTTP/1.1 on one connection until it ends, is idle, or the server stops.

use std::borrow::Cow;
use std::convert::Infallible;
use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use http::{HeaderMap, Request, StatusCode};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use tokio::io::AsyncWrite;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::cork::Corked;
use super::handler::{AnyError, Responding};
use super::sending::{Requests, RunningRequest};
use super::takeover::{Duplex, Takeover};
use crate::front::port::config::ClientPortConfig;
use crate::front::port::memory::stall::Stall;
use crate::tls::config::ALPN_H2;

/// Flow-control windows of a stream and of a connection: what a client may send before it is read. They do not adapt to
/// the latency, since the client would then determine how much memory it uses.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;

/// Maximum size of a frame. Larger ones save clients system calls, since they write each frame separately.
const FRAME_BYTES_MAX: u32 = 64 << 10;

/// Maximum number of streams that a client has opened and reset in one poll of its connection. It is more than fit into
/// a poll; see [`super::floods`].
const RESET_STREAMS_MAX: usize = 16_384;

/// Maximum number of header lines in an HTTP/1.1 request.
const HEADER_LINES_MAX: usize = 64;

/// With at least this many open requests, a connection lets other ready tasks run before it sends; see
/// [`Writer::poll`].
const YIELDING_REQUESTS_MIN: usize = 4;

/// The negotiated HTTP version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Version {
    Http1,
    Http2,
    /// Not negotiated, as on connections without TLS. The first bytes show it.
    FromFirstBytes,
}

impl Version {
    /// The version negotiated by ALPN. Clients that do not use ALPN speak HTTP/1.1 (RFC 9113, section 3.1).
    pub(super) fn of_alpn(negotiated: Option<&[u8]>) -> Self {
        if negotiated == Some(ALPN_H2) { Self::Http2 } else { Self::Http1 }
    }
}

/// Why a connection is to be closed, and how long its running requests may take.
pub(super) struct CloseRequest {
    pub(super) reason: String,
    pub(super) drain_timeout: Duration,
}

/// What the connections of a port share.
pub(super) struct PortSettings {
    pub(super) config: Arc<ClientPortConfig>,
    pub(super) stop: CancellationToken,
    /// The trailers of a gRPC response that gave way.
    pub(super) gave_way: Arc<HeaderMap>,
}

/// Serves requests on `io` with `handle` until the connection ends. When it is idle, `stop` is cancelled, or
/// `close_request` completes, running requests get limited time to finish.
///
/// # Errors
/// Fails if the connection broke, or if its requests did not finish in time.
pub(super) async fn serve(
    io: Box<dyn Duplex>,
    version: Version,
    PortSettings { config, stop, gave_way }: &PortSettings,
    mut close_request: Pin<&mut (dyn Future<Output = CloseRequest> + Send)>,
    handle: Box<dyn Fn(Request<Incoming>, Arc<Stall>) -> Responding + Send>,
) -> Result<(), ConnectionError> {
    let requests = Requests::new(gave_way);
    let service = service_fn({
        let requests = Arc::clone(&requests);
        move |request: Request<Incoming>| {
            let running = RunningRequest::new(&requests, request.version());
            let response = handle(request, Arc::clone(&running.stall));
            async move {
                let response = response.await;
                if response.status() == StatusCode::SWITCHING_PROTOCOLS
                    && let Some(takeover) = response.extensions().get::<Takeover>()
                {
                    takeover.move_to(running.takeover());
                }
                Ok::<_, Infallible>(running.send(response))
            }
        }
    });
    let builder = builder(version, config);
    let io = Corked::new(io);
    let mut connection = pin!(builder.serve_connection(TokioIo::new(io.clone()), service));
    let mut writer = Writer { io, requests: &requests, has_yielded: false };

    // Activity is checked periodically, which is cheaper than a timer that each request resets. A connection without
    // requests since the last check is idle, so it is closed after one to two idle timeouts.
    let mut check = pin!(sleep(config.head_timeout));
    let mut started_before = 0;
    let mut drain_timeout = config.drain_timeout;
    let reason = loop {
        tokio::select! {
            result = poll_fn(|cx| writer.poll(connection.as_mut(), cx)) => {
                result.map_err(ConnectionError::Broken)?;
                return Box::pin(hand_over(&writer.io, &requests.takeover, stop, close_request)).await;
            }
            () = requests.stalled.notified() => return Err(ConnectionError::Stalled),
            () = stop.cancelled() => break Cow::Borrowed("the server is shutting down"),
            CloseRequest { reason, drain_timeout: timeout } = close_request.as_mut() => {
                drain_timeout = timeout;
                break Cow::Owned(reason);
            }
            () = check.as_mut() => {
                let started = requests.started.load(Ordering::Relaxed);
                if started == started_before && requests.count() == 0 {
                    break Cow::Borrowed(if started == 0 { "no request arrived in time" } else { "it was idle" });
                }
                started_before = started;
                check.as_mut().reset(Instant::now() + config.idle_timeout);
            }
        }
    };
    debug!(why = %reason, "connection is being closed");
    connection.as_mut().graceful_shutdown();
    tokio::select! {
        result = poll_fn(|cx| writer.poll(connection.as_mut(), cx)) => result.map_err(ConnectionError::Broken),
        () = requests.ended() => Ok(()),
        () = sleep(drain_timeout) => Err(ConnectionError::NotDrained(requests.count())),
    }
}

/// Lets another protocol serve the connection, if the last response has asked for that.
async fn hand_over(
    io: &Corked<Box<dyn Duplex>>,
    takeover: &Takeover,
    stop: &CancellationToken,
    close_request: impl Future<Output = CloseRequest>,
) -> Result<(), ConnectionError> {
    let Some(serve) = takeover.take() else { return Ok(()) };
    let served = async {
        poll_fn(|cx| io.poll_uncork(cx)).await?;
        serve(io.replace(Box::new(tokio::io::empty()))).await;
        Ok(())
    };
    tokio::select! {
        result = served => result.map_err(|error: std::io::Error| ConnectionError::Broken(error.into())),
        () = stop.cancelled() => Ok(()),
        _ = close_request => Ok(()),
    }
}

/// Sends the responses of a connection in few system calls.
struct Writer<'a, I> {
    io: Corked<I>,
    requests: &'a Requests,
    has_yielded: bool,
}

impl<I: AsyncWrite + Unpin> Writer<'_, I> {
    /// Polls `connection`, and sends what it has written.
    fn poll(
        &mut self,
        connection: Pin<&mut impl Future<Output = Result<(), AnyError>>>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), AnyError>> {
        // A runtime with several threads runs the task that was woken last next. The connection would then send each
        // response before the next one is ready, so it lets the other ready tasks go first.
        self.has_yielded = !self.has_yielded && self.requests.count() >= YIELDING_REQUESTS_MIN;
        if self.has_yielded {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        self.io.begin_poll(self.requests.frames_sent.load(Ordering::Relaxed));
        let ended = connection.poll(cx);
        match self.io.poll_uncork(cx) {
            Poll::Ready(Err(error)) if ended.is_pending() => Poll::Ready(Err(error.into())),
            _ => ended,
        }
    }
}

/// Why a connection did not close gracefully.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConnectionError {
    /// The client disconnected, or violated the protocol or a limit.
    #[error("{0}")]
    Broken(AnyError),
    #[error("the client was stalled, and others needed the memory of its responses")]
    Stalled,
    /// The connection was closed before all requests had finished.
    #[error("closed with {0} requests in progress: they did not finish in time")]
    NotDrained(usize),
}

fn builder(version: Version, config: &ClientPortConfig) -> Builder<TokioExecutor> {
    let mut builder = Builder::new(TokioExecutor::new());
    match version {
        Version::Http1 => builder = builder.http1_only(),
        Version::Http2 => builder = builder.http2_only(),
        Version::FromFirstBytes => {}
    }
    builder
        .http1()
        .timer(TokioTimer::new())
        // This timeout would also close connections that wait for their next request. `serve` limits that time.
        .header_read_timeout(None::<Duration>)
        .max_buf_size(config.head_bytes_max as usize)
        .max_headers(HEADER_LINES_MAX);
    builder
        .http2()
        .timer(TokioTimer::new())
        .adaptive_window(false)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES_MAX)
        .max_concurrent_streams(config.streams_max)
        .max_header_list_size(config.head_bytes_max)
        .max_pending_accept_reset_streams(RESET_STREAMS_MAX)
        // `h2` would count these over the whole life of a connection.
        .max_local_error_reset_streams(None)
        .keep_alive_interval(config.ping_interval)
        .keep_alive_timeout(config.ping_interval);
    builder
}
