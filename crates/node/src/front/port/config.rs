//! Settings and limits of the client port.

use std::time::Duration;

use rustix::process::{Resource, getrlimit};

use crate::memory;
use crate::observe::audit::Audit;
use crate::observe::traces::Tracer;
use crate::tls::renewal::ServerTls;

/// Settings and limits of the client port.
#[derive(Clone, Debug)]
pub struct ClientPortConfig {
    /// Maximum number of connections. Requests on further ones fail with OVERLOADED, and the connection is closed.
    pub connections_max: usize,
    /// Maximum number of connections, and of unfinished handshakes, from one IPv4 address or one /64 network of IPv6.
    pub connections_per_address_max: usize,
    /// Maximum number of unfinished handshakes. It should be lower than [`Self::connections_max`], so that peers which
    /// never finish theirs do not block clients. Further connections wait up to 10 s to begin theirs.
    pub handshakes_max: usize,
    /// Time limit for the TLS handshake.
    pub handshake_timeout: Duration,
    /// Time limit for the first complete request head on a new connection.
    pub head_timeout: Duration,
    /// A connection without requests is closed after one to two times this duration. It should exceed the idle timeout
    /// of load balancers: otherwise, they may send a request on a connection that this server is just closing.
    pub idle_timeout: Duration,
    /// Maximum size of a request head.
    pub head_bytes_max: u32,
    /// Maximum number of concurrent requests on one HTTP/2 connection.
    pub streams_max: u32,
    /// Interval of HTTP/2 pings, and the time limit for their acknowledgement.
    pub ping_interval: Duration,
    /// Time that running requests have to finish when the server stops.
    pub drain_timeout: Duration,
    /// Time limit for requests that set none.
    pub request_timeout: Duration,
    /// Maximum time limit that a request can set.
    pub request_timeout_max: Duration,
    /// Maximum size of running requests and unsent responses, over all connections. Beyond it, requests fail with
    /// OVERLOADED.
    pub held_bytes_max: usize,
    /// Maximum number of concurrent scans, over all connections. Each holds a snapshot.
    pub scans_max: usize,
    /// Maximum size of one message of a scan. The limit for responses applies too.
    pub scan_page_bytes: u32,
    /// Maximum number of concurrent watches of the map, over all connections.
    pub map_watches_max: usize,
    /// Maximum number of concurrent health watches, over all connections. Clients that check health open one for each
    /// connection and service name.
    pub watches_max: usize,
    /// Time limit for each page of a scan: for the node to read it, and for the client to receive it. A client that
    /// requests each page may take longer, as long as no other scan needs its place.
    pub scan_stall_timeout: Duration,
    /// Time limit for a backup, whose snapshot keeps old data on disk.
    pub backup_time_max: Duration,
    /// Time limit for each part of a backup: for the node to read it, and for the client to receive it.
    pub backup_stall_timeout: Duration,
    /// Limits of each `Pipeline` stream.
    pub pipeline: PipelineLimits,
    /// Whether to serve browsers. A port that requires neither a certificate nor a token is open to every web page in a
    /// browser on this machine.
    pub serves_browsers: bool,
    /// The names under which clients reach this server. Without TLS, HTTP/1 requests for other names are refused if a
    /// website could have them.
    pub host_names: Vec<String>,
    /// The audit log, which records refused requests and changes to the cluster.
    pub audit: Audit,
    /// Records the spans of traced requests.
    pub tracer: Tracer,
}

/// The limits of one `Pipeline` stream.
#[derive(Clone, Copy, Debug)]
pub struct PipelineLimits {
    /// Maximum number of running requests and unsent responses. Beyond it, requests fail with OVERLOADED. A stream is
    /// closed when its client sends requests while twice as many responses are unsent.
    pub in_flight_max: usize,
    /// Maximum size of the running requests. A single request may exceed it.
    pub bytes_in_flight_max: usize,
    /// Maximum size of the unsent responses. A single response may exceed it.
    pub unread_bytes_max: usize,
}

impl Default for PipelineLimits {
    fn default() -> Self {
        Self { in_flight_max: 4096, bytes_in_flight_max: 32 << 20, unread_bytes_max: 32 << 20 }
    }
}

impl Default for ClientPortConfig {
    /// The limit of connections is two thirds of the process's limit of open files, from 1,024 to 32,768. Requests
    /// and responses may take 160 MiB, or less below 2 GiB of memory.
    fn default() -> Self {
        let files = getrlimit(Resource::Nofile).current.and_then(|files| usize::try_from(files).ok());
        let connections_max = (files.unwrap_or(usize::MAX) / 3 * 2).clamp(1024, 32_768);
        Self {
            connections_max,
            connections_per_address_max: connections_max / 2,
            handshakes_max: 256,
            handshake_timeout: Duration::from_secs(10),
            head_timeout: Duration::from_secs(10),
            // Load balancers of Google Cloud keep idle connections for 600 s, others for less.
            idle_timeout: Duration::from_secs(620),
            head_bytes_max: 16 << 10,
            streams_max: 2048,
            ping_interval: Duration::from_secs(20),
            drain_timeout: Duration::from_secs(10),
            request_timeout: Duration::from_secs(10),
            request_timeout_max: Duration::from_secs(60),
            held_bytes_max: memory::scaled(160 << 20),
            scans_max: 64,
            map_watches_max: 262_144,
            watches_max: 65_536,
            scan_page_bytes: 256 << 10,
            scan_stall_timeout: Duration::from_secs(30),
            backup_time_max: Duration::from_hours(1),
            backup_stall_timeout: Duration::from_secs(30),
            pipeline: PipelineLimits::default(),
            serves_browsers: true,
            host_names: Vec::new(),
            audit: Audit::none(),
            tracer: Tracer::off(),
        }
    }
}

/// The security of connections.
#[derive(Clone)]
pub enum Security {
    /// TLS, with settings from [`crate::tls::config::Credentials::for_client_port`], which can be reloaded from files.
    Tls(ServerTls),
    /// No encryption and no authentication: for tests on one machine, by the flag `--insecure`.
    Plaintext,
}
