//! The configuration of a node, and the errors that prevent its start.

use std::io;
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use raftmap_client::with_causes;
use raftmap_log::{LogOptions, OpenError};
use raftmap_raft::NodeId;
use raftmap_replica::{CompactionConfig, StartError};
use raftmap_state::StateError;
use raftmap_state::validate::RequestLimits;
use raftmap_state_disk::DiskOptions;

use super::etcd_urls::EtcdListen;
use crate::memory;
use crate::observe::traces::Tracer;
use crate::peers::{Security, SecurityError};
use crate::runtime::NodeError;
use crate::tls::config::{TlsError, TlsFiles};

/// The configuration of a node. Its identity and the initial members are in its data directory, which
/// [`crate::node::init`] creates.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// The data directory.
    pub data_dir: PathBuf,
    /// The address on which it listens for other servers.
    pub peer_listen: SocketAddr,
    /// The certificates for connections between servers. `None`: connections are not authenticated, so that anyone who
    /// reaches the port can act as a server (`--insecure`).
    pub tls: Option<TlsFiles>,
    /// Where this server listens for Redis clients, if it does. Other servers pass this address on to their clients. This
    /// opens no port: `raftmap_redis::RedisPort` does.
    pub redis_listen: Option<SocketAddr>,
    /// Where this server listens for etcd clients, if it does. Other servers pass this on to their clients. This opens no
    /// port: `raftmap_etcd::EtcdPort` does.
    pub etcd_listen: Option<EtcdListen>,
    /// How long the versioned map keeps earlier revisions. `None`: until a client compacts them. Each write of this
    /// server's clients sets it for the cluster.
    pub etcd_history: Option<Duration>,
    /// The limits for requests.
    pub limits: RequestLimits,
    /// Log settings.
    pub log: LogOptions,
    /// Storage engine settings.
    pub engine: DiskOptions,
    /// The duration of a Raft tick.
    pub tick: Duration,
    /// If the leader sends nothing, the first follower starts an election after this time, and the last one after at most
    /// twice as long.
    pub election_timeout: Duration,
    /// Interval of heartbeats.
    pub heartbeat: Duration,
    /// How long a new server that is the only member listens for the servers of an earlier cluster, before it forms an
    /// empty one. They dial it at least once a second.
    pub lone_start_wait: Duration,
    /// Puts are refused while the disk has less free space than this.
    pub space_reserve_bytes: u64,
    /// When the log is compacted.
    pub compaction: CompactionConfig,
    /// Maximum total rate of snapshots to other servers, in bytes per second. 0: as fast as possible without slowing
    /// down clients; see [`crate::peers::PeerLimits`].
    pub snapshot_bytes_per_second: u64,
    /// Interval of integrity scans, in which all servers read and compare all rows. The leader's setting applies.
    /// `None`: never.
    pub scan_every: Option<Duration>,
    /// Rate at which this server reads rows in an integrity scan, in bytes per second.
    pub scan_bytes_per_second: u64,
    /// Memory for the latest changes, with which watches resume after an interruption. The versioned map uses a
    /// quarter more, for watches that lag.
    pub watch_bytes: usize,
    /// Maximum number of requests that are queued for the replica or in progress there.
    pub requests_max: usize,
    /// Maximum deviation of the leader's clock from the median of all servers' clocks. Beyond it, the leader does not
    /// use its clock for cluster time.
    pub clock_skew_max: Duration,
    /// The number of processor cores that the node may use. From four on, it divides the work for a write between
    /// more threads.
    pub cores: NonZeroUsize,
    /// Records the spans of traced requests.
    pub tracer: Tracer,
}

impl NodeConfig {
    /// The default settings: ticks of 10 ms, heartbeats every 150 ms, elections after 0.5 s. Caches
    /// are smaller if the machine or the container has less than 2 GiB of memory.
    pub fn new(data_dir: impl Into<PathBuf>, peer_listen: SocketAddr, tls: Option<TlsFiles>) -> Self {
        Self {
            data_dir: data_dir.into(),
            peer_listen,
            tls,
            redis_listen: None,
            etcd_listen: None,
            etcd_history: Some(Duration::from_hours(1)),
            limits: RequestLimits::default(),
            log: LogOptions::default(),
            engine: DiskOptions { cache_bytes: memory::scaled(64 << 20) as u64 },
            tick: Duration::from_millis(10),
            election_timeout: Duration::from_millis(500),
            heartbeat: Duration::from_millis(150),
            lone_start_wait: Duration::from_secs(2),
            space_reserve_bytes: 256 << 20,
            compaction: CompactionConfig::default(),
            snapshot_bytes_per_second: 0,
            scan_every: Some(Duration::from_hours(24)),
            scan_bytes_per_second: 16 << 20,
            watch_bytes: memory::scaled(64 << 20),
            requests_max: 65_536,
            clock_skew_max: Duration::from_secs(5),
            cores: thread::available_parallelism().unwrap_or(NonZeroUsize::MIN),
            tracer: Tracer::off(),
        }
    }

    /// Converts a duration to ticks, at least one.
    pub(super) fn ticks(&self, duration: Duration) -> u32 {
        let ticks = duration.as_nanos().div_ceil(self.tick.as_nanos().max(1));
        u32::try_from(ticks).unwrap_or(u32::MAX).max(1)
    }

    /// When the log of `node` is compacted. The size differs between servers: since they write the same log, a majority
    /// would otherwise compact at the same time and delay writes.
    pub(super) fn compaction_of(&self, node: NodeId) -> CompactionConfig {
        let CompactionConfig { start_bytes, tail_bytes, max_bytes } = self.compaction;
        // Five steps, of which the largest is a quarter of what a compaction removes.
        let earlier_bytes = start_bytes.saturating_sub(tail_bytes) / 16 * (node.0 % 5);
        let max_bytes = if max_bytes == 0 { 0 } else { max_bytes.max(start_bytes) };
        CompactionConfig { start_bytes: start_bytes - earlier_bytes, tail_bytes, max_bytes }
    }
}

/// Further settings of a node, for [`crate::Node::start_with`]. Unlike [`NodeConfig`], this type gains fields in new
/// releases: start from its default, and set those that you need.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct NodeOptions {
    /// Whether to refuse puts on a nearly full disk, instead of compacting the oldest history of etcd clients. Use the
    /// same value on all servers.
    pub keep_etcd_history: bool,
    /// The `HOST:PORT` at which clients reach this server's Redis port. `None`: the host of its client address, with the
    /// port of [`NodeConfig::redis_listen`].
    pub redis_advertise: Option<String>,
    /// Where the members are, if that may have changed. The server tries these addresses besides those that the cluster
    /// knows, and publishes its own.
    #[doc(hidden)]
    pub members: Vec<raftmap_log::ServerAddresses>,
    /// Required for a data directory with etcd's kind of trust, and refused for any other.
    #[doc(hidden)]
    pub etcd_trust: Option<EtcdTrust>,
    /// For a single server that does not know how its clients reach it, as in a container.
    #[doc(hidden)]
    pub hides_client_address: bool,
    /// The runtime of the ports, if it lasts as long as the node. Waking watchers from there saves a switch of threads.
    #[doc(hidden)]
    pub watch_runtime: Option<tokio::runtime::Handle>,
}

/// What a server of a cluster with etcd's kind of trust needs besides its [`NodeConfig`].
#[derive(Clone, Debug)]
pub struct EtcdTrust {
    /// Takes the place of [`NodeConfig::tls`].
    pub security: Security,
    /// Addresses besides [`NodeConfig::peer_listen`].
    pub more_peer_listen: Vec<SocketAddr>,
    /// This member's peer address on its command line.
    pub advertised: String,
    /// The peer addresses of the other members on it. They move no member, but can reveal a copy.
    pub listed: Vec<String>,
}

/// Why a node cannot start. The data is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum StartFailure {
    /// The data directory cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The directories of the state machine cannot be read or changed.
    #[error("the directories of the state machine cannot be used: {0}")]
    StateDirs(#[source] io::Error),
    /// The state machine or its engine cannot be opened.
    #[error("{}", with_causes(.0))]
    State(#[from] StateError),
    /// The state machine's files are damaged.
    #[error("the state machine is damaged, and no other server has a copy: restore a backup ({reason})")]
    StateDamaged {
        /// Describes the damage.
        reason: String,
    },
    /// The log and the state machine do not match.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The certificates cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The certificate belongs to another cluster.
    #[error(
        "the certificate is for cluster {certified}, the data directory belongs to another one: check --certs and --data"
    )]
    OtherCluster {
        /// The cluster that the certificate names.
        certified: String,
    },
    /// The certificate is not valid for connections between servers.
    #[error(transparent)]
    Security(#[from] SecurityError),
    /// The server cannot listen on its peer address.
    #[error("cannot listen on {address}: {source}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The cause.
        source: io::Error,
    },
    /// A setting is invalid.
    #[error("{0}")]
    Setting(String),
    /// The node failed during its start.
    #[error(transparent)]
    Ended(#[from] NodeError),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_compact_at_different_sizes_and_none_above_the_setting() {
        let config = NodeConfig::new("data", ([127, 0, 0, 1], 0).into(), None);
        let starts = [1, 2, 3, 4, 5].map(|id| config.compaction_of(NodeId(id)).start_bytes >> 20);
        assert_eq!(starts, [61, 58, 55, 52, 64]);
        let short = NodeConfig {
            compaction: CompactionConfig { start_bytes: 10, tail_bytes: 20, max_bytes: 30 },
            ..config
        };
        assert_eq!(short.compaction_of(NodeId(4)), short.compaction);
    }
}
