//! Exchanges batches over a connection on which both sides have identified themselves.

use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use raftmap_raft::NodeId;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use super::arrivals::Arrivals;
use super::connection::Connection;
use super::events::{PeerEvent, PeerInfo, PeerSink, Refusal};
use super::frames::{FrameReader, FrameWriter};
use super::grpc::Rpc;
use super::meters::Dropped;
use super::net::Net;
use super::outbox::{Outbox, Outgoing};
use super::peer::Peer;
pub(super) use super::peer_connection::PeerConnection;
use super::stream_end::{CLOSE_TIMEOUT, Status, StreamError};
use super::wire::Frame;
use super::wire::hello::{Direction, Hello, PeerRejected, Proof, Rival};
use crate::tls::renewal::Trust;

/// Approximate size of frames into which waiting messages are packed.
const FRAME_BYTES: usize = 1 << 20;

/// Why a connection could not be established.
#[derive(Debug, thiserror::Error)]
pub(super) enum HandshakeError {
    /// This server refused the other one, and sent it the reason.
    #[error("refused: {0}")]
    Refused(String),
    /// The other server refused this one.
    #[error("refused by the other server: {refusal}")]
    RefusedBy {
        /// The other server, if it is authenticated.
        by: Option<NodeId>,
        /// The refusal that it sent.
        refusal: Refusal,
    },
    /// The caller is not admitted, because of another process with its identity.
    #[error(transparent)]
    Rival(Rival),
    /// The connection failed.
    #[error("{0}")]
    Broken(String),
    /// It was only opened for a question, which has its answer.
    #[error("it only asked for the members")]
    Answered,
    /// Newer connections displaced it.
    #[error("closed in favor of newer connections: more than {0} servers had not identified themselves yet")]
    Displaced(usize),
    /// The handshake took too long.
    #[error("timed out after {0:?}")]
    TimedOut(Duration),
}

/// The first frame of the other side.
pub(super) enum FirstFrame {
    Hello(Hello),
    Refusal(Refusal),
    Rival(Rival),
    /// A frame that no server of this version sends first.
    Malformed(String),
}

impl Net {
    /// Reads the first frame of the other side.
    pub(super) async fn read_first_frame(&self, reader: &mut FrameReader) -> Result<FirstFrame, StreamError> {
        let frame = match reader.next().await {
            Ok(Some(frame)) => frame,
            Ok(None) => return Err(StreamError::Truncated),
            Err(StreamError::Frame(reason)) => return Ok(FirstFrame::Malformed(reason)),
            Err(error) => return Err(error),
        };
        Ok(match Frame::decode(frame, self.frame_bytes_max()) {
            Ok(Frame::Hello(hello)) => FirstFrame::Hello(hello),
            Ok(Frame::Refusal(refusal)) => FirstFrame::Refusal(refusal),
            Ok(Frame::Rival(rival)) => FirstFrame::Rival(rival),
            Ok(Frame::Batch(_) | Frame::Snapshot(_) | Frame::CallBack(_)) => {
                FirstFrame::Malformed("the first frame is not a hello".to_owned())
            }
            Err(error) => FirstFrame::Malformed(error.to_string()),
        })
    }

    /// Checks the hello of the other side; see [`Hello::check`].
    pub(super) fn check(
        &self,
        hello: &Hello,
        proof: Proof,
        direction: Direction,
    ) -> Result<(), PeerRejected> {
        hello.check(&self.hello(hello.member.node_id), proof, direction).inspect_err(|rejected| {
            if let PeerRejected::OtherCluster { node, .. } = rejected {
                self.note_foreign(*node);
            }
        })
    }

    /// Checks the hello of a server that has connected. Unknown servers may exchange messages, but only members get
    /// snapshots and links.
    pub(super) async fn check_caller(
        &self,
        hello: &Hello,
        (proof, trust): (Proof, &Trust),
        source: IpAddr,
        rpc: Rpc,
    ) -> Result<(), String> {
        let id = hello.member.node_id;
        // This comes before the checks, because the caller may expect a successor of this server at its address. A new
        // server with other initial members proves no cluster.
        let has_formed = !hello.damaged || hello.member.founding_hash == self.member.founding_hash;
        if hello.cluster_id == self.cluster_id && id != self.member.node_id && has_formed {
            let _is_later = self.presence.expected_by.set(id);
        }
        self.check(hello, proof, Direction::Accepted).map_err(|rejected| rejected.to_string())?;
        if id == self.member.node_id && rpc == Rpc::Identify {
            return self.security.check_holder(trust, source, &self.own_address()).await;
        }
        let peer = if id == self.member.node_id { Err(PeerRejected::OwnId(id)) } else { self.caller(id) };
        let known_address = peer.map_err(|rejected| rejected.to_string())?.address();
        if matches!(rpc, Rpc::Snapshot | Rpc::Link) && known_address.is_none() {
            return Err(PeerRejected::Unknown(id).to_string());
        }
        self.security.check_holder(trust, source, known_address.as_ref().unwrap_or(&hello.peer_address)).await
    }

    /// Sends the other side a refusal, and waits briefly until it disconnects.
    pub(super) async fn refuse(
        &self,
        connection: Connection,
        writer: FrameWriter,
        reason: String,
    ) -> HandshakeError {
        self.end_with(connection, writer, Frame::Refusal(reason.clone().into())).await;
        HandshakeError::Refused(reason)
    }

    /// Sends a last frame, and waits briefly until it disconnects.
    pub(super) async fn end_with(&self, connection: Connection, mut writer: FrameWriter, last: Frame) {
        if let Ok(last) = last.encode(self.frame_bytes_max())
            && writer.send(last).await.is_ok()
        {
            let _ = writer.end(Status::FailedPrecondition).await;
        }
        connection.finish(CLOSE_TIMEOUT).await;
    }

    /// Sends a frame that contains no client data except a key, and therefore always fits.
    pub(super) async fn send_small(&self, writer: &mut FrameWriter, frame: Frame) -> Result<(), StreamError> {
        let frame = frame.encode(self.frame_bytes_max());
        writer.send(frame.expect("texts are truncated, and a key is smaller than any frame limit")).await
    }
}

/// How a session ended.
#[derive(Debug, thiserror::Error)]
enum Ended {
    #[error("the peer connected again")]
    Replaced,
    #[error("this server stops")]
    Stopped,
    #[error("the peer closed it")]
    Closed,
    #[error("refused: {0}")]
    Refused(Refusal),
    #[error("refused by the peer: {0}")]
    RefusedBy(Refusal),
    #[error("{0}")]
    Distrusted(String),
    #[error("{0}")]
    Broken(String),
}

/// Exchanges batches over the connection until it ends or a newer one replaces it. Only one connection to a peer is
/// active at a time, so that its events stay in order. Returns whether one side refused the other.
pub(super) async fn run_session(
    net: &Net,
    sink: &impl PeerSink,
    peer: &Peer,
    connected: PeerConnection,
) -> bool {
    let PeerConnection { rpc: _, hello, address, connection, mut reader, mut writer, mut trust } = connected;
    let replaced = peer.replace_connection();
    let active = tokio::select! {
        biased;
        () = replaced.cancelled() => return false,
        () = net.cut.cancelled() => return false,
        active = peer.activate() => active,
    };
    let Hello {
        version,
        level,
        client_address,
        peer_address,
        redis_address,
        etcd_url,
        damaged,
        member,
        process,
        ..
    } = hello;
    let info =
        PeerInfo { address, client_address, peer_address, redis_address, etcd_url, version, level, damaged };
    let outbox = peer.open(member, process, info.clone());
    let connected = tokio::select! {
        biased;
        () = replaced.cancelled() => false,
        result = net.deliver(sink, PeerEvent::Connected { member, info: info.clone() }) => result.is_ok(),
    };
    if !connected {
        peer.close();
        return false;
    }
    // New servers report themselves as damaged, too.
    info!(peer = %peer.id, %address, version = info.version, feature_level = level, may_vote = !damaged, "connected");

    let session = Session { net, sink, peer, outbox: &outbox, arrivals: &connection.arrivals() };
    let ended = session.run(&mut reader, &mut writer, &replaced, &mut trust).await;
    peer.close();
    // Fails only if the sink was dropped, which then needs no events.
    let _ = net.deliver(sink, PeerEvent::Lost(peer.id)).await;
    if let Ended::RefusedBy(refusal) = &ended {
        let _ = net.deliver(sink, PeerEvent::Refused { by: peer.id, refusal: refusal.clone() }).await;
    }
    drop(active);
    let refused = matches!(ended, Ended::Refused(_) | Ended::RefusedBy(_));
    peer.set_trouble(&ended.to_string(), refused);
    log_and_close(net, peer, address, connection, ended).await;
    refused
}

/// Logs why a connection ended, and lets the other side read the last frames.
async fn log_and_close(net: &Net, peer: &Peer, address: SocketAddr, connection: Connection, ended: Ended) {
    let peer = peer.id;
    match ended {
        Ended::Refused(Refusal { reason, .. }) => {
            warn!(%peer, %address, reason, "refusing the connection of a peer");
            connection.finish(CLOSE_TIMEOUT).await;
        }
        Ended::Distrusted(reason) => warn!(%peer, %address, reason, "closing the connection of a peer"),
        Ended::RefusedBy(Refusal { reason, .. }) => {
            warn!(%peer, %address, reason, "the peer refused this server")
        }
        Ended::Broken(reason) => {
            let reason = connection.why_lost(reason).await;
            warn!(%peer, %address, reason, "the connection was lost");
        }
        Ended::Stopped => tokio::select! {
            () = connection.finish(net.limits.stop_timeout) => {}
            () = net.cut.cancelled() => {}
        },
        Ended::Replaced | Ended::Closed => info!(%peer, %address, reason = %ended, "disconnected"),
    }
}

struct Session<'a, S> {
    net: &'a Net,
    sink: &'a S,
    peer: &'a Peer,
    outbox: &'a Outbox,
    arrivals: &'a Arrivals,
}

/// Rare events of a session.
enum Signal {
    /// The session has ended.
    Ended(Ended),
    /// This server stops. The queue is still sent.
    Stop,
    /// This server refuses the peer.
    Refused(Refusal),
}

/// How reading from a connection ended.
enum Read {
    Ended(Ended),
    /// The peer sent an invalid frame.
    Malformed(String),
}

impl<S: PeerSink> Session<'_, S> {
    async fn run(
        &self,
        reader: &mut FrameReader,
        writer: &mut FrameWriter,
        replaced: &CancellationToken,
        trust: &mut Trust,
    ) -> Ended {
        let mut reading = pin!(self.read(reader));
        let mut writing = pin!(self.write(writer));
        // In this collection, each future is polled only when it is woken, not with every message.
        let mut signals = FuturesUnordered::<BoxFuture<'_, Signal>>::new();
        signals.push(replaced.cancelled().map(|()| Signal::Ended(Ended::Replaced)).boxed());
        signals.push(self.net.cut.cancelled().map(|()| Signal::Ended(Ended::Stopped)).boxed());
        signals.push(self.net.stop.cancelled().map(|()| Signal::Stop).boxed());
        signals.push(self.outbox.refused().map(Signal::Refused).boxed());
        signals.push(self.report_arrivals().map(|()| Signal::Ended(Ended::Stopped)).boxed());
        signals.push(trust.lost().map(|reason| Signal::Ended(Ended::Distrusted(reason))).boxed());
        loop {
            tokio::select! {
                biased;
                Some(signal) = signals.next() => match signal {
                    Signal::Ended(ended) => return ended,
                    Signal::Stop => self.outbox.stop(),
                    Signal::Refused(refusal) => {
                        // The wait is limited, since the peer may not read its refusal.
                        let _ = timeout(CLOSE_TIMEOUT, writing).await;
                        return Ended::Refused(refusal);
                    }
                },
                written = &mut writing => {
                    let Err(error) = written else { return Ended::Stopped };
                    // The last frame of the peer may explain the error.
                    return match timeout(CLOSE_TIMEOUT, reading).await {
                        Ok(Read::Ended(ended)) => ended,
                        Ok(Read::Malformed(reason)) => Ended::Broken(reason),
                        Err(_) => Ended::Broken(error.to_string()),
                    };
                }
                read = &mut reading => match read {
                    Read::Ended(ended) => return ended,
                    Read::Malformed(reason) => {
                        let refusal = Refusal::from(reason);
                        self.outbox.refuse(refusal.clone());
                        let _ = timeout(CLOSE_TIMEOUT, writing).await;
                        return Ended::Refused(refusal);
                    }
                },
            }
        }
    }

    /// Runs until the sink is dropped.
    async fn report_arrivals(&self) {
        loop {
            self.arrivals.next().await;
            if self.net.deliver(self.sink, PeerEvent::Arriving(self.peer.id)).await.is_err() {
                return;
            }
        }
    }

    /// Delivers received batches until the stream ends. It stops reading while there is no room for more.
    async fn read(&self, reader: &mut FrameReader) -> Read {
        loop {
            let frame = match reader.next().await {
                Ok(Some(frame)) => frame,
                Ok(None) => return Read::Ended(Ended::Closed),
                Err(StreamError::Frame(reason)) => return Read::Malformed(reason),
                Err(error) => return Read::Ended(Ended::Broken(error.to_string())),
            };
            self.arrivals.frame_completed();
            self.peer.meters.received(frame.len());
            let room = self.peer.room(frame.len()).await;
            let batch = match Frame::decode(frame, self.net.frame_bytes_max()) {
                Ok(Frame::Batch(batch)) => batch,
                Ok(Frame::CallBack(purpose)) => {
                    let _repeated_later = self.net.callbacks.try_send((self.peer.id, purpose));
                    continue;
                }
                Ok(Frame::Refusal(refusal)) => return Read::Ended(Ended::RefusedBy(refusal)),
                Ok(Frame::Hello(_) | Frame::Rival(_)) => {
                    return Read::Malformed("unexpected second hello".to_owned());
                }
                Ok(Frame::Snapshot(_)) => {
                    return Read::Malformed("unexpected snapshot frame".to_owned());
                }
                Err(error) => return Read::Malformed(error.to_string()),
            };
            let received = PeerEvent::Received { from: self.peer.id, batch, room };
            if self.net.deliver(self.sink, received).await.is_err() {
                return Read::Ended(Ended::Stopped);
            }
        }
    }

    /// Sends waiting messages until the stream is to end. They are taken from the queue only when flow control allows
    /// sending, so that as many as possible share a frame.
    async fn write(&self, writer: &mut FrameWriter) -> Result<(), StreamError> {
        let frame_bytes_max = self.net.frame_bytes_max();
        let frame_bytes = FRAME_BYTES.min(frame_bytes_max / 2);
        loop {
            writer.room().await?;
            let outgoing = tokio::select! {
                outgoing = self.outbox.next(frame_bytes) => outgoing,
                error = writer.lost() => return Err(error),
            };
            let batch = match outgoing {
                Outgoing::Batch(batch) => batch,
                Outgoing::CallBack(purpose) => {
                    self.net.send_small(writer, Frame::CallBack(purpose)).await?;
                    continue;
                }
                Outgoing::Refusal(refusal) => {
                    self.net.send_small(writer, Frame::Refusal(refusal)).await?;
                    return writer.end(Status::FailedPrecondition).await;
                }
                Outgoing::End => return writer.end(Status::Ok).await,
            };
            match Frame::Batch(batch).encode(frame_bytes_max) {
                Ok(frame) => {
                    self.peer.meters.sent(frame.len());
                    writer.send(frame).await?;
                }
                Err(too_large) => {
                    self.peer.meters.dropped(Dropped::TooLarge);
                    error!(
                        peer = %self.peer.id,
                        error = %too_large,
                        "a message was too large to send: set the same limits on all servers"
                    );
                }
            }
        }
    }
}
