//! etcd's API, version 3, on a replicated map. Unmodified etcd clients can use keys, transactions, watches, leases,
//! locks and elections, over gRPC or the JSON gateway.
//!
//! What must be atomic is in the [versioned map](raftmap::state::versioned) of the state machine. This crate translates
//! messages, checks rights, and reads the ranges of responses. Every field of a request takes effect or is refused, and
//! errors have the texts of etcd, because clients compare them.
//!
//! | module | contents |
//! |---|---|
//! | `service`, `method` | finds the method of an HTTP request, and runs it |
//! | `wire` | gRPC and JSON: messages, streams, and responses of any length |
//! | `call`, `shared` | one request, and the state that all of them share |
//! | `error` | etcd's errors, and how raftmap's failures map to them |
//! | `kv`, `counts` | ranges, puts, deletes, transactions and compaction; the counts in the pages of a list |
//! | `watch` | many watches on one stream |
//! | `lease` | leases |
//! | `queue`, `lock`, `election` | locks and elections, which wait in a queue of keys |
//! | `cluster`, `health`, `auth` | members, status, health checks and tokens |

mod auth;
mod call;
mod cluster;
mod counts;
mod election;
mod error;
mod health;
mod kv;
mod lease;
mod lock;
mod method;
mod queue;
mod service;
mod shared;
mod watch;
mod wire;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use raftmap::front::{Admission, ClientPortConfig, HttpPort, Security};
use raftmap::node::EtcdListen;
use raftmap::{Node, ReadAndWrite};
use tokio::net::TcpListener;

#[doc(hidden)]
pub use self::kv::fuzz_request;
use self::service::Service;
use self::shared::Shared;

/// The minimum limit of concurrent requests on one connection. A client of etcd has one connection for everything, and
/// may open a stream for each watch.
const STREAMS_MAX: u32 = 8192;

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
        let shared = Arc::new(Shared::new(node.clone(), listen, &config));
        let config = ClientPortConfig { streams_max: config.streams_max.max(STREAMS_MAX), ..config };
        let (stop, service) = (shared.stop.clone(), Arc::new(Service(shared)));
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
