//! A gRPC connection without retries, whose calls can be left unread or cancelled.

use std::sync::Arc;

use buffa::Message;
use bytes::{Buf, Bytes, BytesMut};
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use http::HeaderMap;
use tokio_util::task::AbortOnDropHandle;

use super::target::{Outcome, Target, text};

const PREFIX_BYTES: usize = 5;
/// Streams that are not read must not take the window of the others.
const CONNECTION_WINDOW_BYTES: u32 = 1 << 30;

#[derive(Clone)]
pub struct Grpc {
    requests: SendRequest<Bytes>,
    driver: Arc<AbortOnDropHandle<Result<(), h2::Error>>>,
}

/// A call. Dropping it cancels it.
pub struct Call {
    requests: SendStream<Bytes>,
    head: ResponseFuture,
    body: Option<RecvStream>,
    received: BytesMut,
    _driver: Arc<AbortOnDropHandle<Result<(), h2::Error>>>,
}

impl Grpc {
    /// # Errors
    /// Fails if there is no connection.
    pub async fn connect(target: &Target) -> Outcome<Self> {
        let mut builder = h2::client::Builder::new();
        builder.initial_connection_window_size(CONNECTION_WINDOW_BYTES).max_local_error_reset_streams(None);
        let (requests, connection) = builder.handshake(target.dial().await?).await.map_err(text)?;
        Ok(Self { requests, driver: Arc::new(AbortOnDropHandle::new(tokio::spawn(connection))) })
    }

    /// Starts a call whose requests are a stream.
    ///
    /// # Errors
    /// Fails if the connection is closed.
    pub async fn open(&self, path: &str) -> Outcome<Call> {
        let request = http::Request::post(format!("http://127.0.0.1/{path}"));
        let request = request.header("content-type", "application/grpc").body(()).map_err(text)?;
        let mut ready = self.requests.clone().ready().await.map_err(text)?;
        let (head, requests) = ready.send_request(request, false).map_err(text)?;
        Ok(Call { requests, head, body: None, received: BytesMut::new(), _driver: Arc::clone(&self.driver) })
    }

    /// Gets a page, and returns its HTTP status.
    pub(crate) async fn page_status(&self, path: &str) -> Outcome<http::StatusCode> {
        let request = http::Request::get(format!("http://127.0.0.1{path}")).body(()).map_err(text)?;
        let mut ready = self.requests.clone().ready().await.map_err(text)?;
        let (head, _requests) = ready.send_request(request, true).map_err(text)?;
        Ok(head.await.map_err(text)?.status())
    }

    /// Starts a call with one request.
    ///
    /// # Errors
    /// Fails if the connection is closed.
    pub async fn start(&self, path: &str, request: &impl Message) -> Outcome<Call> {
        let mut call = self.open(path).await?;
        // A server may refuse a call by its headers and end the stream. The response then has the reason.
        let _ended = call.requests.send_data(framed(&request.encode_to_vec()), true);
        Ok(call)
    }
}

impl Call {
    /// Sends an encoded message in a frame of its own.
    ///
    /// # Errors
    /// Fails if the call has ended.
    pub fn send(&mut self, message: &[u8]) -> Outcome<()> {
        self.requests.send_data(framed(message), false).map_err(text)
    }

    /// The next message.
    ///
    /// # Errors
    /// Returns the status with which the call ended, or why it broke.
    pub async fn next(&mut self) -> Outcome<Bytes> {
        let body = match &mut self.body {
            Some(body) => body,
            none => match (&mut self.head).await.map_err(text)?.into_parts() {
                (head, _) if head.headers.contains_key("grpc-status") => return Err(status(&head.headers)),
                (_, body) => none.insert(body),
            },
        };
        loop {
            if let Some([_, length @ ..]) = self.received.first_chunk::<PREFIX_BYTES>()
                && let bytes = u32::from_be_bytes(*length) as usize
                && self.received.len() >= PREFIX_BYTES + bytes
            {
                self.received.advance(PREFIX_BYTES);
                return Ok(self.received.split_to(bytes).freeze());
            }
            let Some(data) = body.data().await.transpose().map_err(text)? else {
                return Err(status(&body.trailers().await.map_err(text)?.unwrap_or_default()));
            };
            body.flow_control().release_capacity(data.len()).map_err(text)?;
            self.received.extend_from_slice(&data);
        }
    }
}

fn framed(message: &[u8]) -> Bytes {
    let length = u32::try_from(message.len()).expect("messages are below 4 GiB");
    [&[0][..], &length.to_be_bytes(), message].concat().into()
}

fn status(headers: &HeaderMap) -> String {
    let header = |name| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    format!("status {}: {}", header("grpc-status"), header("grpc-message"))
}
