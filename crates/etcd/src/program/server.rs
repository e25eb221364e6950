//! The steps of a start that differ in place of etcd: [`Prepared::new`] before the node starts, and
//! [`Prepared::open`] after it.

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::Path;
use std::sync::Arc;

use futures::future::join_all;
use raftmap_node::front::{Admission, ClientPortConfig, HttpPort, Security, SharedPort};
use raftmap_node::node::{EtcdTrust, NodeError, StopCause, objection_to_forming};
use raftmap_node::{Backend, Node, NodeConfig, NodeOptions, peers};

use super::directory::Directory;
use super::join::PrepareError;
use super::listen::{self, Bound};
use super::settings::{Retention, Settings};
use super::{found, join, starting, tasks};
use crate::service::{Monitoring, Service};
use crate::shared::{ETCD_VERSION, Kind, Shared};
use crate::users::directory::ReplicatedUsers;
use crate::users::jwt::{JwtKey, JwtSettings};

/// The most connections to each URL for metrics.
const MONITORING_CONNECTIONS_MAX: usize = 64;

/// The bound sockets and the locked data directory of a server whose node has not started yet.
pub struct Prepared {
    clients: Vec<Bound>,
    monitoring: Vec<Bound>,
    client_tls: Option<Security>,
    jwt_key: Option<JwtKey>,
    directory: Arc<Directory>,
}

/// The open ports of a server.
pub struct Ports {
    shared: Arc<Shared>,
    clients: SharedPort,
    monitoring: Vec<HttpPort>,
    _directory: Arc<Directory>,
}

/// Why a server cannot go on.
#[derive(Debug)]
pub enum Stopped {
    /// It was removed from its cluster.
    Removed,
    /// The cluster refuses it for this reason. Its data is intact.
    Refused(String),
    /// It has failed.
    Failed(NodeError),
}

impl Stopped {
    /// Waits until the server cannot go on.
    pub async fn of(node: &Node) -> Self {
        let stop = node.stopped().await;
        match stop.error {
            _ if stop.cause == StopCause::Removed => {
                tracing::warn!(
                    error = "the member has been permanently removed from the cluster",
                    "this member stops"
                );
                Self::Removed
            }
            NodeError::Expelled(reason) if stop.cause == StopCause::Refused => Self::Refused(reason),
            NodeError::DataLost { id, .. } => Self::Refused(join::already_bootstrapped(id)),
            error => Self::Failed(error),
        }
    }
}

impl Prepared {
    /// Binds the sockets, and creates or converts the data directory if necessary. Sets the node's directory, peer
    /// addresses and trust in `config` and `options`. `backups` is the folder for its backups. Needs a tokio runtime.
    ///
    /// # Errors
    /// Fails with a message for the operator.
    pub async fn new(
        settings: &Settings,
        backups: Option<&Path>,
        config: &mut NodeConfig,
        options: &mut NodeOptions,
    ) -> Result<Self, PrepareError> {
        let Settings { data_dir, listen, tls, own, .. } = settings;
        tracing::info!(
            name = own.name,
            raftmap = raftmap_node::VERSION,
            api = ETCD_VERSION,
            "starting in place of etcd"
        );
        settings.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        if !settings.without_effect.is_empty() {
            tracing::warn!("these flags have no effect: {}", settings.without_effect.join(", "));
        }
        // These come first, so that a mistake is reported before the data is touched.
        let (client_tls, security) = (tls.for_clients(data_dir, listen)?, tls.for_peers(data_dir, listen)?);
        let jwt_key = settings.jwt.as_ref().map(JwtSettings::load).transpose()?;
        let (clients, monitoring) =
            (Bound::all(&listen.client_urls).await?, Bound::all(&listen.metrics_urls).await?);
        drop(Bound::all(&listen.peer_urls).await?);

        let mut addresses =
            listen.peer_urls.iter().map(listen::socket_address).collect::<Result<Vec<_>, _>>()?;
        addresses.sort();
        addresses.dedup();
        let sockets: Vec<_> = clients.iter().chain(&monitoring).collect();
        let directory =
            starting::meanwhile(&sockets, client_tls.as_ref(), prepare(settings, backups, &security)).await?;
        (config.data_dir, config.peer_listen) = (directory.own(), addresses.remove(0));
        let others =
            settings.initial.iter().flat_map(|it| &it.members).filter(|(name, _)| **name != own.name);
        options.etcd_trust = Some(EtcdTrust {
            security,
            more_peer_listen: addresses,
            advertised: own.peer_urls[0].address.clone(),
            listed: others.flat_map(|(_, urls)| urls).map(|url| url.address.clone()).collect(),
        });
        Ok(Self { clients, monitoring, client_tls, jwt_key, directory })
    }

    /// The first TCP address for clients.
    pub fn client_address(&self) -> Option<SocketAddr> {
        Bound::first_address(&self.clients)
    }

    /// The first TCP address for metrics.
    pub fn metrics_address(&self) -> Option<SocketAddr> {
        Bound::first_address(&self.monitoring)
    }

    /// Serves `node` on the sockets. `config` has the settings of the ports that etcd has no flags for.
    ///
    /// # Errors
    /// Fails with a message for the operator.
    pub fn open(
        self,
        settings: &Settings,
        node: Node,
        config: ClientPortConfig,
        cores: NonZeroUsize,
    ) -> Result<Ports, String> {
        let Self { clients, monitoring, client_tls, jwt_key, directory } = self;
        // The interval is also the time limit for the response.
        let ping_interval = config.ping_interval.min(settings.client_silence_max / 2);
        let advertised = settings.own.client_urls.iter().map(|url| url.address.clone());
        let host_names = advertised.chain(settings.listen.hosts.clone()).collect();
        let config =
            ClientPortConfig { streams_max: settings.streams_max, ping_interval, host_names, ..config };
        let users = Arc::new(ReplicatedUsers::new(node.clone(), settings.login, jwt_key, cores));
        let shared = Arc::new(Shared::new(
            node.clone(),
            Kind::Program(settings.own.clone()),
            Some(Arc::clone(&users)),
            &config,
        ));
        node.describe_cluster_with(join::describer(&shared));
        shared.spawn(tasks::watch_peers(Arc::clone(&shared)));
        shared.spawn(tasks::discount_garbage(Arc::clone(&shared)));
        if let Retention::Revisions(kept) = settings.retention {
            shared.spawn(tasks::compact(Arc::clone(&shared), kept));
        }

        let unusable = |error| format!("cannot use a port: {error}");
        let few = MONITORING_CONNECTIONS_MAX;
        let monitoring = monitoring.into_iter().map(|bound| {
            let config = ClientPortConfig {
                connections_max: few,
                connections_per_address_max: few,
                handshakes_max: few / 2,
                ..config.clone()
            };
            let (entrance, service) =
                (bound.entrance(client_tls.as_ref()), Arc::new(Monitoring(Arc::clone(&shared))));
            HttpPort::open_at(
                entrance,
                Admission::Everyone,
                config,
                node.limits(),
                service,
                shared.stop.clone(),
            )
        });
        let monitoring = monitoring.collect::<Result<_, _>>().map_err(unusable)?;
        let service = Service::start(Arc::clone(&shared));
        let entrances = clients.into_iter().map(|bound| {
            let service = Arc::new(service.behind(settings.listen.screen(&bound)));
            (bound.entrance(client_tls.as_ref()), service)
        });
        let clients =
            SharedPort::open(entrances.collect(), users, config, node.own_api(), shared.stop.clone())
                .map_err(unusable)?;
        Ok(Ports { shared, clients, monitoring, _directory: directory })
    }
}

impl Ports {
    /// Waits until the cluster has a leader, and lists this member as started.
    pub async fn ready(&self) {
        drop(self.shared.has_published.subscribe().wait_for(|has| *has).await);
        let member = format!("{:x}", self.shared.node.identity().node().0);
        tracing::info!(member, "ready to serve client requests");
    }

    /// Closes the ports gracefully while the node shuts down. The data directory stays locked until both are done.
    pub async fn close(self, node_shutdown: impl Future<Output = ()>) {
        let monitoring = join_all(self.monitoring.into_iter().map(HttpPort::close));
        tokio::join!(self.clients.close(), monitoring, node_shutdown);
    }
}

/// Returns the data directory, with data that a node can start on.
async fn prepare(
    settings: &Settings,
    backups: Option<&Path>,
    security: &peers::Security,
) -> Result<Arc<Directory>, PrepareError> {
    let directory = Arc::new(Directory::lock(settings)?);
    let existing = Arc::clone(&directory);
    let forced_at = settings.forces_new_cluster.then(|| settings.own.peer_urls[0].address.clone());
    let prepare_existing = move || {
        let has_data = existing.prepare()?;
        forced_at
            .filter(|_| has_data)
            .map_or(Ok(()), |address| existing.force_new_cluster(&address))
            .map(|()| has_data)
    };
    if !tokio::task::spawn_blocking(prepare_existing).await.map_err(|error| error.to_string())?? {
        let (initial, name) = (settings.initial.as_ref().map_err(String::clone)?, &settings.own.name);
        if let Some((file, remedy)) = directory.data_beside().filter(|_| !initial.exists) {
            let message = format!("{} is {remedy}, or move it away to start without data", file.display());
            return Err(PrepareError::Other(message));
        }
        if settings.forces_new_cluster {
            tracing::warn!("--force-new-cluster has found no data in {}", settings.data_dir.display());
        }
        let identity = match initial.exists {
            true => join::existing_cluster(initial, name, security).await?,
            false => found::new_cluster(initial, name)?,
        };
        if let Some(objection) =
            objection_to_forming(backups.filter(|_| !initial.exists), identity.cluster()).await
        {
            return Err(PrepareError::Other(format!(
                "{} has no data: {objection}",
                settings.data_dir.display()
            )));
        }
        directory.create(&identity)?;
    }
    Ok(directory)
}
