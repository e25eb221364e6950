//! Accepts HTTP connections and performs their TLS handshakes.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{HeaderMap, Request, Response};
use hyper::body::{Body, Incoming};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{debug, info, warn};

use super::access::{Admission, Caller};
use super::body;
use super::config::{ClientPortConfig, Security};
use super::connection::{self, CloseRequest, Version};
use super::connection_limit::{ConnectionLimit, ConnectionPermit, LimitReached};
use super::meters::{GaugeGuard, Meters};
use crate::api::{Code, Failure};
use crate::tls::renewal::{ServerTls, Trust};

/// Pause after a failed `accept`. The process may be out of file descriptors: each further attempt would fail at once,
/// too.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Idle time after which the kernel probes whether the other end still exists (RFC 9293, section 3.8.4).
const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);
/// Interval of further probes. The kernel closes the connection after nine of them.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);

/// How long a connection without the required certificate is served. A browser reconnects automatically.
const NO_CERTIFICATE_TIMEOUT: Duration = Duration::from_secs(10);

/// Size of reads from a socket. TLS alone would read 4 KiB at a time.
const SOCKET_READ_BYTES: usize = 16 << 10;

/// Maximum number of connections beyond the limits that get an OVERLOADED response. Further ones are closed without
/// one.
const REJECTED_MAX: usize = 32;

/// Time limit for such a connection.
const REJECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Time after which a rejected client may retry.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Sends small responses at once, since the layers above batch what is ready. Enables keepalive probes, which detect a
/// lost client even where the server sends nothing, as on a watch over HTTP/1.1.
pub(super) fn set_socket_options(socket: &TcpStream) -> io::Result<()> {
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE_IDLE).with_interval(KEEPALIVE_INTERVAL);
    socket.set_nodelay(true)?;
    SockRef::from(socket).set_tcp_keepalive(&keepalive)
}

/// Responds to the requests of all connections.
pub(super) trait Handler: Send + Sync + 'static {
    type Body: Body<Data = Bytes, Error: std::error::Error + Send + Sync> + Send + 'static;
    type Rejection: Body<Data = Bytes, Error: std::error::Error + Send + Sync> + Send + 'static;

    fn handle(
        self: Arc<Self>,
        caller: Caller,
        request: Request<Incoming>,
    ) -> impl Future<Output = Response<Self::Body>> + Send + 'static;

    /// The response to a request with these headers on a connection that exceeds a limit.
    fn reject(&self, request: &HeaderMap, failure: &Failure) -> Response<Self::Rejection>;
}

/// Accepts connections. All of them share this state.
pub(super) struct HttpAcceptor<H> {
    security: Security,
    admission: Admission,
    config: Arc<ClientPortConfig>,
    meters: Arc<Meters>,
    stop: CancellationToken,
    handler: Arc<H>,
    connections: Arc<ConnectionLimit>,
    handshakes: Arc<ConnectionLimit>,
    rejected: Arc<ConnectionLimit>,
}

impl<H: Handler> HttpAcceptor<H> {
    pub(super) fn new(
        security: Security,
        admission: Admission,
        config: Arc<ClientPortConfig>,
        meters: Arc<Meters>,
        stop: CancellationToken,
        handler: Arc<H>,
    ) -> Self {
        let per_address = config.connections_per_address_max;
        let connections = ConnectionLimit::new(config.connections_max, per_address);
        // One address can hold at most half of the handshake permits, so that the others remain for other clients.
        let handshakes =
            ConnectionLimit::new(config.handshakes_max, per_address.min(config.handshakes_max.div_ceil(2)));
        let rejected = ConnectionLimit::new(REJECTED_MAX, REJECTED_MAX / 2);
        Self { security, admission, config, meters, stop, handler, connections, handshakes, rejected }
    }

    /// Accepts connections until the port is closed. Each is served by a task of `tracker`.
    pub(super) async fn accept(self: Arc<Self>, listener: TcpListener, tracker: TaskTracker) {
        loop {
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted,
                () = self.stop.cancelled() => return,
            };
            match accepted {
                Ok((socket, address)) => {
                    // A dual-stack socket reports IPv4 addresses as ::ffff:10.0.0.1.
                    let address = SocketAddr::new(address.ip().to_canonical(), address.port());
                    tracker.spawn(Arc::clone(&self).serve_socket(socket, address));
                }
                Err(error) => {
                    if let Some(repeats) = self.meters.repeats.log(None, &error.to_string(), Instant::now()) {
                        warn!(%error, repeats = repeats.field(), "cannot accept a connection");
                    }
                    sleep(ACCEPT_RETRY_DELAY).await;
                }
            }
        }
    }

    async fn serve_socket(self: Arc<Self>, socket: TcpStream, address: SocketAddr) {
        match self.acquire(&self.connections, address, "connections") {
            Ok(_permit) => {
                let _counted = GaugeGuard::new(&self.meters.connections);
                self.serve_or_reject(socket, address, None).await;
            }
            Err(limit_reached) => {
                let Ok(_permit) = self.rejected.take(address.ip()) else { return };
                // The connection is closed in either case.
                let _timed_out =
                    timeout(REJECT_TIMEOUT, self.serve_or_reject(socket, address, Some(limit_reached))).await;
            }
        }
    }

    /// Serves a connection until it is closed. If `limit_reached` is set, it only responds with that reason.
    async fn serve_or_reject(
        &self,
        socket: TcpStream,
        address: SocketAddr,
        limit_reached: Option<LimitReached>,
    ) {
        if let Err(error) = set_socket_options(&socket) {
            debug!(%address, %error, "the connection failed");
            return;
        }
        match (&self.security, limit_reached) {
            (Security::Plaintext, None) => {
                let caller = Caller::new(address, &self.admission, None);
                self.serve(socket, Version::FromFirstBytes, caller, Trust::without_certificate()).await;
            }
            (Security::Plaintext, Some(limit_reached)) => {
                self.reject(socket, Version::FromFirstBytes, limit_reached).await
            }
            (Security::Tls(tls), limit_reached) => self.serve_tls(socket, address, tls, limit_reached).await,
        }
    }

    async fn serve_tls(
        &self,
        socket: TcpStream,
        address: SocketAddr,
        security: &ServerTls,
        limit_reached: Option<LimitReached>,
    ) {
        let Ok(permit) = self.acquire(&self.handshakes, address, "handshakes") else { return };
        let (settings, changes) = security.for_new_connection();
        let requires_certificate = settings.requires_certificate;
        let acceptor = TlsAcceptor::from(settings.config);
        let socket = BufReader::with_capacity(SOCKET_READ_BYTES, socket);
        let handshake = timeout(self.config.handshake_timeout, acceptor.accept(socket));
        let stream = tokio::select! {
            handshake = handshake => match handshake {
                Ok(Ok(stream)) => stream,
                Ok(Err(error)) => {
                    self.meters.handshakes_refused.increment(1);
                    // A connection closed before any byte is a port check, not an error.
                    if matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset) {
                        debug!(%address, reason = %error, "TLS handshake failed");
                    } else {
                        self.log(address, "TLS handshake failed", &error.to_string());
                    }
                    return;
                }
                Err(_) => {
                    self.meters.handshakes_refused.increment(1);
                    let reason = format!("not finished after {:?}", self.config.handshake_timeout);
                    self.log(address, "TLS handshake timed out", &reason);
                    return;
                }
            },
            () = self.stop.cancelled() => return,
        };
        let (_, tls) = stream.get_ref();
        let version = Version::of_alpn(tls.alpn_protocol());
        if let Some(limit_reached) = limit_reached {
            drop(permit);
            return self.reject(stream, version, limit_reached).await;
        }
        if requires_certificate && tls.peer_certificates().is_none() {
            self.meters.handshakes_refused.increment(1);
            let caller = Caller::without_certificate(address);
            // The connection keeps its handshake permit, because the limit for handshakes is lower than that for
            // connections.
            return self.serve_without_certificate(stream, version, caller).await;
        }
        drop(permit);
        let caller = Caller::new(address, &self.admission, tls.peer_certificates());
        if let Some(reason) = caller.refusal() {
            let what = "client certificate rejected: all requests on this connection fail";
            self.log(address, what, &reason.to_string());
        }
        let trust = changes.trust(tls.peer_certificates());
        self.serve(stream, version, caller, trust).await;
    }

    /// Serves a client without the required certificate for a short time: it can open the console, which explains what
    /// is missing.
    async fn serve_without_certificate<I>(&self, io: I, version: Version, caller: Caller)
    where
        I: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let close_request = async {
            sleep(NO_CERTIFICATE_TIMEOUT).await;
            let reason = "it presented no certificate".to_owned();
            CloseRequest { reason, drain_timeout: self.config.handshake_timeout }
        };
        self.serve_until(io, version, caller, close_request).await;
    }

    async fn serve<I>(&self, io: I, version: Version, caller: Caller, mut trust: Trust)
    where
        I: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let close_request = async {
            let reason = trust.lost().await;
            caller.distrust();
            info!(reason, "closing a connection");
            CloseRequest { reason, drain_timeout: self.config.drain_timeout }
        };
        self.serve_until(io, version, caller.clone(), close_request).await;
    }

    async fn serve_until<I>(
        &self,
        io: I,
        version: Version,
        caller: Caller,
        close_request: impl Future<Output = CloseRequest>,
    ) where
        I: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        debug!(%caller, ?version, "connected");
        let handle = {
            let (handler, caller) = (Arc::clone(&self.handler), caller.clone());
            move |request: Request<Incoming>| {
                // Boxed, because the future is moved several times before it runs.
                Box::pin(Arc::clone(&handler).handle(caller.clone(), request))
            }
        };
        match connection::serve(io, version, &self.config, &self.stop, close_request, handle).await {
            Ok(()) => debug!(%caller, "disconnected"),
            Err(error) => debug!(%caller, %error, "disconnected"),
        }
    }

    /// Responds to the first request with the limit that was reached, and closes the connection. A client that only
    /// finds its connection closed would look for the cause elsewhere.
    async fn reject<I>(&self, io: I, version: Version, limit_reached: LimitReached)
    where
        I: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let reason = format!("this server has too many connections: {limit_reached}");
        let failure = Failure::not_applied(Code::Overloaded, reason.clone())
            .over_limit(limit_reached.limit() as u64)
            .retry_after(RETRY_AFTER);
        let responded = Arc::new(Notify::new());
        let handle = {
            let (responded, handler) = (Arc::clone(&responded), Arc::clone(&self.handler));
            move |request: Request<Incoming>| {
                responded.notify_one();
                let response = handler.reject(request.headers(), &failure);
                async move {
                    let (parts, mut body) = request.into_parts();
                    body::discard(&mut body, &parts.headers, Instant::now() + REJECT_TIMEOUT / 2).await;
                    response
                }
            }
        };
        let close_request = async {
            responded.notified().await;
            CloseRequest { reason, drain_timeout: REJECT_TIMEOUT }
        };
        if let Err(error) =
            connection::serve(io, version, &self.config, &self.stop, close_request, handle).await
        {
            debug!(%error, "a connection that was turned away failed");
        }
    }

    fn acquire(
        &self,
        connection_limit: &Arc<ConnectionLimit>,
        address: SocketAddr,
        what: &'static str,
    ) -> Result<ConnectionPermit, LimitReached> {
        connection_limit.take(address.ip()).inspect_err(|limit_reached| {
            self.meters.connections_refused.increment(1);
            self.log(
                address,
                "connection refused: the limit is reached",
                &format!("{what}: {limit_reached}"),
            );
        })
    }

    /// Logs a connection event at level `info`, or at `debug` if the same happened recently to others from this
    /// address.
    fn log(&self, address: SocketAddr, what: &'static str, reason: &str) {
        match self.meters.repeats.log(Some(address.ip()), &format!("{what}: {reason}"), Instant::now()) {
            Some(repeats) => info!(%address, reason, repeats = repeats.field(), "{what}"),
            None => debug!(%address, reason, "{what}"),
        }
    }
}
