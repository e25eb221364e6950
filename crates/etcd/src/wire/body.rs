//! The body of a response: one message, or a stream of them.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt};
use http::{HeaderValue, Response, StatusCode, header};
use hyper::body::{Body, Frame, SizeHint};
use raftmap::api::{Code, Failure};
use raftmap::front::{EtcdCall, HeldMemory};

use super::{Format, Message, grpc_status, json_stream_error};
use crate::call::Call;
use crate::error::Error;

/// Maximum size of the pieces that a connection receives. HTTP/2 buffers a whole piece as soon as the client's window
/// has room for one byte. With small pieces, nearly all of what a slow client does not read stays here, where it is
/// counted.
const PIECE_BYTES_MAX: usize = 64 << 10;

/// The most memory that is counted for one message of a stream. A revision can be larger than all memory for streams,
/// and must still be sent.
const COUNTED_BYTES_MAX: usize = 16 << 20;

/// The encoded response to a call.
pub(crate) struct Reply {
    first: Bytes,
    rest: Option<BoxStream<'static, Result<Bytes, Error>>>,
    /// The memory that it holds until it is sent.
    bytes: usize,
}

impl Reply {
    pub(super) fn whole(bytes: Bytes) -> Self {
        Self { bytes: bytes.len(), first: bytes, rest: None }
    }

    /// One message whose pieces are produced while they are sent.
    pub(super) fn in_pieces(
        pieces: impl Stream<Item = Result<Bytes, Error>> + Send + 'static,
        held_bytes: usize,
    ) -> Self {
        Self { first: Bytes::new(), rest: Some(pieces.boxed()), bytes: held_bytes }
    }

    /// A stream of messages. The next one is produced when the client has room for it. The stream ends after an error,
    /// and when the call is [interrupted](Call::interrupted).
    pub(crate) fn stream<M: Message>(
        call: &Arc<Call>,
        messages: impl Stream<Item = Result<M, Error>> + Send + 'static,
    ) -> Self {
        let state =
            (Arc::clone(call), messages.boxed(), Box::pin(call.interrupted()), call.http.stream_memory());
        let pieces = stream::unfold(Some(state), |state| async {
            let (call, mut messages, mut interrupted, memory) = state?;
            let next = tokio::select! {
                biased;
                error = &mut interrupted => Some(Err(error)),
                next = next_message(&call, &mut messages, &memory) => next.transpose(),
            };
            match next? {
                Ok(bytes) => Some((Ok(bytes), Some((call, messages, interrupted, memory)))),
                Err(error) => {
                    if let Some(failure) = &error.failure {
                        call.http.record(EtcdCall::Wait, "etcd stream", Some(failure));
                    }
                    Some((
                        if call.format == Format::Json { Ok(json_stream_error(&error)) } else { Err(error) },
                        None,
                    ))
                }
            }
        });
        Self::in_pieces(pieces, 0)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// `memory` is held until the response is sent.
    pub(crate) fn into_response(self, format: Format, memory: HeldMemory) -> Response<ReplyBody> {
        let Self { first, rest, .. } = self;
        let body =
            ReplyBody { unsent: first, rest, needs_status: format == Format::Grpc, _memory: Some(memory) };
        with_content_type(body, format.content_type())
    }
}

async fn next_message<M: Message>(
    call: &Call,
    messages: &mut BoxStream<'static, Result<M, Error>>,
    memory: &HeldMemory,
) -> Result<Option<Bytes>, Error> {
    // The previous message was sent.
    memory.hold(0)?;
    let Some(message) = messages.next().await.transpose()? else { return Ok(None) };
    let bytes = call.format.encode_in_stream(&message);
    drop(message);
    let held = memory.hold_within(bytes.len().min(COUNTED_BYTES_MAX), call.shared.stall_timeout).await;
    // Clients resume their watches after a timeout, but not after "too many requests".
    held.map_err(|failure| Failure { code: Code::Deadline, ..failure })?;
    Ok(Some(bytes))
}

/// The body of a response while it is being sent.
pub(crate) struct ReplyBody {
    unsent: Bytes,
    rest: Option<BoxStream<'static, Result<Bytes, Error>>>,
    /// Whether the trailers of gRPC are still to be sent.
    needs_status: bool,
    _memory: Option<HeldMemory>,
}

impl ReplyBody {
    /// A small response without trailers.
    pub(crate) fn whole(status: StatusCode, content_type: &'static str, bytes: Bytes) -> Response<Self> {
        let body = Self { unsent: bytes, rest: None, needs_status: false, _memory: None };
        let mut response = with_content_type(body, content_type);
        *response.status_mut() = status;
        response
    }
}

fn with_content_type(body: ReplyBody, content_type: &'static str) -> Response<ReplyBody> {
    let mut response = Response::new(body);
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

impl Body for ReplyBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let mut error = None;
        while self.unsent.is_empty()
            && let Some(rest) = &mut self.rest
        {
            match ready!(rest.poll_next_unpin(cx)).transpose() {
                Ok(Some(bytes)) => self.unsent = bytes,
                ended => (self.rest, error) = (None, ended.err()),
            }
        }
        if !self.unsent.is_empty() {
            // A client of the gateway may take each piece for a whole message.
            let bytes =
                if self.needs_status { self.unsent.len().min(PIECE_BYTES_MAX) } else { self.unsent.len() };
            return Poll::Ready(Some(Ok(Frame::data(self.unsent.split_to(bytes)))));
        }
        if std::mem::take(&mut self.needs_status) {
            return Poll::Ready(Some(Ok(Frame::trailers(grpc_status(error.as_ref())))));
        }
        // In the middle of a JSON message, only a broken connection can tell the client of an error.
        Poll::Ready(error.map(|error| Err(io::Error::other(error.message))))
    }

    fn is_end_stream(&self) -> bool {
        self.unsent.is_empty() && self.rest.is_none() && !self.needs_status
    }

    fn size_hint(&self) -> SizeHint {
        match self.rest.is_some() || self.needs_status {
            true => SizeHint::default(),
            false => SizeHint::with_exact(self.unsent.len() as u64),
        }
    }
}
