//! Starts and stops the node and its ports.

use std::num::NonZeroUsize;
use std::sync::Arc;

use futures::future::join_all;
use raftmap::front::{Admission, ClientPortConfig, HttpPort, SharedPort};
use raftmap::node::{EtcdTrust, NodeError, StopCause};
use raftmap::state::validate::KEY_BYTES_CEILING;
use raftmap::{Node, NodeConfig, NodeOptions, ReadAndWrite, peers};

use super::directory::Directory;
use super::listen::{self, Bound};
use super::origin::Origin;
use super::settings::{Retention, Settings};
use super::{found, join, tasks};
use crate::auth::ReplicatedUsers;
use crate::service::{Monitoring, Service};
use crate::shared::{ETCD_VERSION, Kind, Shared};

/// The most connections to each URL for metrics.
const MONITORING_CONNECTIONS_MAX: usize = 64;

/// A running server.
pub struct Server {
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

impl Server {
    /// Starts a server, after it has created or converted its data directory if necessary. `config` has the limits of
    /// its ports that etcd has no flags for. Needs a tokio runtime.
    ///
    /// # Errors
    /// Fails with a message for the operator.
    pub async fn start(
        settings: &Settings,
        config: ClientPortConfig,
        cores: NonZeroUsize,
    ) -> Result<Self, String> {
        let Settings { data_dir, listen, tls, own, .. } = settings;
        tracing::info!(
            name = own.name,
            raftmap = raftmap::VERSION,
            api = ETCD_VERSION,
            "starting in place of etcd"
        );
        settings.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        if !settings.without_effect.is_empty() {
            tracing::warn!("these flags have no effect: {}", settings.without_effect.join(", "));
        }
        // These come first, so that a mistake is reported before the data is touched.
        let (client_tls, security) = (tls.for_clients(data_dir, listen)?, tls.for_peers(data_dir, listen)?);
        let (clients, monitoring) =
            (Bound::all(&listen.client_urls).await?, Bound::all(&listen.metrics_urls).await?);
        drop(Bound::all(&listen.peer_urls).await?);

        let directory = prepare(settings, &security).await?;
        let origin = Origin::of(&directory.own())
            .map_err(|error| format!("cannot read {}: {error}", directory.own().display()))?;
        let may_be_old_copy = origin.may_be_old_copy(&security, &own.peer_urls[0].address).await;
        let mut addresses =
            listen.peer_urls.iter().map(listen::socket_address).collect::<Result<Vec<_>, _>>()?;
        addresses.sort();
        addresses.dedup();
        let node_config = node_config(
            settings,
            NodeConfig { cores, ..NodeConfig::new(directory.own(), addresses.remove(0), None) },
        );
        let trust = EtcdTrust { security, more_peer_listen: addresses, may_be_old_copy };
        let mut options = NodeOptions::default();
        (options.keep_etcd_history, options.etcd_trust) = (true, Some(trust));
        let node = Node::start_with(node_config, options)
            .await
            .map_err(|error| format!("cannot start the server: {error}"))?;

        let config = ClientPortConfig { streams_max: settings.streams_max, ..config };
        let users = Arc::new(ReplicatedUsers::new(node.clone(), settings.login, cores));
        let shared = Arc::new(Shared::new(
            node.clone(),
            Kind::Program(own.clone()),
            Some(Arc::clone(&users)),
            &config,
        ));
        node.describe_cluster_with(join::describer(&shared));
        shared.spawn(tasks::record_origin(Arc::clone(&shared), origin));
        shared.spawn(tasks::watch_peers(Arc::clone(&shared)));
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
        let entrances = clients.into_iter().map(|bound| bound.entrance(client_tls.as_ref())).collect();
        let served = (Arc::new(node), Arc::new(Service::start(Arc::clone(&shared))));
        let clients =
            SharedPort::open(entrances, users, config, served, shared.stop.clone()).map_err(unusable)?;
        Ok(Self { shared, clients, monitoring, _directory: directory })
    }

    /// The ID of this member.
    pub fn id(&self) -> u64 {
        self.shared.node.identity().node().0
    }

    /// Waits until the cluster has a leader, and lists this member as started.
    pub async fn ready(&self) {
        drop(self.shared.has_published.subscribe().wait_for(|has| *has).await);
        tracing::info!(member = format!("{:x}", self.id()), "ready to serve client requests");
    }

    /// Waits until the server cannot go on.
    pub async fn stopped(&self) -> Stopped {
        let stop = self.shared.node.stopped().await;
        match stop.error {
            _ if stop.cause == StopCause::Removed => {
                tracing::warn!(
                    error = "the member has been permanently removed from the cluster",
                    "this member stops"
                );
                Stopped::Removed
            }
            NodeError::Expelled(reason) if stop.cause == StopCause::Refused => Stopped::Refused(reason),
            NodeError::DataLost { id, .. } => Stopped::Refused(join::already_bootstrapped(id)),
            error => Stopped::Failed(error),
        }
    }

    /// Shuts down gracefully. Running requests have `timeout` to finish.
    pub async fn close(self, timeout: std::time::Duration) {
        let monitoring = join_all(self.monitoring.into_iter().map(HttpPort::close));
        tokio::join!(self.clients.close(), monitoring, self.shared.node.shut_down(timeout));
    }
}

/// Returns the data directory, with data that a node can start on.
async fn prepare(settings: &Settings, security: &peers::Security) -> Result<Arc<Directory>, String> {
    let directory = Arc::new(Directory::lock(&settings.data_dir)?);
    let existing = Arc::clone(&directory);
    if !tokio::task::spawn_blocking(move || existing.prepare()).await.map_err(|error| error.to_string())?? {
        let (initial, name) = (settings.initial.as_ref().map_err(String::clone)?, &settings.own.name);
        let identity = match initial.exists {
            true => join::existing_cluster(initial, name, security).await?,
            false => found::new_cluster(initial, name)?,
        };
        directory.create(&identity)?;
    }
    Ok(directory)
}

fn node_config(settings: &Settings, mut config: NodeConfig) -> NodeConfig {
    (config.heartbeat, config.election_timeout) = (settings.heartbeat, settings.election_timeout);
    config.tick = config.tick.min(settings.heartbeat);
    config.etcd_history = if let Retention::Time(time) = settings.retention { Some(time) } else { None };
    let limits = &mut config.limits;
    limits.request_bytes_max = settings.request_bytes_max;
    limits.key_bytes_max = KEY_BYTES_CEILING.min(settings.request_bytes_max / 2).max(1);
    // etcd's clients are bound by the size of a request alone.
    limits.value_bytes_max = settings.request_bytes_max - limits.key_bytes_max;
    limits.answer_bytes_max *= 2;
    limits.operations_max = limits.operations_max.max(settings.own.txn_operations_max.saturating_mul(3));
    config
}
