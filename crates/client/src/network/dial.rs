//! Opens connections: TCP, TLS 1.3, HTTP/2, and gRPC on top.

use std::io;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use connectrpc::Protocol;
use connectrpc::client::{BoxFuture, ClientBody, ClientConfig, ClientTransport};
use futures::future::OptionFuture;
use hyper::body::Incoming;
use hyper::client::conn::http2::{self, SendRequest};
use hyper::header::{HeaderName, HeaderValue};
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use raftmap_proto::v1::MapClient;
use tokio::io::BufReader;
use tokio::sync::{Semaphore, oneshot};
use tokio_rustls::TlsConnector;

use super::endpoint::Endpoint;
use super::grpc::{Grpc, Socket};
use super::login::with_login;
use super::tcp::connect_to_host;
use super::version::VersionCheck;
use crate::error::{CLUSTER_HEADER, with_causes};
use crate::lookup::{Lookup, why_unresolved};
use crate::security::{Credentials, Secured};

/// For the DNS lookup, TCP, TLS and HTTP/2 together.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a connection in use is checked, and how long the check may take. This detects servers that are paused or
/// cut off.
const PING_INTERVAL: Duration = Duration::from_secs(2);
const PING_TIMEOUT: Duration = Duration::from_secs(4);
/// The size of the read buffer. TLS itself reads only 4 KiB at a time.
const SOCKET_READ_BYTES: usize = 64 << 10;
/// The flow-control windows: how much unread data a server may send. They are fixed, because one slow scan would make
/// an adaptive window too small.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;
/// The maximum size of a frame. A server writes each frame with its own system call.
const FRAME_BYTES_MAX: u32 = 64 << 10;
/// The maximum size of a message from a server: the largest value, which has 64 MiB, and the rest of its response.
pub(super) const MESSAGE_BYTES_MAX: usize = 80 << 20;
/// How long an unused connection may take to close gracefully.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// An HTTP/2 connection, shared by all calls to a server.
#[derive(Clone)]
pub(crate) struct Transport {
    requests: SendRequest<ClientBody>,
    /// The cluster that requests are meant for. Behind a proxy, one connection can lead to several.
    cluster: Arc<OnceLock<HeaderValue>>,
    /// When the last clone is dropped, the connection closes.
    _alive: Arc<oneshot::Sender<()>>,
}

impl ClientTransport for Transport {
    type ResponseBody = Incoming;
    type Error = hyper::Error;

    fn send(
        &self,
        mut request: Request<ClientBody>,
    ) -> BoxFuture<'static, Result<Response<Self::ResponseBody>, Self::Error>> {
        if let Some(cluster) = self.cluster.get() {
            request.headers_mut().insert(HeaderName::from_static(CLUSTER_HEADER), cluster.clone());
        }
        Box::pin(self.requests.clone().send_request(with_login(request)))
    }
}

impl Transport {
    pub(super) fn is_closed(&self) -> bool {
        self.requests.is_closed()
    }
}

/// How many long calls (watches and waiting transactions) may use one connection; further ones open another. A server
/// handles at least 256 requests at a time on each, so this leaves room for other calls.
const LONG_CALLS_MAX: usize = 128;

/// One open connection, and the gRPC clients that make calls on it.
pub(crate) struct Channel {
    /// Permits for long calls.
    pub(super) long_permits: Arc<Semaphore>,
    /// Whether any call on this connection has succeeded.
    pub(super) has_succeeded: AtomicBool,
    /// Whether the server has passed the check of its cluster. Until then, it is only asked for the members.
    pub(super) is_verified: AtomicBool,
    pub(super) version: VersionCheck,
    pub(super) credentials: Option<Arc<Credentials>>,
    /// For the shared stream.
    pub(super) map: MapClient<Transport>,
    /// For all other calls.
    pub(super) grpc: Grpc,
    pub(super) transport: Transport,
}

/// Why connecting failed. No request was sent.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum DialError {
    #[error("no connection within {CONNECT_TIMEOUT:?}")]
    TimedOut,
    #[error("connect: {0}")]
    Tcp(String),
    #[error("TLS: {0}")]
    Tls(String),
    #[error("TLS: {0}")]
    Certificate(String),
    #[error("HTTP/2: {0}")]
    Http(String),
    #[error("the client is shutting down")]
    Closing,
}

/// Connects to `endpoint`, and creates the clients.
pub(super) async fn dial(
    endpoint: &Endpoint,
    secured: Option<&Secured>,
    cluster: Arc<OnceLock<HeaderValue>>,
) -> Result<Channel, DialError> {
    let credentials = OptionFuture::from(secured.map(Secured::current)).await;
    let transport = Transport { cluster, ..transport(endpoint, credentials.as_deref()).await? };
    let headers = credentials.as_ref().map(|it| it.headers.clone()).unwrap_or_default();
    let config = ClientConfig::new(endpoint.uri(secured.is_some()))
        .with_protocol(Protocol::Grpc)
        .with_compression(connectrpc::CompressionRegistry::new())
        .with_default_headers(headers)
        .with_default_max_message_size(MESSAGE_BYTES_MAX);
    let sender = transport.clone();
    Ok(Channel {
        long_permits: Arc::new(Semaphore::new(LONG_CALLS_MAX)),
        has_succeeded: AtomicBool::new(false),
        is_verified: AtomicBool::new(false),
        version: VersionCheck::default(),
        credentials,
        map: MapClient::new(transport.clone(), config.clone()),
        grpc: Grpc::new(move |request| sender.send(request), config),
        transport,
    })
}

/// Connects to `endpoint`. Boxed, so that other crates do not compile TLS and HTTP/2 again.
pub(super) fn transport<'a>(
    endpoint: &'a Endpoint,
    credentials: Option<&'a Credentials>,
) -> BoxFuture<'a, Result<Transport, DialError>> {
    let connecting = connect(endpoint, credentials.map(|it| &it.tls));
    Box::pin(async {
        tokio::time::timeout(CONNECT_TIMEOUT, connecting)
            .await
            .map_err(|_| why_unresolved(endpoint.address().0).map_or(DialError::TimedOut, DialError::Tcp))?
    })
}

async fn connect(
    endpoint: &Endpoint,
    tls: Option<&Arc<rustls::ClientConfig>>,
) -> Result<Transport, DialError> {
    let (host, port) = endpoint.address();
    let tcp = connect_to_host(Lookup::start(host, port), 0, Duration::MAX).await.map_err(DialError::Tcp)?;
    tcp.set_nodelay(true).map_err(|error| DialError::Tcp(error.to_string()))?;
    let Some(tls) = tls else {
        return handshake(Box::new(tcp)).await;
    };
    let tcp = BufReader::with_capacity(SOCKET_READ_BYTES, tcp);
    let connector = TlsConnector::from(Arc::clone(tls));
    let stream = connector.connect(endpoint.server_name(), tcp).await.map_err(handshake_failed)?;
    if stream.get_ref().1.alpn_protocol() != Some(b"h2") {
        return Err(DialError::Tls("the server does not speak HTTP/2".to_owned()));
    }
    handshake(Box::new(stream)).await
}

async fn handshake(socket: Box<dyn Socket>) -> Result<Transport, DialError> {
    let (requests, connection) = http2::Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .adaptive_window(false)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES_MAX)
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT)
        .handshake(TokioIo::new(socket))
        .await
        .map_err(|e| DialError::Http(with_causes(&e)))?;
    let (alive, released) = oneshot::channel();
    tokio::spawn(async move {
        let mut connection = std::pin::pin!(connection);
        tokio::select! {
            // The calls on the connection report how it ended.
            _ = &mut connection => {}
            _ = released => drop(tokio::time::timeout(CLOSE_TIMEOUT, connection).await),
        }
    });
    Ok(Transport { requests, cluster: Arc::default(), _alive: Arc::new(alive) })
}

fn handshake_failed(error: io::Error) -> DialError {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(_)) => DialError::Certificate(error.to_string()),
        Some(rustls::Error::InvalidMessage(_)) => {
            DialError::Tls(format!("the server does not speak TLS on this port ({error})"))
        }
        _ => DialError::Tls(error.to_string()),
    }
}
