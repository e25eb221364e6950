//! Opens a further connection to a peer, for a snapshot or a link.
//!
//! The main connection of two servers works if either of them can dial, so a firewall may block one direction
//! unnoticed. If this server's attempt fails or takes more than 1 s, it therefore asks the peer to [call
//! back](super::callbacks).

use std::pin::pin;
use std::time::Duration;

use futures::FutureExt;
use futures::future::FusedFuture;
use tokio::time::timeout;

use super::dialer::dial;
use super::grpc::Rpc;
use super::net::Net;
use super::peer::Peer;
use super::session::{HandshakeError, PeerConnection};
use super::wire::Purpose;

/// How long this server dials alone. A firewall may drop the attempt without an error.
const HEAD_START: Duration = Duration::from_secs(1);

/// Returns the first connection that either side opens, or the error of this server's attempt.
pub(super) async fn open(net: &Net, peer: &Peer, purpose: Purpose) -> Result<PeerConnection, HandshakeError> {
    let rpc = match purpose {
        Purpose::Snapshot => Rpc::Snapshot,
        Purpose::Link => Rpc::Link,
    };
    let within = net.limits.handshake_timeout;
    let dialed = timeout(within, dial(net, peer, rpc));
    let mut dialed = pin!(dialed.map(|dialed| dialed.unwrap_or(Err(HandshakeError::TimedOut(within)))));
    let failed = match timeout(HEAD_START, &mut dialed).await {
        Ok(Err(error @ HandshakeError::Broken(_))) => Some(error),
        Ok(answered) => return answered,
        Err(_) => None,
    };
    let mut called_back =
        pin!(timeout(within, call_back(net, peer, purpose)).map(|ended| ended.ok()?).fuse());
    let error = match failed {
        Some(error) => error,
        None => tokio::select! {
            dialed = dialed => match dialed {
                Ok(connected) => return Ok(connected),
                Err(error) => error,
            },
            Some(connected) = &mut called_back => return Ok(connected),
        },
    };
    if called_back.is_terminated() {
        return Err(error);
    }
    called_back.await.ok_or(error)
}

/// `None` if the peer cannot be asked.
async fn call_back(net: &Net, peer: &Peer, purpose: Purpose) -> Option<PeerConnection> {
    let expected = net.expected_calls.add(peer.id, purpose);
    peer.ask_for_callback(purpose).then_some(expected)?.await.ok()
}
