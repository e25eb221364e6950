//! A gRPC client directly on HTTP/2, in plaintext. It shares the machine with the servers, so it has no task and no system call for
//! each request.

use std::cell::Cell;
use std::error::Error;

use buffa::Message;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use h2::client::{Builder, ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{HeaderMap, HeaderValue, Method, Request, Uri, header};
use raftmap_etcd_proto::Unary;
use tokio::io::{self, BufReader};
use tokio::net::TcpStream;
use tokio::task::spawn_local;

use crate::exit::Failure;

pub(super) const WATCH: &str = "/etcdserverpb.Watch/Watch";

/// A message follows a compression flag and its length.
const PREFIX_BYTES: usize = 5;
const BUFFER_BYTES: usize = 256 << 10;
/// The largest window to which gRPC for Go grows.
const WINDOW_BYTES: u32 = 16 << 20;

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum CallError {
    #[error("{0}")]
    Connection(#[from] h2::Error),
    #[error("invalid request: {0}")]
    Request(#[from] http::Error),
    #[error("invalid response: {0}")]
    Response(#[from] buffa::DecodeError),
    #[error("gRPC status {code}: {message}")]
    Status { code: String, message: String },
    #[error("the server ended the call without a response")]
    Ended,
    #[error("no server is connected")]
    Disconnected,
}

impl From<CallError> for Failure {
    fn from(error: CallError) -> Self {
        Self::Failed(error.to_string())
    }
}

/// One connection to each server. Like etcd's client, it uses them in turn, and skips those that are closed.
pub(super) struct Servers {
    connections: Vec<(Authority, SendRequest<Bytes>)>,
    next: Cell<usize>,
}

impl Servers {
    pub(super) async fn connect(endpoints: &[Authority]) -> Result<Self, Failure> {
        let mut connections = Vec::new();
        for endpoint in endpoints {
            let failed = |error| Failure::Failed(format!("cannot connect to {endpoint}: {error}"));
            connections.push((endpoint.clone(), connect(endpoint).await.map_err(failed)?));
        }
        Ok(Self { connections, next: Cell::new(0) })
    }

    /// Makes a call with one request and one response.
    pub(super) async fn call<R: Unary>(&self, request: &R) -> Result<R::Response, CallError> {
        let (response, mut requests) = self.start(R::PATH).await?;
        requests.send_data(framed(request), true)?;
        let mut responses = Responses::of(response).await?;
        let message = responses.next().await?.ok_or(CallError::Ended)?;
        // The status follows the message.
        while responses.next::<R::Response>().await?.is_some() {}
        Ok(message)
    }

    /// Starts a call with several requests. It stays open until the first result is dropped.
    pub(super) async fn stream(
        &self,
        path: &'static str,
        messages: impl Iterator<Item = impl Message>,
    ) -> Result<(SendStream<Bytes>, Responses), CallError> {
        let (response, mut requests) = self.start(path).await?;
        for message in messages {
            requests.send_data(framed(&message), false)?;
        }
        Ok((requests, Responses::of(response).await?))
    }

    async fn start(&self, path: &'static str) -> Result<(ResponseFuture, SendStream<Bytes>), CallError> {
        for _ in &self.connections {
            let index = self.next.replace((self.next.get() + 1) % self.connections.len());
            let (authority, connection) = &self.connections[index];
            let Ok(mut connection) = connection.clone().ready().await else { continue };
            let uri = Uri::builder().scheme(Scheme::HTTP).authority(authority.clone());
            let request = Request::builder()
                .method(Method::POST)
                .uri(uri.path_and_query(PathAndQuery::from_static(path)).build()?)
                .header(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"))
                .header(header::TE, HeaderValue::from_static("trailers"));
            return Ok(connection.send_request(request.body(())?, false)?);
        }
        Err(CallError::Disconnected)
    }
}

async fn connect(endpoint: &Authority) -> Result<SendRequest<Bytes>, Box<dyn Error>> {
    let tcp = TcpStream::connect(endpoint.as_str()).await?;
    tcp.set_nodelay(true)?;
    let (reader, mut writer) = tcp.into_split();
    // `h2` flushes after each large frame. The pipe gathers all frames that are ready into one write, as gRPC for Go does.
    let (pipe, gathered) = io::duplex(BUFFER_BYTES);
    spawn_local(async move {
        io::copy_buf(&mut BufReader::with_capacity(BUFFER_BYTES, gathered), &mut writer).await
    });
    let (requests, connection) = Builder::new()
        .initial_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .handshake(io::join(BufReader::with_capacity(BUFFER_BYTES, reader), pipe))
        .await?;
    // The calls on the connection report how it ended.
    spawn_local(connection);
    Ok(requests)
}

fn framed(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut frame = Vec::with_capacity(PREFIX_BYTES + length as usize);
    frame.put_u8(0);
    frame.put_u32(length);
    message.encode(&mut frame);
    frame.into()
}

/// The messages that a server sends in one call.
pub(super) struct Responses {
    body: RecvStream,
    received: BytesMut,
}

impl Responses {
    async fn of(response: ResponseFuture) -> Result<Self, CallError> {
        let (head, body) = response.await?.into_parts();
        check_status(&head.headers)?;
        Ok(Self { body, received: BytesMut::new() })
    }

    /// The next message; `None` if the call has ended without an error.
    pub(super) async fn next<R: Message>(&mut self) -> Result<Option<R>, CallError> {
        loop {
            if let Some(mut length) = self.received.get(1..PREFIX_BYTES) {
                let end = PREFIX_BYTES + length.get_u32() as usize;
                if self.received.len() >= end {
                    let mut message = self.received.split_to(end).freeze();
                    message.advance(PREFIX_BYTES);
                    return Ok(Some(R::decode(&mut message)?));
                }
            }
            let Some(data) = self.body.data().await.transpose()? else {
                self.body.trailers().await?.as_ref().map_or(Ok(()), check_status)?;
                return Ok(None);
            };
            self.body.flow_control().release_capacity(data.len())?;
            self.received.extend_from_slice(&data);
        }
    }
}

fn check_status(headers: &HeaderMap) -> Result<(), CallError> {
    let text = |value: &HeaderValue| String::from_utf8_lossy(value.as_bytes()).into_owned();
    match headers.get("grpc-status") {
        Some(code) if code != "0" => {
            let message = headers.get("grpc-message").map(text).unwrap_or_default();
            Err(CallError::Status { code: text(code), message })
        }
        _ => Ok(()),
    }
}
