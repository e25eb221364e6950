//! Accepts connections of peers and identifies them.

use std::net::SocketAddr;
use std::sync::Arc;

use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tracing::{debug, warn};

use super::connection::{Call, Connection};
use super::events::{PeerEvent, PeerSink};
use super::frames::{FrameReader, FrameWriter};
use super::grpc::{self, GrpcReader, Rpc};
use super::net::Net;
use super::security::{Protocol, Secured};
use super::session::{FirstFrame, HandshakeError, PeerConnection, run_session};
use super::stream_end::CLOSE_TIMEOUT;
use super::wire::Frame;
use super::wire::hello::{Hello, PeerRejected, Proof, Rival};
use super::{joining, links, meters, snapshots, twins};
use crate::listen;
use crate::tls::renewal::Trust;

/// Accepts connections until the server stops.
pub(super) async fn run<S: PeerSink>(net: Arc<Net>, sink: Arc<S>, listener: TcpListener) {
    listen::accept(listener, &net.stop, |socket, address| {
        net.tasks.spawn(serve_connection(Arc::clone(&net), Arc::clone(&sink), socket, address));
        std::future::ready(())
    })
    .await;
}

async fn serve_connection<S: PeerSink>(net: Arc<Net>, sink: Arc<S>, socket: TcpStream, address: SocketAddr) {
    let permit = net.pending_handshakes.add();
    let result = tokio::select! {
        result = timeout(net.limits.handshake_timeout, handshake(&net, socket, address)) => {
            result.unwrap_or(Err(HandshakeError::TimedOut(net.limits.handshake_timeout)))
        }
        () = permit.displaced() => Err(HandshakeError::Displaced(net.limits.handshakes_max)),
        () = net.stop.cancelled() => return,
    };
    drop(permit);
    let error = match result {
        Ok(connected) => {
            if !matches!(connected.rpc, Rpc::Introduce | Rpc::Identify) {
                net.pending_handshakes.forget(address.ip());
            }
            let id = connected.hello.member.node_id;
            match connected.rpc {
                Rpc::Stream => drop(run_session(&net, &*sink, &net.peer_or_new(id), connected).await),
                Rpc::Snapshot => snapshots::serve(&net, &net.peer_or_new(id), connected).await,
                Rpc::Link => links::accept(&net, connected),
                Rpc::Back(purpose) => net.expected_calls.arrived(id, purpose, connected),
                Rpc::Introduce | Rpc::Identify => {
                    net.stop.run_until_cancelled(twins::answer(&net, connected)).await;
                }
            }
            return;
        }
        Err(HandshakeError::Answered) => return,
        Err(error) => error,
    };
    meters::handshake_failed();
    let reason = error.to_string();
    match net.pending_handshakes.log_failure(address.ip(), &reason) {
        Some(repeats) => {
            warn!(%address, reason, repeats = repeats.field(), "a connection to the peer port failed")
        }
        None => debug!(%address, reason, "another connection to the peer port failed"),
    }
    if let HandshakeError::RefusedBy { by: Some(by), refusal } = error {
        let _ = net.deliver(&*sink, PeerEvent::Refused { by, refusal }).await;
    }
}

async fn handshake(
    net: &Net,
    socket: TcpStream,
    address: SocketAddr,
) -> Result<PeerConnection, HandshakeError> {
    super::socket::configure(&socket).map_err(|error| HandshakeError::Broken(error.to_string()))?;
    let Secured { protocol, proof, trust } =
        net.security.accept(socket).await.map_err(HandshakeError::Broken)?;
    let authentication = (proof, trust);
    let io = match protocol {
        Protocol::Frames(tls) => {
            let (connection, reader, writer) = Connection::direct(tls, &net.limits, net.frame_bytes_max());
            return exchange_hellos(net, address, connection, (Rpc::Stream, reader, writer), authentication)
                .await;
        }
        Protocol::Http2(io) => io,
    };
    let hinted = |reason: String| HandshakeError::Broken(format!("{reason}{}", net.security.hint()));
    let (connection, mut calls) =
        Connection::of_accepted(io, &net.limits).await.map_err(|lost| hinted(lost.to_string()))?;
    match calls.recv().await {
        Some(call) => accept_call(net, address, connection, call, authentication).await,
        None => Err(hinted(connection.why_lost("closed without a request".to_owned()).await)),
    }
}

async fn accept_call(
    net: &Net,
    address: SocketAddr,
    connection: Connection,
    (request, mut respond): Call,
    authentication: (Result<Proof, PeerRejected>, Trust),
) -> Result<PeerConnection, HandshakeError> {
    if let Some((describe, sender)) = net.describe_cluster.get().zip(joining::sender(&request)) {
        let (proof, trust) = authentication;
        let answer = async {
            proof.map_err(|rejected| rejected.to_string())?;
            net.security.check_holder(&trust, address.ip(), sender).await?;
            describe().await
        };
        let answer = answer.await;
        joining::answer(connection, (request, respond), answer).await;
        return Err(HandshakeError::Answered);
    }
    let Some(rpc) = Rpc::of(&request) else {
        let reason = format!("unknown request {} {}", request.method(), request.uri().path());
        if grpc::decline(&mut respond).is_ok() {
            connection.finish(CLOSE_TIMEOUT).await;
        }
        return Err(HandshakeError::Refused(reason));
    };
    let writer = grpc::accept(&mut respond).map_err(|error| HandshakeError::Broken(error.to_string()))?;
    let reader = FrameReader::Grpc(GrpcReader::new(request.into_body(), net.frame_bytes_max()));
    exchange_hellos(net, address, connection, (rpc, reader, FrameWriter::Grpc(writer)), authentication).await
}

/// Waits until the call may proceed.
async fn admit(net: &Net, hello: &Hello, rpc: Rpc) -> Result<(), Rival> {
    match rpc {
        Rpc::Identify | Rpc::Introduce => Ok(()),
        Rpc::Stream | Rpc::Snapshot | Rpc::Link | Rpc::Back(_) => {
            net.presence.called_by(hello.member.node_id, &hello.peer_address);
            net.presence.admitted().await;
            twins::check(net, hello).await
        }
    }
}

/// Exchanges hellos with the peer that has connected.
async fn exchange_hellos(
    net: &Net,
    address: SocketAddr,
    connection: Connection,
    (rpc, mut reader, mut writer): (Rpc, FrameReader, FrameWriter),
    (proof, trust): (Result<Proof, PeerRejected>, Trust),
) -> Result<PeerConnection, HandshakeError> {
    let proof = match proof {
        Ok(proof) => proof,
        Err(rejected) => return Err(net.refuse(connection, writer, rejected.to_string()).await),
    };
    let reason = match net.read_first_frame(&mut reader).await {
        Ok(FirstFrame::Hello(hello)) => {
            match net.check_caller(&hello, (proof, &trust), address.ip(), rpc).await {
                Ok(()) => {
                    if let Err(rival) = admit(net, &hello, rpc).await {
                        net.end_with(connection, writer, Frame::Rival(rival.clone())).await;
                        return Err(HandshakeError::Rival(rival));
                    }
                    let connected =
                        net.send_small(&mut writer, Frame::Hello(net.hello(hello.member.node_id))).await;
                    connected.map_err(|error| HandshakeError::Broken(error.to_string()))?;
                    return Ok(PeerConnection { rpc, hello, address, connection, reader, writer, trust });
                }
                Err(reason) => reason,
            }
        }
        Ok(FirstFrame::Malformed(reason)) => reason,
        Ok(FirstFrame::Rival(_)) => "the first frame is not a hello".to_owned(),
        Ok(FirstFrame::Refusal(refusal)) => {
            let certified_id = match proof {
                Proof::Certificate(id) => Some(id),
                Proof::Unnamed => None,
            };
            // A server that expects another certificate at this address sends no hello.
            if let Some(id) = certified_id.filter(|id| *id != net.member.node_id) {
                let _is_later = net.presence.expected_by.set(id);
            }
            return Err(HandshakeError::RefusedBy {
                by: certified_id.filter(|id| net.peer(*id).is_some()),
                refusal,
            });
        }
        Err(error) => return Err(HandshakeError::Broken(connection.why_lost(error.to_string()).await)),
    };
    Err(net.refuse(connection, writer, reason).await)
}
