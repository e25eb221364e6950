//! Serves the connections of a port that speaks HTTP, or responds with the limit that they exceed.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{HeaderMap, Request, Response};
use hyper::body::{Body, Incoming};
use tokio::io::{AsyncRead, AsyncWrite, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tokio_util::either::Either;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info};

use super::accept::{Acceptor, Admitted, REJECT_TIMEOUT, Verdict};
use super::access::Caller;
use super::body;
use super::config::ClientPortConfig;
use super::connection::{self, CloseRequest, Version};
use super::connection_limit::LimitReached;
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
    ) -> impl Future<Output = Response<Self::Body>> + Send + 'static;

    /// The response to a request with these headers on a connection that exceeds a limit.
    fn reject(&self, request: &HeaderMap, failure: &Failure) -> Response<Self::Rejection>;
}

/// What the connections of a port share.
pub(super) struct HttpServer<H> {
    pub(super) acceptor: Acceptor,
    pub(super) config: Arc<ClientPortConfig>,
    pub(super) stop: CancellationToken,
    pub(super) handler: Arc<H>,
}

impl<H: Handler> HttpServer<H> {
    /// Serves the connections of `listener` until the port is closed.
    pub(super) fn open(self, listener: TcpListener) -> io::Result<OpenPort> {
        let (stop, server) = (self.stop.clone(), Arc::new(self));
        OpenPort::open(listener, stop, move |socket, address| {
            Arc::clone(&server).serve_socket(socket, address)
        })
    }

    async fn serve_socket(self: Arc<Self>, socket: TcpStream, address: SocketAddr) {
        let buffered = |socket| BufReader::with_capacity(SOCKET_READ_BYTES, socket);
        match self.stop.run_until_cancelled(self.acceptor.admit(socket, address, buffered)).await {
            Some(Ok((Either::Left(socket), verdict, _counted))) => {
                self.serve_or_reject(socket, Version::FromFirstBytes, verdict).await;
            }
            Some(Ok((Either::Right(stream), verdict, _counted))) => {
                let version = Version::of_alpn(stream.get_ref().1.alpn_protocol());
                self.serve_or_reject(stream, version, verdict).await;
            }
            Some(Err(error)) => debug!(%address, %error, "the connection failed"),
            None => {}
        }
    }

    async fn serve_or_reject<I>(&self, io: I, version: Version, verdict: Verdict)
    where
        I: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        match verdict {
            Verdict::Serve(Admitted { caller, trust, without_certificate: None }) => {
                self.serve(io, version, caller, trust).await;
            }
            Verdict::Serve(Admitted { caller, without_certificate: Some(_permit), .. }) => {
                self.serve_without_certificate(io, version, caller).await;
            }
            Verdict::Reject(limit) => {
                // The connection is closed in either case.
                let _timed_out = timeout(REJECT_TIMEOUT, self.reject(io, version, limit)).await;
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
}
