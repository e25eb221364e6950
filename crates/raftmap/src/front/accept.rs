//! Admits the connections of all ports for clients: checks the limits, performs the TLS handshake and identifies the
//! caller. The protocol of the port then serves the connection, or tells it which limit it exceeds.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::{error::Elapsed, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;
use tracing::{debug, info};

use super::access::{Admission, Caller};
use super::config::{ClientPortConfig, Security};
use super::connection_limit::{ConnectionLimit, ConnectionPermit, LimitReached};
use super::meters::{GaugeGuard, Meters};
use crate::tls::renewal::Trust;

/// Idle time after which the kernel probes whether the other end still exists (RFC 9293, section 3.8.4).
const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);
/// Interval of further probes. The kernel closes the connection after nine of them.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);

/// How long a connection waits if the limit for handshakes is reached. A pool that opens hundreds of connections at
/// once gets them all, but connections behind stalled handshakes do not pile up.
const HANDSHAKE_WAIT_MAX: Duration = Duration::from_secs(2);

/// Maximum number of connections beyond the limits that get a response with the reason. Further ones are closed without
/// one.
const REJECTED_MAX: usize = 32;
/// Time limit for the handshake of such a connection, and for its response.
pub(super) const REJECT_TIMEOUT: Duration = Duration::from_secs(5);

/// A plaintext connection, or a TLS connection over `S` after its handshake.
pub(super) type Stream<S> = Either<TcpStream, TlsStream<S>>;

/// What a port does with a new connection.
pub(super) enum Verdict {
    Serve(Admitted),
    /// Respond with the limit, within [`REJECT_TIMEOUT`], and close it.
    Reject(LimitReached),
}

/// The client of a connection within the limits.
pub(super) struct Admitted {
    pub(super) caller: Caller,
    pub(super) trust: Trust,
    /// The permit of the handshake, if the client lacks the required certificate. Holding it counts the connection
    /// against that limit, which is lower than the one for connections.
    pub(super) without_certificate: Option<ConnectionPermit>,
}

/// Counts a connection in the limits and metrics until it is dropped.
pub(super) struct Counted {
    _permit: ConnectionPermit,
    _gauge: Option<GaugeGuard>,
}

/// Admits the connections of one port. The limits apply to that port alone.
pub(super) struct Acceptor {
    security: Security,
    admission: Admission,
    handshake_timeout: Duration,
    meters: Arc<Meters>,
    connections: Arc<ConnectionLimit>,
    handshakes: Arc<ConnectionLimit>,
    /// The connections that wait for a permit of `handshakes`.
    waiting: Arc<ConnectionLimit>,
    rejected: Arc<ConnectionLimit>,
    refused_total: AtomicU64,
}

impl Acceptor {
    pub(super) fn new(
        security: Security,
        admission: Admission,
        config: &ClientPortConfig,
        meters: Arc<Meters>,
    ) -> Self {
        let per_address = config.connections_per_address_max;
        // One address can hold at most half of the handshake permits, so that the others remain for other clients.
        let handshakes_per_address = per_address.min(config.handshakes_max.div_ceil(2));
        // With those that wait, one address still has at most half of all connections in the handshake.
        let waiting_max = (config.connections_max / 2).saturating_sub(handshakes_per_address);
        Self {
            security,
            admission,
            handshake_timeout: config.handshake_timeout,
            meters,
            connections: ConnectionLimit::new(config.connections_max, per_address),
            handshakes: ConnectionLimit::new(config.handshakes_max, handshakes_per_address),
            waiting: ConnectionLimit::new(waiting_max, waiting_max),
            rejected: ConnectionLimit::new(REJECTED_MAX, REJECTED_MAX / 2),
            refused_total: AtomicU64::new(0),
        }
    }

    /// The number of connections that exceeded a limit, since the start.
    pub(super) fn refused_total(&self) -> u64 {
        self.refused_total.load(Ordering::Relaxed)
    }

    /// Admits a connection from `address`. TLS reads and writes what `under_tls` makes of the socket.
    ///
    /// # Errors
    /// Fails if the handshake fails, or if there is no room even to tell the client the limit. Both are logged.
    pub(super) async fn admit<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        socket: TcpStream,
        address: SocketAddr,
        under_tls: impl FnOnce(TcpStream) -> S,
    ) -> io::Result<(Stream<S>, Verdict, Counted)> {
        let (counted, exceeded) = self.count(address)?;
        set_socket_options(&socket)?;
        let Security::Tls(tls) = &self.security else {
            let (caller, trust) = (Caller::new(address, &self.admission, None), Trust::without_certificate());
            let admitted = Admitted { caller, trust, without_certificate: None };
            return Ok((
                Either::Left(socket),
                exceeded.map_or(Verdict::Serve(admitted), Verdict::Reject),
                counted,
            ));
        };

        let permit = self.handshake_permit(address).await;
        let permit = permit.map_err(|limit| self.refuse(address, "handshakes", limit))?;
        let (settings, changes) = tls.for_new_connection();
        let limit = exceeded.map_or(self.handshake_timeout, |_| self.handshake_timeout.min(REJECT_TIMEOUT));
        let handshake = timeout(limit, TlsAcceptor::from(settings.config).accept(under_tls(socket))).await;
        let stream = self.report_handshake(address, limit, handshake)?;
        if let Some(limit) = exceeded {
            return Ok((Either::Right(stream), Verdict::Reject(limit), counted));
        }

        let chain = stream.get_ref().1.peer_certificates();
        let without_certificate = (settings.requires_certificate && chain.is_none()).then_some(permit);
        let caller = if without_certificate.is_some() {
            self.meters.handshakes_refused.increment(1);
            Caller::without_certificate(address)
        } else {
            let caller = Caller::new(address, &self.admission, chain);
            if let Some(reason) = caller.refusal() {
                let what = "client certificate rejected: all requests on this connection fail";
                self.log(address, what, &reason.to_string());
            }
            caller
        };
        let admitted = Admitted { caller, trust: changes.trust(chain), without_certificate };
        Ok((Either::Right(stream), Verdict::Serve(admitted), counted))
    }

    /// Counts a connection as served, or else as rejected, with the limit that it exceeds.
    fn count(&self, address: SocketAddr) -> io::Result<(Counted, Option<LimitReached>)> {
        match self.connections.take(address.ip()) {
            Ok(permit) => {
                let gauge = GaugeGuard::new(&self.meters.connections);
                Ok((Counted { _permit: permit, _gauge: Some(gauge) }, None))
            }
            Err(limit) => {
                let refused = self.refuse(address, "connections", limit);
                let permit = self.rejected.take(address.ip()).map_err(|_| refused)?;
                Ok((Counted { _permit: permit, _gauge: None }, Some(limit)))
            }
        }
    }

    async fn handshake_permit(&self, address: SocketAddr) -> Result<ConnectionPermit, LimitReached> {
        let limit = match self.handshakes.take(address.ip()) {
            Ok(permit) => return Ok(permit),
            Err(limit) => limit,
        };
        let _waiting = self.waiting.take(address.ip()).map_err(|_| limit)?;
        self.handshakes.take_within(address.ip(), HANDSHAKE_WAIT_MAX).await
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
    fn log(&self, address: SocketAddr, what: &'static str, reason: &str) {
        match self.meters.repeats.log(Some(address.ip()), &format!("{what}: {reason}"), Instant::now()) {
            Some(repeats) => info!(%address, reason, repeats = repeats.field(), "{what}"),
            None => debug!(%address, reason, "{what}"),
        }
    }
}

/// Sends small responses at once, since the layers above batch what is ready. Enables keepalive probes, which detect a
/// lost client even where the server sends nothing, as on a watch over HTTP/1.1.
fn set_socket_options(socket: &TcpStream) -> io::Result<()> {
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE_IDLE).with_interval(KEEPALIVE_INTERVAL);
    socket.set_nodelay(true)?;
    SockRef::from(socket).set_tcp_keepalive(&keepalive)
}
