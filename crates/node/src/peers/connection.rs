//! Opens, monitors and closes a connection between two servers.

use std::future::{Future, poll_fn};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use h2::server::SendResponse;
use h2::{Ping, PingPong, Reason, RecvStream, client, server};
use http::Request;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;
use tokio::time::{MissedTickBehavior, interval, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::arrivals::Arrivals;
use super::frames::{DirectConnection, FrameReader, FrameWriter};
use super::limits::PeerLimits;
use super::security::Tls;
use super::socket::{MeteredSocket, SocketStats};
use super::stream_end::{CLOSE_TIMEOUT, Lost};

/// Flow-control window: what a peer may send before it is read. It does not adapt to the latency, since the peer would
/// then determine how much memory it uses. There is one stream, so the connection needs no larger window.
const WINDOW_BYTES: u32 = 1 << 20;

/// Maximum size of the data that HTTP/2 buffers for the socket.
const SEND_BUFFER_BYTES: usize = 1 << 20;
/// Maximum size of an HTTP/2 frame. Larger ones save the sender system calls, since it writes each frame separately.
const FRAME_BYTES_MAX: u32 = 64 << 10;

/// Minimum size of a frame from a server: envelope, group, clock and digest.
pub(super) const FRAME_BYTES_MIN: usize = 32;

/// `h2` closes connections on which too many small frames stay unread. Each frame counts with the number of bytes by
/// which it is smaller than this size.
const SMALL_FRAME_BYTES: usize = 256;

/// While the replica is busy, frames of peers stay unread. A full window of the shortest ones must not end the
/// connection.
const SMALL_FRAMES_BUDGET: usize = WINDOW_BYTES as usize / FRAME_BYTES_MIN * SMALL_FRAME_BYTES;

const HEAD_BYTES_MAX: u32 = 4096;

/// A call on an accepted connection.
pub(super) type Call = (Request<RecvStream>, SendResponse<Bytes>);

/// A connection. Dropping it together with its reader and writer closes the socket immediately.
#[derive(Debug)]
pub(super) enum Connection {
    /// HTTP/2, which has its own task.
    Http2 { driver: AbortOnDropHandle<Result<(), Lost>>, finish: CancellationToken, arrivals: Arc<Arrivals> },
    /// Frames directly over TLS. It has no task of its own: its reader and writer drive it.
    Direct(DirectConnection),
}

impl Connection {
    /// Uses a connection for frames directly over TLS, on either side.
    pub(super) fn direct(
        tls: Tls,
        limits: &PeerLimits,
        frame_bytes_max: usize,
    ) -> (Self, FrameReader, FrameWriter) {
        let (direct, reader, writer) = DirectConnection::open(tls, limits, frame_bytes_max);
        (Self::Direct(direct), FrameReader::Direct(reader), FrameWriter::Direct(writer))
    }

    /// Starts HTTP/2 on a connection that this server dialed.
    pub(super) async fn of_dialed<IO>(
        io: IO,
        limits: &PeerLimits,
    ) -> Result<(Self, client::SendRequest<Bytes>), h2::Error>
    where
        IO: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let stats = Arc::new(SocketStats::default());
        let (requests, mut connection) = client::Builder::new()
            .initial_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES)
            .max_send_buffer_size(SEND_BUFFER_BYTES)
            .max_frame_size(FRAME_BYTES_MAX)
            .data_frame_budget(SMALL_FRAMES_BUDGET)
            .max_header_list_size(HEAD_BYTES_MAX)
            .enable_push(false)
            .handshake(MeteredSocket { io, stats: Arc::clone(&stats) })
            .await?;
        let pings = connection.ping_pong().expect("the pings of a new connection were not taken yet");
        Ok((Self::spawn(connection, pings, CancellationToken::new(), stats, limits), requests))
    }

    /// Starts HTTP/2 on a connection that this server accepted. Its first call is returned; further ones are refused.
    pub(super) async fn of_accepted<IO>(
        io: IO,
        limits: &PeerLimits,
    ) -> Result<(Self, mpsc::Receiver<Call>), Lost>
    where
        IO: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let stats = Arc::new(SocketStats::default());
        let mut connection = server::Builder::new()
            .initial_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES)
            .max_send_buffer_size(SEND_BUFFER_BYTES)
            .max_frame_size(FRAME_BYTES_MAX)
            .data_frame_budget(SMALL_FRAMES_BUDGET)
            .max_header_list_size(HEAD_BYTES_MAX)
            .max_concurrent_streams(1)
            .handshake(MeteredSocket { io, stats: Arc::clone(&stats) })
            .await
            .map_err(|error| stats.lost(&error))?;
        let pings = connection.ping_pong().expect("the pings of a new connection were not taken yet");
        let (calls, first_call) = mpsc::channel(1);
        let finish = CancellationToken::new();
        let served = serve(connection, calls, finish.clone());
        Ok((Self::spawn(served, pings, finish, stats, limits), first_call))
    }

    /// Drives HTTP/2 in a task, until it ends or the other side stops responding.
    fn spawn(
        connection: impl Future<Output = Result<(), h2::Error>> + Send + 'static,
        pings: PingPong,
        finish: CancellationToken,
        stats: Arc<SocketStats>,
        limits: &PeerLimits,
    ) -> Self {
        let arrivals = Arc::clone(&stats.arrivals);
        let silence =
            detect_silence(pings, Arc::clone(&stats), limits.ping_interval, limits.pings_missed_max);
        let driver = tokio::spawn(async move {
            tokio::select! {
                result = connection => result.map_err(|error| stats.lost(&error)),
                silence = silence => Err(Lost::Silent(silence)),
            }
        });
        Self::Http2 { driver: AbortOnDropHandle::new(driver), finish, arrivals }
    }

    pub(super) fn arrivals(&self) -> Arc<Arrivals> {
        match self {
            Self::Http2 { arrivals, .. } => Arc::clone(arrivals),
            Self::Direct(direct) => direct.arrivals(),
        }
    }

    /// Waits until the other side has read everything and closed the connection, at most for `within`. Then closes it.
    pub(super) async fn finish(self, within: Duration) {
        match self {
            Self::Http2 { driver, finish, .. } => {
                finish.cancel();
                let _ = timeout(within, driver).await;
            }
            Self::Direct(direct) => direct.finish(within).await,
        }
    }

    /// Why the connection was lost, or else `otherwise`. The error of the stream may not say so.
    pub(super) async fn why_lost(self, otherwise: String) -> String {
        let Self::Http2 { driver, .. } = self else { return otherwise };
        // Streams fail before the driver has ended.
        match timeout(CLOSE_TIMEOUT, driver).await {
            Ok(Ok(Err(lost))) => lost.to_string(),
            _ => otherwise,
        }
    }
}

async fn serve<IO>(
    mut connection: server::Connection<IO, Bytes>,
    calls: mpsc::Sender<Call>,
    finish: CancellationToken,
) -> Result<(), h2::Error>
where
    IO: AsyncRead + AsyncWrite + Unpin,
{
    let mut finishing = false;
    loop {
        let call = tokio::select! {
            call = connection.accept() => call,
            () = finish.cancelled(), if !finishing => {
                connection.graceful_shutdown();
                finishing = true;
                continue;
            }
        };
        let Some(call) = call else { return Ok(()) };
        if let Err(TrySendError::Full(call) | TrySendError::Closed(call)) = calls.try_send(call?) {
            let (_, mut respond) = call;
            respond.send_reset(Reason::REFUSED_STREAM);
        }
    }
}

/// Sends a ping when no data arrived for a while. Returns when nothing at all arrived for too long. A peer that is busy
/// sending, or reads slowly, does not count as silent.
async fn detect_silence(
    mut pings: PingPong,
    stats: Arc<SocketStats>,
    every: Duration,
    misses_max: u32,
) -> Duration {
    let mut checks = interval(every);
    // If this process was suspended, it could not read, so the skipped checks must not count as misses.
    checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut before, mut misses) = (stats.bytes(), 0);
    loop {
        checks.tick().await;
        let now = stats.bytes();
        if now != before {
            (before, misses) = (now, 0);
            continue;
        }
        misses += 1;
        if misses > misses_max {
            return every * misses_max;
        }
        // Takes the last pong, if one arrived, so that the next ping can be sent.
        poll_fn(|context| Poll::Ready(pings.poll_pong(context).is_ready())).await;
        // This fails if the previous ping is still unanswered, which does no harm.
        let _ = pings.send_ping(Ping::opaque());
    }
}
