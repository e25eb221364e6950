//! `Node::open`: what `raftmap serve --members` does, for a program that embeds a node.

use std::fmt;
use std::future::IntoFuture;
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, OptionFuture};
use raftmap_raft::NodeId;
use tokio::net::TcpListener;

use super::{Certificates, OpenFailure, Startup, parse_list, read_identity};
use crate::access::tls::config::ClientAuth;
use crate::access::tls::renewal::ServerTls;
use crate::front::open_files::{possible_connections, raise_file_limit, warn_of_file_limit};
use crate::front::{Admission, ClientPort, ClientPortConfig, Security};
use crate::node::{
    BackupSchedule, End, Life, Node, NodeConfig, NodeOptions, NodeStop, StartFailure, Started, StopCause,
    start_on_own_thread,
};

/// How many connections of other programs the limit of open files should allow.
const CONNECTIONS_EXPECTED: usize = 1024;
/// A backup keeps old data on the disk while it runs.
const BACKUP_TIME_MAX: Duration = Duration::from_hours(1);

impl Node {
    /// Runs server `id` of a cluster in this program, with its data in the directory `data`. The same call serves the first
    /// start and all later ones, like `raftmap serve --members`:
    ///
    /// * If there is data, the node opens it.
    /// * Otherwise, it forms a new cluster with the other `members`.
    /// * If they are a running cluster already, it joins once an operator has added it. Until then, the call waits, and
    ///   logs the command for that with `tracing`.
    ///
    /// `members` lists each server as `ID=HOST`, for the ports 7001 and 7000, or as `ID=PEER_ADDRESS,CLIENT_ADDRESS`. The
    /// node serves both ports, so commands and other programs can use the cluster, too.
    ///
    /// ```no_run
    /// use raftmap::{Map, Node};
    ///
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// let node = Node::open("data", 1, "1=host1,2=host2,3=host3").certs("certs").await?;
    /// let stock: Map<String, u32> = node.client().typed("stock");
    /// stock.insert("apples", &3).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// It returns before the cluster has a leader. Calls wait for one within their timeout. If a node of this program is
    /// closing the directory or the ports, it waits for that.
    pub fn open(data: impl Into<PathBuf>, id: u64, members: impl Into<String>) -> Opening {
        let (data, members, certificates) = (data.into(), members.into(), Certificates::default());
        Opening {
            data,
            id,
            members,
            certificates,
            listen_on: None,
            raises_file_limit: true,
            backups: None,
            changes: Vec::new(),
        }
    }
}

type Change = Box<dyn FnOnce(&mut NodeConfig) + Send>;

/// A node that has not started. Choose [`Self::certs`] or [`Self::insecure`], and await it.
#[must_use = "the node starts once this is awaited"]
pub struct Opening {
    data: PathBuf,
    id: u64,
    members: String,
    certificates: Certificates,
    listen_on: Option<IpAddr>,
    raises_file_limit: bool,
    backups: Option<BackupSchedule>,
    changes: Vec<Change>,
}

impl Opening {
    /// Uses TLS, with the files that `raftmap certs` has written to `folder`. Clients need a certificate of the cluster.
    pub fn certs(mut self, folder: impl Into<PathBuf>) -> Self {
        self.certificates.folder = Some(folder.into());
        self
    }

    /// Uses no TLS: anyone who can connect can read and write everything, and act as a server. Only for tests on one
    /// machine.
    pub fn insecure(mut self) -> Self {
        self.certificates.is_insecure = true;
        self
    }

    /// Listens on this address of the machine, for example behind address translation. By default, the address follows
    /// from the node's entry in the members.
    pub fn listen_on(mut self, address: IpAddr) -> Self {
        self.listen_on = Some(address);
        self
    }

    /// Writes a backup into `folder` after each pause of `every`, and keeps the newest `kept`, like `raftmap serve
    /// --backup-dir`. A backup that fails is logged and counted.
    pub fn back_up(mut self, folder: impl Into<PathBuf>, every: Duration, kept: NonZeroUsize) -> Self {
        self.backups = Some(BackupSchedule { folder: folder.into(), every, kept, time_max: BACKUP_TIME_MAX });
        self
    }

    /// Leaves the soft limit of open files as it is, for example because the program calls `select`. By default, a limit
    /// below 2,304 is raised to that.
    pub fn keep_file_limit(mut self) -> Self {
        self.raises_file_limit = false;
        self
    }

    /// Changes settings of the node, such as its limits and timeouts.
    pub fn configure(mut self, change: impl FnOnce(&mut NodeConfig) + Send + 'static) -> Self {
        self.changes.push(Box::new(change));
        self
    }

    fn startup(&self) -> Result<Startup, OpenFailure> {
        let invalid = |reason: &str| Err(OpenFailure::Setting(reason.to_owned()));
        match (&self.certificates.folder, self.certificates.is_insecure) {
            (None, false) => {
                return invalid("call `certs` with the folder from `raftmap certs`, or `insecure` in a test");
            }
            (Some(_), true) => return invalid("both `certs` and `insecure` are set: remove one"),
            _ => {}
        }
        let members = parse_list(&self.members)
            .map_err(|reason| OpenFailure::Setting(format!("`members`: {reason}")))?;
        if !members.iter().any(|member| member.node.0 == self.id) {
            return invalid(&format!("`members` does not list server {0}: add it as {0}=HOST", self.id));
        }
        let (id, certificates) = (Some(NodeId(self.id)), self.certificates.clone());
        let startup = Startup { members, id, cluster: None, certificates, has_flags: false };
        startup.check().map(|()| startup)
    }

    /// The settings, without the address and the certificates.
    fn config(&mut self) -> Result<NodeConfig, OpenFailure> {
        let unset = SocketAddr::from(([0; 4], 0));
        let mut config = NodeConfig::new(&self.data, unset, None);
        self.changes.drain(..).for_each(|change| change(&mut config));
        if config.data_dir != self.data || config.peer_listen != unset || config.tls.is_some() {
            let reason = "`configure` cannot set `data_dir`, `peer_listen` or `tls`: use `data`, `listen_on` and `certs`";
            return Err(OpenFailure::Setting(reason.to_owned()));
        }
        if self.backups.as_ref().is_some_and(|backups| backups.every < Duration::from_secs(1)) {
            return Err(OpenFailure::Setting("`back_up` needs a pause of at least a second".to_owned()));
        }
        if config.redis_listen.is_some() || config.etcd_listen.is_some() {
            tracing::warn!(
                "`redis_listen` and `etcd_listen` only tell clients an address: open that port with `RedisPort` or \
                 `EtcdPort`"
            );
        }
        config.check().map_err(|error| OpenFailure::Setting(error.to_string()))?;
        Ok(config)
    }

    /// Call it before the state is opened, which adapts to the limit of open files.
    fn port_config(&self, config: &NodeConfig) -> ClientPortConfig {
        if self.raises_file_limit {
            raise_file_limit(CONNECTIONS_EXPECTED);
        }
        let default = ClientPortConfig::default();
        let connections_max = possible_connections(default.connections_max);
        if connections_max < CONNECTIONS_EXPECTED {
            warn_of_file_limit(connections_max, CONNECTIONS_EXPECTED, 1);
        }
        let connections_per_address_max = connections_max.div_ceil(2);
        ClientPortConfig {
            connections_max,
            connections_per_address_max,
            tracer: config.tracer.clone(),
            ..default
        }
    }

    async fn open(mut self) -> Result<Node, OpenFailure> {
        let (startup, config) = (self.startup()?, self.config()?);
        start_on_own_thread(Some(config.cores), |life| Box::pin(self.start(startup, config, life))).await
    }

    async fn start(
        self,
        startup: Startup,
        config: NodeConfig,
        life: Arc<Life>,
    ) -> Result<Started, OpenFailure> {
        if !life.claim_directory(&self.data).await {
            let data = self.data.display();
            let reason =
                format!("this program has {data} open already: clone that node, or shut it down first");
            return Err(OpenFailure::Unusable(reason));
        }
        let port_config = self.port_config(&config);
        if startup.creates(&self.data) {
            startup.create(&self.data, self.backups.as_ref().map(|backups| &*backups.folder)).await?;
        }
        let identity = read_identity(&self.data)?;
        startup.check_identity(&identity)?;
        let listen = startup.listen_addresses(&identity, [None, None])?;
        let [peer, client] = listen.map(|it| SocketAddr::new(self.listen_on.unwrap_or(it.ip()), it.port()));
        let (tls, security, admission) = if self.certificates.is_insecure {
            if !(peer.ip().is_loopback() && client.ip().is_loopback()) {
                tracing::warn!(%peer, %client, "no TLS: anyone who can connect can read and write everything");
            }
            (None, Security::Plaintext, Admission::Everyone)
        } else {
            let (files, cluster) = self.certificates.of(&identity)?;
            let port = ServerTls::for_client_port(&files, ClientAuth::Required).map_err(StartFailure::Tls)?;
            (Some(files), Security::Tls(port), Admission::Certificates(cluster))
        };
        let unusable = |source| StartFailure::Listen { address: client, source };
        life.claim_ports(vec![peer.port(), client.port()]).await;
        let listener = TcpListener::bind(client).await.map_err(unusable)?;

        let config = NodeConfig { peer_listen: peer, tls, ..config };
        let options = NodeOptions { members: startup.members.clone(), ..NodeOptions::default() };
        let node = Node::start_parts(config, options, Arc::clone(&life)).await?;
        let port_config = ClientPortConfig { host_names: startup.client_addresses(&identity), ..port_config };
        let port = ClientPort::open(listener, security, admission, port_config, Arc::new(node.clone()));
        let port = port.map_err(unusable)?;
        let (startup, data) = (Arc::new(startup), self.data);
        let beside = Box::pin(keep(node.clone(), port, Arc::clone(&startup), self.backups, life));
        // If the cluster has rejected the node, this prepares its next start.
        let after_stop = Box::new(move |stop: &NodeStop| {
            if stop.cause != StopCause::Failed
                && let Err(error) = startup.discard_if_rejected(&data, &stop.error)
            {
                tracing::error!("{error}");
            }
        });
        Ok(Started { node, beside, after_stop })
    }
}

impl fmt::Debug for Opening {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Opening").field("data", &self.data).field("id", &self.id).finish_non_exhaustive()
    }
}

impl IntoFuture for Opening {
    type Output = Result<Node, OpenFailure>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.open())
    }
}

/// Keeps the port open, and writes backups, until the node ends.
async fn keep(
    node: Node,
    port: ClientPort,
    startup: Arc<Startup>,
    backups: Option<BackupSchedule>,
    life: Arc<Life>,
) {
    let back_up: OptionFuture<_> = backups.as_ref().map(|schedule| node.back_up_regularly(schedule)).into();
    let expel_if_late = async {
        node.expel(startup.is_late(&node).await);
        life.ending().await
    };
    let end = tokio::select! {
        end = life.ending() => end,
        end = expel_if_late => end,
        Some(never) = back_up => match never {},
    };
    if matches!(end, End::Gracefully(_)) {
        port.close().await;
    }
}
