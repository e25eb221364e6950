//! Questions to the other servers, from one that does not take part yet.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use raftmap_raft::NodeId;
use tokio::time::timeout;

use super::dialer::greet;
use super::grpc::Rpc;
use super::joining::ask_for_cluster;
use super::net::Net;
use super::session::HandshakeError;
use crate::reach;

/// The other servers.
pub(crate) struct Contacts(pub(super) Arc<Net>);

impl Contacts {
    /// Each address at which another server may be.
    pub(crate) fn addresses(&self) -> Vec<(NodeId, String)> {
        let peers = self.0.peers().clone();
        peers.iter().flat_map(|(id, peer)| self.0.addresses(peer).into_iter().map(|it| (*id, it))).collect()
    }

    /// Introduces this process to all servers, since only some may reach its original. Returns an objection, if one
    /// arrives `within` this time. A later proof of a twin still takes effect.
    pub(crate) async fn introduce(&self, within: Duration) -> Option<String> {
        let calls = self.addresses().into_iter().map(|(id, address)| {
            let net = Arc::clone(&self.0);
            let call = async move { net.stop.run_until_cancelled(objection(&net, id, &address)).await? };
            timeout(within, self.0.tasks.spawn(call))
        });
        join_all(calls).await.into_iter().find_map(|answer| answer.ok()?.ok()?)
    }

    /// Asks the server at `address` to describe its cluster.
    pub(crate) async fn ask(&self, address: &str) -> Result<Vec<u8>, String> {
        ask_for_cluster(&self.0.security, address, &self.0.own_address()).await
    }

    /// The address of another server, or else of this one.
    pub(crate) fn address_of(&self, id: NodeId) -> String {
        self.0.peer(id).and_then(|peer| self.0.current_address(&peer)).unwrap_or_else(|| self.0.own_address())
    }

    /// From now on, hellos say that this server may have lost acknowledged entries.
    pub(crate) fn announce_damage(&self) {
        self.0.damaged.store(true, Ordering::Relaxed);
    }

    /// Waits until this server stops.
    pub(crate) async fn stopped(&self) {
        self.0.stop.cancelled().await;
    }
}

async fn objection(net: &Net, id: NodeId, address: &str) -> Option<String> {
    let call = async {
        let socket = reach::connect(address, 0).await.ok()?;
        greet(net, socket, address, Rpc::Introduce, net.hello(id)).await.err()
    };
    match timeout(net.limits.handshake_timeout, call).await.ok()?? {
        HandshakeError::Rival(rival) => Some(rival.reason),
        _ => None,
    }
}
