//! etcd's API, version 3, on a replicated map. Unmodified etcd clients can use keys, transactions, watches, leases,
//! locks and elections, over gRPC or the JSON gateway.
//!
//! What must be atomic is in the [versioned map](raftmap_state::versioned) of the state machine. This crate translates
//! messages, checks rights, and reads the ranges of responses. Every field of a request takes effect or is refused, and
//! errors have the texts of etcd, because clients compare them.
//!
//! | module | contents |
//! |---|---|
//! | `service`, `method`, `dispatch` | finds the method of an HTTP request, and runs it |
//! | `encoding`, `wire`, `websocket` | gRPC and JSON: messages, streams, and responses of any length |
//! | `authority` | repairs a header that some clients get wrong |
//! | `screen`, `quota`, `pings` | what etcd's flags restrict: the requests of a URL, the size of the data, and pings |
//! | `call`, `shared` | one request, and the state that all of them share |
//! | `error` | etcd's errors, and how raftmap's failures map to them |
//! | `kv`, `counts` | ranges, puts, deletes, transactions and compaction; the counts in the pages of a list |
//! | `watch` | many watches on one stream |
//! | `lease` | leases |
//! | `queue`, `lock`, `election` | locks and elections, which wait in a queue of keys |
//! | `cluster`, `url` | members, status, alarms and snapshots |
//! | `auth`, `users`, `certificate` | tokens, users and roles |
//! | `health`, `metrics` | probes, and etcd's metrics |
//! | `database` | etcd's files |
//! | `program` | a server in place of the program `etcd` |
//!
//! The server reports etcd version 3.7.0, the first with `RangeStream`. kubeadm 1.34.3 refuses versions below 3.5.24.

mod auth;
mod authority;
mod call;
mod certificate;
mod cluster;
mod counts;
mod database;
mod dispatch;
mod election;
mod encoding;
mod error;
mod health;
mod kv;
mod lease;
mod lock;
mod method;
mod metrics;
mod pings;
pub mod program;
mod queue;
mod quota;
mod screen;
mod service;
mod shared;
mod url;
mod users;
mod watch;
mod websocket;
mod wire;

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use raftmap_node::front::{Admission, ClientPortConfig, HttpPort, Security};
use raftmap_node::node::EtcdListen;
use raftmap_node::{Backend, Node};
use tokio::net::TcpListener;

use self::service::Service;
use self::shared::{Kind, STREAMS_MAX, Shared};
pub use self::{
    authority::fuzz_frames,
    database::{Entries, Snapshot, Users, fuzz_database, fuzz_log},
    kv::fuzz_request,
    metrics::init_metrics,
};

/// The port for etcd clients. Dropping it stops accepting connections, and closes the existing ones.
pub struct EtcdPort(HttpPort);

impl EtcdPort {
    /// Opens the port on `listener`, for the versioned map of `node`. Requires a tokio runtime.
    ///
    /// # Errors
    /// If the address of the listener cannot be determined.
    pub fn open(
        listener: TcpListener,
        security: Security,
        admission: Admission,
        config: ClientPortConfig,
        node: &Node,
    ) -> io::Result<Self> {
        let listen =
            EtcdListen { address: listener.local_addr()?, has_tls: matches!(security, Security::Tls(_)) };
        let shared =
            Arc::new(Shared::new(node.clone(), Kind::Port { listen, urls: Mutex::default() }, None, &config));
        let config = ClientPortConfig { streams_max: config.streams_max.max(STREAMS_MAX), ..config };
        let (stop, service) = (shared.stop.clone(), Arc::new(Service::start(shared)));
        HttpPort::open(listener, (security, admission), config, node.limits(), service, stop).map(Self)
    }

    /// Returns the address on which the port listens.
    pub fn address(&self) -> SocketAddr {
        self.0.address()
    }

    /// Stops accepting connections, and ends all streams. Returns when the running requests have completed, or after
    /// the drain timeout.
    pub async fn close(self) {
        self.0.close().await;
    }
}
