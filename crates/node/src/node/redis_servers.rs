//! The servers of the cluster at which Redis clients can connect.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures::future::BoxFuture;
use raftmap_raft::{LogIndex, NodeId, RoleName};
use raftmap_replica::ReplicaStatus;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep};

use super::{Node, POLL_INTERVAL};
use crate::peers::Link;

/// A server with a Redis port that clients on other machines can use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RedisServer {
    /// Its ID.
    pub id: NodeId,
    /// Its host name or IP address, for which its certificate is valid.
    pub host: String,
    /// The port number.
    pub port: u16,
}

#[doc(hidden)]
impl Node {
    /// The leader, as far as this server knows it.
    pub fn leader(&self) -> watch::Receiver<Option<NodeId>> {
        self.shared.leader.clone()
    }

    /// This server and those connected to it, if they have a Redis port that clients on other machines can use, sorted
    /// by ID. Empty if this server has none.
    pub fn redis_servers(&self) -> Vec<RedisServer> {
        let own = self.shared.identity.node();
        let Some(own) = redis_server(own, &self.shared.redis_address) else { return Vec::new() };
        let others = self.shared.peers.status().into_iter().filter_map(|peer| {
            let info = peer.connected?;
            redis_server(peer.id, &info.redis_address)
        });
        let mut all: Vec<RedisServer> = others.chain([own]).collect();
        all.sort_by_key(|server| server.id);
        all
    }

    /// The other servers whose addresses are known, whether or not they are connected.
    pub fn other_servers(&self) -> Vec<NodeId> {
        self.shared.peers.status().into_iter().map(|peer| peer.id).collect()
    }

    /// Whether a server is connected, and runs the same version as this one.
    pub fn has_version_of(&self, server: NodeId) -> bool {
        let peer = self.shared.peers.status().into_iter().find(|peer| peer.id == server);
        peer.and_then(|peer| peer.connected).is_some_and(|info| info.version == crate::VERSION)
    }

    /// Opens a link to another server.
    ///
    /// # Errors
    /// Fails with the reason why there is none.
    pub fn open_link(&self, to: NodeId) -> BoxFuture<'_, Result<Link, String>> {
        Box::pin(self.shared.peers.open_link(to))
    }

    /// The links that other servers open from now on.
    pub fn accept_links(&self) -> mpsc::Receiver<Link> {
        self.shared.peers.accept_links()
    }

    /// The last log entry that this server has applied.
    pub fn applied_index(&self) -> u64 {
        let applied = self.state().ok().and_then(|state| state.reader.applied().ok());
        applied.map_or(0, |applied| applied.position.index.0)
    }

    /// Waits until `wanted` other members have everything that was committed before the call, at most for `timeout`.
    /// Returns how many certainly have it. Only the leader knows the exact number; other servers know only that a
    /// majority has it.
    pub async fn wait_for_copies(&self, wanted: usize, timeout: Duration) -> usize {
        let (until, mut committed) = (Instant::now() + timeout, None);
        loop {
            let Ok(status) = self.replica_status().await else { return 0 };
            let index = *committed.get_or_insert(status.raft.commit);
            let copies = copies(&status, index);
            if copies >= wanted || status.raft.role != RoleName::Leader || Instant::now() >= until {
                return copies;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// If this server leads: how many other members have the log up to `index`, by default the commit index. Returns
    /// that index and the number.
    pub async fn count_copies(&self, index: Option<LogIndex>) -> Option<(LogIndex, usize)> {
        let status = self.replica_status().await.ok().filter(|it| it.raft.role == RoleName::Leader)?;
        let index = index.unwrap_or(status.raft.commit);
        Some((index, copies(&status, index)))
    }
}

/// How many members besides the leader certainly have the log up to a committed index.
fn copies(status: &ReplicaStatus, index: LogIndex) -> usize {
    let is_voter = |id: &NodeId| status.membership.is_voter(*id);
    let voters = status.membership.all().into_iter().filter(is_voter).count();
    status.raft.followers.iter().filter(|follower| follower.matched >= index).count().max(voters / 2)
}

fn redis_server(id: NodeId, address: &str) -> Option<RedisServer> {
    let (host, port) = address.rsplit_once(':')?;
    let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
    Some(RedisServer { id, host, port: port.parse().ok()? })
}

/// The address at which the other machines of the cluster reach a Redis or etcd port that listens on `listen`: the host
/// of the client address, because clients know the server by it. `None` if the port is for programs on this machine,
/// and the cluster has other machines.
pub(super) fn reachable_address(listen: SocketAddr, client_address: &str) -> Option<String> {
    let (host, _) = client_address.rsplit_once(':')?;
    let plain = host.trim_start_matches('[').trim_end_matches(']');
    let is_of_this_machine = plain.eq_ignore_ascii_case("localhost")
        || plain.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_loopback());
    (is_of_this_machine || !listen.ip().to_canonical().is_loopback())
        .then(|| format!("{host}:{}", listen.port()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redis_port_is_announced_by_the_name_that_clients_use_if_they_can_connect() {
        let address = |listen: &str, client: &str| reachable_address(listen.parse().unwrap(), client);
        let some = |address: &str| Some(address.to_owned());
        assert_eq!(address("0.0.0.0:6379", "host1:7000"), some("host1:6379"));
        assert_eq!(address("[::]:6379", "[2001:db8::1]:7000"), some("[2001:db8::1]:6379"));
        assert_eq!(address("127.0.0.1:6379", "host1:7000"), None, "only programs on host1 can connect");
        assert_eq!(address("127.0.0.1:6379", "127.0.0.1:7000"), some("127.0.0.1:6379"));
        assert_eq!(address("127.0.0.1:6379", "localhost:7000"), some("localhost:6379"));
        let server = redis_server(NodeId(2), "[2001:db8::1]:6379").unwrap();
        assert_eq!((&server.host[..], server.port), ("2001:db8::1", 6379));
        assert_eq!(redis_server(NodeId(2), ""), None);
    }
}
