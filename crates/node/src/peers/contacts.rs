//! Questions to the other servers, from one that does not take part yet.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use raftmap_raft::NodeId;
use raftmap_replica::copies::AtAddress;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::dialer::greet;
use super::grpc::Rpc;
use super::joining::ask_for_cluster;
use super::net::Net;
use super::session::FirstFrame;
use super::twins;
use crate::reach;

/// The other servers.
pub(crate) struct Contacts(pub(super) Arc<Net>);

impl Contacts {
    /// Each address at which another server may be.
    pub(crate) fn addresses(&self) -> Vec<(NodeId, String)> {
        let peers = self.0.peers().clone();
        peers.iter().flat_map(|(id, peer)| self.0.addresses(peer).into_iter().map(|it| (*id, it))).collect()
    }

    /// Introduces this process to all servers, since only some may reach its original. Returns an objection. Only
    /// servers that greet `within` this time are waited for, but a later proof of a twin still takes effect.
    pub(crate) async fn introduce(&self, within: Duration) -> Option<String> {
        let calls = self.addresses().into_iter().map(|(id, address)| async move {
            let (net, (greeted, greeting)) = (Arc::clone(&self.0), oneshot::channel());
            let call = self.0.tasks.spawn(async move {
                let call = async {
                    reach::resolve_with_long_timeout(&address).await.ok()?;
                    timeout(2 * net.limits.handshake_timeout, objection(&net, id, &address, greeted))
                        .await
                        .ok()?
                };
                net.stop.run_until_cancelled(call).await?
            });
            timeout(within, greeting).await.ok()?.ok()?;
            call.await.ok()?
        });
        join_all(calls).await.into_iter().flatten().next()
    }

    /// Like [`Self::introduce`], for the only server of a cluster.
    pub(crate) async fn look_at_own_address(&self) -> Option<String> {
        let rival = twins::check_own(&self.0).await.err()?;
        self.0.presence.refused(&rival);
        Some(rival.reason)
    }

    /// Checks that this server's own address leads to this process. After a restart, a name can still lead elsewhere.
    pub(crate) async fn find_self(&self) -> Result<(), String> {
        let address = self.0.own_address();
        let not_found = format!("its address {address} does not lead to it yet");
        reach::resolve(&address).await.map_err(|reason| format!("{not_found}: {reason}"))?;
        match twins::at_own_address(&self.0).await {
            AtAddress::Running(process) if process == self.0.presence.process => Ok(()),
            _ => Err(not_found),
        }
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

async fn objection(net: &Net, id: NodeId, address: &str, greeted: oneshot::Sender<()>) -> Option<String> {
    let socket = reach::connect(address, 0).await.ok()?;
    let mut call = greet(net, socket, address, Rpc::Introduce, net.hello(id)).await.ok()?;
    let _late = greeted.send(());
    let FirstFrame::Rival(rival) = net.read_first_frame(&mut call.reader).await.ok()? else { return None };
    net.presence.refused(&rival);
    Some(rival.reason)
}
