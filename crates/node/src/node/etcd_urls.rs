//! The URLs at which etcd clients reach the servers of the cluster.

use std::net::SocketAddr;

use raftmap_raft::NodeId;

use super::Node;
use super::redis_servers::reachable_address;

/// Where and how a server listens for etcd clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EtcdListen {
    /// The address.
    pub address: SocketAddr,
    /// Whether the port uses TLS.
    pub has_tls: bool,
}

impl EtcdListen {
    /// The URL of the port for clients that know it as `authority`, which is `host:port`.
    pub fn url(&self, authority: &str) -> String {
        format!("{}://{authority}", if self.has_tls { "https" } else { "http" })
    }

    /// The URL for the clients of other servers; `None` if they cannot reach the port.
    pub(super) fn reachable_url(&self, client_address: &str) -> Option<String> {
        reachable_address(self.address, client_address).map(|authority| self.url(&authority))
    }
}

impl Node {
    /// The URLs of the etcd ports of this server and those connected to it, if clients on other machines can use them.
    #[doc(hidden)]
    pub fn etcd_urls(&self) -> Vec<(NodeId, String)> {
        let own = (self.shared.identity.node(), self.shared.etcd_url.clone());
        let peers = self.shared.peers.status().into_iter();
        let others = peers.filter_map(|peer| Some((peer.id, peer.connected?.etcd_url)));
        others.chain([own]).filter(|(_, url)| !url.is_empty()).collect()
    }
}
