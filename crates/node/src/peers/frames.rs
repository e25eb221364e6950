//! Sends and receives frames: over HTTP/2, or directly over TLS if both servers negotiate that by ALPN.
//!
//! HTTP/2 has an overhead for each message: a task, flow control and its own frames. On a direct connection, a frame has
//! the same format as in gRPC: a byte for its kind, a length of four bytes, and a message of `peer.proto`. TCP provides
//! flow control.

use std::future::{pending, poll_fn};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf, copy, sink};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at, timeout};
use tokio_util::io::poll_read_buf;

use super::arrivals::Arrivals;
use super::assembler::Assembler;
use super::grpc::{GrpcReader, GrpcWriter};
use super::limits::PeerLimits;
use super::security::Tls;
use super::socket::explain;
use super::stream_end::{Lost, Status, StreamError};

/// The kinds of frames on a direct connection. Pings and pongs are empty.
const MESSAGE: u8 = 0;
const PING: u8 = 1;
const PONG: u8 = 2;

/// Receives frames from either kind of connection.
#[derive(Debug)]
pub(super) enum FrameReader {
    Grpc(GrpcReader),
    Direct(DirectReader),
}

impl FrameReader {
    /// Returns the next frame without its prefix, or `None` at the end.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, StreamError> {
        match self {
            Self::Grpc(reader) => reader.next().await,
            Self::Direct(reader) => reader.next().await,
        }
    }
}

/// Sends frames over either kind of connection.
#[derive(Debug)]
pub(super) enum FrameWriter {
    Grpc(GrpcWriter),
    Direct(DirectWriter),
}

impl FrameWriter {
    /// Waits until flow control allows sending.
    pub(super) async fn room(&mut self) -> Result<(), StreamError> {
        match self {
            Self::Grpc(writer) => Ok(writer.room().await?),
            // `send` waits until the whole frame is sent.
            Self::Direct(_) => Ok(()),
        }
    }

    /// Sends `frame`, which includes its prefix, as flow control allows.
    pub(super) async fn send(&mut self, frame: Bytes) -> Result<(), StreamError> {
        match self {
            Self::Grpc(writer) => Ok(writer.send(frame).await?),
            Self::Direct(writer) => writer.send(frame).await,
        }
    }

    /// Waits until the other side resets the stream. A reader would not notice that.
    pub(super) async fn lost(&mut self) -> StreamError {
        match self {
            Self::Grpc(writer) => writer.lost().await.into(),
            Self::Direct(_) => pending().await,
        }
    }

    /// Ends the stream.
    pub(super) async fn end(&mut self, with: Status) -> Result<(), StreamError> {
        match self {
            Self::Grpc(writer) => Ok(writer.end(with)?),
            // A direct connection has no status: the last frame contains the reason.
            Self::Direct(writer) => writer.end().await,
        }
    }
}

/// A connection directly over TLS, without HTTP/2. It is shared by its reader, its writer and the task that closes it.
#[derive(Clone, Debug)]
pub(super) struct DirectConnection(Arc<Mutex<Wire>>);

#[derive(Debug)]
struct Wire {
    tls: Tls,
    /// Whether a frame was sent partially. The rest must be sent next, and it makes a ping unnecessary.
    within_frame: bool,
    arrivals: Arc<Arrivals>,
}

impl DirectConnection {
    /// Returns the connection, its reader and its writer. The same task must poll the reader and the writer.
    pub(super) fn open(
        tls: Tls,
        limits: &PeerLimits,
        frame_bytes_max: usize,
    ) -> (Self, DirectReader, DirectWriter) {
        let connection =
            Self(Arc::new(Mutex::new(Wire { tls, within_frame: false, arrivals: Arc::default() })));
        let mut checks = interval_at(Instant::now() + limits.ping_interval, limits.ping_interval);
        // If this process was suspended, it could not read, so the skipped checks must not count as misses.
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let reader = DirectReader {
            connection: connection.clone(),
            arrivals: connection.arrivals(),
            frames: Assembler::new(frame_bytes_max),
            checks,
            has_received: true,
            misses: 0,
            misses_max: limits.pings_missed_max,
        };
        let writer = DirectWriter { connection: connection.clone() };
        (connection, reader, writer)
    }

    /// Waits until the other side has read everything and closed the connection, at most for `within`.
    pub(super) async fn finish(self, within: Duration) {
        let _ = timeout(within, copy(&mut Drain(self), &mut sink())).await;
    }

    pub(super) fn arrivals(&self) -> Arc<Arrivals> {
        Arc::clone(&self.wire().arrivals)
    }

    fn wire(&self) -> MutexGuard<'_, Wire> {
        self.0.lock().expect("nothing panics while it holds this lock")
    }

    /// Sends a ping or pong, unless other data is being sent, which also shows that this side is alive. While
    /// such data is buffered, TLS might accept only a part of the control frame.
    fn send_control(&self, context: &mut Context<'_>, kind: u8) {
        let mut wire = self.wire();
        if !wire.within_frame && !wire.tls.get_ref().1.wants_write() {
            let frame = [kind, 0, 0, 0, 0];
            // If this fails, the next read returns the error.
            let _ = Pin::new(&mut wire.tls).poll_write(context, &frame);
        }
        let _ = Pin::new(&mut wire.tls).poll_flush(context);
    }
}

/// Reads the remaining data of a connection that is about to close.
struct Drain(DirectConnection);

impl AsyncRead for Drain {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.0.wire().tls).poll_read(context, buffer)
    }
}

/// Receives frames from a direct connection, and detects when the peer stops responding.
#[derive(Debug)]
pub(super) struct DirectReader {
    connection: DirectConnection,
    arrivals: Arc<Arrivals>,
    frames: Assembler,
    checks: Interval,
    /// Whether data arrived since the last check.
    has_received: bool,
    /// The number of consecutive checks before which no data arrived.
    misses: u32,
    misses_max: u32,
}

impl DirectReader {
    /// Returns the next message, or `None` at the end.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, StreamError> {
        poll_fn(|context| self.poll_next(context)).await
    }

    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<Bytes>, StreamError>> {
        loop {
            while let Some((kind, frame)) = self.frames.take()? {
                match kind {
                    MESSAGE => return Poll::Ready(Ok(Some(frame))),
                    PING => self.connection.send_control(context, PONG),
                    PONG => {}
                    kind => {
                        return Poll::Ready(Err(StreamError::Frame(format!(
                            "received a frame of unknown kind {kind}"
                        ))));
                    }
                }
            }
            if ready!(self.poll_fill(context))? == 0 {
                let ended = if self.frames.is_empty() { Ok(None) } else { Err(StreamError::Truncated) };
                return Poll::Ready(ended);
            }
        }
    }

    fn poll_fill(&mut self, context: &mut Context<'_>) -> Poll<Result<usize, Lost>> {
        let read =
            poll_read_buf(Pin::new(&mut self.connection.wire().tls), context, &mut self.frames.space());
        if let Poll::Ready(read) = read {
            self.has_received = true;
            self.arrivals.received(read.as_ref().map_or(0, |bytes| *bytes));
            return Poll::Ready(read.map_err(|error| Lost::Broken(explain(&error))));
        }
        while self.checks.poll_tick(context).is_ready() {
            if std::mem::take(&mut self.has_received) {
                self.misses = 0;
                // Send a pong unasked, to show that this side is alive: the other side cannot ping while it sends a
                // long frame.
                self.connection.send_control(context, PONG);
                continue;
            }
            self.misses += 1;
            if self.misses > self.misses_max {
                return Poll::Ready(Err(Lost::Silent(self.checks.period() * self.misses_max)));
            }
            self.connection.send_control(context, PING);
        }
        Poll::Pending
    }
}

/// Sends frames over a direct connection, one after the other.
#[derive(Debug)]
pub(super) struct DirectWriter {
    connection: DirectConnection,
}

impl DirectWriter {
    /// Sends `frame`, which includes its prefix, as fast as the other side reads it.
    pub(super) async fn send(&mut self, mut frame: Bytes) -> Result<(), StreamError> {
        poll_fn(|context| {
            let mut wire = self.connection.wire();
            while !frame.is_empty() {
                let written = ready!(Pin::new(&mut wire.tls).poll_write(context, &frame))
                    .map_err(|error| broken(&error))?;
                frame.advance(written);
                wire.within_frame = !frame.is_empty();
            }
            Pin::new(&mut wire.tls).poll_flush(context).map_err(|error| broken(&error))
        })
        .await
    }

    /// Ends the stream. The other side sees the end after it has read all data.
    pub(super) async fn end(&mut self) -> Result<(), StreamError> {
        poll_fn(|context| Pin::new(&mut self.connection.wire().tls).poll_shutdown(context))
            .await
            .map_err(|error| broken(&error))
    }
}

fn broken(error: &std::io::Error) -> StreamError {
    Lost::Broken(explain(error)).into()
}
