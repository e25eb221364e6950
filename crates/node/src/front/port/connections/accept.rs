//! Admits the connections of all ports for clients: checks the limits, performs the TLS handshake and identifies the
//! caller. The protocol of the port then serves the connection, or tells it which limit it exceeds.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use raftmap_state::locked;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::time::{error::Elapsed, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;
use tracing::{debug, info};

use super::connection_limit::{ConnectionLimit, ConnectionPermit, LimitReached};
use super::handshakes::{HandshakePermit, Handshakes};
use crate::front::port::callers::access::Caller;
use crate::front::port::callers::directory::Directory;
use crate::front::port::config::{ClientPortConfig, Security};
use crate::front::port::meters::{GaugeGuard, Meters};
use crate::tls::renewal::Trust;

/// Idle time after which the kernel probes whether the other end still exists (RFC 9293, section 3.8.4).
const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);
/// Interval of further probes. The kernel closes the connection after nine of them.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);

/// How long a connection waits for its handshake. The clients of a failed server all connect at once.
const HANDSHAKE_WAIT_MAX: Duration = Duration::from_secs(10);

/// Maximum number of connections beyond the limits that get a response with the reason. A further one replaces the
/// oldest, so that a probe always finds room.
const REJECTED_MAX: usize = 64;
/// Time limit for the handshake of such a connection, and for its response.
pub(crate) const REJECT_TIMEOUT: Duration = Duration::from_secs(5);

/// A plaintext connection `T`, or a TLS connection over `S` after its handshake.
pub(crate) type Stream<T, S> = Either<T, TlsStream<S>>;

/// What a port does with a new connection.
pub(crate) struct Verdict {
    pub(crate) admitted: Admitted,
    /// If it exceeds a limit, the port responds with that and closes it; see [`Counted::briefly`].
    pub(crate) exceeded: Option<LimitReached>,
}

/// The client of a connection.
pub(crate) struct Admitted {
    pub(crate) caller: Caller,
    pub(crate) trust: Trust,
    /// The permit of the handshake, if the client lacks the required certificate. Holding it counts the connection
    /// against that limit, which is lower than the one for connections.
    pub(crate) without_certificate: Option<HandshakePermit>,
}

/// Counts a connection in the limits and metrics until it is dropped.
pub(crate) enum Counted {
    Served {
        _permit: ConnectionPermit,
        _gauge: GaugeGuard,
    },
    /// Notified when a newer connection takes its place.
    Rejected(Arc<Notify>),
}

impl Counted {
    /// Runs a step of a connection that exceeds a limit, within [`REJECT_TIMEOUT`] and until it is replaced.
    pub(crate) async fn briefly<T>(&self, step: impl Future<Output = T>) {
        tokio::select! {
            _ = timeout(REJECT_TIMEOUT, step) => {}
            () = self.replaced() => {}
        }
    }

    async fn replaced(&self) {
        match self {
            Self::Served { .. } => std::future::pending().await,
            Self::Rejected(replaced) => replaced.notified().await,
        }
    }
}

/// Admits the connections of one port. The limits apply to that port alone.
pub(crate) struct Acceptor {
    directory: Arc<dyn Directory>,
    handshake_timeout: Duration,
    meters: Arc<Meters>,
    connections: Arc<ConnectionLimit>,
    handshakes: Handshakes,
    /// The connections in the handshake, or waiting for it. Those without a certificate must not take all connections.
    unidentified: Arc<ConnectionLimit>,
    rejected: Mutex<VecDeque<Weak<Notify>>>,
    refused_total: AtomicU64,
    /// Whether a password of the port's protocol can replace a certificate.
    pub(crate) has_password: bool,
}

impl Acceptor {
    pub(crate) fn new(directory: Arc<dyn Directory>, config: &ClientPortConfig, meters: Arc<Meters>) -> Self {
        let per_address = config.connections_per_address_max;
        // One address can hold at most half of the handshake permits, so that the others remain for other clients.
        let handshakes_per_address = per_address.min(config.handshakes_max.div_ceil(2));
        let unidentified_max =
            (config.connections_max - config.connections_max / 4).max(config.handshakes_max);
        Self {
            directory,
            handshake_timeout: config.handshake_timeout,
            meters,
            connections: ConnectionLimit::of_files(config.connections_max, per_address),
            handshakes: Handshakes::new(config.handshakes_max, handshakes_per_address),
            unidentified: ConnectionLimit::new(unidentified_max, unidentified_max),
            rejected: Mutex::default(),
            refused_total: AtomicU64::new(0),
            has_password: false,
        }
    }

    /// The number of connections that exceeded a limit, since the start.
    pub(crate) fn refused_total(&self) -> u64 {
        self.refused_total.load(Ordering::Relaxed)
    }

    /// Admits a connection that was [counted](Self::count). TLS reads and writes what `under_tls` makes of the socket.
    ///
    /// # Errors
    /// Fails if the handshake fails, or does not get a permit in time. Both are logged.
    pub(crate) async fn admit<T, S: AsyncRead + AsyncWrite + Unpin, F: Future<Output = io::Result<S>>>(
        &self,
        (socket, address): (T, SocketAddr),
        (counted, exceeded): (Counted, Option<LimitReached>),
        security: &Security,
        under_tls: impl FnOnce(T) -> F,
    ) -> io::Result<(Stream<T, S>, Verdict, Counted)> {
        let Security::Tls(tls) = security else {
            let (caller, trust) = (Caller::new(address, &self.directory, None), Trust::without_certificate());
            let admitted = Admitted { caller, trust, without_certificate: None };
            return Ok((Either::Left(socket), Verdict { admitted, exceeded }, counted));
        };

        let limit = exceeded.map_or(self.handshake_timeout, |_| self.handshake_timeout.min(REJECT_TIMEOUT));
        let handshake = async {
            let refuse = |limit| self.refuse(address, "handshakes", limit);
            let _unidentified = self.unidentified.take(address.ip()).map_err(refuse)?;
            let permit = self.handshakes.take(address.ip(), HANDSHAKE_WAIT_MAX).await.map_err(refuse)?;
            let (settings, changes) = tls.for_new_connection();
            // Boxed, so that connections that wait for a permit are small.
            let accept =
                Box::pin(async { TlsAcceptor::from(settings.config).accept(under_tls(socket).await?).await });
            let stream = self.report_handshake(address, limit, timeout(limit, accept).await)?;
            Ok::<_, io::Error>((stream, permit, settings.requires_certificate, changes))
        };
        let (stream, permit, requires_certificate, changes) = tokio::select! {
            done = handshake => done?,
            () = counted.replaced() => return Err(io::Error::other("too many connections exceed the limit")),
        };

        let chain = stream.get_ref().1.peer_certificates();
        let without_certificate = (requires_certificate && chain.is_none()).then_some(permit);
        let caller = if without_certificate.is_some() {
            if !self.has_password {
                self.meters.handshakes_refused.increment(1);
            }
            Caller::without_certificate(address)
        } else {
            let caller = Caller::new(address, &self.directory, chain);
            if let Some(reason) = caller.refusal() {
                let what = "client certificate rejected: all requests on this connection fail";
                self.log(address, what, &reason.to_string());
            }
            caller
        };
        let admitted = Admitted { caller, trust: changes.trust(chain), without_certificate };
        Ok((Either::Right(stream), Verdict { admitted, exceeded }, counted))
    }

    /// Counts a connection as served, or else as rejected, with the limit that it exceeds.
    pub(crate) fn count(&self, address: SocketAddr) -> (Counted, Option<LimitReached>) {
        let limit = match self.connections.take(address.ip()) {
            Ok(permit) => {
                let gauge = GaugeGuard::new(&self.meters.connections);
                return (Counted::Served { _permit: permit, _gauge: gauge }, None);
            }
            Err(limit) => limit,
        };
        limit.count_refusal();
        self.refuse(address, "connections", limit);
        let mut rejected = locked(&self.rejected);
        rejected.retain(|connection| connection.strong_count() > 0);
        if rejected.len() == REJECTED_MAX
            && let Some(oldest) = rejected.pop_front().and_then(|oldest| oldest.upgrade())
        {
            oldest.notify_one();
        }
        let replaced = Arc::new(Notify::new());
        rejected.push_back(Arc::downgrade(&replaced));
        (Counted::Rejected(replaced), Some(limit))
    }

    /// Counts and logs a handshake that failed or took longer than `limit`.
    fn report_handshake<T>(
        &self,
        address: SocketAddr,
        limit: Duration,
        handshake: Result<io::Result<T>, Elapsed>,
    ) -> io::Result<T> {
        let (what, error) = match handshake {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => ("TLS handshake failed", error),
            Err(_) => {
                let reason = format!("not finished after {limit:?}");
                ("TLS handshake timed out", io::Error::new(ErrorKind::TimedOut, reason))
            }
        };
        self.meters.handshakes_refused.increment(1);
        // A connection closed before any byte is a port check, not an error.
        if !matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset) {
            self.log(address, what, &error.to_string());
        }
        Err(error)
    }

    /// Counts and logs a connection that exceeds the limit for `what`.
    fn refuse(&self, address: SocketAddr, what: &'static str, limit: LimitReached) -> io::Error {
        self.meters.connections_refused.increment(1);
        self.refused_total.fetch_add(1, Ordering::Relaxed);
        self.log(address, "connection refused: the limit is reached", &format!("{what}: {limit}"));
        io::Error::other(limit)
    }

    /// Logs a connection event at level `info`, or at `debug` if the same happened recently to others from this
    /// address.
    pub(crate) fn log(&self, address: SocketAddr, what: &'static str, reason: &str) {
        match self.meters.repeats.log(Some(address.ip()), &format!("{what}: {reason}"), Instant::now()) {
            Some(repeats) => info!(%address, reason, repeats = repeats.field(), "{what}"),
            None => debug!(%address, reason, "{what}"),
        }
    }
}

/// Sends small responses at once, since the layers above batch what is ready. Enables keepalive probes, which detect a
/// lost client even where the server sends nothing, as on a watch over HTTP/1.1.
pub(crate) fn set_socket_options(socket: &TcpStream) -> io::Result<()> {
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE_IDLE).with_interval(KEEPALIVE_INTERVAL);
    socket.set_nodelay(true)?;
    SockRef::from(socket).set_tcp_keepalive(&keepalive)
}
