//! Fetches a snapshot from another server, and reconnects when the connection is lost.

use std::sync::Arc;

use raftmap_raft::NodeId;
use raftmap_state::{SnapshotError, SnapshotHeader};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tracing::info;

use super::FetchError;
use super::install::{Install, InstallError, Plan};
use super::pieces::Pieces;
use crate::peers::dialer::Backoff;
use crate::peers::events::Refusal;
use crate::peers::frames::FrameReader;
use crate::peers::further;
use crate::peers::net::Net;
use crate::peers::peer::Peer;
use crate::peers::session::{HandshakeError, PeerConnection};
use crate::peers::snapshot_state::copying::Progress;
use crate::peers::stream_end::{Status, StreamError};
use crate::peers::wire::{Denied, Frame, Purpose, SnapshotFrame, SnapshotRequest};
use crate::tls::renewal::Trust;

/// Maximum number of times that a copy is started from the beginning.
const STARTS_MAX: u32 = 5;

/// A snapshot that is being fetched.
pub(in crate::peers) struct Fetch<'a> {
    net: &'a Net,
    peer: &'a Peer,
    plan: Plan,
    install: Option<Install>,
    /// How often the copy was started from the beginning.
    starts: u32,
    bytes: u64,
    progress: Progress<'a>,
    /// Whether the next chunk is the header.
    awaits_header: bool,
    /// When the last new chunk, or piece of one, arrived.
    last_chunk_at: Instant,
}

/// Why an attempt failed, if it can be retried.
enum Unfinished {
    /// The copy can be resumed.
    Broken(String),
    /// The data was corrupted, so the copy starts from the beginning.
    Corrupted(String),
}

/// The result of an attempt.
type Attempt = Result<Result<SnapshotHeader, Unfinished>, FetchError>;

impl<'a> Fetch<'a> {
    /// Fetches the snapshot. If that fails, the directory is removed.
    pub(in crate::peers) async fn run(
        net: Arc<Net>,
        from: NodeId,
        plan: Plan,
    ) -> Result<SnapshotHeader, FetchError> {
        let peer = &*net.peer(from).ok_or(FetchError::Unknown(from))?;
        let mut fetch = Fetch {
            net: &net,
            peer,
            plan,
            install: None,
            starts: 0,
            bytes: 0,
            progress: Progress::new(&net.copy, from),
            awaits_header: false,
            last_chunk_at: Instant::now(),
        };
        let began = Instant::now();
        info!(peer = %from, at_least = %fetch.plan.at_least, "fetching a snapshot");
        peer.meters.snapshots_received.begun.increment(1);
        let fetched = tokio::select! {
            fetched = fetch.attempts() => fetched,
            () = net.stop.cancelled() => Err(FetchError::Stopped),
        };
        fetch.discard().await;
        let (bytes, seconds) = (fetch.bytes, began.elapsed().as_secs_f64());
        match &fetched {
            Ok(header) => {
                peer.meters.snapshots_received.finished.increment(1);
                #[expect(clippy::cast_precision_loss, reason = "for people to read")]
                let mib_per_second = bytes as f64 / f64::from(1 << 20) / seconds;
                let index = header.applied.position.index;
                info!(peer = %from, %index, bytes, seconds, mib_per_second, "snapshot received");
            }
            Err(error) => {
                peer.meters.snapshots_received.failed.increment(1);
                net.copy_failure.send_replace(Some((from, error.to_string())));
                info!(peer = %from, bytes, seconds, %error, "fetching a snapshot failed");
            }
        }
        fetched
    }

    async fn attempts(&mut self) -> Result<SnapshotHeader, FetchError> {
        let limits = &self.net.limits;
        let mut backoff = Backoff::new(limits.redial_min, limits.redial_max);
        loop {
            let last_chunk_at = self.last_chunk_at;
            let reason = match self.attempt().await? {
                Ok(header) => return Ok(header),
                Err(Unfinished::Broken(reason)) => reason,
                Err(Unfinished::Corrupted(reason)) => {
                    self.discard().await;
                    if self.starts >= STARTS_MAX {
                        let (from, times) = (self.peer.id, self.starts);
                        return Err(FetchError::Restarted { from, times, last: reason });
                    }
                    reason
                }
            };
            self.net.copy_failure.send_replace(Some((self.peer.id, reason.clone())));
            if self.last_chunk_at > last_chunk_at {
                backoff.reset();
                info!(peer = %self.peer.id, bytes = self.bytes, reason, "the snapshot transfer was interrupted, resuming it");
            }
            let wait = backoff.next();
            if Instant::now() + wait >= self.deadline() {
                return Err(FetchError::Silent {
                    from: self.peer.id,
                    within: limits.snapshot_silence_max,
                    last: reason,
                });
            }
            sleep(wait).await;
        }
    }

    /// Ends an unfinished installation, and waits until its directory is removed.
    async fn discard(&mut self) {
        if let Some(install) = self.install.take() {
            drop(install.end().await);
        }
    }

    /// The time by which a new chunk must arrive.
    fn deadline(&self) -> Instant {
        self.last_chunk_at + self.net.limits.snapshot_silence_max
    }

    /// Fetches chunks over one connection.
    async fn attempt(&mut self) -> Attempt {
        let within = self.net.limits.handshake_timeout;
        let connected = match further::open(self.net, self.peer, Purpose::Snapshot).await {
            Ok(connected) => connected,
            Err(
                HandshakeError::Refused(reason)
                | HandshakeError::RefusedBy { refusal: Refusal { reason, .. }, .. },
            ) => {
                return Err(FetchError::Refused(reason));
            }
            Err(error) => return Ok(Err(Unfinished::Broken(error.to_string()))),
        };
        let PeerConnection { hello, connection: _open, mut reader, mut writer, mut trust, .. } = connected;
        if self.peer.outbox_for(&hello.member).is_none() {
            return Ok(Err(Unfinished::Broken(Denied::Unconnected.to_string())));
        }
        let token = match &self.install {
            Some(install) => install.token().await,
            None => None,
        };
        if self.install.as_ref().is_some_and(Install::has_ended) {
            return self.result_of_install().await;
        }
        let resuming = token.is_some();
        let Plan { group, at_least, .. } = self.plan;
        let request = Frame::Snapshot(SnapshotFrame::Request(SnapshotRequest { group, at_least, token }));
        let asked = async {
            self.net.send_small(&mut writer, request).await?;
            writer.end(Status::Ok).await
        };
        let reason = match timeout(within, asked).await {
            Ok(Ok(())) => None,
            Ok(Err(error)) => Some(error.to_string()),
            Err(_) => Some(HandshakeError::TimedOut(within).to_string()),
        };
        if let Some(reason) = reason {
            return Ok(Err(Unfinished::Broken(reason)));
        }
        match self.next(&mut reader, &mut trust).await {
            Ok(SnapshotFrame::Begin { resumed: true, .. }) if resuming => {}
            Ok(SnapshotFrame::Begin { resumed: false, bytes }) => self.begin(bytes).await?,
            Ok(SnapshotFrame::Denied(denied)) => return self.denied(denied),
            Ok(_) => {
                return Ok(Err(Unfinished::Corrupted("the response does not match the request".to_owned())));
            }
            Err(unfinished) => return Ok(Err(unfinished)),
        }
        self.net.copy_failure.send_replace(None);
        self.install_chunks(&mut reader, &mut trust).await
    }

    /// Starts from the beginning, with an empty store.
    async fn begin(&mut self, total_bytes: u64) -> Result<(), FetchError> {
        self.discard().await;
        self.starts += 1;
        if self.starts > STARTS_MAX {
            let last = "the other server could not resume the transfer".to_owned();
            return Err(FetchError::Restarted { from: self.peer.id, times: STARTS_MAX, last });
        }
        self.install = Some(Install::start(self.plan.clone()));
        self.progress.begun(total_bytes);
        self.awaits_header = true;
        Ok(())
    }

    fn denied(&self, denied: Denied) -> Attempt {
        let from = self.peer.id;
        match denied {
            Denied::Unconnected | Denied::Busy(_) => Ok(Err(Unfinished::Broken(denied.to_string()))),
            Denied::NoState => Err(FetchError::NoState(from)),
            Denied::Behind(applied) => {
                Err(FetchError::Behind { from, applied, at_least: self.plan.at_least })
            }
        }
    }

    /// Installs chunks until the stream ends or the snapshot is complete.
    async fn install_chunks(&mut self, reader: &mut FrameReader, trust: &mut Trust) -> Attempt {
        let mut pieces = Pieces::default();
        loop {
            let install = self.install.as_ref().expect("the installation has started");
            let frame = tokio::select! {
                biased;
                () = install.ended() => return self.result_of_install().await,
                frame = self.next(reader, trust) => frame,
            };
            match frame.map(|frame| pieces.add(frame)) {
                Ok(Ok(None)) => self.last_chunk_at = Instant::now(),
                Ok(Ok(Some(chunk))) => {
                    let bytes = chunk.len();
                    // If the header cannot be decoded, the installing thread reports that.
                    if std::mem::take(&mut self.awaits_header)
                        && let Ok(header) = SnapshotHeader::decode(&chunk)
                    {
                        self.progress.has_header(header.applied.position.index);
                    }
                    install.take(chunk).await;
                    self.bytes += bytes as u64;
                    self.progress.received(bytes);
                    self.peer.meters.snapshots_received.bytes.increment(bytes as u64);
                    // Set only now, because waiting for this server's own disk does not count as the peer's silence.
                    self.last_chunk_at = Instant::now();
                }
                Ok(Err(reason)) => return Ok(Err(Unfinished::Corrupted(reason.to_owned()))),
                Err(unfinished) => {
                    // Waits until the thread has installed the received chunks. If they were the last ones, it then
                    // exits.
                    let _all_installed = install.token().await;
                    return if install.has_ended() {
                        self.result_of_install().await
                    } else {
                        Ok(Err(unfinished))
                    };
                }
            }
        }
    }

    /// Returns the result of the installing thread, which has ended.
    async fn result_of_install(&mut self) -> Attempt {
        let install = self.install.take().expect("the installation has started");
        match install.end().await {
            Ok(installed) => Ok(Ok(installed.keep())),
            Err(InstallError::Snapshot(SnapshotError::Engine(error))) => Err(FetchError::Engine(error)),
            Err(InstallError::Exists(path)) => Err(FetchError::Exists(path)),
            Err(InstallError::Panicked(message)) => Err(FetchError::Panicked(message)),
            Err(
                error @ (InstallError::Snapshot(_) | InstallError::TooOld { .. } | InstallError::Abandoned),
            ) => Ok(Err(Unfinished::Corrupted(error.to_string()))),
        }
    }

    /// Returns the next snapshot frame.
    async fn next(&self, reader: &mut FrameReader, trust: &mut Trust) -> Result<SnapshotFrame, Unfinished> {
        let silent =
            || Unfinished::Broken(format!("received nothing for {:?}", self.last_chunk_at.elapsed()));
        let frame = tokio::select! {
            frame = timeout_at(self.deadline(), reader.next()) => frame.map_err(|_| silent())?,
            reason = trust.lost() => return Err(Unfinished::Broken(reason)),
        };
        let frame = match frame {
            Ok(Some(frame)) => frame,
            Ok(None) => {
                return Err(Unfinished::Broken(
                    "the stream ended before the snapshot was complete".to_owned(),
                ));
            }
            Err(StreamError::Frame(reason)) => return Err(Unfinished::Corrupted(reason)),
            Err(error) => return Err(Unfinished::Broken(error.to_string())),
        };
        match Frame::decode(frame, self.net.frame_bytes_max()) {
            Ok(Frame::Snapshot(frame)) => Ok(frame),
            Ok(Frame::Refusal(reason)) => Err(Unfinished::Broken(format!("refused: {reason}"))),
            Ok(_) => {
                Err(Unfinished::Corrupted("received a frame that does not belong to a snapshot".to_owned()))
            }
            Err(error) => Err(Unfinished::Corrupted(error.to_string())),
        }
    }
}
