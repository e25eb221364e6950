//! Accepts connections for protocols other than HTTP, with the same limits on connections, certificates, users and
//! tokens.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use metrics::counter;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;
use tracing::warn;

use super::callers::access::Caller;
use super::callers::admission::{ALL_KEYS, Admission};
use super::config::{ClientPortConfig, Security};
use super::connections::accept::{Acceptor, Admitted, Counted, Verdict, set_socket_options};
use super::http::http_service::HeldMemory;
use super::memory::budget::{Budget, Reservation};
use super::memory::pools;
use super::meters::{Kind, Meters};
use crate::api::{Code, Failure};
use crate::observe::audit::{Audit, Record};
use crate::observe::traces::{Followed, Span, Tracer};
use crate::tls::renewal::Trust;
use crate::users::Rights;

/// A plaintext connection, or a TLS connection after its handshake.
pub type Io = Either<TcpStream, TlsStream<TcpStream>>;

/// Answers a client that has sent plain text instead of a TLS handshake.
type PlaintextRefusal = fn(TcpStream) -> BoxFuture<'static, io::Result<()>>;

/// The first byte of a TLS connection (RFC 8446, section 5.1).
const TLS_HANDSHAKE: u8 = 22;
/// How long a client without TLS is answered. Meanwhile, it counts as a handshake.
const PLAINTEXT_TIMEOUT: Duration = Duration::from_secs(2);
/// So much of an error is logged. A script can return one of any length.
const REASON_BYTES_MAX: usize = 512;

/// Accepts connections: checks limits, performs the TLS handshake and identifies the client.
pub struct ConnectionAcceptor {
    acceptor: Acceptor,
    security: Security,
    request_timeout: Duration,
    drain_timeout: Duration,
    connections_max: usize,
    /// The response to a connection that exceeds a limit.
    rejection: &'static [u8],
    refuse_plaintext: Option<PlaintextRefusal>,
    meters: Arc<Meters>,
    tracer: Tracer,
    audit: Audit,
    budget: Arc<Budget>,
    work_budget: Arc<Budget>,
}

/// A client's connection: its identity, rights and memory.
pub struct AcceptedConnection {
    /// The identity by certificate. `caller` is the one in use, which may come from a token.
    by_certificate: Caller,
    caller: Caller,
    port_has_password: bool,
    knows_password: bool,
    audit: Audit,
    meters: Arc<Meters>,
    tracer: Tracer,
    trust: Trust,
    share: Arc<Reservation>,
    _counted: Counted,
}

/// A Redis request that was refused for a limit.
#[expect(missing_docs, reason = "the names say it")]
pub struct OverLimit<'a> {
    pub address: SocketAddr,
    pub command: &'static str,
    /// The hash of the script.
    pub script: Option<&'a str>,
    pub database: usize,
    pub limit: &'static str,
    /// The error that the client gets.
    pub reason: &'a str,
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
        let meters = Arc::new(Meters::new(config.audit.clone()));
        Self {
            acceptor: Acceptor::new(Arc::new(admission), config, Arc::clone(&meters)),
            security,
            request_timeout: config.request_timeout,
            drain_timeout: config.drain_timeout,
            connections_max: config.connections_max,
            rejection: b"",
            refuse_plaintext: None,
            meters,
            tracer: config.tracer.clone(),
            audit: config.audit.clone(),
            budget: pools::MEMORY.add(Budget::new(config.held_bytes_max)),
            work_budget: Budget::new(0),
        }
    }

    /// Sends `rejection` to clients whose connection exceeds a limit, before the connection is closed.
    #[must_use]
    pub fn reject_with(self, rejection: &'static [u8]) -> Self {
        Self { rejection, ..self }
    }

    /// Lets `refuse` answer the clients that send plain text although the port has TLS.
    #[must_use]
    pub fn refuse_plaintext_with(self, refuse: PlaintextRefusal) -> Self {
        Self { refuse_plaintext: Some(refuse), ..self }
    }

    /// If the port has a password, clients without a certificate or a token have no rights until
    /// [`AcceptedConnection::admit_by_password`].
    #[must_use]
    pub fn with_password(mut self, has_password: bool) -> Self {
        self.acceptor.has_password = has_password;
        self
    }

    /// Adds a second pool of memory, for what requests build while they run.
    #[must_use]
    pub fn with_work_bytes(self, bytes: fn() -> usize) -> Self {
        Self { work_budget: pools::MEMORY.add(Budget::for_large(bytes)), ..self }
    }

    /// An empty share of that pool. One of a connection gives way if its client is stalled.
    pub fn work_memory(&self, connection: Option<&AcceptedConnection>) -> HeldMemory {
        HeldMemory(
            self.work_budget.share(&connection.map(|it| Arc::clone(&it.share.stall)).unwrap_or_default()),
        )
    }

    /// An empty share of the memory for requests, for those that arrive through other servers.
    pub fn request_memory(&self) -> HeldMemory {
        HeldMemory(self.budget.share(&Arc::default()))
    }

    /// Logs an event of a connection, unless its address has caused the same one recently.
    pub fn log(&self, address: SocketAddr, what: &'static str, reason: &str) {
        self.acceptor.log(address, what, reason);
    }

    /// Counts a Redis request that exceeds a limit, and logs it unless the same command has exceeded that limit recently.
    pub fn note_over_limit(&self, request: &OverLimit<'_>) {
        let OverLimit { address, command, script, database, limit, reason } = *request;
        counter!("raftmap_redis_over_limit_total").increment(1);
        if let Some(repeats) = self.meters.repeats.log(None, &format!("{command}: {limit}"), Instant::now()) {
            let (reason, repeats) =
                (&reason[..reason.floor_char_boundary(REASON_BYTES_MAX)], repeats.field());
            warn!(%address, command, script, database, limit, reason, repeats, "a Redis request was refused for a limit");
        }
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
        self.acceptor.refused_total()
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
        set_socket_options(&socket)?;
        let counted = self.acceptor.count(address);
        let expect_tls = |socket| self.expect_tls(socket);
        match self.acceptor.admit((socket, address), counted, &self.security, expect_tls).await? {
            (io, Verdict { admitted, exceeded: None }, counted) => {
                Ok((io, self.connection(admitted, counted)))
            }
            (io, Verdict { exceeded: Some(limit), .. }, counted) => {
                counted.briefly(self.reject(io)).await;
                Err(io::Error::other(limit))
            }
        }
    }

    /// Refuses plain text in the protocol of the port, because its client could not read a TLS alert.
    async fn expect_tls(&self, socket: TcpStream) -> io::Result<TcpStream> {
        let Some(refuse) = self.refuse_plaintext else { return Ok(socket) };
        let mut first = [0];
        if socket.peek(&mut first).await? == 0 || first == [TLS_HANDSHAKE] {
            return Ok(socket);
        }
        let _ended = timeout(PLAINTEXT_TIMEOUT, refuse(socket)).await;
        Err(io::Error::other("the client sent plain text, but this port requires TLS"))
    }

    /// Tells a client that a limit is reached.
    async fn reject(&self, mut io: Io) -> io::Result<()> {
        io.write_all(self.rejection).await?;
        io.shutdown().await?;
        // Closing a socket with unread data would discard what the client has not read yet.
        while io.read(&mut [0; 1024]).await? > 0 {}
        Ok(())
    }

    fn connection(&self, Admitted { caller, trust, .. }: Admitted, counted: Counted) -> AcceptedConnection {
        AcceptedConnection {
            by_certificate: caller.clone(),
            caller,
            port_has_password: self.acceptor.has_password,
            knows_password: false,
            audit: self.audit.clone(),
            meters: Arc::clone(&self.meters),
            tracer: self.tracer.clone(),
            trust,
            share: self.budget.share(&Arc::default()),
            _counted: counted,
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
        self.knows_password = false;
        Ok(())
    }

    /// Allows all keys to a client that has sent the password of the port.
    pub fn admit_by_password(&mut self) {
        self.forget_token();
        self.knows_password = true;
    }

    /// Returns to the rights of the certificate.
    pub fn forget_token(&mut self) {
        self.caller = self.by_certificate.clone();
        self.knows_password = false;
    }

    /// Records a refused call in the audit log.
    pub fn refused(&self, call: &str, code: Code, reason: &str) {
        let failure = Some((code.name(), reason));
        let caller = &self.caller.to_string();
        self.audit.refused(Record { caller, call, request_id: "", about: "", failure });
    }

    /// Records an act on the whole server with its user, in the log and the audit log.
    pub fn acted(&self, call: &str, about: &str) {
        let caller = &self.caller.to_string();
        tracing::info!(caller, call, about, "a Redis client has acted on all databases or clients");
        self.audit.admin(Record { caller, call, request_id: "", about, failure: None });
    }

    /// Records that such an act may not have been completed.
    pub fn act_failed(&self, call: &str) {
        let failure = Some((Code::Deadline.name(), "it has failed, or its outcome is unknown"));
        self.audit.admin(Record {
            caller: &self.caller.to_string(),
            call,
            request_id: "",
            about: "",
            failure,
        });
    }

    /// Stands for the user, alike at all servers and on all connections.
    pub fn user_number(&self) -> u64 {
        self.caller.user_number()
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

    /// Like [`Self::hold`], but waits for memory, at most for `timeout`.
    ///
    /// # Errors
    /// Fails if the connections together would still exceed the limit then.
    pub async fn hold_within(&self, bytes: usize, timeout: Duration) -> Result<(), Failure> {
        if self.share.hold(bytes).is_ok() {
            return Ok(());
        }
        self.share.grow_within(bytes.saturating_sub(self.share.bytes()), timeout).await
    }

    /// Waits for a step of the client, such as reading a reply.
    ///
    /// # Errors
    /// Fails if the client is stalled, and others need the memory that it holds. The connection must then be closed.
    pub fn wait_for<F: Future>(
        &self,
        client: F,
    ) -> impl Future<Output = Result<F::Output, Failure>> + use<F> {
        let stall = Arc::clone(&self.share.stall);
        async move { stall.wait_for(client).await }
    }

    /// The current rights of the client.
    ///
    /// # Errors
    /// Fails if the client may do nothing at all.
    pub fn rights(&self) -> Result<Arc<Rights>, Failure> {
        if self.knows_password {
            return Ok(Arc::clone(&ALL_KEYS));
        }
        if self.port_has_password && self.caller.is_anonymous() {
            return Err(Failure::not_applied(Code::Unauthenticated, "this port requires a password"));
        }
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
