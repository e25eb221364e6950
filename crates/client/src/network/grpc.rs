//! gRPC calls on an HTTP/2 connection. The program `raftmap` also calls etcd with them.
//!
//! Only the encoding and decoding of messages is generic. The calls work on bytes, and return boxed futures, so they are
//! compiled once, in this crate.

use std::sync::Arc;

use buffa::{DecodeError, DecodeOptions, Message};
use bytes::Bytes;
use connectrpc::client::{
    BoxFuture, CallOptions, ClientBody, ClientConfig, ClientTransport, call_bidi_stream, call_server_stream,
    call_unary,
};
use connectrpc::{ConnectError, ErrorCode, Protocol, Spec, StreamType};
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use hyper::body::Incoming;
use hyper::client::conn::http2;
use hyper::{HeaderMap, Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncRead, AsyncWrite};

use super::encoded::{Encoded, EncodedView};

/// The memory that the repeated fields of a decoded response may take.
const ELEMENT_BYTES_MAX: usize = 128 << 20;

/// A connection, with or without TLS.
pub trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

type Calling<'a, T> = BoxFuture<'a, Result<T, ConnectError>>;
type Messages = BoxStream<'static, Result<Bytes, ConnectError>>;
type Sending = BoxFuture<'static, hyper::Result<Response<Incoming>>>;

/// Makes calls. A `path` names the method, as `/package.Service/Method`. Clones share the connection.
#[derive(Clone)]
pub struct Grpc {
    sender: Sender,
    /// The address, and the defaults of each call.
    pub config: ClientConfig,
}

impl Grpc {
    /// Uses an existing connection. `send` sends one HTTP request on it.
    pub(super) fn new(
        send: impl Fn(Request<ClientBody>) -> Sending + Send + Sync + 'static,
        config: ClientConfig,
    ) -> Self {
        Self { sender: Sender(Arc::new(send)), config: config.with_protocol(Protocol::Grpc) }
    }

    /// Starts HTTP/2 on `socket`. It sends no pings, because etcd closes connections with frequent ones.
    pub fn over(socket: Box<dyn Socket>, config: ClientConfig) -> BoxFuture<'static, hyper::Result<Self>> {
        Box::pin(async move {
            let (requests, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(socket)).await?;
            // The calls on the connection report how it ended.
            tokio::spawn(connection);
            Ok(Self::new(move |request| Box::pin(requests.clone().send_request(request)), config))
        })
    }

    /// Calls a method with one response. Returns its headers and its message.
    pub fn unary(
        &self,
        path: &'static str,
        request: Bytes,
        options: CallOptions,
    ) -> Calling<'_, (HeaderMap, Bytes)> {
        Box::pin(async move {
            let (spec, request) = (Spec::client(path, StreamType::Unary), Encoded { bytes: request });
            let call =
                call_unary::<_, _, EncodedView<'static>>(&self.sender, &self.config, spec, request, options);
            let (headers, message, _trailers) = call.await?.into_parts();
            Ok((headers, message.into_bytes()))
        })
    }

    /// Calls a method that responds with a stream.
    pub(super) fn server_stream(&self, path: &'static str, request: Bytes) -> Calling<'_, Messages> {
        Box::pin(async move {
            let (spec, request) = (Spec::client(path, StreamType::ServerStream), Encoded { bytes: request });
            let options = CallOptions::default();
            let call = call_server_stream::<_, _, EncodedView<'static>>(
                &self.sender,
                &self.config,
                spec,
                request,
                options,
            );
            // After an error, the stream keeps returning it, so that a failed call never looks complete.
            let messages = stream::unfold(call.await?, async |mut call| {
                let message = call.message::<Encoded>().await.transpose()?;
                Some((message.map(|message| message.bytes().clone()), call))
            });
            Ok(messages.boxed())
        })
    }

    /// Calls a method that streams in both directions, and sends it one request. That direction stays open.
    pub fn bidi_stream(
        &self,
        path: &'static str,
        request: Bytes,
        options: CallOptions,
    ) -> Calling<'_, Messages> {
        Box::pin(async move {
            let spec = Spec::client(path, StreamType::BidiStream);
            let mut call =
                call_bidi_stream::<_, _, EncodedView<'static>>(&self.sender, &self.config, spec, options)
                    .await?;
            call.send(Encoded { bytes: request }).await?;
            // The sender keeps the connection open.
            let messages = stream::try_unfold((call, self.sender.clone()), async |(mut call, sender)| {
                Ok(call.message::<Encoded>().await?.map(|message| (message.bytes().clone(), (call, sender))))
            });
            Ok(messages.boxed())
        })
    }

    /// Calls a method that streams in both directions. `requests` are sent while the responses are polled.
    pub(super) fn exchange(
        &self,
        path: &'static str,
        mut requests: BoxStream<'static, Bytes>,
    ) -> Calling<'_, Messages> {
        Box::pin(async move {
            let (spec, options) = (Spec::client(path, StreamType::BidiStream), CallOptions::default());
            let call =
                call_bidi_stream::<_, _, EncodedView<'static>>(&self.sender, &self.config, spec, options);
            let (mut sending, receiving) = call.await?.into_split();
            // If a request cannot be sent, the responses say why.
            let send = stream::once(async move {
                while let Some(bytes) = requests.next().await
                    && sending.send(Encoded { bytes }).await.is_ok()
                {}
                None
            });
            let responses = stream::try_unfold(receiving, async |mut call| {
                Ok(call.message::<Encoded>().await?.map(|message| (message.bytes().clone(), call)))
            });
            let ended = stream::iter([Err(ConnectError::unavailable("the stream was interrupted"))]);
            Ok(stream::select(send, responses.chain(ended).map(Some)).filter_map(std::future::ready).boxed())
        })
    }

    /// Decodes a response.
    ///
    /// # Errors
    /// If it is malformed, or has too many elements.
    pub fn decode<M: Message>(mut response: Bytes) -> Result<M, ConnectError> {
        let decoded = DecodeOptions::new().with_element_memory_limit(ELEMENT_BYTES_MAX).decode(&mut response);
        decoded.map_err(|error| {
            let is_too_large = matches!(error, DecodeError::ElementMemoryLimitExceeded);
            let code = if is_too_large { ErrorCode::ResourceExhausted } else { ErrorCode::Internal };
            ConnectError::new(code, format!("failed to decode response: {error}"))
        })
    }
}

/// Any connection, as one type for connectrpc.
#[derive(Clone)]
struct Sender(Arc<dyn Fn(Request<ClientBody>) -> Sending + Send + Sync>);

impl ClientTransport for Sender {
    type ResponseBody = Incoming;
    type Error = hyper::Error;

    fn send(&self, request: Request<ClientBody>) -> Sending {
        self.0(request)
    }
}
