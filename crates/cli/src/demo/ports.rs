//! The Redis and etcd ports of the servers.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::process::Command;

use raftmap_local_cluster::{LocalCluster, LocalClusterError};
use raftmap_node::free_loopback_addresses;
use raftmap_raft::NodeId;

use super::super::exit::Failure;
use super::redis::Counter;

/// The addresses of each server. They stay the same after a restart.
pub(super) struct Ports(BTreeMap<NodeId, Addresses>);

struct Addresses {
    redis: SocketAddr,
    etcd: SocketAddr,
}

impl Ports {
    pub(super) fn new(servers: &[NodeId]) -> Result<Self, Failure> {
        let free = free_loopback_addresses(2 * servers.len());
        let free = free.map_err(|error| Failure::Failed(format!("cannot find free ports: {error}")))?;
        let (redis, etcd) = free.split_at(servers.len());
        let addresses = redis.iter().zip(etcd).map(|(&redis, &etcd)| Addresses { redis, etcd });
        Ok(Self(servers.iter().copied().zip(addresses).collect()))
    }

    /// Starts a server with its ports.
    pub(super) fn spawn(&self, cluster: &mut LocalCluster, id: NodeId) -> Result<(), LocalClusterError> {
        cluster.spawn(id, |command: &mut Command| {
            if let Some(Addresses { redis, etcd }) = self.0.get(&id) {
                command.args(["--redis-listen", &redis.to_string(), "--etcd-listen", &etcd.to_string()]);
            }
        })
    }

    /// Starts all servers, and waits until they accept requests.
    pub(super) async fn start_all(&self, cluster: &mut LocalCluster) -> Result<(), LocalClusterError> {
        let ids = cluster.ids();
        ids.iter().try_for_each(|id| self.spawn(cluster, *id))?;
        for id in ids {
            cluster.wait_ready(id).await?;
        }
        Ok(())
    }

    /// A `redis-cli` command for each server.
    pub(super) fn redis_commands(&self) -> impl Iterator<Item = String> {
        self.0.values().map(|addresses| format!("redis-cli -p {} incr visits", addresses.redis.port()))
    }

    /// An `etcdctl` command that can use any server.
    pub(super) fn etcd_command(&self) -> String {
        let endpoints: Vec<String> = self.0.values().map(|addresses| addresses.etcd.to_string()).collect();
        format!("etcdctl --endpoints {} put greeting hello", endpoints.join(","))
    }

    /// Starts a Redis client that increments a counter.
    pub(super) fn count(&self) -> Counter {
        Counter::start(self.0.values().map(|addresses| addresses.redis).collect())
    }
}
