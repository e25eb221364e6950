//! The Redis protocol on a replicated map. Unmodified Redis clients can use strings, counters, hashes, sets, sorted
//! sets, lists, streams, expiry, transactions and scripts. A failover loses no acknowledged write.
//!
//! Commands run on this server, on a snapshot of its state. Their changes become one transaction of the map, with the
//! condition that the keys they have read are still the same. If they are not, the commands run again. Applying an
//! entry needs no knowledge of Redis.
//!
//! | term | meaning |
//! |---|---|
//! | unit | what runs atomically: one command, one script, or the commands between `MULTI` and `EXEC` |
//! | draft | the reads and changes of some units, from which their transaction is made |
//! | direct | a command that is an operation of the map, such as `SET` or `INCR`; it needs no draft |
//!
//! Types, commands and drafts are in `raftmap-redis-data`, and scripts in `raftmap-redis-lua`. Each module of this crate
//! uses only those below it:
//!
//! | module | contents |
//! |---|---|
//! | `connection` | one client: its requests in order, transactions and subscriptions |
//! | `run` | runs units in steps that many clients share, and lets blocked commands wait |
//! | `relay` | forwards units to the leader, and shares subscribers, clients and scripts among all servers |
//! | `server` | the state of the server and its cluster, and the commands that report it |
//! | `unit` | units, and the operations of direct commands |
//! | `pubsub` | published messages and keyspace notifications |
//! | `map` | reads, scans and writes the map of each database |
//! | `memory` | a client's share of the pool for what commands build while they run |
//! | `lasting` | the memory for waits and subscriptions |
//! | `host` | the names that the simulation replaces: the node, the clock, tasks and threads |
//!
//! This is not a cache: nothing is evicted, and each write is synced on a majority.

mod connection;
pub mod fuzz;
#[cfg(not(test))]
mod host;
mod lasting;
mod map;
mod memory;
mod pubsub;
mod relay;
mod run;
mod server;
mod unit;

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::maybe_done;
use raftmap_node::front::{ConnectionAcceptor, Io, OpenPort};
use raftmap_node::node::Node;
pub use raftmap_redis_data::dump;
use raftmap_redis_data::limits::Limits;
pub use raftmap_redis_data::source::{DATABASES, map_of_database};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{debug, warn};

pub use self::connection::password::RedisPassword;
use self::connection::shared::Shared;
use self::connection::{Connection, RECORDED_WITHIN};
use self::host::bridge;
use self::map::databases::Databases;
use self::map::receipts::Receipts;
use self::relay::{Mesh, Relay};
use self::run::Runner;
#[cfg(test)]
use self::run::simulation::host;
use self::server::Server;
use self::server::sentinel::ClientRoute;
use self::server::stats::Stats;

/// The interval in which the rate of commands is measured.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// How long the shutdown of a node waits for its port to delete receipts.
const RECEIPTS_TIMEOUT: Duration = Duration::from_millis(1500);

/// What a client over the limit of connections receives. Libraries know the text from Redis.
const TOO_MANY_CLIENTS: &[u8] = b"-ERR max number of clients reached\r\n";

/// The settings of a [`RedisPort`]. This type gains fields in new releases: start from its default, and set those that
/// you need.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct RedisPortOptions {
    /// The maximum size of a string, item, member, field value, stream entry or message: up to 60 MiB, by default 16.
    pub value_bytes_max: Option<usize>,
    /// How much a command, script or transaction may write: up to 256 MiB, by default 64, or 16 with little memory.
    pub write_bytes_max: Option<usize>,
    /// How many keys a command, script or transaction may read or write: up to 4 million, by default 1 million, or a
    /// quarter of that with little memory.
    pub write_keys_max: Option<usize>,
    /// If set, clients without a certificate or a token must send this password.
    pub password: Option<RedisPassword>,
    /// Whether `INFO` reports `cluster_enabled:1`. `redis-cli --cluster` requires that, but some programs then switch to
    /// cluster mode.
    pub cluster_enabled: bool,
    /// If set, the port only tells clients where the primary is, as Sentinels do. The value is the number of this
    /// server's Redis port. Some libraries reject a Sentinel port that also serves data.
    pub sentinel_for: Option<u16>,
}

impl RedisPortOptions {
    fn limits(&self) -> io::Result<Limits> {
        let default = Limits::for_memory(raftmap_node::memory::limit_bytes());
        let value_bytes_max = self.value_bytes_max.unwrap_or(default.value_bytes_max);
        let limits = Limits {
            value_bytes_max,
            write_bytes_max: self.write_bytes_max.unwrap_or(default.write_bytes_max.max(value_bytes_max)),
            write_keys_max: self.write_keys_max.unwrap_or(default.write_keys_max),
            ..default
        };
        limits.check().map(|()| limits).map_err(|reason| io::Error::new(io::ErrorKind::InvalidInput, reason))
    }

    /// The `held_bytes_max` that the port's acceptor needs for the largest transaction. With less, such a transaction
    /// fails with `OOM`.
    ///
    /// # Errors
    /// If a limit is out of its range.
    pub fn held_bytes_needed(&self) -> io::Result<usize> {
        // Add a quarter, because a part of that memory is only for small requests.
        Ok(self.limits()?.request_bytes_max() / 4 * 5)
    }
}

/// The port for Redis clients. Dropping it stops accepting connections, and closes the existing ones.
pub struct RedisPort {
    port: OpenPort,
    drain_timeout: Duration,
    /// The receipts of its clients that are not deleted yet.
    receipts: TaskTracker,
}

impl RedisPort {
    /// Opens the port on `listener`, for the maps of `node`. Requires a tokio runtime.
    ///
    /// # Errors
    /// If the address of the listener cannot be determined, or a limit is out of its range.
    pub fn open(
        listener: TcpListener,
        acceptor: ConnectionAcceptor,
        node: &Node,
        options: RedisPortOptions,
    ) -> io::Result<Self> {
        let sentinel_for = options.sentinel_for;
        let is_sentinel = sentinel_for.is_some();
        let (address, limits) = (listener.local_addr()?, options.limits()?);
        let (drain_timeout, stop) = (acceptor.drain_timeout(), CancellationToken::new());
        // Smaller writes still work, so such a setting does not keep the server from starting.
        for setting in limits.settings_beyond_memory() {
            warn!(
                setting,
                "the largest writes that this setting allows are refused: give the server more memory"
            );
        }
        let databases = Databases::new(bridge(node), limits, acceptor.request_timeout());
        let acceptor = acceptor
            .with_work_bytes(memory::work_bytes)
            .reject_with(TOO_MANY_CLIENTS)
            .refuse_plaintext_with(|socket| Box::pin(connection::plaintext::refuse(socket)))
            .with_password(options.password.is_some());
        let server =
            Arc::new(Server::new(node, acceptor, address, is_sentinel, &limits, options.cluster_enabled));
        let (relay, mesh) = (Arc::<Relay>::default(), Arc::<Mesh>::default());
        let sharing = Arc::clone(&mesh);
        databases.cursors().share_by(move |advance| sharing.share_cursor(advance));
        let runner =
            Arc::new(Runner::new(bridge(Arc::clone(&server)), databases.clone(), Arc::clone(&relay), limits));
        let receipts = TaskTracker::new();
        let shared = Arc::new(Shared {
            server: Arc::clone(&server),
            receipts: Receipts::start(&databases, receipts.clone()),
            databases: databases.clone(),
            limits,
            runner: Arc::clone(&runner),
            relay: Arc::clone(&relay),
            mesh: Arc::clone(&mesh),
            password: options.password,
            stop: stop.clone(),
        });
        let port = OpenPort::open(listener, stop.clone(), move |socket, address| {
            serve(Arc::clone(&shared), sentinel_for, socket, address)
        })?;
        if !is_sentinel {
            port.run_while_open(run::accept(Arc::clone(&runner), Arc::clone(&mesh), stop));
            let following = relay::follow_leader(relay, bridge(Arc::clone(&server)), bridge(node.clone()));
            port.run_while_open(following);
            port.run_while_open(relay::link_servers(mesh, Arc::clone(&server), node.clone()));
            let server = Arc::clone(&server);
            port.run_while_open(run::upkeep::run_timers(runner));
            port.run_while_open(async move {
                tokio::join!(
                    server.broker.run(),
                    server.follow_settings(),
                    server.data_size.follow(&databases, || server.cluster.revision())
                );
            });
        }
        port.run_while_open(async move {
            let cluster = &server.cluster;
            tokio::join!(
                cluster.follow(&server.broker),
                cluster.primary_names.share(),
                sample(&server.stats)
            );
        });
        Ok(Self { port, drain_timeout, receipts })
    }

    /// Returns the address on which the port listens.
    pub fn address(&self) -> SocketAddr {
        self.port.address()
    }

    /// Stops accepting connections. Returns when all running commands have completed, or after the drain timeout.
    ///
    /// Stop the node afterwards, or use [`Self::close_before`]. Otherwise, items that clients have just popped return.
    pub async fn close(self) {
        if !self.receipts.is_empty() {
            sleep(RECORDED_WITHIN).await;
        }
        let closed = async {
            self.port.close().await;
            self.receipts.close();
            self.receipts.wait().await;
        };
        // The timeout also covers clients that do not read their replies.
        let _timed_out = timeout(self.drain_timeout, closed).await;
    }

    /// Closes the port, and then runs `node_shutdown`. A slow client delays that by 1.5 s at most.
    pub async fn close_before(self, node_shutdown: impl Future<Output = ()>) {
        let mut closed = pin!(maybe_done(self.close()));
        let _timed_out = timeout(RECEIPTS_TIMEOUT, &mut closed).await;
        tokio::join!(closed, node_shutdown);
    }
}

async fn sample(stats: &Stats) {
    loop {
        sleep(SAMPLE_INTERVAL).await;
        stats.sample();
    }
}

async fn serve(shared: Arc<Shared>, sentinel_for: Option<u16>, socket: TcpStream, address: SocketAddr) {
    let served = async {
        let local_address = socket.local_addr()?;
        let received = shared.stop.run_until_cancelled(shared.server.acceptor.receive(socket, address)).await;
        let Some((io, accepted)) = received.transpose()? else { return Ok(()) };
        let server_name = match &io {
            Io::Left(_) => None,
            Io::Right(tls) => tls.get_ref().1.server_name(),
        };
        let redis_port = sentinel_for.unwrap_or(local_address.port());
        let route = ClientRoute::new(server_name, SocketAddr::new(local_address.ip(), redis_port));
        Connection::new(&shared, accepted, address, local_address, route).serve(io).await
    };
    match served.await {
        Ok(()) => debug!(%address, "Redis client disconnected"),
        Err(error) => debug!(%address, %error, "Redis connection failed"),
    }
}
