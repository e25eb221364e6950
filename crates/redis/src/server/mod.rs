//! What a port knows about its server and its clients, apart from the data, and the commands that report it.
//!
//! | module | task |
//! |---|---|
//! | `commands`, `config`, `diagnostics`, `info` | commands about the server |
//! | `clients`, `stats`, `data_size` | the connected clients, and what the server has counted |
//! | `clock`, `scripts` | cluster time, and the scripts that all servers know |
//! | `cluster` | whether this server can serve requests, and which server is the primary |
//! | `sentinel`, `primary_names`, `slots` | how clients with Sentinels, or in cluster mode, find the primary |

pub(crate) mod clients;
mod clock;
pub(crate) mod cluster;
mod commands;
mod config;
pub(crate) mod data_size;
mod diagnostics;
pub(crate) mod info;
mod primary_names;
pub(crate) mod scripts;
pub(crate) mod sentinel;
pub(crate) mod slots;
pub(crate) mod stats;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use raftmap_node::front::{AcceptedConnection, ConnectionAcceptor};
use raftmap_node::node::Node;
use raftmap_redis_data::limits::Limits;
use raftmap_redis_data::reply::Reply;

use self::clients::Clients;
use self::clock::Clock;
use self::cluster::Cluster;
pub(crate) use self::commands::ping;
pub(crate) use self::config::NewSettings;
use self::data_size::DataSize;
pub(crate) use self::diagnostics::{latency, slowlog};
use self::scripts::Scripts;
use self::stats::Stats;
use crate::host::bridge;
use crate::memory::Claim;
use crate::pubsub::Broker;

/// The Redis version whose commands are supported. Clients do not use features of later versions.
pub(crate) const VERSION: &str = "7.2.0";

/// The state that commands such as `HELLO`, `INFO` and `CONFIG` report.
pub(crate) struct Server {
    pub(crate) acceptor: ConnectionAcceptor,
    pub(crate) broker: Broker,
    pub(crate) clients: Clients,
    pub(crate) clock: Clock,
    pub(crate) cluster: Cluster,
    pub(crate) data_size: DataSize,
    pub(crate) scripts: Scripts,
    pub(crate) stats: Stats,
    node: Node,
    /// Whether the port accepts only Sentinel commands. Any other port accepts those, too.
    is_sentinel: bool,
    pub(crate) address: SocketAddr,
    is_cluster_enabled: bool,
    pub(crate) began: Instant,
    /// The number of connections since the start.
    connections: AtomicU64,
    /// The expired keys before the last `CONFIG RESETSTAT`.
    earlier_expired_keys: AtomicU64,
    limits: Limits,
}

impl Server {
    pub(crate) fn new(
        node: &Node,
        acceptor: ConnectionAcceptor,
        address: SocketAddr,
        is_sentinel: bool,
        limits: &Limits,
        is_cluster_enabled: bool,
    ) -> Self {
        Self {
            acceptor,
            broker: Broker::new((!is_sentinel).then_some(node), limits.write_bytes_max),
            clients: Clients::new(node.identity().node(), node.other_servers()),
            clock: Clock::new(node.cluster_clock()),
            cluster: Cluster::new(node.clone()),
            scripts: Scripts::default(),
            stats: Stats::default(),
            node: node.clone(),
            is_sentinel,
            data_size: DataSize::default(),
            address,
            is_cluster_enabled,
            began: Instant::now(),
            connections: AtomicU64::new(0),
            earlier_expired_keys: AtomicU64::new(0),
            limits: *limits,
        }
    }

    /// An empty claim on the memory for drafts and replies, for a connection or for the server itself.
    pub(crate) fn claim(&self, connection: Option<&AcceptedConnection>) -> Arc<Claim> {
        Claim::new(bridge(self.acceptor.work_memory(connection)), bridge(&self.node))
    }

    /// `CONFIG RESETSTAT`.
    pub(crate) fn reset_stats(&self) {
        self.stats.reset();
        self.data_size.reset_peak();
        self.earlier_expired_keys.store(self.node.expired_keys(), Ordering::Relaxed);
    }

    fn expired_keys(&self) -> u64 {
        // The node counts from 0 again if a snapshot replaces its state.
        let keys = self.node.expired_keys();
        keys - self.earlier_expired_keys.fetch_min(keys, Ordering::Relaxed).min(keys)
    }

    pub(crate) fn is_sentinel(&self) -> bool {
        self.is_sentinel
    }

    /// Returns the ID for a new connection.
    pub(crate) fn connected(&self) -> u64 {
        self.connections.fetch_add(1, Ordering::Relaxed) + 1
    }

    pub(crate) fn hello(&self, connection: u64, version: i64) -> Reply {
        let pairs = [
            ("server", Reply::text("redis")),
            ("version", Reply::text(VERSION)),
            ("proto", Reply::Integer(version)),
            ("id", Reply::Integer(connection.cast_signed())),
            ("mode", Reply::text(if self.is_sentinel { "sentinel" } else { "standalone" })),
            ("role", Reply::text(if self.cluster.is_ready() { "master" } else { "replica" })),
            ("modules", Reply::Array(Vec::new())),
        ];
        Reply::named(pairs)
    }
}
