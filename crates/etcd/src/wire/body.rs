//! The body of a response: one message, or a stream of them.

use std::fmt::Write;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use hyper::body::{Body, Frame, SizeHint};
use raftmap_node::front::HeldMemory;
use serde_json::json;

use crate::encoding::format::{Format, Message};
use crate::error::Error;
use crate::metrics::Measured;

/// Maximum size of the pieces that a connection receives. HTTP/2 buffers a whole piece as soon as the client's window
/// has room for one byte. With small pieces, nearly all of what a slow client does not read stays here, where it is
/// counted.
pub(super) const PIECE_BYTES_MAX: usize = 64 << 10;
/// The pieces of a larger message are copied.
const SLICED_BYTES_MAX: usize = 512 << 10;

impl Format {
    /// The response with this one message.
    pub(crate) fn reply(self, message: &impl Message) -> Reply {
        Reply::whole(self.encode(message))
    }

    /// The response for a call that has failed before its first message.
    pub(crate) fn error_response(self, error: &Error) -> Response<ReplyBody> {
        match self {
            Self::Grpc => {
                let mut response = ReplyBody::whole(StatusCode::OK, self.content_type(), Bytes::new());
                response.headers_mut().extend(grpc_status(Some(error)));
                response
            }
            Self::Json => {
                // Written by hand, because a test of etcd expects this order of the fields.
                let (text, code) = (json!(error.message), error.status as u8);
                let body = format!(r#"{{"error":{text},"code":{code},"message":{text}}}"#);
                ReplyBody::whole(error.status.in_http(), self.content_type(), body.into())
            }
        }
    }
}

/// The headers that end a gRPC call.
fn grpc_status(error: Option<&Error>) -> HeaderMap {
    let mut headers = HeaderMap::with_capacity(2);
    let Some(error) = error else {
        headers.insert("grpc-status", HeaderValue::from_static("0"));
        return headers;
    };
    let mut message = String::new();
    for byte in error.message.bytes() {
        match byte {
            b' '..=b'~' if byte != b'%' => message.push(byte.into()),
            _ => write!(message, "%{byte:02X}").expect("a string takes any text"),
        }
    }
    headers.insert("grpc-status", u16::from(error.status as u8).into());
    headers.insert("grpc-message", message.try_into().expect("the text is printable"));
    headers
}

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

    /// A response whose pieces are produced while they are sent. Their producer counts their memory.
    pub(super) fn in_pieces(pieces: impl Stream<Item = Result<Bytes, Error>> + Send + 'static) -> Self {
        Self { first: Bytes::new(), rest: Some(pieces.boxed()), bytes: 0 }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// `memory` is held until the response is sent.
    pub(crate) fn into_response(
        self,
        format: Format,
        memory: HeldMemory,
        mut measured: Measured,
    ) -> Response<ReplyBody> {
        measured.responds();
        let Self { first, rest, .. } = self;
        let body = ReplyBody {
            unsent: first,
            rest,
            needs_status: format == Format::Grpc,
            copies: false,
            call: Some((measured, memory)),
        };
        let mut response = with_content_type(body, format.content_type());
        if format == Format::Json {
            // As etcd's gateway, which passes on what its gRPC server has said.
            response
                .headers_mut()
                .insert("grpc-metadata-content-type", HeaderValue::from_static("application/grpc"));
        }
        response
    }
}

/// The body of a response while it is being sent.
pub(crate) struct ReplyBody {
    unsent: Bytes,
    rest: Option<BoxStream<'static, Result<Bytes, Error>>>,
    /// Whether the trailers of gRPC are still to be sent.
    needs_status: bool,
    /// Whether the pieces are copies. A slice would keep a large message in memory after the response gave way.
    copies: bool,
    call: Option<(Measured, HeldMemory)>,
}

impl ReplyBody {
    /// A small response without trailers.
    pub(crate) fn whole(status: StatusCode, content_type: &'static str, bytes: Bytes) -> Response<Self> {
        let body = Self { unsent: bytes, rest: None, needs_status: false, copies: false, call: None };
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
                ended => {
                    (self.rest, error) = (None, ended.err());
                    self.call.iter_mut().for_each(|(measured, _)| measured.end(error.as_ref()));
                }
            }
        }
        if !self.unsent.is_empty() {
            // A client of the gateway may take each piece for a whole message.
            let bytes =
                if self.needs_status { self.unsent.len().min(PIECE_BYTES_MAX) } else { self.unsent.len() };
            self.copies |= self.needs_status && self.unsent.len() > SLICED_BYTES_MAX;
            let piece = self.unsent.split_to(bytes);
            self.call.iter().for_each(|(measured, _)| measured.sent(bytes));
            return Poll::Ready(Some(Ok(Frame::data(if self.copies {
                Bytes::copy_from_slice(&piece)
            } else {
                piece
            }))));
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
