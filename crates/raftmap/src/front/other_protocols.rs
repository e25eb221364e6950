//! Accepts connections for protocols other than HTTP, with the same limits on connections, certificates, users and
//! tokens.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;
use tracing::{debug, info};

use super::accept::set_socket_options;
use super::access::{Admission, Caller};
use super::budget::{Budget, Reservation};
use super::config::{ClientPortConfig, Security};
use super::connection_limit::{ConnectionLimit, ConnectionPermit, LimitReached};
use super::meters::{GaugeGuard, Kind, Meters};
use crate::api::{Code, Failure};
use crate::observe::audit::{Audit, Record};
use crate::observe::traces::{Followed, Span, Tracer};
use crate::tls::renewal::Trust;
use crate::users::Rights;

/// Maximum number of connections beyond the limits that get a response with the reason. Further ones are closed without
/// one.
const REJECTED_MAX: usize = 32;
/// Time limit for such a connection.
const REJECT_TIMEOUT: Duration = Duration::from_secs(5);

/// A plaintext connection, or a TLS connection after its handshake.
pub type Io = Either<TcpStream, TlsStream<TcpStream>>;

/// Accepts connections: checks limits, performs the TLS handshake and identifies the client.
pub struct ConnectionAcceptor {
    security: Security,
    admission: Admission,
    handshake_timeout: Duration,
    request_timeout: Duration,
    drain_timeout: Duration,
    connections_max: usize,
    limit: Arc<ConnectionLimit>,
    rejected: Arc<ConnectionLimit>,
    /// The response to a connection that exceeds a limit.
    rejection: &'static [u8],
    rejected_total: AtomicU64,
    meters: Arc<Meters>,
    tracer: Tracer,
    audit: Audit,
    budget: Arc<Budget>,
}

/// A client's connection: its identity, rights and memory.
pub struct AcceptedConnection {
    /// The identity by certificate. `caller` is the one in use, which may come from a token.
    by_certificate: Caller,
    caller: Caller,
    audit: Audit,
    meters: Arc<Meters>,
    tracer: Tracer,
    trust: Trust,
    share: Arc<Reservation>,
    _counted: GaugeGuard,
    _permit: ConnectionPermit,
}

/// A running request, for metrics and traces.
#[derive(Debug)]
pub struct RunningRequest {
    since: Instant,
    followed: Option<Box<Followed>>,
}

impl ConnectionAcceptor {
    /// Creates an acceptor with the limits of `config`. They apply to its own connections only, not together with the
    /// client port's.
    pub fn new(security: Security, admission: Admission, config: &ClientPortConfig) -> Self {
        Self {
            security,
            admission,
            handshake_timeout: config.handshake_timeout,
            request_timeout: config.request_timeout,
            drain_timeout: config.drain_timeout,
            connections_max: config.connections_max,
            limit: ConnectionLimit::new(config.connections_max, config.connections_per_address_max),
            rejected: ConnectionLimit::new(REJECTED_MAX, REJECTED_MAX),
            rejection: b"",
            rejected_total: AtomicU64::new(0),
            meters: Arc::new(Meters::new(config.audit.clone())),
            tracer: config.tracer.clone(),
            audit: config.audit.clone(),
            budget: Budget::new(config.held_bytes_max),
        }
    }

    /// Sends `rejection` to clients whose connection exceeds a limit, before the connection is closed.
    #[must_use]
    pub fn reject_with(self, rejection: &'static [u8]) -> Self {
        Self { rejection, ..self }
    }

    /// The time limit for requests that set none.
    pub fn request_timeout(&self) -> Duration {
        self.request_timeout
    }

    /// The time that running requests have to finish when the server stops.
    pub fn drain_timeout(&self) -> Duration {
        self.drain_timeout
    }

    /// The maximum number of connections.
    pub fn connections_max(&self) -> usize {
        self.connections_max
    }

    /// The number of connections that exceeded a limit, since the start.
    pub fn rejected_total(&self) -> u64 {
        self.rejected_total.load(Ordering::Relaxed)
    }

    /// Performs the handshake of a connection from `address`.
    ///
    /// # Errors
    /// Fails if a connection limit is reached, or if the handshake fails.
    pub async fn receive(
        &self,
        socket: TcpStream,
        address: SocketAddr,
    ) -> io::Result<(Io, AcceptedConnection)> {
        let permit = match self.limit.take(address.ip()) {
            Ok(permit) => permit,
            Err(limit_reached) => return Err(self.reject(socket, address, limit_reached).await),
        };
        set_socket_options(&socket)?;
        let Security::Tls(tls) = &self.security else {
            let caller = Caller::new(address, &self.admission, None);
            return Ok((Either::Left(socket), self.connection(caller, Trust::without_certificate(), permit)));
        };
        let (settings, changes) = tls.for_new_connection();
        let stream =
            self.tls_handshake(TlsAcceptor::from(settings.config), socket).await.inspect_err(|error| {
                self.meters.handshakes_refused.increment(1);
                // A connection closed before any byte is a port check, not an error.
                if !matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset) {
                    self.log(address, "TLS handshake failed", &error.to_string());
                }
            })?;
        let chain = stream.get_ref().1.peer_certificates();
        let caller = match chain {
            None if settings.requires_certificate => Caller::without_certificate(address),
            chain => Caller::new(address, &self.admission, chain),
        };
        let trust = changes.trust(chain);
        Ok((Either::Right(stream), self.connection(caller, trust, permit)))
    }

    async fn tls_handshake(&self, tls: TlsAcceptor, socket: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let handshake = tls.accept(socket);
        let timed_out = |_| io::Error::new(ErrorKind::TimedOut, "the TLS handshake took too long");
        timeout(self.handshake_timeout, handshake).await.map_err(timed_out)?
    }

    /// Tells a client that a limit is reached. Returns the error for the caller.
    async fn reject(&self, socket: TcpStream, address: SocketAddr, limit_reached: LimitReached) -> io::Error {
        self.meters.connections_refused.increment(1);
        self.rejected_total.fetch_add(1, Ordering::Relaxed);
        self.log(address, "connection refused: the limit is reached", &limit_reached.to_string());
        if let Ok(_permit) = self.rejected.take(address.ip()) {
            let reject = async {
                let mut io: Io = match &self.security {
                    Security::Plaintext => Either::Left(socket),
                    Security::Tls(tls) => {
                        let tls = TlsAcceptor::from(tls.for_new_connection().0.config);
                        Either::Right(self.tls_handshake(tls, socket).await?)
                    }
                };
                io.write_all(self.rejection).await?;
                io.shutdown().await?;
                // Closing a socket with unread data would discard what the client has not read yet.
                while io.read(&mut [0; 1024]).await? > 0 {}
                Ok::<_, io::Error>(())
            };
            // The connection is closed in any case.
            let _timed_out = timeout(REJECT_TIMEOUT, reject).await;
        }
        io::Error::other(limit_reached)
    }

    /// Logs a connection event, unless the same happened recently to others from this address.
    fn log(&self, address: SocketAddr, what: &'static str, reason: &str) {
        match self.meters.repeats.log(Some(address.ip()), &format!("{what}: {reason}"), Instant::now()) {
            Some(repeats) => info!(%address, reason, repeats = repeats.field(), "{what}"),
            None => debug!(%address, reason, "{what}"),
        }
    }

    fn connection(&self, caller: Caller, trust: Trust, permit: ConnectionPermit) -> AcceptedConnection {
        AcceptedConnection {
            by_certificate: caller.clone(),
            caller,
            audit: self.audit.clone(),
            meters: Arc::clone(&self.meters),
            tracer: self.tracer.clone(),
            trust,
            share: self.budget.share(),
            _counted: GaugeGuard::new(&self.meters.connections),
            _permit: permit,
        }
    }
}

impl AcceptedConnection {
    /// Authenticates by a token, whose rights replace those of the certificate.
    ///
    /// # Errors
    /// Fails if the token is malformed, unknown or revoked.
    pub fn authenticate(&mut self, token: &str) -> Result<(), Failure> {
        self.caller = self.caller.with_token(token)?;
        Ok(())
    }

    /// Returns to the rights of the certificate.
    pub fn forget_token(&mut self) {
        self.caller = self.by_certificate.clone();
    }

    /// Records a refused call in the audit log.
    pub fn refused(&self, call: &str, code: Code, reason: &str) {
        let failure = Some((code.name(), reason));
        let caller = &self.caller.to_string();
        self.audit.refused(Record { caller, call, request_id: "", about: "", failure });
    }

    /// Starts to measure a request, or several that are answered together.
    pub fn begin(&self) -> RunningRequest {
        RunningRequest { since: Instant::now(), followed: self.tracer.follow(|| None).map(Box::new) }
    }

    /// Counts requests that were answered together. `failures` has the codes of those that failed.
    pub fn answered(&self, running: &RunningRequest, name: &'static str, requests: usize, failures: &[Code]) {
        self.meters.answered_together(Kind::Redis, requests.saturating_sub(failures.len()), running.since);
        failures.iter().for_each(|code| self.meters.count_failed(Kind::Redis, *code));
        if let Some(followed) = &running.followed {
            let failure = failures.first().map(|code| code.name().to_owned());
            self.tracer.record(Span { failure, ..followed.end(name) });
        }
    }

    /// Sets the size of this connection's requests that are held in memory.
    ///
    /// # Errors
    /// Fails if the connections together would exceed the limit for held bytes.
    pub fn hold(&self, bytes: usize) -> Result<(), Failure> {
        self.share.hold(bytes)
    }

    /// The current rights of the client.
    ///
    /// # Errors
    /// Fails if the client may do nothing at all.
    pub fn rights(&self) -> Result<Arc<Rights>, Failure> {
        self.caller.rights()
    }

    /// Whether the server has a users file. Without one, tokens are ignored.
    pub fn has_users_file(&self) -> bool {
        self.caller.has_users_file()
    }

    /// Waits until the certificate of the connection is no longer trusted, and returns the reason.
    pub async fn distrusted(&mut self) -> String {
        self.trust.lost().await
    }
}
