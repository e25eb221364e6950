//! The state that all connections of a port share.

use std::sync::Arc;

use raftmap::front::{AcceptedConnection, ConnectionAcceptor};
use raftmap_redis_data::limits::Limits;
use tokio_util::sync::CancellationToken;

use crate::clients::Clients;
use crate::cluster::Cluster;
use crate::databases::Databases;
use crate::key_count::KeyCount;
use crate::memory::Claim;
use crate::password::RedisPassword;
use crate::pubsub::Broker;
use crate::receipts::Receipts;
use crate::relay::{Mesh, Relay};
use crate::run::Runner;
use crate::scan::Cursors;
use crate::script::Scripts;
use crate::server::Server;
use crate::stats::Stats;

/// What a port is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// All commands. Clients can also use it as a Sentinel.
    Data,
    /// Only Sentinel commands, whose replies direct clients to `redis_port`. Some libraries reject a Sentinel port that
    /// also serves data.
    Sentinel { redis_port: u16 },
}

/// The state shared by all connections.
pub(crate) struct Shared {
    pub(crate) purpose: Purpose,
    pub(crate) databases: Databases,
    pub(crate) limits: Limits,
    pub(crate) runner: Runner,
    pub(crate) relay: Relay,
    pub(crate) mesh: Mesh,
    /// `None`: pops write no receipts.
    pub(crate) receipts: Option<Receipts>,
    pub(crate) cluster: Cluster,
    pub(crate) clients: Clients,
    pub(crate) stats: Stats,
    pub(crate) key_count: Arc<KeyCount>,
    pub(crate) cursors: Cursors,
    pub(crate) scripts: Scripts,
    pub(crate) broker: Broker,
    pub(crate) server: Server,
    pub(crate) acceptor: ConnectionAcceptor,
    pub(crate) password: Option<RedisPassword>,
    pub(crate) stop: CancellationToken,
}

impl Shared {
    /// An empty claim of a connection, or of the server itself.
    pub(crate) fn claim(&self, connection: Option<&AcceptedConnection>) -> Arc<Claim> {
        Claim::new(self.acceptor.work_memory(connection), &self.databases.default_map().node)
    }

    pub(crate) fn is_sentinel(&self) -> bool {
        self.purpose != Purpose::Data
    }
}
