//! Looks for the first process of a member before a second one is admitted.

use std::time::Duration;

use futures::future::select_ok;
use raftmap_raft::NodeId;
use raftmap_replica::copies::{Admission, AtAddress, admit};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::dialer::greet;
use super::grpc::Rpc;
use super::net::Net;
use super::session::PeerConnection;
use super::stream_end::{CLOSE_TIMEOUT, Status};
use super::wire::Frame;
use super::wire::hello::{Hello, Rival};
use crate::reach;

/// A server that has moved waits this long if its old address drops packets.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(200);

/// Decides whether the sender of `hello` is the member that it claims to be.
pub(super) async fn check(net: &Net, hello: &Hello) -> Result<(), Rival> {
    let (id, newcomer) = (hello.member.node_id, hello.process);
    let peer = net.peer_or_new(id);
    if peer.is_admitted(newcomer) {
        return Ok(());
    }
    let address = net.current_address(&peer);
    let found = match &address {
        Some(address) => identify(net, address, hello, peer.connected_process().is_some()).await,
        None => AtAddress::Nobody,
    };
    explain(admit(newcomer, peer.connected_process(), found), id, address)?;
    peer.admit(newcomer);
    net.presence.routes().announced(id, &hello.peer_address);
    Ok(())
}

/// Looks for the original of this process, if no other server can. Only a proof counts: the address may lead through a
/// proxy that is not ready.
pub(super) async fn check_own(net: &Net) -> Result<(), Rival> {
    match admit(net.presence.process, None, at_own_address(net).await) {
        Admission::Twin => explain(Admission::Twin, net.member.node_id, Some(net.own_address())),
        Admission::Admit | Admission::Wait => Ok(()),
    }
}

/// Asks who runs at the address of this server.
pub(super) async fn at_own_address(net: &Net) -> AtAddress {
    identify(net, &net.own_address(), &net.hello(net.member.node_id), false).await
}

fn explain(admission: Admission, id: NodeId, address: Option<String>) -> Result<(), Rival> {
    let at = address.map_or_else(String::new, |address| format!(" at {address}"));
    match admission {
        Admission::Admit => Ok(()),
        Admission::Wait => Err(Rival {
            reason: format!(
                "another process of server {id} may still be running{at}: the new one could be a copy, and waits until \
                 that one is gone"
            ),
            is_proven: false,
        }),
        Admission::Twin => Err(Rival {
            reason: format!(
                "server {id} is already running{at}, so a second process on a copy of its data directory is refused"
            ),
            is_proven: true,
        }),
    }
}

/// Asks who runs at the address of the member that `claimant` claims to be.
async fn identify(net: &Net, address: &str, claimant: &Hello, is_connected: bool) -> AtAddress {
    // The claimant's own handshake must not time out meanwhile.
    let wait_max = net.limits.handshake_timeout / 2;
    let connect = async {
        let all = reach::resolve(address).await.ok()?;
        let any = select_ok(all.into_iter().map(|at| Box::pin(TcpStream::connect(at))));
        Some(timeout(if is_connected { wait_max / 2 } else { CONNECT_TIMEOUT }, any).await.ok()?.ok()?.0)
    };
    let Some(socket) = connect.await else {
        return AtAddress::Nobody;
    };
    let question = Hello { claimant: claimant.process, ..net.hello(claimant.member.node_id) };
    let Ok(answer) = timeout(wait_max, greet(net, socket, address, Rpc::Identify, question)).await else {
        return AtAddress::Silent;
    };
    match answer.ok().map(|answer| answer.hello).filter(|hello| hello.member == claimant.member) {
        Some(hello) if hello.is_starting => AtAddress::Starting(hello.process),
        Some(hello) => AtAddress::Running(hello.process),
        None => AtAddress::Nobody,
    }
}

/// Completes a call of [`Rpc::Introduce`] or [`Rpc::Identify`], after the hellos.
pub(super) async fn answer(
    net: &Net,
    PeerConnection { rpc, hello, address, connection, mut writer, .. }: PeerConnection,
) {
    let warn = |message: &str| {
        if net.pending_handshakes.log_failure(address.ip(), message).is_some() {
            tracing::warn!(caller = %hello.member.node_id, %address, "{message}");
        }
    };
    if rpc == Rpc::Introduce {
        if let Err(rival) = check(net, &hello).await {
            warn(&rival.reason);
            return net.end_with(connection, writer, Frame::Rival(rival)).await;
        }
    } else if hello.claimant != net.presence.process && net.presence.taking_part.initialized() {
        warn("a second process claims to be this server: is a copy of this data directory running?");
    }
    let _ = writer.end(Status::Ok).await;
    connection.finish(CLOSE_TIMEOUT).await;
}
