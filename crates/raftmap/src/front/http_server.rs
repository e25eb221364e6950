//! Serves the connections of a port that speaks HTTP, or responds with the limit that they exceed.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use http::{HeaderMap, HeaderValue, Request, Response, header};
use http_body_util::{BodyExt, Either as EitherBody};
use hyper::body::{Body, Incoming};
use tokio::io::{AsyncRead, AsyncWrite, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tokio_util::either::Either;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info};

use super::accept::{Acceptor, Admitted, Counted, REJECT_TIMEOUT, Verdict};
use super::access::Caller;
use super::body;
use super::config::ClientPortConfig;
use super::connection::{self, CloseRequest, PortSettings, Version};
use super::connection_limit::LimitReached;
use super::stall::{GAVE_WAY, Stall};
use crate::api::{Code, Failure};
use crate::listen::OpenPort;
use crate::tls::renewal::Trust;

/// How long a connection without the required certificate is served. A browser reconnects automatically.
const NO_CERTIFICATE_TIMEOUT: Duration = Duration::from_secs(10);

/// Size of reads from a socket. TLS alone would read 4 KiB at a time.
const SOCKET_READ_BYTES: usize = 16 << 10;

/// Time after which a rejected client may retry.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Responds to the requests of all connections.
pub(super) trait Handler: Send + Sync + 'static {
    type Body: Body<Data = Bytes, Error: std::error::Error + Send + Sync> + Send + 'static;
    type Rejection: Body<Data = Bytes, Error: std::error::Error + Send + Sync> + Send + 'static;

    fn handle(
        self: Arc<Self>,
        caller: Caller,
        request: Request<Incoming>,
        stall: Arc<Stall>,
    ) -> impl Future<Output = Response<Self::Body>> + Send + 'static;

    /// Whether a request for this path asks for health or status. It is served on a connection beyond the limit, too.
    fn is_probe(&self, path: &str) -> bool;

    /// The response to a request with these headers on a connection that exceeds a limit.
    fn reject(&self, request: &HeaderMap, failure: &Failure) -> Response<Self::Rejection>;
}

/// What the connections of a port share.
pub(super) struct HttpServer<H> {
    acceptor: Acceptor,
    settings: PortSettings,
    handler: Arc<H>,
}

impl<H: Handler> HttpServer<H> {
    /// Serves the connections of `listener` until the port is closed.
    pub(super) fn open(
        listener: TcpListener,
        acceptor: Acceptor,
        config: Arc<ClientPortConfig>,
        stop: CancellationToken,
        handler: H,
    ) -> io::Result<OpenPort> {
        let gave_way = Arc::new(grpc_status(&handler, &Failure::unknown(Code::Overloaded, GAVE_WAY)));
        let settings = PortSettings { config, stop: stop.clone(), gave_way };
        let server = Arc::new(Self { acceptor, settings, handler: Arc::new(handler) });
        OpenPort::open(listener, stop, move |socket, address| {
            Arc::clone(&server).serve_socket(socket, address)
        })
    }

    /// The steps are boxed, so that a connection has only the memory for the one that it is in.
    async fn serve_socket(self: Arc<Self>, socket: TcpStream, address: SocketAddr) {
        let buffered = |socket| BufReader::with_capacity(SOCKET_READ_BYTES, socket);
        let admit = Box::pin(self.acceptor.admit(socket, address, buffered));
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

    fn serve_or_reject<I>(
        &self,
        io: I,
        version: Version,
        verdict: Verdict,
        counted: Counted,
    ) -> BoxFuture<'_, ()>
    where
        I: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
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
    async fn serve_without_certificate<I>(&self, io: I, version: Version, caller: Caller)
    where
        I: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let close_request = async {
            sleep(NO_CERTIFICATE_TIMEOUT).await;
            let reason = "it presented no certificate".to_owned();
            CloseRequest { reason, drain_timeout: self.settings.config.handshake_timeout }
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
            CloseRequest { reason, drain_timeout: self.settings.config.drain_timeout }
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
            move |request: Request<Incoming>, stall| {
                // Boxed, because the future is moved several times before it runs.
                Box::pin(Arc::clone(&handler).handle(caller.clone(), request, stall))
            }
        };
        match connection::serve(io, version, &self.settings, close_request, handle).await {
            Ok(()) => debug!(%caller, "disconnected"),
            Err(error) => debug!(%caller, %error, "disconnected"),
        }
    }

    /// Responds to the first request with the limit that was reached, and closes the connection. A client that only
    /// finds its connection closed would look for the cause elsewhere. Probes are served: a full server is not dead.
    async fn reject<I>(&self, io: I, version: Version, caller: Caller, limit_reached: LimitReached)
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
            move |request: Request<Incoming>, stall| {
                let (responded, handler) = (Arc::clone(&responded), Arc::clone(&handler));
                let (caller, failure) = (caller.clone(), failure.clone());
                async move {
                    if handler.is_probe(request.uri().path()) {
                        return Box::pin(handler.handle(caller, request, stall)).await.map(EitherBody::Left);
                    }
                    responded.notify_one();
                    let (parts, mut body) = request.into_parts();
                    body::discard(&mut body, &parts.headers, Instant::now() + REJECT_TIMEOUT / 2).await;
                    handler.reject(&parts.headers, &failure).map(EitherBody::Right)
                }
            }
        };
        let close_request = async {
            let _timed_out = timeout(REJECT_TIMEOUT / 2, responded.notified()).await;
            CloseRequest { reason, drain_timeout: REJECT_TIMEOUT }
        };
        if let Err(error) = connection::serve(io, version, &self.settings, close_request, handle).await {
            debug!(%error, "a connection that was turned away failed");
        }
    }
}

/// The trailers with which `handler` reports a failure in gRPC.
fn grpc_status(handler: &impl Handler, failure: &Failure) -> HeaderMap {
    let request =
        HeaderMap::from_iter([(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"))]);
    let (mut head, body) = handler.reject(&request, failure).into_parts();
    head.headers.remove(header::CONTENT_TYPE);
    let body = body.collect().now_or_never().and_then(Result::ok);
    body.and_then(|body| body.trailers().cloned()).unwrap_or(head.headers)
}
