//! The client port of a node: the map, cluster administration and the console.
//!
//! It serves `map.proto` and `cluster.proto` over gRPC and Connect, on HTTP/2 and HTTP/1.1, behind TLS 1.3 with client
//! certificates. It also serves the standard gRPC services for health and reflection. A request passes through these
//! modules:
//!
//! | module | task |
//! |---|---|
//! | `accept`, `connection_limit`, `handshakes` | admit the connections of all ports for clients: limits in total and per address, and the TLS handshake |
//! | `http_server` | serves the admitted connections of an HTTP port, and tells the others the limit |
//! | `connection` | serves HTTP on one connection, and closes it when it is idle or the server stops |
//! | `cork`, `floods` | combine the writes of a connection, and guard against floods of frames |
//! | `sending`, `stall` | notice that a response waits for its client, and end it if others need its memory |
//! | `other_protocols`, `http_service` | offer the same admission, rights and limits to other protocols: over TCP, and over HTTP |
//! | `shared_port`, `takeover` | serve such a protocol beside raftmap's own, and hand connections over to it |
//! | `directory`, `admission` | what a port asks about its users, and the answers from certificates and a users file |
//! | `access` | authenticates callers by certificate or token, and decides which calls they may make |
//! | `authorize` | restricts a caller to the keys that it may read and write |
//! | `gate` | reads a request's body within limits and deadline, and passes it to `unary` or `connectrpc` |
//! | `plain_http` | translates `GET`, `PUT` and `DELETE` of a key to calls |
//! | `unary` | runs calls with one request and one response |
//! | `encoded`, `encodings` | limit the encoded size of requests, and refuse compressed ones |
//! | `response_body` | holds the part of a response that is not sent yet |
//! | `console` | serves the web console, and collects the status of all servers for it |
//! | `own_api`, `service` | put the services together, and pass each call of `connectrpc` to the module that implements it |
//! | `calls` | implements the calls; `convert` translates messages to the types of [`crate::api`] and back |
//! | `local` | implements the same calls for a program that embeds the node |
//! | `scan` | streams the pages of one snapshot |
//! | `watch` | streams changes of the map |
//! | `backup` | streams the parts of a backup file |
//! | `standard` | implements the standard gRPC services: health and reflection |
//! | `pipeline` | serves many requests over one stream |
//! | `budget`, `pools`, `sizes` | limit the memory that requests and responses use |
//! | `status` | encodes failures as a status with details |
//! | `meters`, `client_text` | count and log requests, and limit the text of clients in logs |
//!
//! Everything that an unauthenticated client can send or hold has a limit in [`ClientPortConfig`]. Memory is allocated
//! as bytes arrive, never by a length that a client claims.

mod accept;
mod access;
mod admission;
mod admitted;
mod arrival;
mod authorize;
mod backup;
mod body;
mod budget;
mod calls;
mod client_text;
mod cluster_check;
mod config;
mod connection;
mod connection_limit;
mod console;
mod contents;
mod convert;
mod cork;
mod directory;
mod earlier_names;
mod encoded;
mod encodings;
mod floods;
mod gate;
mod handshakes;
mod http_server;
mod http_service;
mod large_keys;
pub(crate) mod local;
mod meters;
mod other_protocols;
mod own_api;
mod pipeline;
mod plain_http;
mod pools;
mod response_body;
mod scan;
mod sending;
mod service;
mod sessions;
mod shared_port;
mod sizes;
mod stall;
mod standard;
mod status;
mod takeover;
mod timeouts;
mod unary;
mod watch;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use self::accept::Acceptor;
use self::http_server::HttpServer;
use self::meters::Meters;
use crate::api::ReadAndWrite;

pub use self::admission::Admission;
pub use self::config::{ClientPortConfig, PipelineLimits, Security};
#[doc(hidden)]
pub use self::connection_limit::{OWN_CONNECTIONS, counted_address, share_open_files};
#[doc(hidden)]
#[doc(hidden)]
pub use self::console::is_from_browser;
pub use self::console::{is_of_this_machine, respond as console_page};
#[doc(hidden)]
pub use self::convert::fuzz_request;
#[doc(hidden)]
pub use self::directory::{Authentication, Directory, Login, UserSource};
pub use self::earlier_names::*;
#[doc(hidden)]
pub use self::http_server::{Entrance, Listener};
#[doc(hidden)]
pub use self::http_service::{EtcdCall, HeldMemory, HttpCall, HttpPort, HttpService};
pub use self::other_protocols::ConnectionAcceptor;
#[doc(hidden)]
pub use self::other_protocols::{AcceptedConnection, Io, RunningRequest};
#[doc(hidden)]
pub use self::pools::{end_snapshots_before, guard_memory};
#[doc(hidden)]
pub use self::shared_port::SharedPort;
#[doc(hidden)]
pub use self::takeover::{Duplex, Takeover};
#[doc(hidden)]
pub use crate::listen::OpenPort;

/// The size that was once reserved in `Pipeline` messages besides requests and responses.
#[deprecated(note = "messages need no extra room")]
pub const PIPELINE_ENVELOPE_BYTES: usize = 1 << 10;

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
        let stop = CancellationToken::new();
        let config = Arc::new(config);
        let meters = Arc::new(Meters::new(config.audit.clone()));
        let gate = own_api::gate(node, &config, &meters, &stop);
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
