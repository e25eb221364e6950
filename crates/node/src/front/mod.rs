//! The client port of a node: the map, cluster administration and the console.
//!
//! It serves `map.proto` and `cluster.proto` over gRPC and Connect, on HTTP/2 and HTTP/1.1, behind TLS 1.3 with client
//! certificates. It also serves the standard gRPC services for health and reflection.
//!
//! | module | task |
//! |---|---|
//! | `port` | what all ports for clients share: admission, limits and HTTP |
//! | `open_files` | how many connections the limit of open files allows |
//! | `own_api` | raftmap's own calls, and the console |
//! | `shared_port` | serves raftmap's API and another protocol on the same addresses |
//!
//! Everything that an unauthenticated client can send or hold has a limit in [`ClientPortConfig`]. Memory is allocated
//! as bytes arrive, never by a length that a client claims.

pub mod open_files;
pub(crate) mod own_api;
mod port;
mod shared_port;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use self::port::connections::accept::Acceptor;
use self::port::http::http_server::HttpServer;
use self::port::meters::Meters;
use crate::api::ReadAndWrite;

pub use self::own_api::OwnApi;
pub use self::own_api::calls::convert::fuzz_request;
pub use self::own_api::console::is_from_browser;
pub use self::own_api::console::{is_of_this_machine, respond as console_page};
pub use self::port::callers::admission::Admission;
pub use self::port::callers::directory::{Authentication, Directory, Login, UserSource};
pub use self::port::config::{ClientPortConfig, PipelineLimits, Security};
pub use self::port::connections::connection_limit::{OWN_CONNECTIONS, counted_address, share_connections};
pub use self::port::http::http_server::{Entrance, Listener};
pub use self::port::http::http_service::{EtcdCall, HeldMemory, HttpCall, HttpPort, HttpService};
pub use self::port::http::takeover::{Duplex, Takeover};
pub use self::port::memory::pools::{Allocator, end_snapshots_before, guard_memory};
pub use self::port::other_protocols::ConnectionAcceptor;
pub use self::port::other_protocols::{AcceptedConnection, Io, OverLimit, RunningRequest};
pub use self::shared_port::SharedPort;
pub use crate::listen::OpenPort;

/// The open client port of a node. When it is dropped, it accepts no further connections and closes the existing ones
/// as [`Self::close`] does.
pub struct ClientPort(OpenPort);

impl ClientPort {
    /// Serves `node` on `listener`. It needs a tokio runtime. Install the metrics recorder first.
    ///
    /// # Errors
    /// Fails if the listener's address cannot be determined.
    pub fn open<N: ReadAndWrite>(
        listener: TcpListener,
        security: Security,
        admission: Admission,
        config: ClientPortConfig,
        node: Arc<N>,
    ) -> io::Result<Self> {
        Self::open_api(listener, security, admission, config, OwnApi::of(node))
    }

    /// Like [`Self::open`], without compiling the API again in the caller's crate.
    #[doc(hidden)]
    pub fn open_api(
        listener: TcpListener,
        security: Security,
        admission: Admission,
        config: ClientPortConfig,
        api: OwnApi,
    ) -> io::Result<Self> {
        let stop = CancellationToken::new();
        let config = Arc::new(config);
        let meters = Arc::new(Meters::new(config.audit.clone()));
        let gate = (api.start)(&config, &meters, &stop);
        let acceptor = Acceptor::new(Arc::new(admission), &config, meters);
        HttpServer::new(acceptor, config, stop, gate).open(Entrance::tcp(listener, security)).map(Self)
    }

    /// The address that it listens on.
    pub fn address(&self) -> SocketAddr {
        self.0.address()
    }

    /// Accepts no further connections, gives running requests the drain timeout to finish, and returns once all
    /// connections are closed.
    pub async fn close(self) {
        self.0.close().await;
    }
}
