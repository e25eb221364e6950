//! A connection to an etcd server: TCP, TLS, HTTP/2, and the user's token.

use std::error::Error;
use std::time::Duration;

use connectrpc::client::{BoxFuture, ClientBody, ClientConfig, ClientTransport};
use connectrpc::{ConnectError, ErrorCode, Protocol};
use http::{HeaderValue, Request, Response};
use hyper::body::Incoming;
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use raftmap_client::{look_up, with_causes};
use raftmap_etcd_proto::etcdserverpb::{
    AuthClient, AuthenticateRequest, KvClient, LeaseClient, MaintenanceClient, WatchClient,
};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::access::{Access, User};

/// For the DNS lookup, TCP and TLS together.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// A larger response fails with [`ErrorCode::ResourceExhausted`]. The list of a million leases fits, and so does a
/// value of 32 MiB.
const RESPONSE_BYTES_MAX: usize = 40 << 20;

/// The clients of the services that imports and exports need.
pub(crate) struct Connection {
    pub(crate) kv: KvClient<Transport>,
    pub(crate) lease: LeaseClient<Transport>,
    pub(crate) watch: WatchClient<Transport>,
    pub(crate) maintenance: MaintenanceClient<Transport>,
}

impl Connection {
    /// Connects and logs in. If the server cannot be reached, the code is [`ErrorCode::Unavailable`].
    pub(crate) async fn open(access: &Access) -> Result<Self, ConnectError> {
        let transport = tokio::time::timeout(CONNECT_TIMEOUT, Transport::connect(access))
            .await
            .map_err(|_| {
                ConnectError::deadline_exceeded(format!("no connection within {CONNECT_TIMEOUT:?}"))
            })?
            .map_err(|error| ConnectError::unavailable(with_causes(&*error)))?;
        let mut config = ClientConfig::new(access.address.uri.clone())
            .with_protocol(Protocol::Grpc)
            .with_default_timeout(REQUEST_TIMEOUT)
            .with_default_max_message_size(RESPONSE_BYTES_MAX);
        if let Some(user) = &access.user
            && let Some(token) = log_in(AuthClient::new(transport.clone(), config.clone()), user).await?
        {
            config = config.with_default_header("token", token);
        }
        Ok(Self {
            kv: KvClient::new(transport.clone(), config.clone()),
            watch: WatchClient::new(transport.clone(), config.clone()),
            maintenance: MaintenanceClient::new(transport.clone(), config.clone()),
            lease: LeaseClient::new(transport, config),
        })
    }
}

/// The user's token; `None` if the server has authentication disabled.
async fn log_in(auth: AuthClient<Transport>, user: &User) -> Result<Option<HeaderValue>, ConnectError> {
    let request = AuthenticateRequest { name: user.name.clone(), password: user.password.clone() };
    match auth.authenticate(request).await {
        Ok(response) => HeaderValue::try_from(response.into_owned().token)
            .map(Some)
            .map_err(|_| ConnectError::internal("the token has invalid characters")),
        Err(error) if error.code == ErrorCode::FailedPrecondition => Ok(None),
        Err(error) => Err(error),
    }
}

/// An HTTP/2 connection. It sends no pings, because etcd closes connections with frequent ones.
#[derive(Clone)]
pub(crate) struct Transport(SendRequest<ClientBody>);

impl Transport {
    async fn connect(Access { address, tls, .. }: &Access) -> Result<Self, Box<dyn Error + Send + Sync>> {
        let tcp = TcpStream::connect(&*look_up(&address.host, address.port).await?).await?;
        tcp.set_nodelay(true)?;
        let Some(tls) = tls else { return Ok(Self::over(tcp).await?) };
        let name = ServerName::try_from(address.host.clone())?;
        Ok(Self::over(TlsConnector::from(tls.clone()).connect(name, tcp).await?).await?)
    }

    async fn over(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> hyper::Result<Self> {
        let (requests, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
        // The calls on the connection report how it ended.
        tokio::spawn(connection);
        Ok(Self(requests))
    }
}

impl ClientTransport for Transport {
    type ResponseBody = Incoming;
    type Error = hyper::Error;

    fn send(&self, request: Request<ClientBody>) -> BoxFuture<'static, hyper::Result<Response<Incoming>>> {
        Box::pin(self.0.clone().send_request(request))
    }
}
