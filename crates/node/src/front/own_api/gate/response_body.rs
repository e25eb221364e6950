//! The body of a response while it is being sent.

use std::convert::Infallible;
use std::mem;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use connectrpc::ConnectRpcBody;
use http::{HeaderMap, HeaderName, HeaderValue};
use hyper::body::{Body, Frame, SizeHint};

use crate::front::port::memory::budget::Reservation;

/// Maximum size of the pieces that a connection receives. HTTP/2 buffers a whole piece as soon as the client's window
/// has room for one byte. With small pieces, nearly all of what a slow client does not read stays here, where it is
/// counted.
const PIECE_BYTES_MAX: usize = 64 << 10;
/// The pieces of a larger frame are copied.
const SLICED_BYTES_MAX: usize = 512 << 10;

pub(super) static GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");

/// What is left to send of a response.
pub(super) enum Content {
    /// Any body that `connectrpc` can send.
    Any(ConnectRpcBody),
    /// A gRPC message in two parts, followed by the status OK.
    Grpc { start: Bytes, rest: Bytes },
    /// The status was sent.
    Ended,
}

impl From<ConnectRpcBody> for Content {
    fn from(body: ConnectRpcBody) -> Self {
        Self::Any(body)
    }
}

impl Content {
    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let frame = match self {
            Self::Any(body) => return Pin::new(body).poll_frame(cx),
            Self::Grpc { start, rest } if !start.is_empty() => {
                Frame::data(mem::replace(start, mem::take(rest)))
            }
            Self::Grpc { .. } => {
                *self = Self::Ended;
                let mut trailers = HeaderMap::with_capacity(1);
                trailers.insert(&GRPC_STATUS, HeaderValue::from_static("0"));
                Frame::trailers(trailers)
            }
            Self::Ended => return Poll::Ready(None),
        };
        Poll::Ready(Some(Ok(frame)))
    }
}

/// The body of a response. It holds its share of the memory budget until the last piece is taken, or the client
/// disconnects.
pub(crate) struct ResponseBody {
    content: Content,
    /// The rest of a frame that is sent in pieces.
    rest: Bytes,
    /// Whether the pieces are copies. A slice would keep a large frame in memory after the response gave way.
    copies: bool,
    _share: Arc<Reservation>,
}

impl ResponseBody {
    pub(super) fn new(content: impl Into<Content>, share: Arc<Reservation>) -> Self {
        Self { content: content.into(), rest: Bytes::new(), copies: false, _share: share }
    }

    fn next_piece(&mut self) -> Frame<Bytes> {
        let piece = self.rest.split_to(self.rest.len().min(PIECE_BYTES_MAX));
        Frame::data(if self.copies { Bytes::copy_from_slice(&piece) } else { piece })
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if self.rest.is_empty() {
            let Some(Ok(frame)) = ready!(self.content.poll_frame(cx)) else {
                return Poll::Ready(None);
            };
            match frame.into_data() {
                Ok(data) => (self.copies, self.rest) = (data.len() > SLICED_BYTES_MAX, data),
                Err(trailers) => return Poll::Ready(Some(Ok(trailers))),
            }
        }
        Poll::Ready(Some(Ok(self.next_piece())))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && matches!(&self.content, Content::Any(body) if body.is_end_stream())
    }

    /// HTTP/1.1 needs the size to send a content length. `connectrpc` knows it, but does not pass it on.
    fn size_hint(&self) -> SizeHint {
        match &self.content {
            Content::Any(ConnectRpcBody::Full(body)) if self.rest.is_empty() => body.size_hint(),
            _ => SizeHint::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::{BodyExt, Full};

    use super::*;
    use crate::front::port::memory::budget::Budget;

    #[tokio::test]
    async fn a_large_response_is_sent_in_pieces_and_counted_until_the_last() {
        let budget = Budget::new(1 << 20);
        let share = budget.share(&Arc::default());
        share.grow(1 << 20).unwrap();
        let whole = Bytes::from((0..=255).cycle().take(200_000).collect::<Vec<_>>());
        let mut body = ResponseBody::new(ConnectRpcBody::Full(Full::new(whole.clone())), share);
        assert_eq!(body.size_hint().exact(), Some(200_000), "HTTP/1.1 announces its length");
        let mut taken = Vec::new();
        while let Some(frame) = body.frame().await {
            let piece = frame.unwrap().into_data().unwrap();
            assert!(piece.len() <= PIECE_BYTES_MAX);
            assert!(budget.share(&Arc::default()).grow(1).is_err(), "the budget is held");
            taken.extend_from_slice(&piece);
        }
        assert!(taken == whole, "the pieces must add up to the body");
        drop(body);
        assert!(budget.share(&Arc::default()).grow(1).is_ok());
    }
}
