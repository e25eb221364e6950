//! Ports for other protocols over HTTP, with the same limits on connections, certificates, users and tokens as the
//! client port.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{HeaderMap, Request, Response};
use hyper::body::{Body, Incoming};
use raftmap_state::validate::RequestLimits;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use super::encoded::EncodedSizes;
use super::handler::{AnyBody, Handler, Responding, any_body, responding};
use super::http_server::{Entrance, HttpServer};
use super::takeover::Duplex;
use super::{body, timeouts};
use crate::api::{Call, Failure, FailureOutcome, by_deadline};
use crate::front::port::arrival::Arrival;
use crate::front::port::callers::access::Caller;
use crate::front::port::callers::admission::Admission;
use crate::front::port::callers::directory::Login;
use crate::front::port::config::{ClientPortConfig, Security};
use crate::front::port::connections::accept::Acceptor;
use crate::front::port::memory::budget::{Budget, Reservation};
use crate::front::port::memory::pools;
use crate::front::port::memory::pools::too_many_scans;
use crate::front::port::memory::stall::Stall;
use crate::front::port::meters::{GaugeGuard, Kind, Meters};
use crate::listen::OpenPort;
use crate::observe::audit::Record;
use crate::users::Rights;

/// Memory limit for all probes together.
const PROBE_BYTES_MAX: usize = 16 << 20;

/// A protocol over HTTP/2 and HTTP/1.1.
pub trait HttpService: Send + Sync + 'static {
    /// The body of a response.
    type Body: Body<Data = Bytes, Error = io::Error> + Send + 'static;

    /// Handles a request. Its timeout was removed from the headers: it is the deadline of [`HttpCall::node_call`].
    fn handle(
        self: Arc<Self>,
        call: HttpCall,
        request: Request<Incoming>,
    ) -> impl Future<Output = Response<Self::Body>> + Send + 'static;

    /// The response to a request with these headers on a connection that exceeds a limit.
    fn reject(&self, request: &HeaderMap, failure: &Failure) -> Response<Self::Body>;

    /// Whether a request for this path asks for health or status. It is served even if the port is full.
    fn is_probe(&self, _path: &str) -> bool {
        false
    }

    /// Whether [`Self::handle`] refuses this request in any case. On a shared port, it then also gets those for
    /// raftmap's own API.
    fn refuses(&self, _request: &Request<Incoming>) -> bool {
        false
    }

    /// What HTTP is read from and written to, after TLS.
    fn adapt(&self, connection: Box<dyn Duplex>) -> Box<dyn Duplex> {
        connection
    }
}

/// An open port of an [`HttpService`].
pub struct HttpPort(OpenPort);

impl HttpPort {
    /// Serves `service` on `listener` until `stop` is cancelled, or the port is closed or dropped, which cancels it.
    /// The limits of `config` apply to this port alone. Needs a tokio runtime.
    ///
    /// # Errors
    /// Fails if the listener's address cannot be determined.
    pub fn open<S: HttpService>(
        listener: TcpListener,
        (security, admission): (Security, Admission),
        config: ClientPortConfig,
        limits: &RequestLimits,
        service: Arc<S>,
        stop: CancellationToken,
    ) -> io::Result<Self> {
        Self::open_at(Entrance::tcp(listener, security), admission, config, limits, service, stop)
    }

    /// Like [`Self::open`], for any kind of listener.
    ///
    /// # Errors
    /// Fails if the listener cannot be used.
    pub fn open_at<S: HttpService>(
        entrance: Entrance,
        admission: Admission,
        config: ClientPortConfig,
        limits: &RequestLimits,
        service: Arc<S>,
        stop: CancellationToken,
    ) -> io::Result<Self> {
        let (meters, config) = (Arc::new(Meters::new(config.audit.clone())), Arc::new(config));
        let handler = ServiceHandler::new(service, &config, &meters, limits);
        let acceptor = Acceptor::new(Arc::new(admission), &config, meters);
        HttpServer::new(acceptor, config, stop, Arc::new(handler)).open(entrance).map(Self)
    }

    /// The address that it listens on.
    pub fn address(&self) -> SocketAddr {
        self.0.address()
    }

    /// Accepts no further connections, gives running requests the drain timeout to finish, and returns once all
    /// connections are closed.
    pub async fn close(self) {
        self.0.close().await;
    }
}

/// What the calls of one port share.
struct Port {
    config: Arc<ClientPortConfig>,
    meters: Arc<Meters>,
    sizes: EncodedSizes,
    budget: Arc<Budget>,
    /// Separate from `budget`, so that slow readers of streams do not block requests.
    stream_budget: Arc<Budget>,
    probe_budget: Arc<Budget>,
    /// Counts the long responses that are being sent, each of which holds a snapshot.
    snapshots: Arc<Budget>,
}

pub(crate) struct ServiceHandler<S> {
    pub(crate) service: Arc<S>,
    port: Arc<Port>,
}

impl<S> ServiceHandler<S> {
    pub(crate) fn new(
        service: Arc<S>,
        config: &Arc<ClientPortConfig>,
        meters: &Arc<Meters>,
        limits: &RequestLimits,
    ) -> Self {
        let port = Port {
            config: Arc::clone(config),
            meters: Arc::clone(meters),
            sizes: EncodedSizes::new(limits),
            budget: pools::MEMORY.add(Budget::new(config.held_bytes_max)),
            stream_budget: pools::watch_budget(),
            probe_budget: Budget::new(PROBE_BYTES_MAX),
            // Each of these responses holds some rows that are not counted.
            snapshots: pools::SNAPSHOTS.add(Budget::new(
                config.scans_max.min(crate::memory::limit_bytes() / LONG_RESPONSE_BYTES + 1),
            )),
        };
        Self { service, port: Arc::new(port) }
    }

    /// A handler for another service, which shares the memory and the limits of this one.
    pub(crate) fn beside(&self, service: Arc<S>) -> Self {
        Self { service, port: Arc::clone(&self.port) }
    }
}

impl<S: HttpService> Handler for ServiceHandler<S> {
    fn handle(
        self: Arc<Self>,
        caller: Caller,
        mut request: Request<Incoming>,
        stall: Arc<Stall>,
    ) -> Responding {
        let config = &self.port.config;
        let timeout = timeouts::take(request.headers_mut()).unwrap_or(config.request_timeout);
        let deadline = Instant::now() + timeout.min(config.request_timeout_max);
        let traceparent = || request.headers().get("traceparent").and_then(|value| value.to_str().ok());
        let arrival = Arrival::new(&config.tracer, deadline, traceparent, "");
        let (port, is_probe) = (Arc::clone(&self.port), self.is_probe(request.uri().path()));
        let call = HttpCall { caller, arrival, port, stall, is_probe };
        responding(Arc::clone(&self.service).handle(call, request))
    }

    fn is_probe(&self, path: &str) -> bool {
        self.service.is_probe(path)
    }

    fn reject(&self, request: &HeaderMap, failure: &Failure) -> Response<AnyBody> {
        self.service.reject(request, failure).map(any_body)
    }

    fn adapt(&self, connection: Box<dyn Duplex>) -> Box<dyn Duplex> {
        self.service.adapt(connection)
    }
}

/// How a call of an etcd client is counted in metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EtcdCall {
    /// It changes nothing.
    Read,
    /// It may change keys or leases.
    Write,
    /// It waits for other clients, or is a stream.
    Wait,
}

/// One request to an [`HttpService`]: its caller, deadline and trace.
pub struct HttpCall {
    caller: Caller,
    arrival: Arrival,
    port: Arc<Port>,
    stall: Arc<Stall>,
    is_probe: bool,
}

impl HttpCall {
    /// Identifies the caller by its token, else by its connection. A server that may lag catches up before it refuses.
    ///
    /// # Errors
    /// Fails if the token is malformed, unknown or revoked.
    pub async fn identify(&mut self, token: Option<&str>) -> Result<(), Failure> {
        self.caller = self.caller.identify(token, || self.node_call()).await?;
        Ok(())
    }

    /// The current rights of the caller.
    ///
    /// # Errors
    /// Fails if the caller may do nothing at all.
    pub fn rights(&self) -> Result<Arc<Rights>, Failure> {
        self.caller.rights()
    }

    /// Checks a token, without changing the rights of this call.
    ///
    /// # Errors
    /// Fails if the token is malformed, unknown or revoked, or if the connection may not be used at all.
    pub fn check_token(&self, token: &str) -> Result<(), Failure> {
        self.caller.with_token(token)?.rights().map(drop)
    }

    /// The replicated user that the caller is, if any.
    pub fn login(&self) -> Option<&Login> {
        self.caller.login()
    }

    /// The size of the largest message of a request, in binary or as text.
    pub fn message_bytes_max(&self, is_binary: bool) -> usize {
        self.port.sizes.of_format(is_binary).encoded_bytes
    }

    /// Records an administrator's call in the audit log.
    pub fn audit(&self, call: &str, failure: Option<&Failure>) {
        let (caller, failure) = (&self.caller.to_string(), failure.map(|it| (it.code.name(), &*it.reason)));
        self.port.config.audit.admin(Record { caller, call, request_id: "", about: "", failure });
    }

    /// Whether the server has a users file.
    pub fn has_users_file(&self) -> bool {
        self.caller.has_users_file()
    }

    /// When the caller stops waiting, but no later than the longest timeout that the port allows.
    fn deadline(&self) -> Instant {
        self.arrival.deadline
    }

    /// The call to the node for this request.
    pub fn node_call(&self) -> Call {
        Call { request_id: String::new(), deadline: self.deadline(), trace: self.arrival.trace() }
    }

    /// A call to the node for one step of a long request or a stream. Its time starts now.
    pub fn next_node_call(&self) -> Call {
        Call { deadline: Instant::now() + self.port.config.request_timeout, ..self.node_call() }
    }

    /// An empty share of the port's memory for requests and responses.
    pub fn memory(&self) -> HeldMemory {
        HeldMemory(if self.is_probe { &self.port.probe_budget } else { &self.port.budget }.share(&self.stall))
    }

    /// An empty share of the port's memory for the messages of streams.
    pub fn stream_memory(&self) -> HeldMemory {
        HeldMemory(self.port.stream_budget.share(&self.stall))
    }

    /// Whether the response was dropped because its client was stalled, and others needed what it held.
    pub fn has_given_way(&self) -> bool {
        self.stall.has_lost_response.load(Ordering::Acquire)
    }

    /// See [`crate::Backend::crowding_views`]. Call it before [`Self::hold_snapshot`].
    pub fn end_snapshots_before(&self, opened_before: Instant) {
        self.port.snapshots.reclaim_older(opened_before.into());
    }

    /// Waits until this request may hold a snapshot while its response is sent, until the result is dropped.
    ///
    /// # Errors
    /// Fails at `deadline`.
    pub async fn hold_snapshot(&self, deadline: Instant) -> Result<impl Send + Sync + use<>, Failure> {
        let share = self.port.snapshots.share(&self.stall);
        let held = share.grow_within(1, deadline.saturating_duration_since(Instant::now())).await;
        held.map(|()| share).map_err(|_| too_many_scans(&self.port.config))
    }

    /// Reads the only message of a request, and adds it to `memory`: a binary one with the prefix of gRPC, which is
    /// kept, or else text.
    ///
    /// # Errors
    /// Fails if the message is too large, incomplete, compressed or late, or if the memory is used up.
    pub async fn read_message(
        &self,
        body: &mut Incoming,
        is_grpc: bool,
        memory: &HeldMemory,
    ) -> Result<Bytes, Failure> {
        let message =
            std::pin::pin!(body::take(body, is_grpc, self.port.sizes.of_format(is_grpc), &memory.0));
        by_deadline(self.deadline(), FailureOutcome::NotApplied, message).await
    }

    /// Reads and drops the rest of a refused request. Some clients miss a response that comes before its end.
    pub async fn discard(&self, body: &mut Incoming, request: &HeaderMap) {
        body::discard(body, request, self.deadline()).await;
    }

    /// Counts a running watch, until the result is dropped.
    pub fn count_watch(&self) -> impl Send + Sync + use<> {
        GaugeGuard::new(&self.port.meters.watches)
    }

    /// Records the result of the request in metrics, logs and traces. `name` is that of its span.
    pub fn record(&self, kind: EtcdCall, name: &'static str, failure: Option<&Failure>) {
        let kind = match kind {
            EtcdCall::Read => Kind::EtcdRead,
            EtcdCall::Write => Kind::EtcdWrite,
            EtcdCall::Wait => Kind::EtcdWait,
        };
        match failure {
            None => self.port.meters.answered(kind, &self.caller, "", self.arrival.since),
            Some(failure) => self.port.meters.failed(kind, &self.caller, "", failure),
        }
        self.arrival.answered(&self.port.config.tracer, name, "", failure);
    }
}

/// A port sends one long response at a time for each so many bytes of the server's memory.
const LONG_RESPONSE_BYTES: usize = 32 << 20;

/// A share of a port's memory. It is released on drop.
pub struct HeldMemory(pub(crate) Arc<Reservation>);

impl HeldMemory {
    /// The size of the share.
    pub fn bytes(&self) -> usize {
        self.0.bytes()
    }

    /// Raises the share to `bytes` that are already in use, even if the port has less left.
    pub fn overdraw_to(&self, bytes: usize) {
        self.0.overdraw(bytes.saturating_sub(self.bytes()));
    }

    /// Whether others are waiting for this port's memory.
    pub fn has_waiters(&self) -> bool {
        self.0.has_waiters()
    }

    /// Waits until those are served.
    pub async fn yield_to_waiters(&self) {
        self.0.yield_to_waiters().await;
    }

    /// Changes the share to `bytes` in total.
    ///
    /// # Errors
    /// Fails if the port has less left.
    pub fn hold(&self, bytes: usize) -> Result<(), Failure> {
        self.0.hold(bytes)
    }

    /// Releases the share, and waits at most for `timeout` until it can be `bytes`.
    ///
    /// # Errors
    /// Fails if the port still has less left then.
    pub async fn hold_within(&self, bytes: usize, timeout: Duration) -> Result<(), Failure> {
        self.0.hold(0)?;
        self.0.grow_within(bytes, timeout).await
    }
}
