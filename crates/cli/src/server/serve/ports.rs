//! The ports of `raftmap serve`: one for each protocol.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::join_all;
use metrics_exporter_prometheus::PrometheusHandle;
use raftmap_etcd::EtcdPort;
use raftmap_node::front::{Admission, ClientPort, ClientPortConfig, ConnectionAcceptor, Security};
use raftmap_node::node::{EtcdListen, Node, NodeConfig, NodeOptions, NodeStop, StartFailure, StopCause};
use raftmap_node::observe::http::{Observation, Probes, upkeep};
use raftmap_node::observe::metrics;
use raftmap_node::startup::read_identity;
use raftmap_redis::{RedisPassword, RedisPort, RedisPortOptions};
use tokio::net::TcpListener;

use super::addresses::{bind, bind_if_set};
use super::ready_file::Addresses;
use super::server::{Exit, Kind};
use super::{Serve, security};
use crate::exit::{Failure, port_hint};

pub(super) struct Listeners {
    client: TcpListener,
    metrics: Option<TcpListener>,
    redis: Option<TcpListener>,
    sentinel: Option<TcpListener>,
    redis_password: Option<RedisPassword>,
    etcd: Option<TcpListener>,
    peer_address: SocketAddr,
    /// Of the client port.
    security: Security,
    admission: Admission,
    recorder: PrometheusHandle,
}

pub(super) struct Ports {
    client: ClientPort,
    redis: Option<RedisPort>,
    sentinel: Option<RedisPort>,
    etcd: Option<EtcdPort>,
    _observation: Option<Observation>,
}

impl Kind for Serve {
    type Prepared = Listeners;
    type Ports = Ports;

    fn configure(&self, config: &mut NodeConfig) {
        if let Some(file) = &self.config {
            tracing::info!(file = %file.display(), "using a settings file");
        }
        config.data_dir.clone_from(&self.data);
    }

    fn port_count(&self) -> usize {
        1 + [self.redis_listen, self.redis_sentinel_listen, self.etcd_listen].iter().flatten().count()
    }

    async fn prepare(
        &self,
        config: &mut NodeConfig,
        options: &mut NodeOptions,
    ) -> Result<(Listeners, Addresses), Failure> {
        let remarks = self.check_redis()?;
        remarks.notes.iter().for_each(|note| tracing::info!("{note}"));
        remarks.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        options.redis_advertise.clone_from(&self.redis_advertise);
        let startup = self.startup();
        if startup.creates(&self.data) {
            startup.create(&self.data, self.settings.backup_dir.as_deref()).await?;
        }
        options.members.clone_from(&startup.members);
        let identity = read_identity(&self.data)?;
        let [peer_address, client_listen] =
            startup.listen_addresses(&identity, [self.peer_listen, self.client_listen])?;
        let checked = self.check_identity(&identity, [peer_address, client_listen])?;
        let recorder = match self.etcd_listen {
            Some(_) => raftmap_etcd::init_metrics().map_err(Failure::Failed)?,
            None => metrics::init().map_err(|error| Failure::Failed(error.to_string()))?,
        };
        let client = bind(client_listen, port_hint("--client-listen")).await?;
        let metrics = bind_if_set(self.metrics_listen, "--metrics-listen").await?;
        let redis = bind_if_set(self.redis_listen, "--redis-listen").await?;
        let sentinel = bind_if_set(self.redis_sentinel_listen, "--redis-sentinel-listen").await?;
        let etcd = bind_if_set(self.etcd_listen, "--etcd-listen").await?;
        let (security, admission) = checked.client_port()?;
        let redis_password = if redis.is_some() { self.redis_access.password()? } else { None };

        let address_of = |listener: &Option<TcpListener>| listener.as_ref()?.local_addr().ok();
        let addresses = Addresses {
            client: client.local_addr().ok(),
            peer: Some(peer_address),
            metrics: address_of(&metrics),
            redis: address_of(&redis),
            redis_sentinel: address_of(&sentinel),
            etcd: address_of(&etcd),
        };
        (config.peer_listen, config.tls, config.redis_listen) =
            (peer_address, checked.files, addresses.redis);
        if let (Some(listener), Some(address)) = (&etcd, addresses.etcd) {
            let (security, _) = security::for_protocol(listener, &security, &admission).map_err(unusable)?;
            config.etcd_listen = Some(EtcdListen { address, has_tls: matches!(security, Security::Tls(_)) });
        }
        let listeners = Listeners {
            client,
            metrics,
            redis,
            sentinel,
            redis_password,
            etcd,
            peer_address,
            security,
            admission,
            recorder,
        };
        Ok((listeners, addresses))
    }

    fn explain(error: StartFailure) -> Failure {
        error.into()
    }

    fn open(&self, listeners: Listeners, node: &Node, config: ClientPortConfig) -> Result<Ports, Failure> {
        let peer = listeners.peer_address;
        let ports = self.open_ports(listeners, node, config).map_err(unusable)?;
        let (node, client) = (node.identity().node().0, ports.client.address());
        tracing::info!(node, %client, %peer, "ready: accepting requests");
        Ok(ports)
    }

    async fn stopped(&self, node: &Node) -> Exit {
        let startup = self.startup();
        let (reason, is_rejected) = tokio::select! {
            NodeStop { cause, error, .. } = node.stopped() => (error, matches!(cause, StopCause::Removed | StopCause::Refused)),
            reason = startup.is_late(node) => (raftmap_node::node::NodeError::Expelled(reason), true),
        };
        let failure = Failure::ServerStopped { id: node.identity().node().0, reason };
        if is_rejected { Exit::Gracefully(Err(failure)) } else { Exit::AtOnce(failure) }
    }

    async fn close(ports: Ports, node_shutdown: impl Future<Output = ()>) {
        let sentinel = join_all(ports.sentinel.map(RedisPort::close));
        let redis_and_node = async {
            match ports.redis {
                Some(redis) => redis.close_before(node_shutdown).await,
                None => node_shutdown.await,
            }
        };
        let etcd = join_all(ports.etcd.map(EtcdPort::close));
        tokio::join!(ports.client.close(), sentinel, etcd, redis_and_node);
    }
}

impl Serve {
    fn open_ports(&self, listeners: Listeners, node: &Node, config: ClientPortConfig) -> io::Result<Ports> {
        let Listeners { security, admission, .. } = listeners;
        let protocol_config = self.settings.protocol_port_config(config.clone());
        let open_redis = |listener: TcpListener, mut options: RedisPortOptions| {
            let (security, admission) = match self.redis_access.redis_plaintext {
                true => security::in_plaintext(&admission),
                false => security::for_protocol(&listener, &security, &admission)?,
            };
            (options.password, options.cluster_enabled) =
                (listeners.redis_password.clone(), self.redis_cluster_enabled);
            let acceptor = ConnectionAcceptor::new(
                security,
                admission,
                &self.redis_limits.port_config(&protocol_config)?,
            );
            RedisPort::open(listener, acceptor, node, options)
        };
        let redis = listeners.redis.map(|listener| open_redis(listener, self.redis_limits.options()));
        let redis = redis.transpose()?;
        let sentinel = listeners.sentinel.zip(redis.as_ref()).map(|(listener, redis)| {
            let mut options = RedisPortOptions::default();
            options.sentinel_for = Some(redis.address().port());
            open_redis(listener, options)
        });
        let etcd = listeners.etcd.map(|listener| {
            let (security, admission) = security::for_protocol(&listener, &security, &admission)?;
            EtcdPort::open(listener, security, admission, protocol_config, node)
        });
        let (sentinel, etcd) = (sentinel.transpose()?, etcd.transpose()?);
        let config =
            ClientPortConfig { host_names: self.startup().client_addresses(node.identity()), ..config };
        let client = ClientPort::open_api(listeners.client, security, admission, config, node.own_api())?;
        let observation = match listeners.metrics {
            Some(listener) => Some(Observation::open(listener, listeners.recorder, probes(node))?),
            None => {
                tokio::spawn(upkeep(listeners.recorder));
                None
            }
        };
        Ok(Ports { client, redis, sentinel, etcd, _observation: observation })
    }
}

fn unusable(error: io::Error) -> Failure {
    Failure::Failed(format!("cannot use a port: {error}"))
}

fn probes(node: &Node) -> Probes {
    let node = node.clone();
    Arc::new(move |probe| {
        let node = node.clone();
        async move { node.probe(probe).await }.boxed()
    })
}
