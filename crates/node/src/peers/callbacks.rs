//! Opens the [further connections](super::further) that peers ask for, and serves them as if the peers had dialed.

use std::sync::Arc;

use raftmap_raft::NodeId;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tracing::debug;

use super::dialer::dial;
use super::grpc::Rpc;
use super::net::Net;
use super::wire::Purpose;
use super::{links, snapshots};

/// How many requests may wait. A peer repeats one that was dropped.
pub(super) const BACKLOG: usize = 16;

pub(super) async fn run(net: Arc<Net>, mut requests: mpsc::Receiver<(NodeId, Purpose)>) {
    while let Some((id, purpose)) = net.stop.run_until_cancelled(requests.recv()).await.flatten() {
        net.tasks.spawn(call_back(Arc::clone(&net), id, purpose));
    }
}

async fn call_back(net: Arc<Net>, id: NodeId, purpose: Purpose) {
    // Only members get snapshots and links.
    let Some(peer) = net.peer(id).filter(|peer| peer.address().is_some()) else { return };
    let dialed = timeout(net.limits.handshake_timeout, dial(&net, &peer, Rpc::Back(purpose)));
    match (net.stop.run_until_cancelled(dialed).await, purpose) {
        (Some(Ok(Ok(connected))), Purpose::Snapshot) => snapshots::serve(&net, &peer, connected).await,
        (Some(Ok(Ok(connected))), Purpose::Link) => links::accept(&net, connected),
        // The peer reports that it has no connection.
        _ => debug!(peer = %id, ?purpose, "calling back failed"),
    }
}
