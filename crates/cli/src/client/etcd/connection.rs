//! A connection to an etcd server: TCP, TLS, HTTP/2, and the user's token.

use std::error::Error;
use std::time::Duration;

use buffa::Message;
use connectrpc::client::{CallOptions, ClientConfig};
use connectrpc::{ConnectError, ErrorCode};
use futures::StreamExt;
use futures::stream::BoxStream;
use http::HeaderValue;
use raftmap_client::{Grpc, look_up, with_causes};
use raftmap_etcd_proto::Unary;
use raftmap_etcd_proto::etcdserverpb::watch_request::RequestUnion;
use raftmap_etcd_proto::etcdserverpb::{
    AuthenticateRequest, WatchCreateRequest, WatchRequest, WatchResponse,
};
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::access::{Access, User};

/// For the DNS lookup, TCP and TLS together.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// A larger response fails with [`ErrorCode::ResourceExhausted`]. The list of a million leases fits, and so does a
/// value of 32 MiB.
const RESPONSE_BYTES_MAX: usize = 40 << 20;

pub(crate) type WatchResponses = BoxStream<'static, Result<WatchResponse, ConnectError>>;

/// Clones share the connection.
#[derive(Clone)]
pub(crate) struct Connection(Grpc);

impl Connection {
    /// Connects and logs in. If the server cannot be reached, the code is [`ErrorCode::Unavailable`].
    pub(crate) async fn open(access: &Access) -> Result<Self, ConnectError> {
        let Self(mut grpc) = Self::open_without_timeout(access).await?;
        grpc.config = grpc.config.with_default_timeout(REQUEST_TIMEOUT);
        Ok(Self(grpc))
    }

    /// Like [`Self::open`], for calls that may take any time.
    pub(crate) async fn open_without_timeout(access: &Access) -> Result<Self, ConnectError> {
        let mut etcd = tokio::time::timeout(CONNECT_TIMEOUT, Self::connect(access))
            .await
            .map_err(|_| {
                ConnectError::deadline_exceeded(format!("no connection within {CONNECT_TIMEOUT:?}"))
            })?
            .map_err(|error| ConnectError::unavailable(with_causes(&*error)))?;
        if let Some(user) = &access.user
            && let Some(token) = etcd.log_in(user).await?
        {
            etcd.0.config = etcd.0.config.with_default_header("token", token);
        }
        Ok(etcd)
    }

    async fn connect(Access { address, tls, .. }: &Access) -> Result<Self, Box<dyn Error + Send + Sync>> {
        let config = ClientConfig::new(address.uri.clone())
            .with_compression(connectrpc::CompressionRegistry::new())
            .with_default_max_message_size(RESPONSE_BYTES_MAX);
        let tcp = TcpStream::connect(&*look_up(&address.host, address.port).await?).await?;
        tcp.set_nodelay(true)?;
        let Some(tls) = tls else { return Ok(Self(Grpc::over(Box::new(tcp), config).await?)) };
        let name = ServerName::try_from(address.host.clone())?;
        let stream = TlsConnector::from(tls.clone()).connect(name, tcp).await?;
        Ok(Self(Grpc::over(Box::new(stream), config).await?))
    }

    /// The user's token; `None` if the server has authentication disabled.
    async fn log_in(&self, user: &User) -> Result<Option<HeaderValue>, ConnectError> {
        let request = AuthenticateRequest { name: user.name.clone(), password: user.password.clone() };
        match self.call_with(request, CallOptions::default().with_timeout(REQUEST_TIMEOUT)).await {
            Ok(response) => HeaderValue::try_from(response.token)
                .map(Some)
                .map_err(|_| ConnectError::internal("the token has invalid characters")),
            Err(error) if error.code == ErrorCode::FailedPrecondition => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Calls the method that takes `request`.
    pub(crate) async fn call<R: Unary>(&self, request: R) -> Result<R::Response, ConnectError> {
        self.call_with(request, CallOptions::default()).await
    }

    async fn call_with<R: Unary>(
        &self,
        request: R,
        options: CallOptions,
    ) -> Result<R::Response, ConnectError> {
        let (_, response) = self.0.unary(R::PATH, request.encode_to_bytes(), options).await?;
        Grpc::decode(response)
    }

    /// Starts a watch on a stream of its own.
    pub(crate) async fn watch(
        &self,
        create: WatchCreateRequest,
        options: CallOptions,
    ) -> Result<WatchResponses, ConnectError> {
        let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let responses =
            self.0.bidi_stream("/etcdserverpb.Watch/Watch", request.encode_to_bytes(), options).await?;
        Ok(responses.map(|response| Grpc::decode(response?)).boxed())
    }
}
