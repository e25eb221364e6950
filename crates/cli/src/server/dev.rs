//! `raftmap dev`.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use raftmap::ReadAndWrite;
use raftmap::front::{Admission, ClientPort, ClientPortConfig, ConnectionAcceptor, Security};
use raftmap::local_cluster::free_loopback_addresses;
use raftmap::node::{self, EtcdListen, Node, NodeConfig, NodeId, ServerAddresses};
use raftmap::observe::logs::{self, LogFormat};
use raftmap::startup::{own_entry, read_identity};
use raftmap_etcd::EtcdPort;
use raftmap_redis::RedisPort;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

use super::serve::{RedisAccessArgs, RedisLimitArgs, default_connections_max};
use crate::client::connect::block_on_all_cores;
use crate::exit::{self, Failure};
use crate::io::output;
use crate::monitor::console::{ConsoleProxy, open_browser};

const EXAMPLES: &str = "\
Examples:
    raftmap dev
  Keep the data, and continue with it next time:
    raftmap dev --data dev-data
  For Redis clients in other containers, at redis://:secret@HOST:
    RAFTMAP_REDIS_PASSWORD=secret raftmap dev --redis-listen 0.0.0.0:6379";

/// Run one server on this machine, for development
///
/// The server listens on the loopback interface, without TLS. Every program on this machine can use it. Only the Redis port can
/// listen elsewhere. Browsers can only use the printed address of the console, which contains a random token.
#[derive(Args)]
#[command(after_help = exit::codes_and(EXAMPLES))]
pub(crate) struct Dev {
    /// Port for clients on 127.0.0.1 [default: 7000, or a free one if that is taken]
    #[arg(long, value_name = "PORT")]
    port: Option<u16>,

    /// Port for Redis clients on 127.0.0.1 [default: 6379, or a free one if that is taken]
    #[arg(long, value_name = "PORT")]
    redis_port: Option<u16>,

    /// Where to serve Redis clients instead; beyond loopback, this requires a password
    #[arg(long, value_name = "IP:PORT", conflicts_with = "redis_port")]
    redis_listen: Option<SocketAddr>,

    #[command(flatten)]
    redis_access: RedisAccessArgs,

    /// Port for etcd clients on 127.0.0.1 [default: 2379, or a free one if that is taken]
    #[arg(long, value_name = "PORT")]
    etcd_port: Option<u16>,

    /// Folder to keep the data in [default: a temporary one, which is deleted at the end]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,

    /// Open the console in the browser
    #[arg(long)]
    open: bool,

    #[command(flatten)]
    redis_limits: RedisLimitArgs,
}

const DEFAULT_PORT: u16 = 7000;
const REDIS_PORT: u16 = 6379;
const ETCD_PORT: u16 = 2379;
/// For raftmap's own clients, and those of Redis and etcd.
const PORTS: usize = 3;
const ID: NodeId = NodeId(1);
const CLUSTER: &str = "dev";
const PORT_HINT: &str = ", or set another --port";
const REDIS_PORT_HINT: &str = ", or set another --redis-port";
const ETCD_PORT_HINT: &str = ", or set another --etcd-port";
/// How long running requests may take to complete at shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

impl Dev {
    pub(crate) fn run(self) -> Result<(), Failure> {
        self.redis_limits.check(true)?;
        logs::init(LogFormat::Text, "warn").map_err(|error| Failure::Usage(error.to_string()))?;
        std::panic::set_hook(Box::new(exit::exit_on_panic));
        block_on_all_cores(self.serve())
    }

    async fn serve(self) -> Result<(), Failure> {
        let failed = |error: io::Error| Failure::Failed(format!("cannot start: {error}"));
        let mut terminate = signal(SignalKind::terminate()).map_err(failed)?;
        let mut interrupt = signal(SignalKind::interrupt()).map_err(failed)?;
        let mut hangup = signal(SignalKind::hangup()).map_err(failed)?;
        let interrupted = async {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
                _ = hangup.recv() => {}
            }
        };
        self.redis_listen.map_or(Ok(()), |address| self.redis_access.check_protects(address))?;
        let mut redis_options = self.redis_limits.options();
        redis_options.password = self.redis_access.password()?;
        // Deleted when this function returns.
        let temporary = if self.data.is_none() { Some(TempDir::new().map_err(failed)?) } else { None };
        let data = self.data.as_deref().or(temporary.as_ref().map(TempDir::path)).unwrap_or(Path::new("."));
        let (listener, peer_listen) = self.prepare(data).await?;
        let redis_listener = match self.redis_listen {
            Some(address) => bind(address, ", or set another --redis-listen").await?,
            None => bind_or_default(self.redis_port, REDIS_PORT, REDIS_PORT_HINT).await?,
        };
        let etcd_listener = bind_or_default(self.etcd_port, ETCD_PORT, ETCD_PORT_HINT).await?;
        let mut config = NodeConfig::new(data, peer_listen, None);
        config.etcd_listen =
            Some(EtcdListen { address: etcd_listener.local_addr().map_err(failed)?, has_tls: false });
        // The engine adapts to the limit of open files, so raise that first.
        let connections_max = default_connections_max(PORTS);
        raftmap::front::guard_memory().map_err(failed)?;
        let node = Node::start(config).await?;
        let config = ClientPortConfig {
            serves_browsers: false,
            connections_max,
            // All clients are on this machine, so one address may use all connections.
            connections_per_address_max: connections_max,
            ..ClientPortConfig::default()
        };
        let redis_config = self.redis_limits.port_config(&config).map_err(failed)?;
        let acceptor = ConnectionAcceptor::new(Security::Plaintext, Admission::Everyone, &redis_config);
        let redis = RedisPort::open_with(redis_listener, acceptor, &node, redis_options).map_err(failed)?;
        let etcd =
            EtcdPort::open(etcd_listener, Security::Plaintext, Admission::Everyone, config.clone(), &node);
        let etcd = etcd.map_err(failed)?;
        let client_port =
            ClientPort::open_api(listener, Security::Plaintext, Admission::Everyone, config, node.own_api());
        let client_port = client_port.map_err(failed)?;
        let endpoints = vec![client_port.address().to_string()];
        let console = ConsoleProxy::open(0, endpoints, raftmap_client::Security::Insecure).await?;
        let mut readiness = node.readiness();
        let serving = async {
            // Fails only if the node has stopped, which is handled below.
            let _ended = readiness.wait_for(|ready| *ready).await.is_err();
            self.announce(client_port.address(), redis.address(), etcd.address(), &console.url())?;
            let _page = if self.open { open_browser(&console.url()) } else { None };
            std::future::pending::<Result<(), Failure>>().await
        };
        tokio::select! {
            reason = node.failed() => return Err(Failure::ServerStopped { id: ID.0, reason }),
            served = serving => served?,
            () = interrupted => {}
        }
        drop(console);
        tokio::join!(client_port.close(), redis.close(), etcd.close(), node.shut_down(SHUTDOWN_TIMEOUT));
        Ok(())
    }

    /// Creates the data directory if there is none, and binds the client port.
    async fn prepare(&self, data: &Path) -> Result<(TcpListener, SocketAddr), Failure> {
        if data.join("identity").exists() {
            let identity = read_identity(data)?;
            let own = own_entry(&identity)?;
            let parse =
                |text: &str| text.parse::<SocketAddr>().ok().filter(|address| address.ip().is_loopback());
            let is_single_server = identity.founding_members().len() == 1;
            let addresses =
                parse(&own.client_address).zip(parse(&own.peer_address)).filter(|_| is_single_server);
            let Some((client, peer)) = addresses else {
                return Err(Failure::Usage(format!(
                    "{} belongs to a server of a cluster: start it with that server's own command",
                    data.display()
                )));
            };
            if self.port.is_some_and(|port| port != client.port()) {
                return Err(Failure::Usage(format!(
                    "{} was created for port {}: leave --port out",
                    data.display(),
                    client.port()
                )));
            }
            return Ok((bind(client, "").await?, peer));
        }
        let listener = bind_or_default(self.port, DEFAULT_PORT, PORT_HINT).await?;
        let unusable = |error| Failure::Failed(format!("cannot find a free port: {error}"));
        let client = listener.local_addr().map_err(unusable)?;
        let peer = free_loopback_addresses(1).map_err(unusable)?[0];
        let member =
            ServerAddresses { node: ID, peer_address: peer.to_string(), client_address: client.to_string() };
        let cluster = CLUSTER.parse().expect("the constant is a valid cluster name");
        node::init(data, &cluster, ID, vec![member])?;
        Ok((listener, peer))
    }

    fn announce(
        &self,
        address: SocketAddr,
        redis: SocketAddr,
        etcd: SocketAddr,
        console: &str,
    ) -> Result<(), Failure> {
        let storage = match &self.data {
            Some(folder) => format!("The data is in {}.", folder.display()),
            None => "The data is deleted at the end; --data DIR keeps it.".to_owned(),
        };
        let is_default_host = redis.ip().is_unspecified() || redis.ip() == Ipv4Addr::LOCALHOST;
        let host = if is_default_host { String::new() } else { format!(" -h {}", redis.ip()) };
        let password = if self.redis_access.has_password() { " --askpass" } else { "" };
        output::line(&format!(
            "A server is ready at {address}. {storage}\n\nConsole: {console}\n\nFrom other terminals and programs:\n  \
             export RAFTMAP_ENDPOINTS={address} RAFTMAP_INSECURE=true\n  raftmap put greeting hello\n  redis-cli -p {}{host}{password} get greeting\n  \
             etcdctl --endpoints {etcd} put color blue\n  raftmap get --map etcd color\n\nPress Ctrl-C to stop.",
            redis.port()
        ))
    }
}

/// Binds the chosen loopback port. Without one, binds the default port, or any free one if that is taken.
async fn bind_or_default(chosen: Option<u16>, default: u16, hint: &str) -> Result<TcpListener, Failure> {
    let address = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    if let Some(port) = chosen {
        return bind(address(port), hint).await;
    }
    match TcpListener::bind(address(default)).await {
        Ok(listener) => Ok(listener),
        Err(_) => bind(address(0), hint).await,
    }
}

async fn bind(address: SocketAddr, hint: &str) -> Result<TcpListener, Failure> {
    let listener = TcpListener::bind(address).await;
    listener.map_err(|error| {
        Failure::Failed(format!(
            "cannot listen on {address}: {error}; stop the process that uses the port{hint}"
        ))
    })
}
