//! Serves the connections of a port that speaks HTTP, or responds with the limit that they exceed.

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::BoxFuture;
use http::{HeaderMap, HeaderValue, Request, header};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use tokio::io::BufReader;
use tokio::net::{TcpListener, TcpStream, UnixListener};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tokio_util::either::Either;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info};

use super::connection::{self, CloseRequest, PortSettings, Version};
use super::handler::Handler;
use super::takeover::Duplex;
use super::{body, host_names};
use crate::api::{Code, Failure};
use crate::front::port::callers::access::Caller;
use crate::front::port::config::{ClientPortConfig, Security};
use crate::front::port::connections::accept::{
    Acceptor, Admitted, Counted, REJECT_TIMEOUT, Verdict, set_socket_options,
};
use crate::front::port::connections::connection_limit::LimitReached;
use crate::front::port::memory::stall::GAVE_WAY;
use crate::listen::OpenPort;
use crate::tls::renewal::Trust;

/// How long a connection without the required certificate is served. A browser reconnects automatically.
const NO_CERTIFICATE_TIMEOUT: Duration = Duration::from_secs(10);

/// Size of reads from a socket. TLS alone would read 4 KiB at a time.
const SOCKET_READ_BYTES: usize = 16 << 10;

/// The first byte of a TLS connection (RFC 8446, section 5.1).
const TLS_HANDSHAKE: u8 = 22;

/// Time after which a rejected client may retry.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Where connections arrive, and how they are secured.
pub struct Entrance {
    /// The socket.
    pub listener: Listener,
    /// The security of its connections.
    pub security: Security,
    /// Whether TCP connections that do not start with a TLS handshake are served in plain text.
    pub also_plaintext: bool,
}

/// A listening socket.
#[derive(Debug)]
pub enum Listener {
    /// TCP.
    Tcp(TcpListener),
    /// A Unix socket. Its clients count as those of the loopback address.
    Unix(UnixListener),
}

impl Entrance {
    pub(crate) fn tcp(listener: TcpListener, security: Security) -> Self {
        Self { listener: Listener::Tcp(listener), security, also_plaintext: false }
    }
}

/// What the connections of a port share.
pub(crate) struct HttpServer {
    acceptor: Arc<Acceptor>,
    settings: PortSettings,
    handler: Arc<dyn Handler>,
}

impl HttpServer {
    pub(crate) fn new(
        acceptor: impl Into<Arc<Acceptor>>,
        config: Arc<ClientPortConfig>,
        stop: CancellationToken,
        handler: Arc<dyn Handler>,
    ) -> Arc<Self> {
        let gave_way = Arc::new(grpc_status(&*handler, &Failure::unknown(Code::Overloaded, GAVE_WAY)));
        Arc::new(Self {
            acceptor: acceptor.into(),
            settings: PortSettings { config, stop, gave_way },
            handler,
        })
    }

    /// Serves the connections of `entrance` until the port is closed.
    pub(crate) fn open(self: &Arc<Self>, entrance: Entrance) -> io::Result<OpenPort> {
        let Entrance { listener, security, also_plaintext } = entrance;
        let (server, stop) = (Arc::clone(self), self.settings.stop.clone());
        match listener {
            Listener::Tcp(listener) => OpenPort::open(listener, stop, move |socket, address| {
                // In the order of arrival, which tasks do not keep: older connections must not replace a new one.
                let counted = server.acceptor.count(address);
                Arc::clone(&server).serve_tcp(socket, address, counted, security.clone(), also_plaintext)
            }),
            Listener::Unix(listener) => Ok(OpenPort::open_unix(listener, stop, move |socket, address| {
                let counted = server.acceptor.count(address);
                Arc::clone(&server).serve_socket(Box::new(socket), address, counted, security.clone())
            })),
        }
    }

    async fn serve_tcp(
        self: Arc<Self>,
        socket: TcpStream,
        address: SocketAddr,
        counted: (Counted, Option<LimitReached>),
        security: Security,
        also_plaintext: bool,
    ) {
        if let Err(error) = set_socket_options(&socket) {
            return debug!(%address, %error, "the connection failed");
        }
        let mut first = [TLS_HANDSHAKE];
        if also_plaintext {
            Box::pin(counted.0.briefly(socket.peek(&mut first))).await;
        }
        let security = if first == [TLS_HANDSHAKE] { security } else { Security::Plaintext };
        self.serve_socket(Box::new(socket), address, counted, security).await;
    }

    /// The steps are boxed, so that a connection has only the memory for the one that it is in.
    async fn serve_socket(
        self: Arc<Self>,
        socket: Box<dyn Duplex>,
        address: SocketAddr,
        counted: (Counted, Option<LimitReached>),
        security: Security,
    ) {
        let buffered = |socket| futures::future::ok(BufReader::with_capacity(SOCKET_READ_BYTES, socket));
        let admit = Box::pin(self.acceptor.admit((socket, address), counted, &security, buffered));
        let served: BoxFuture<'_, ()> = match self.settings.stop.run_until_cancelled(admit).await {
            Some(Ok((Either::Left(socket), verdict, counted))) => {
                self.serve_or_reject(socket, Version::FromFirstBytes, verdict, counted)
            }
            Some(Ok((Either::Right(stream), verdict, counted))) => {
                let version = Version::of_alpn(stream.get_ref().1.alpn_protocol());
                self.serve_or_reject(Box::new(stream), version, verdict, counted)
            }
            Some(Err(error)) => return debug!(%address, %error, "the connection failed"),
            None => return,
        };
        served.await;
    }

    fn serve_or_reject(
        &self,
        io: Box<dyn Duplex>,
        version: Version,
        verdict: Verdict,
        counted: Counted,
    ) -> BoxFuture<'_, ()> {
        let io = self.handler.adapt(io);
        let Verdict { admitted: Admitted { caller, trust, without_certificate }, exceeded } = verdict;
        match (exceeded, without_certificate) {
            (None, None) => self.serve(io, version, caller, trust).map(|()| drop(counted)).boxed(),
            (None, Some(permit)) => {
                self.serve_without_certificate(io, version, caller).map(|()| drop((permit, counted))).boxed()
            }
            (Some(limit), _) => {
                async move { counted.briefly(self.reject(io, version, caller, limit)).await }.boxed()
            }
        }
    }

    /// Serves a client without the required certificate for a short time: it can open the console, which explains what
    /// is missing.
    async fn serve_without_certificate(&self, io: Box<dyn Duplex>, version: Version, caller: Caller) {
        let close_request = async {
            sleep(NO_CERTIFICATE_TIMEOUT).await;
            let reason = "it presented no certificate".to_owned();
            CloseRequest { reason, drain_timeout: self.settings.config.handshake_timeout }
        };
        self.serve_until(io, version, caller, close_request).await;
    }

    async fn serve(&self, io: Box<dyn Duplex>, version: Version, caller: Caller, mut trust: Trust) {
        let close_request = async {
            let reason = trust.lost().await;
            caller.distrust();
            info!(reason, "closing a connection");
            CloseRequest { reason, drain_timeout: self.settings.config.drain_timeout }
        };
        self.serve_until(io, version, caller.clone(), close_request).await;
    }

    async fn serve_until(
        &self,
        io: Box<dyn Duplex>,
        version: Version,
        caller: Caller,
        close_request: impl Future<Output = CloseRequest> + Send,
    ) {
        debug!(%caller, ?version, "connected");
        let handle = {
            let (handler, caller) = (Arc::clone(&self.handler), caller.clone());
            let (config, is_plaintext) =
                (Arc::clone(&self.settings.config), version == Version::FromFirstBytes);
            move |request: Request<Incoming>, stall| {
                if is_plaintext
                    && let Some(failure) = host_names::refusal(&request, &config.host_names)
                    && handler.may_serve_a_page(&request)
                {
                    return std::future::ready(handler.reject(request.headers(), &failure)).boxed();
                }
                Arc::clone(&handler).handle(caller.clone(), request, stall)
            }
        };
        match connection::serve(io, version, &self.settings, pin!(close_request), Box::new(handle)).await {
            Ok(()) => debug!(%caller, "disconnected"),
            Err(error) => debug!(%caller, %error, "disconnected"),
        }
    }

    /// Responds to the first request with the limit that was reached, and closes the connection. A client that only
    /// finds its connection closed would look for the cause elsewhere. Probes are served: a full server is not dead.
    async fn reject(
        &self,
        io: Box<dyn Duplex>,
        version: Version,
        caller: Caller,
        limit_reached: LimitReached,
    ) {
        let reason = format!("this server has too many connections: {limit_reached}");
        let failure = Failure::not_applied(Code::Overloaded, reason.clone())
            .over_limit(limit_reached.limit() as u64)
            .retry_after(RETRY_AFTER);
        let responded = Arc::new(Notify::new());
        let handle = {
            let (responded, handler) = (Arc::clone(&responded), Arc::clone(&self.handler));
            move |request: Request<Incoming>, stall| {
                if handler.is_probe(request.uri().path()) {
                    return Arc::clone(&handler).handle(caller.clone(), request, stall);
                }
                let (responded, handler, failure) =
                    (Arc::clone(&responded), Arc::clone(&handler), failure.clone());
                Box::pin(async move {
                    responded.notify_one();
                    let (parts, mut body) = request.into_parts();
                    body::discard(&mut body, &parts.headers, Instant::now() + REJECT_TIMEOUT / 2).await;
                    handler.reject(&parts.headers, &failure)
                })
            }
        };
        let close_request = async {
            let _timed_out = timeout(REJECT_TIMEOUT / 2, responded.notified()).await;
            CloseRequest { reason, drain_timeout: REJECT_TIMEOUT }
        };
        if let Err(error) =
            connection::serve(io, version, &self.settings, pin!(close_request), Box::new(handle)).await
        {
            debug!(%error, "a connection that was turned away failed");
        }
    }
}

/// The trailers with which `handler` reports a failure in gRPC.
fn grpc_status(handler: &dyn Handler, failure: &Failure) -> HeaderMap {
    let request =
        HeaderMap::from_iter([(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"))]);
    let (mut head, body) = handler.reject(&request, failure).into_parts();
    head.headers.remove(header::CONTENT_TYPE);
    let body = body.collect().now_or_never().and_then(Result::ok);
    body.and_then(|body| body.trailers().cloned()).unwrap_or(head.headers)
}
