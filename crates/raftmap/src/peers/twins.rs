//! Looks for the first process of a member before a second one is admitted.

use std::time::Duration;

use raftmap_replica::copies::{Admission, AtAddress, admit};
use tokio::time::timeout;

use super::dialer::greet;
use super::grpc::Rpc;
use super::hello::{Hello, Rival};
use super::net::Net;
use super::peer::Peer;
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
        Some(address) => identify(net, &peer, address, hello).await,
        None => AtAddress::Nobody,
    };
    let at = address.map_or_else(String::new, |address| format!(" at {address}"));
    match admit(newcomer, peer.connected_process(), found) {
        Admission::Admit => {
            peer.admit(newcomer);
            net.presence.routes().announced(id, &hello.peer_address);
            Ok(())
        }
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
async fn identify(net: &Net, peer: &Peer, address: &str, claimant: &Hello) -> AtAddress {
    // The claimant's own handshake must not time out meanwhile.
    let patience = net.limits.handshake_timeout / 2;
    let connect_timeout = if peer.connected_process().is_some() { patience / 2 } else { CONNECT_TIMEOUT };
    let Ok(Ok(socket)) = timeout(connect_timeout, reach::connect(address, 0)).await else {
        return AtAddress::Nobody;
    };
    let question = Hello { claimant: claimant.process, ..net.hello(peer.id) };
    let Ok(answer) = timeout(patience, greet(net, socket, address, Rpc::Identify, question)).await else {
        return AtAddress::Silent;
    };
    match answer.ok().map(|answer| answer.hello).filter(|hello| hello.member == claimant.member) {
        Some(hello) if hello.is_starting => AtAddress::Starting(hello.process),
        Some(hello) => AtAddress::Running(hello.process),
        None => AtAddress::Nobody,
    }
}

/// Tells the operator of the original about its twin. `question` has asked who runs here.
pub(super) fn log_claimant(net: &Net, question: &Hello) {
    if question.claimant != net.presence.process && net.presence.taking_part.initialized() {
        tracing::warn!(
            refused_by = %question.member.node_id,
            "a second process claims to be this server: is a copy of this data directory running?"
        );
    }
}
