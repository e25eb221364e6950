//! Keeps a connection to one peer, and reconnects when it is lost.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tracing::{debug, warn};

use super::connection::Connection;
use super::events::{PeerEvent, PeerSink, Refusal};
use super::frames::{FrameReader, FrameWriter};
use super::grpc::{self, GrpcReader, GrpcWriter, Rpc};
use super::net::Net;
use super::peer::Peer;
use super::security::{Protocol, Secured, host_of};
use super::session::{FirstFrame, HandshakeError, PeerConnection, run_session};
use super::stream_end::StreamError;
use super::wire::Frame;
use super::wire::hello::{Direction, Hello, PeerRejected, Proof, Rival};
use crate::reach;
use crate::repeats::without_numbers;

/// Dials a peer whenever it is not connected, until the peer is removed or this server stops. A connection that is open
/// at that time stays open. Of two servers, the one with the lower ID dials. If it does not, because it does not know
/// the other one yet, the other one does so after a delay.
pub(super) async fn run<S: PeerSink>(net: Arc<Net>, sink: Arc<S>, peer: Arc<Peer>) {
    let forgotten = peer.forgotten();
    let id = peer.id;
    let delay = if net.member.node_id < id { Duration::ZERO } else { net.limits.dial_delay };
    let mut backoff = Backoff::new(net.limits.redial_min, net.limits.redial_max);
    let mut logged = String::new();
    if net.stop.run_until_cancelled(net.presence.admitted()).await.is_none() {
        return;
    }
    loop {
        tokio::select! {
            () = peer.unconnected_for(delay) => {}
            () = forgotten.cancelled() => return,
            () = net.stop.cancelled() => return,
        }
        let dialed = tokio::select! {
            dialed = timeout(net.limits.handshake_timeout, dial(&net, &peer, Rpc::Stream)) => dialed,
            () = forgotten.cancelled() => return,
            () = net.stop.cancelled() => return,
        };
        match dialed.unwrap_or(Err(HandshakeError::TimedOut(net.limits.handshake_timeout))) {
            Ok(connected) => {
                backoff.reset();
                logged.clear();
                if run_session(&net, &*sink, &peer, connected).await {
                    backoff.refused(net.limits.redial_refused);
                }
            }
            Err(error) => {
                peer.meters.dials_failed.increment(1);
                let reason = error.to_string();
                let refused = matches!(error, HandshakeError::Refused(_) | HandshakeError::RefusedBy { .. });
                peer.set_trouble(&reason, refused);
                let address = net.current_address(&peer);
                // Logged once, and again when the reason changes: a peer that is down would otherwise fill the log.
                let message = without_numbers(&reason);
                if message == logged {
                    debug!(peer = %id, address, reason, "still not connected");
                } else {
                    warn!(peer = %id, address, reason, "not connected");
                    logged = message;
                }
                if refused {
                    backoff.refused(net.limits.redial_refused);
                }
                if let HandshakeError::RefusedBy { refusal, .. } = error {
                    let _ = net.deliver(&*sink, PeerEvent::Refused { by: id, refusal }).await;
                }
            }
        }
        tokio::select! {
            () = sleep(backoff.next()) => {}
            () = forgotten.cancelled() => return,
            () = net.stop.cancelled() => return,
        }
    }
}

/// Connects to the peer for a call, and exchanges hellos.
pub(super) async fn dial(net: &Net, peer: &Peer, rpc: Rpc) -> Result<PeerConnection, HandshakeError> {
    net.presence.admitted().await;
    let addresses = match rpc {
        Rpc::Stream => net.addresses(peer),
        _ => net.current_address(peer).into_iter().collect(),
    };
    if addresses.is_empty() {
        return Err(HandshakeError::Broken("its address is not known yet".to_owned()));
    }
    // An address may belong to another server, so each attempt starts with the next address until the peer is found.
    let first = peer.first_address.fetch_add(1, Ordering::Relaxed);
    let (dialed, nth_ip) = (&addresses[first % addresses.len()], first / addresses.len());
    let socket = reach::connect(dialed, nth_ip).await.map_err(HandshakeError::Broken)?;
    let connected = greet(net, socket, dialed, rpc, net.hello(peer.id)).await?;
    if peer.connected_process().is_some_and(|process| process != connected.hello.process) {
        return Err(HandshakeError::Broken(format!(
            "another process than the connected one answers at {dialed}"
        )));
    }
    peer.first_address.store(first, Ordering::Relaxed);
    Ok(connected)
}

/// Opens a call on a socket to the address `dialed`, and sends `ours` for the hello of the other side.
pub(super) async fn greet(
    net: &Net,
    socket: TcpStream,
    dialed: &str,
    rpc: Rpc,
    ours: Hello,
) -> Result<PeerConnection, HandshakeError> {
    let (broken, id) = (HandshakeError::Broken, ours.peer_id);
    let address = socket.peer_addr().map_err(|error| broken(error.to_string()))?;
    super::socket::configure(&socket).map_err(|error| broken(error.to_string()))?;
    let host = host_of(dialed);
    let Secured { protocol, proof, trust } = net.security.connect(socket, host, rpc).await.map_err(broken)?;
    let (connection, opened) = match protocol {
        Protocol::Frames(tls) => {
            let (connection, reader, writer) = Connection::direct(tls, &net.limits, net.frame_bytes_max());
            (connection, Ok((writer, Incoming::Direct(reader))))
        }
        Protocol::Http2(io) => {
            let (connection, requests) = Connection::of_dialed(io, &net.limits)
                .await
                .map_err(|error| broken(format!("{error}{}", net.security.hint())))?;
            (connection, request(net, (rpc, dialed), requests).await)
        }
    };
    let called = match opened {
        Ok((writer, incoming)) => call(net, ours, writer, incoming, proof).await,
        Err(error) => Err(CallError::Broken(error)),
    };
    match called {
        Ok((hello, reader, writer)) => {
            Ok(PeerConnection { rpc, hello, address, connection, reader, writer, trust })
        }
        Err(CallError::Rejected(writer, reason)) => Err(net.refuse(connection, *writer, reason).await),
        Err(CallError::RefusedBy(refusal)) => Err(HandshakeError::RefusedBy { by: Some(id), refusal }),
        Err(CallError::Rival(rival)) => {
            net.presence.refused(&rival);
            Err(HandshakeError::Rival(rival))
        }
        Err(CallError::Broken(error)) => {
            let reason = connection.why_lost(error.to_string()).await;
            Err(broken(format!("{reason}{}", net.security.hint())))
        }
    }
}

/// Why a call failed.
enum CallError {
    /// The peer is rejected, and gets this reason.
    Rejected(Box<FrameWriter>, String),
    RefusedBy(Refusal),
    Rival(Rival),
    Broken(StreamError),
}

impl From<StreamError> for CallError {
    fn from(error: StreamError) -> Self {
        Self::Broken(error)
    }
}

/// The source of the peer's frames.
enum Incoming {
    /// The connection itself, with frames directly over TLS.
    Direct(FrameReader),
    /// An HTTP/2 response, which has not arrived yet.
    Http2(h2::client::ResponseFuture),
}

/// Opens the HTTP/2 stream of a call.
async fn request(
    net: &Net,
    (rpc, address): (Rpc, &str),
    requests: h2::client::SendRequest<bytes::Bytes>,
) -> Result<(FrameWriter, Incoming), StreamError> {
    let request = grpc::request(rpc, net.security.scheme(), address)
        .map_err(|error| StreamError::Response(error.to_string()))?;
    let (response, stream) = requests.ready().await?.send_request(request, false)?;
    Ok((FrameWriter::Grpc(GrpcWriter::of_client(stream)), Incoming::Http2(response)))
}

async fn call(
    net: &Net,
    ours: Hello,
    mut writer: FrameWriter,
    incoming: Incoming,
    proof: Result<Proof, PeerRejected>,
) -> Result<(Hello, FrameReader, FrameWriter), CallError> {
    let dialed = ours.peer_id;
    let reject = |writer, reason: String| CallError::Rejected(Box::new(writer), reason);
    let proof = match proof {
        Ok(Proof::Certificate(found)) if found != dialed => Err(PeerRejected::WrongServer { dialed, found }),
        proof => proof,
    };
    // Checked before the hello is sent, so that a wrong server learns nothing.
    let proof = match proof {
        Ok(proof) => proof,
        Err(rejected) => return Err(reject(writer, rejected.to_string())),
    };
    net.send_small(&mut writer, Frame::Hello(ours)).await?;
    let mut reader = match incoming {
        Incoming::Direct(reader) => reader,
        Incoming::Http2(response) => {
            let response = response.await.map_err(StreamError::from)?;
            grpc::check_response(&response)?;
            FrameReader::Grpc(GrpcReader::new(response.into_body(), net.frame_bytes_max()))
        }
    };
    match net.read_first_frame(&mut reader).await? {
        FirstFrame::Hello(hello) => match net.check(&hello, proof, Direction::Dialed(dialed)) {
            Ok(()) => Ok((hello, reader, writer)),
            Err(rejected) => Err(reject(writer, rejected.to_string())),
        },
        FirstFrame::Refusal(refusal) => Err(CallError::RefusedBy(refusal)),
        FirstFrame::Rival(rival) => Err(CallError::Rival(rival)),
        FirstFrame::Malformed(reason) => Err(reject(writer, reason)),
    }
}

/// The delay before the next attempt. It doubles each time, up to a limit, and is randomized between half and all of
/// that, so that servers which were disconnected at the same time do not reconnect at the same time.
pub(super) struct Backoff {
    min: Duration,
    max: Duration,
    current: Duration,
}

impl Backoff {
    pub(super) fn new(min: Duration, max: Duration) -> Self {
        Self { min, max, current: min }
    }

    pub(super) fn reset(&mut self) {
        self.current = self.min;
    }

    /// Sets the next delay after a refusal, which will be repeated until an operator fixes its cause.
    fn refused(&mut self, wait: Duration) {
        self.current = wait;
    }

    pub(super) fn next(&mut self) -> Duration {
        let wait = self.current.mul_f64(fastrand::f64().midpoint(1.0));
        self.current = (self.current * 2).min(self.max);
        wait
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_grow_up_to_the_limit_and_can_be_reset() {
        let ms = Duration::from_millis;
        let mut backoff = Backoff::new(ms(50), ms(1000));
        for full in [50, 100, 200, 400, 800, 1000, 1000] {
            let wait = backoff.next();
            assert!(ms(full) / 2 <= wait && wait <= ms(full), "{wait:?} of {full} ms");
        }
        backoff.reset();
        assert!(backoff.next() <= ms(50));
        backoff.refused(ms(5000));
        assert!(backoff.next() >= ms(2500));
        assert!(backoff.next() <= ms(1000));
    }
}
