//! Sends a snapshot to another server.

use std::panic::resume_unwind;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use raftmap_raft::LogIndex;
use raftmap_state::{SnapshotChunks, SnapshotError, StateError};
use tokio::task::{JoinError, spawn_blocking};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use super::{pieces, rows, store_failure};
use crate::peers::frames::{FrameReader, FrameWriter};
use crate::peers::meters::SnapshotMeters;
use crate::peers::net::Net;
use crate::peers::peer::Peer;
use crate::peers::session::PeerConnection;
use crate::peers::snapshot_state::cache::Entry;
use crate::peers::snapshot_state::source::HeldSnapshot;
use crate::peers::stream_end::{CLOSE_TIMEOUT, Status, StreamError};
use crate::peers::wire::{Denied, Frame, SnapshotFrame, SnapshotRequest};
use crate::repair_wait::awaiting_one_repair;

/// Sends a snapshot to a peer that has identified itself, and keeps the view for a while so that the peer can resume.
pub(in crate::peers) async fn serve(net: &Net, peer: &Peer, connected: PeerConnection) {
    tokio::select! {
        () = send_snapshot(net, peer, connected) => {}
        // The receiver resumes when this server is back, or starts again.
        () = net.stop.cancelled() => {}
    }
}

/// Why sending the snapshot failed.
#[derive(Debug, thiserror::Error)]
enum SendError {
    #[error("{0}")]
    Broken(#[from] StreamError),
    #[error("the receiver sent nothing for {0:?}")]
    TimedOut(Duration),
    #[error("the receiver read nothing for {0:?}")]
    NotReading(Duration),
    #[error("the peer requested the snapshot again")]
    Replaced,
    #[error("refused: {0}")]
    Refused(String),
    /// The peer gets this reason.
    #[error("{0}")]
    Rejected(String),
    /// The peer gets this reason.
    #[error("not sent: {0}")]
    Denied(Denied),
    /// The store failed.
    #[error("{0}")]
    Store(String),
    #[error("{0}")]
    Distrusted(String),
    #[error("this server stops")]
    Stopped,
}

async fn send_snapshot(net: &Net, peer: &Peer, connected: PeerConnection) {
    let PeerConnection { hello, address, connection, mut reader, mut writer, mut trust, .. } = connected;
    let request = match read_request(net, &mut reader).await {
        Ok(Request::Snapshot(request)) => request,
        Ok(Request::Row(row_key)) => {
            match rows::serve(net, &mut writer, row_key, peer.outbox_for(&hello.member).is_some()).await {
                Ok(()) => connection.finish(CLOSE_TIMEOUT).await,
                Err(reason) => warn!(peer = %peer.id, %address, %reason, "sending a value failed"),
            }
            return;
        }
        Err(send_error) => {
            warn!(peer = %peer.id, %address, reason = %send_error, "the snapshot request failed");
            if let SendError::Rejected(reason) = send_error {
                net.refuse(connection, writer, reason).await;
            }
            return;
        }
    };
    let outbox = peer.outbox_for(&hello.member);
    let entry = outbox.as_ref().and_then(|_| net.cache.entry(peer.id));
    let mut sending = Sending { net, peer, writer: &mut writer, bytes: 0 };
    let sent = match (&outbox, &entry) {
        (None, _) => Err(SendError::Denied(Denied::Unconnected)),
        (_, None) => Err(SendError::Denied(Denied::Busy(net.cache.entries_max() as u64))),
        (Some(outbox), Some(entry)) => tokio::select! {
            sent = sending.run(entry, request) => sent,
            () = entry.lost() => Err(SendError::Replaced),
            refusal = outbox.refused() => Err(SendError::Refused(refusal.reason)),
            reason = trust.lost() => Err(SendError::Distrusted(reason)),
        },
    };
    match sent {
        Ok(()) => connection.finish(net.limits.snapshot_silence_max).await,
        Err(send_error) => {
            warn!(peer = %peer.id, %address, reason = %send_error, "sending the snapshot failed");
            peer.meters.snapshots_sent.failed.increment(1);
            match send_error {
                SendError::Denied(denied) => {
                    let frame = Frame::Snapshot(SnapshotFrame::Denied(denied));
                    if net.send_small(&mut writer, frame).await.is_ok() {
                        let _ = writer.end(Status::Ok).await;
                    }
                    connection.finish(CLOSE_TIMEOUT).await;
                }
                SendError::Rejected(reason) => {
                    net.refuse(connection, writer, reason).await;
                }
                _ => drop(connection),
            }
        }
    }
    let Some(entry) = entry else { return };
    entry.release();
    tokio::select! {
        () = sleep(net.limits.snapshot_kept) => {}
        () = entry.lost() => {}
    }
}

enum Request {
    Snapshot(SnapshotRequest),
    Row(Bytes),
}

/// Reads the request of the peer.
async fn read_request(net: &Net, reader: &mut FrameReader) -> Result<Request, SendError> {
    let within = net.limits.handshake_timeout;
    let frame = match timeout(within, reader.next()).await {
        Ok(Ok(Some(frame))) => frame,
        Ok(Ok(None)) => return Err(StreamError::Truncated.into()),
        Ok(Err(StreamError::Frame(reason))) => return Err(SendError::Rejected(reason)),
        Ok(Err(error)) => return Err(error.into()),
        Err(_) => return Err(SendError::TimedOut(within)),
    };
    match Frame::decode(frame, net.frame_bytes_max()) {
        Ok(Frame::Snapshot(SnapshotFrame::Request(request))) => Ok(Request::Snapshot(request)),
        Ok(Frame::Snapshot(SnapshotFrame::RowRequest(row_key))) => Ok(Request::Row(row_key)),
        Ok(Frame::Refusal(refusal)) => Err(SendError::Refused(refusal.reason)),
        Ok(_) => Err(SendError::Rejected("the first frame is not a request for a snapshot".to_owned())),
        Err(error) => Err(SendError::Rejected(error.to_string())),
    }
}

/// A snapshot that is being sent to a peer.
struct Sending<'a> {
    net: &'a Net,
    peer: &'a Peer,
    writer: &'a mut FrameWriter,
    bytes: u64,
}

/// The chunks to send, and their view.
struct Begun {
    view: Arc<HeldSnapshot>,
    chunks: SnapshotChunks,
    resumed: bool,
}

impl Sending<'_> {
    async fn run(
        &mut self,
        entry: &Entry<'_, HeldSnapshot>,
        request: SnapshotRequest,
    ) -> Result<(), SendError> {
        let began = Instant::now();
        self.meters().begun.increment(1);
        let Begun { view, mut chunks, resumed } = self.begin(entry, request).await?;
        let index = view.reader.header().applied.position.index;
        info!(peer = %self.peer.id, %index, resumed, "sending a snapshot");
        self.send(SnapshotFrame::Begin { resumed, bytes: view.bytes }).await?;
        if !resumed {
            self.send(SnapshotFrame::Chunk(view.reader.header_bytes().clone())).await?;
        }
        loop {
            // The next chunk is read only when the receiver can take it.
            with_read_timeout(self.net.limits.snapshot_silence_max, self.writer.room()).await?;
            let (remaining_chunks, chunk) = self.read(&view, chunks).await?;
            chunks = remaining_chunks;
            if !is_copyable(&view) {
                return Err(SendError::Rejected(
                    "this server's data differs from another server's, so it must not be copied".to_owned(),
                ));
            }
            let Some(chunk) = chunk else { break };
            for (frame, bytes) in pieces::frames(chunk, self.net.frame_bytes_max()) {
                self.net.pacer.pass(bytes, self.net.source.log_written_for()).await;
                self.send(frame).await?;
            }
        }
        self.writer.end(Status::Ok).await?;
        self.meters().finished.increment(1);
        let seconds = began.elapsed().as_secs_f64();
        info!(peer = %self.peer.id, %index, bytes = self.bytes, seconds, "snapshot sent");
        Ok(())
    }

    fn meters(&self) -> &SnapshotMeters {
        &self.peer.meters.snapshots_sent
    }

    /// Returns the cached snapshot if the peer can resume it, else a new one.
    async fn begin(
        &self,
        entry: &Entry<'_, HeldSnapshot>,
        request: SnapshotRequest,
    ) -> Result<Begun, SendError> {
        let SnapshotRequest { group, at_least, token } = request;
        // Leaves room for the other fields of a frame.
        let chunk_bytes = self.net.limits.snapshot_chunk_bytes.min(self.net.frame_bytes_max() / 2);
        let kept = entry.view().filter(|view| applied(view) >= at_least && is_copyable(view));
        if let (Some(view), Some(token)) = (kept, token) {
            let resuming = Arc::clone(&view);
            let resumed = spawn_blocking(move || resuming.reader.resume(&token, chunk_bytes)).await;
            match or_panic(resumed)?.map_err(store_failure) {
                Ok(chunks) => return Ok(Begun { view, chunks, resumed: true }),
                Err(Ok(error)) => return Err(self.store_failed(error)),
                // The token belongs to another snapshot.
                Err(Err(_mismatch)) => {}
            }
        }
        let source = Arc::clone(&self.net.source);
        let taken = or_panic(spawn_blocking(move || source.snapshot()).await)?;
        let view = taken.map_err(|error| self.store_failed(error))?;
        let view = Arc::new(view.ok_or(SendError::Denied(Denied::NoState))?);
        if view.reader.header().group != group {
            return Err(SendError::Rejected(format!("this server does not host group {group}")));
        }
        if applied(&view) < at_least {
            return Err(SendError::Denied(Denied::Behind(applied(&view))));
        }
        entry.store(Arc::clone(&view));
        let chunks = view.reader.chunks(chunk_bytes);
        Ok(Begun { view, chunks, resumed: false })
    }

    /// Reads the next chunk from disk.
    async fn read(
        &self,
        view: &Arc<HeldSnapshot>,
        mut chunks: SnapshotChunks,
    ) -> Result<(SnapshotChunks, Option<Bytes>), SendError> {
        // Keeps the view until the read has finished, even if the future is dropped.
        let view = Arc::clone(view);
        let read = spawn_blocking(move || {
            let chunk = awaiting_one_repair(|| chunks.next()).transpose();
            drop(view);
            chunk.map(|chunk| (chunks, chunk))
        });
        or_panic(read.await)?.map_err(|error: SnapshotError| match store_failure(error) {
            Ok(error) => self.store_failed(error),
            Err(error) => SendError::Rejected(error.to_string()),
        })
    }

    async fn send(&mut self, frame: SnapshotFrame) -> Result<(), SendError> {
        let frame = Frame::Snapshot(frame).encode(self.net.frame_bytes_max());
        let frame = frame.map_err(|too_large| SendError::Rejected(too_large.to_string()))?;
        let bytes = frame.len();
        with_read_timeout(self.net.limits.snapshot_silence_max, self.writer.send(frame)).await?;
        self.bytes += bytes as u64;
        self.meters().bytes.increment(bytes as u64);
        Ok(())
    }

    fn store_failed(&self, error: StateError) -> SendError {
        let reason = error.to_string();
        self.net.source.failed(error);
        SendError::Store(reason)
    }
}

/// Fails if the receiver reads nothing for `within`.
async fn with_read_timeout(
    within: Duration,
    taken: impl Future<Output = Result<(), StreamError>>,
) -> Result<(), SendError> {
    Ok(timeout(within, taken).await.map_err(|_| SendError::NotReading(within))??)
}

/// Returns the result of a blocking task, and propagates its panic.
fn or_panic<T>(joined: Result<T, JoinError>) -> Result<T, SendError> {
    joined.map_err(|error| match error.try_into_panic() {
        Ok(panic) => resume_unwind(panic),
        Err(_cancelled) => SendError::Stopped,
    })
}

fn applied(view: &HeldSnapshot) -> LogIndex {
    view.reader.header().applied.position.index
}

fn is_copyable(view: &HeldSnapshot) -> bool {
    view.fit.load(Ordering::Acquire)
}
