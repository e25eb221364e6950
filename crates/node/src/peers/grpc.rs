//! The gRPC calls between servers, `Stream` and `Snapshot` of `raftmap.peer.v1.Peer`: headers, frames and the end of a
//! stream.
//!
//! It uses `h2` directly, since frames must be taken from the queue only when the network has room. The generated
//! client would buffer dozens of encoded messages of any size. Any other gRPC client can call these services.

use std::future::poll_fn;

use bytes::{Buf, BufMut, Bytes};
use h2::server::SendResponse;
use h2::{Reason, RecvStream, SendStream};
use http::header::{CONTENT_TYPE, TE};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};

use super::assembler::Assembler;
use super::stream_end::{Status, StreamError};
use super::wire::Purpose;

const GRPC: &str = "application/grpc";
const GRPC_PROTO: &str = "application/grpc+proto";
const GRPC_STATUS: &str = "grpc-status";

/// The calls. Each uses its own connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rpc {
    /// Batches of Raft and forwarded messages, on a long-lived stream.
    Stream,
    /// A snapshot of the called server.
    Snapshot,
    /// A [link](super::links). Its frames are no messages of protobuf.
    Link,
    /// Whether the called server admits this process. An objection follows its hello.
    Introduce,
    /// Only hellos: which process runs at an address.
    Identify,
    /// A further connection that the called server has [asked for](super::callbacks).
    Back(Purpose),
}

impl Rpc {
    fn path(self) -> &'static str {
        match self {
            Self::Stream => "/raftmap.peer.v1.Peer/Stream",
            Self::Snapshot => "/raftmap.peer.v1.Peer/Snapshot",
            Self::Link => "/raftmap/link",
            Self::Introduce => "/raftmap.peer.v1.Peer/Introduce",
            Self::Identify => "/raftmap.peer.v1.Peer/Identify",
            Self::Back(Purpose::Snapshot) => "/raftmap.peer.v1.Peer/SnapshotBack",
            Self::Back(Purpose::Link) => "/raftmap/link-back",
        }
    }

    /// The call that a request refers to, if it is valid.
    pub(super) fn of<B>(request: &Request<B>) -> Option<Self> {
        let kind = request.headers().get(CONTENT_TYPE);
        let grpc = kind.is_some_and(|kind| kind == GRPC || kind == GRPC_PROTO);
        let path = request.uri().path();
        let all = [Self::Stream, Self::Snapshot, Self::Link, Self::Introduce, Self::Identify];
        let back = [Purpose::Snapshot, Purpose::Link].map(Self::Back);
        let rpc = all.into_iter().chain(back).find(|rpc| rpc.path() == path);
        rpc.filter(|_| grpc && request.method() == Method::POST)
    }
}

/// The request that opens the stream of a call.
pub(super) fn request(rpc: Rpc, scheme: &str, authority: &str) -> Result<Request<()>, http::Error> {
    Request::builder()
        .method(Method::POST)
        .uri(format!("{scheme}://{authority}{}", rpc.path()))
        .header(CONTENT_TYPE, GRPC)
        .header(TE, "trailers")
        .body(())
}

/// Responds to any other call with UNIMPLEMENTED.
pub(super) fn decline(respond: &mut SendResponse<Bytes>) -> Result<(), h2::Error> {
    let mut response = head();
    response.headers_mut().insert(GRPC_STATUS, status(Status::Unimplemented));
    respond.send_response(response, true).map(drop)
}

/// Starts the response to a call.
pub(super) fn accept(respond: &mut SendResponse<Bytes>) -> Result<GrpcWriter, h2::Error> {
    let stream = respond.send_response(head(), false)?;
    Ok(GrpcWriter { stream, side: Side::Server })
}

fn head() -> Response<()> {
    let mut response = Response::new(());
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(GRPC));
    response
}

fn status(status: Status) -> HeaderValue {
    HeaderValue::from(status as u16)
}

/// Checks the headers of the response to a call.
pub(super) fn check_response<B>(response: &Response<B>) -> Result<(), StreamError> {
    let status = response.headers().get(GRPC_STATUS);
    if response.status() == StatusCode::OK && status.is_none() {
        return Ok(());
    }
    Err(StreamError::Response(format!("status {}, grpc-status {status:?}", response.status())))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Side {
    Client,
    Server,
}

/// Sends frames, as flow control allows.
#[derive(Debug)]
pub(super) struct GrpcWriter {
    stream: SendStream<Bytes>,
    side: Side,
}

impl GrpcWriter {
    pub(super) fn of_client(stream: SendStream<Bytes>) -> Self {
        Self { stream, side: Side::Client }
    }

    /// Waits until flow control allows sending.
    pub(super) async fn room(&mut self) -> Result<(), h2::Error> {
        self.capacity(1).await.map(drop)
    }

    /// Sends `frame` in pieces, as flow control allows.
    pub(super) async fn send(&mut self, mut frame: Bytes) -> Result<(), h2::Error> {
        while !frame.is_empty() {
            let capacity = self.capacity(frame.len()).await?;
            let piece = frame.split_to(capacity.min(frame.len()));
            self.stream.send_data(piece, false)?;
        }
        Ok(())
    }

    /// Waits until the other side resets the stream.
    pub(super) async fn lost(&mut self) -> h2::Error {
        match poll_fn(|context| self.stream.poll_reset(context)).await {
            Ok(reason) => reason.into(),
            Err(error) => error,
        }
    }

    /// Ends the stream. If the writer and the reader are dropped before the other side has ended it too, the stream is
    /// reset, and data in flight may be lost.
    pub(super) fn end(&mut self, with: Status) -> Result<(), h2::Error> {
        match self.side {
            Side::Client => self.stream.send_data(Bytes::new(), true),
            Side::Server => {
                let mut trailers = HeaderMap::new();
                trailers.insert(GRPC_STATUS, status(with));
                self.stream.send_trailers(trailers)
            }
        }
    }

    async fn capacity(&mut self, wanted: usize) -> Result<usize, h2::Error> {
        self.stream.reserve_capacity(wanted);
        loop {
            let capacity = self.stream.capacity();
            if capacity > 0 {
                return Ok(capacity);
            }
            match poll_fn(|context| self.stream.poll_capacity(context)).await {
                Some(Ok(_)) => {}
                Some(Err(error)) => return Err(error),
                None => return Err(Reason::STREAM_CLOSED.into()),
            }
        }
    }
}

/// Receives frames. Reading them extends the flow-control window of the other side.
#[derive(Debug)]
pub(super) struct GrpcReader {
    stream: RecvStream,
    /// Received, but not yet given to `frames`.
    unread: Bytes,
    frames: Assembler,
}

impl GrpcReader {
    pub(super) fn new(stream: RecvStream, frame_bytes_max: usize) -> Self {
        Self { stream, unread: Bytes::new(), frames: Assembler::new(frame_bytes_max) }
    }

    /// Returns the next frame without its prefix, or `None` at the end.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, StreamError> {
        loop {
            match self.frames.take()? {
                Some((0, frame)) => return Ok(Some(frame)),
                Some(_) => {
                    return Err(StreamError::Frame(
                        "received a compressed frame, which is not supported".to_owned(),
                    ));
                }
                None => {}
            }
            if self.unread.is_empty() {
                self.unread = match self.stream.data().await {
                    Some(data) => data?,
                    None if self.frames.is_empty() => return Ok(None),
                    None => return Err(StreamError::Truncated),
                };
                self.stream.flow_control().release_capacity(self.unread.len())?;
            }
            let mut space = self.frames.space();
            space.put((&mut self.unread).take(space.remaining_mut()));
            if self.unread.is_empty() {
                // Lets the connection reuse its buffer.
                self.unread = Bytes::new();
            }
        }
    }
}
