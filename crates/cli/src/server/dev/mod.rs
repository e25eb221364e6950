//! `raftmap dev`.

mod folder;
mod ports;

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use raftmap_etcd::EtcdPort;
use raftmap_node::front::{Admission, ClientPort, ClientPortConfig, ConnectionAcceptor, Security};
use raftmap_node::node::{self, EtcdListen, Node, NodeConfig, NodeId, NodeOptions, ServerAddresses};
use raftmap_node::observe::logs::{self, LogFormat};
use raftmap_node::startup::{own_entry, read_identity};
use raftmap_node::{ReadAndWrite, free_loopback_addresses};
use raftmap_redis::RedisPort;
use serde_json::json;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

use self::folder::TemporaryFolder;
use self::ports::bind_unused;
use super::serve::{RedisAccessArgs, RedisLimitArgs, default_connections_max, watch_stdin};
use crate::client::connect::block_on_all_cores;
use crate::exit::{self, Failure};
use crate::io::output;
use crate::monitor::console::{ConsoleProxy, open_browser};

const EXAMPLES: &str = "\
Examples:
    raftmap dev
  Keep the data, and continue with it next time:
    raftmap dev --data dev-data
  In a container, for all clients that can reach it:
    raftmap dev --insecure-listen 0.0.0.0
  Only for Redis clients in other containers, at redis://:secret@HOST:
    RAFTMAP_REDIS_PASSWORD=secret raftmap dev --redis-listen 0.0.0.0:6379";

/// Run one server on this machine, for development
///
/// The server listens on the loopback interface, without TLS. Every program on this machine can use it. Browsers can only use the
/// printed address of the console, which contains a random token. --insecure-listen lifts both limits.
#[derive(Args)]
#[command(after_help = exit::codes_and(EXAMPLES))]
pub(crate) struct Dev {
    /// Port for clients [default: 7000, or a free one if that is taken]
    #[arg(long, value_name = "PORT")]
    port: Option<u16>,

    /// Port for Redis clients [default: 6379, or a free one if that is taken]
    #[arg(long, value_name = "PORT")]
    redis_port: Option<u16>,

    /// Where to serve Redis clients instead; beyond loopback, this requires a password
    #[arg(long, value_name = "IP:PORT", conflicts_with = "redis_port")]
    redis_listen: Option<SocketAddr>,

    #[command(flatten)]
    redis_access: RedisAccessArgs,

    /// Port for etcd clients [default: 2379, or a free one if that is taken]
    #[arg(long, value_name = "PORT")]
    etcd_port: Option<u16>,

    /// Listen at this address instead of 127.0.0.1, as in a container. Any program or browser that can connect can read and change all data
    #[arg(long, value_name = "IP", conflicts_with = "redis_listen")]
    insecure_listen: Option<IpAddr>,

    /// Serve one test: use free ports, print their addresses as a line of JSON, and stop when standard input is closed
    #[arg(long, conflicts_with_all = ["insecure_listen", "redis_listen", "open"])]
    for_test: bool,

    /// Folder to keep the data in [default: a temporary one, which is deleted at the end]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,

    /// Free disk space below which puts are rejected, in MiB; reads and deletes still work
    #[arg(long, value_name = "MIB", default_value_t = 16)]
    space_reserve_mib: u64,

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
        if self.insecure_listen.is_some()
            && super::variables::names().iter().any(|name| name == "RAFTMAP_USERS")
        {
            let reason = "RAFTMAP_USERS has no effect, and --insecure-listen lets everyone in: use `raftmap serve`, or unset it";
            return Err(Failure::Usage(reason.to_owned()));
        }
        logs::init(LogFormat::Text, "warn").map_err(|error| Failure::Usage(error.to_string()))?;
        if self.for_test {
            // A test runner may kill its whole process group. This fails only if the server has a group of its own.
            let _has_own_group = rustix::process::setsid();
        }
        std::panic::set_hook(Box::new(exit::exit_on_panic));
        block_on_all_cores(self.serve())
    }

    async fn serve(self) -> Result<(), Failure> {
        let stop_requested = self.stop_requested()?;
        self.redis_listen.map_or(Ok(()), |address| self.redis_access.check_protects(address))?;
        let mut redis_options = self.redis_limits.options();
        redis_options.password = self.redis_access.password()?;
        // Deleted when this function returns.
        let mut temporary = None;
        let data = match self.data.clone() {
            Some(data) => data,
            None => {
                temporary.insert(TemporaryFolder::create().map_err(no_temporary_folder)?).data_directory()
            }
        };
        let (listener, peer_listen) = self.prepare(&data).await?;
        let redis_listener = match self.redis_listen {
            Some(address) => bind(address, ", or set another --redis-listen").await?,
            None => self.bind_or_default(self.redis_port, REDIS_PORT, REDIS_PORT_HINT).await?,
        };
        let etcd_listener = self.bind_or_default(self.etcd_port, ETCD_PORT, ETCD_PORT_HINT).await?;
        let mut config = NodeConfig::new(data, peer_listen, None);
        config.etcd_listen =
            Some(EtcdListen { address: etcd_listener.local_addr().map_err(cannot_start)?, has_tls: false });
        if self.for_test {
            raftmap_node::testing::for_test(&mut config);
        }
        // Nobody can join this server, so it never had peers.
        config.lone_start_wait = Duration::ZERO;
        config.space_reserve_bytes = self.space_reserve_mib.saturating_mul(1 << 20);
        // The engine adapts to the limit of open files, so raise that first.
        let connections_max = default_connections_max(PORTS);
        raftmap_node::front::guard_memory(super::allocator::CONTROL).map_err(cannot_start)?;
        let is_open = self.insecure_listen.is_some();
        let mut options = NodeOptions::default();
        options.hides_client_address = is_open;
        options.watch_runtime = Some(tokio::runtime::Handle::current());
        let node = Node::start_with(config, options).await?;
        let config = ClientPortConfig {
            serves_browsers: is_open,
            connections_max,
            // All clients are on this machine, or behind its container engine. So one address may use all connections.
            connections_per_address_max: connections_max,
            ..ClientPortConfig::default()
        };
        let redis_config = self.redis_limits.port_config(&config).map_err(cannot_start)?;
        let acceptor = ConnectionAcceptor::new(Security::Plaintext, Admission::Everyone, &redis_config);
        let redis = RedisPort::open(redis_listener, acceptor, &node, redis_options).map_err(cannot_start)?;
        let etcd =
            EtcdPort::open(etcd_listener, Security::Plaintext, Admission::Everyone, config.clone(), &node);
        let etcd = etcd.map_err(cannot_start)?;
        let client_port =
            ClientPort::open_api(listener, Security::Plaintext, Admission::Everyone, config, node.own_api());
        let client_port = client_port.map_err(cannot_start)?;
        let address = local(client_port.address());
        let (console, console_url) = self.open_console(address).await?;
        let mut readiness = node.readiness();
        let serving = async {
            // Fails only if the node has stopped, which is handled below.
            let _ended = readiness.wait_for(|ready| *ready).await.is_err();
            self.announce(address, local(redis.address()), local(etcd.address()), &console_url)?;
            let _page = if self.open { open_browser(&console_url) } else { None };
            std::future::pending::<Result<(), Failure>>().await
        };
        let served = tokio::select! {
            reason = node.failed() => return Err(Failure::ServerStopped { id: ID.0, reason }),
            served = serving => served,
            () = stop_requested => Ok(()),
        };
        drop(console);
        let timeout = if self.for_test { Duration::ZERO } else { SHUTDOWN_TIMEOUT };
        // Also after a failure: a running node could write into its folder while that is deleted.
        tokio::join!(client_port.close(), etcd.close(), redis.close_before(node.shut_down(timeout)));
        served
    }

    /// Waits for a signal, or for the end of the test. Signals are caught from this call on.
    fn stop_requested(&self) -> Result<impl Future<Output = ()> + use<>, Failure> {
        let mut terminate = signal(SignalKind::terminate()).map_err(cannot_start)?;
        let mut interrupt = signal(SignalKind::interrupt()).map_err(cannot_start)?;
        let mut hangup = signal(SignalKind::hangup()).map_err(cannot_start)?;
        let stdin_ended = if self.for_test { watch_stdin()? } else { Arc::default() };
        Ok(async move {
            tokio::select! {
                () = stdin_ended.notified() => {}
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
                _ = hangup.recv() => {}
            }
        })
    }

    /// The console's URL, and the proxy that guards it with a token. An open server needs none, and nor does a test.
    async fn open_console(&self, address: SocketAddr) -> Result<(Option<ConsoleProxy>, String), Failure> {
        if self.insecure_listen.is_some() || self.for_test {
            return Ok((None, format!("http://{address}/console/")));
        }
        let proxy =
            ConsoleProxy::open(0, vec![address.to_string()], raftmap_client::Security::Insecure).await?;
        let url = proxy.url();
        Ok((Some(proxy), url))
    }

    fn listen_ip(&self) -> IpAddr {
        self.insecure_listen.unwrap_or(Ipv4Addr::LOCALHOST.into())
    }

    /// Binds the chosen port. Without one, binds the default port, or any free one if that is taken.
    async fn bind_or_default(
        &self,
        chosen: Option<u16>,
        default: u16,
        hint: &str,
    ) -> Result<TcpListener, Failure> {
        let address = |port| SocketAddr::new(self.listen_ip(), port);
        if let Some(port) = chosen.or(self.for_test.then_some(0)) {
            return bind(address(port), hint).await;
        }
        match bind_unused(address(default)).await {
            Ok(listener) => Ok(listener),
            Err(_) => bind(address(0), hint).await,
        }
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
            let client = SocketAddr::new(self.insecure_listen.unwrap_or(client.ip()), client.port());
            return Ok((bind(client, "").await?, peer));
        }
        let listener = self.bind_or_default(self.port, DEFAULT_PORT, PORT_HINT).await?;
        let unusable = |error| Failure::Failed(format!("cannot find a free port: {error}"));
        // The directory records no other address, so that it can be used again without --insecure-listen.
        let client = SocketAddr::from((Ipv4Addr::LOCALHOST, listener.local_addr().map_err(unusable)?.port()));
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
        if self.for_test {
            return output::json(&json!({ "endpoint": address, "redis": redis, "etcd": etcd }));
        }
        let access = match self.insecure_listen {
            Some(ip) => format!("\nIt listens at {ip}: anyone who can connect can read and change all data."),
            None => String::new(),
        };
        let storage = match &self.data {
            Some(folder) => format!("The data is in {}.", folder.display()),
            None => "The data is deleted at the end; --data DIR keeps it.".to_owned(),
        };
        let is_default_host = redis.ip() == Ipv4Addr::LOCALHOST;
        let host = if is_default_host { String::new() } else { format!(" -h {}", redis.ip()) };
        let password = if self.redis_access.has_password() { " --askpass" } else { "" };
        output::line(&format!(
            "A server is ready at {address}. {storage}{access}\n\nConsole: {console}\n\nFrom other terminals and programs:\n  \
             export RAFTMAP_ENDPOINTS={address} RAFTMAP_INSECURE=true\n  raftmap put greeting hello\n  redis-cli -p {}{host}{password} get greeting\n  \
             etcdctl --endpoints {etcd} put color blue\n  raftmap get --map etcd color\n\nPress Ctrl-C to stop.",
            redis.port()
        ))
    }
}

/// The address at which programs on this machine reach a port.
fn local(address: SocketAddr) -> SocketAddr {
    if address.ip().is_unspecified() { (Ipv4Addr::LOCALHOST, address.port()).into() } else { address }
}

fn cannot_start(error: io::Error) -> Failure {
    Failure::Failed(format!("cannot start: {error}"))
}

fn no_temporary_folder(error: io::Error) -> Failure {
    Failure::Failed(format!(
        "cannot create a temporary folder: {error}; set TMPDIR to a writable folder, or use --data DIR"
    ))
}

async fn bind(address: SocketAddr, hint: &str) -> Result<TcpListener, Failure> {
    let listener = bind_unused(address).await;
    listener.map_err(|error| {
        if error.kind() == io::ErrorKind::AddrNotAvailable {
            return Failure::Usage(format!(
                "cannot listen on {address}: this machine does not have that address"
            ));
        }
        Failure::Failed(format!(
            "cannot listen on {address}: {error}; stop the process that uses the port{hint}"
        ))
    })
}
