//! `raftmap serve`: one server of a cluster.

mod addresses;
pub(crate) mod as_etcd;
mod check;
mod files;
mod limits;
mod memory;
mod security;
mod stop;
mod traces;

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, ValueEnum};
use futures::FutureExt;
use futures::future::join_all;
use raftmap::backup::{OutFile, OutFileError};
use raftmap::front::{ClientPort, ClientPortConfig, ConnectionAcceptor, Security};
use raftmap::node::{EtcdListen, Node, NodeConfig, NodeOptions, NodeStop, StopCause};
use raftmap::observe::audit::Audit;
use raftmap::observe::http::{Observation, Readiness, upkeep};
use raftmap::observe::logs::{self, LogFormat};
use raftmap::observe::metrics;
use raftmap::observe::traces::Tracer;
use raftmap::tls::config::TlsFiles;
use raftmap_etcd::EtcdPort;
use raftmap_log::Identity;
use raftmap_redis::RedisPort;
use tokio::net::TcpListener;
use tokio::sync::oneshot;

use self::addresses::{bind_for_clients, bind_for_metrics, bind_for_protocol};
pub(crate) use self::addresses::{own_entry, read_identity};
use self::limits::{LimitArgs, TimingArgs};
use self::security::SecurityArgs;
use self::stop::Stop;
use self::traces::{TraceArgs, Traces};
use super::connect::block_on_half_of_the_cores;
use super::exit::{self, Failure};

const EXAMPLES: &str = "\
Examples:
  Run the server whose data directory `raftmap init` created:
    raftmap serve --data data --certs certs
  With metrics, health checks and JSON logs:
    raftmap serve --data data --certs certs --metrics-listen 127.0.0.1:7002 --log-format json
  With a settings file, and one setting overridden:
    raftmap serve --config raftmap.toml --log-mib 256
  With users who can access only some keys, by token or certificate, and an audit log:
    raftmap serve --data data --certs certs --users users.toml --client-auth optional --audit-log audit.log
  In a container, on all addresses:
    raftmap serve --data /data --certs /certs --client-listen 0.0.0.0:7000 --peer-listen 0.0.0.0:7001";

/// Run a server of the cluster
///
/// SIGTERM and SIGINT shut the server down gracefully: a leader transfers leadership first. SIGHUP reloads
/// certificates and users, which also happens automatically when their files change. If a disk write
/// fails, an internal error occurs, or the server was removed from the cluster, it exits with code 5 and logs
/// the reason in its last line.
#[derive(Args)]
#[command(after_help = exit::codes_and(EXAMPLES))]
pub(crate) struct Serve {
    /// Data directory, created by `raftmap init` or `raftmap restore`
    #[arg(long, value_name = "DIR")]
    data: PathBuf,

    /// Settings file (TOML) with the names of these options; the command line and the environment take precedence
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,

    #[command(flatten)]
    security: SecurityArgs,

    /// Client port: where to listen for clients [default: the client address given to `init`; for a host name its port on all addresses, or
    /// on loopback if that is all the name means]
    #[arg(long, value_name = "IP:PORT", help_heading = "Addresses")]
    client_listen: Option<SocketAddr>,

    /// Peer port: where to listen for other servers [default: the peer address given to `init`, in the same way]
    #[arg(long, value_name = "IP:PORT", help_heading = "Addresses")]
    peer_listen: Option<SocketAddr>,

    /// Where to serve /metrics, /healthz and /readyz, over plain HTTP [default: off]
    #[arg(long, value_name = "IP:PORT", help_heading = "Addresses")]
    metrics_listen: Option<SocketAddr>,

    /// Where to serve Redis clients: in plain text on loopback or with --insecure, otherwise with TLS [default: off]
    #[arg(long, value_name = "IP:PORT", help_heading = "Addresses")]
    redis_listen: Option<SocketAddr>,

    /// Where to tell Redis clients which server is the primary, as a Sentinel does; few libraries need it besides --redis-listen
    #[arg(long, value_name = "IP:PORT", requires = "redis_listen", help_heading = "Addresses")]
    redis_sentinel_listen: Option<SocketAddr>,
    /// Put an item back that a Redis client has popped but may not have received, even if this server dies; it can then be delivered twice
    #[arg(long, requires = "redis_listen", help_heading = "Addresses")]
    redis_receipts: bool,
    /// Where to serve etcd clients, by gRPC and JSON: in plain text on loopback or with --insecure, otherwise with TLS [default: off]
    #[arg(long, value_name = "IP:PORT", help_heading = "Addresses")]
    etcd_listen: Option<SocketAddr>,

    #[command(flatten)]
    limits: LimitArgs,

    #[command(flatten)]
    timing: TimingArgs,

    #[command(flatten)]
    traces: TraceArgs,

    /// Log level, or levels by target, for example info,raftmap::front=debug
    #[arg(long, env = "RAFTMAP_LOG", value_name = "FILTER", default_value = "info", help_heading = "Logs")]
    log: String,

    /// Log format: readable lines, or a JSON object per line
    #[arg(long, value_name = "FORMAT", default_value = "text", help_heading = "Logs")]
    log_format: Format,

    /// Start although a part of the log is lost; only for a cluster of one server
    #[arg(long, help_heading = "Operation")]
    accept_loss: bool,

    /// File to write when the server accepts requests: a line of JSON with its addresses and process ID
    #[arg(long, value_name = "FILE", help_heading = "Operation")]
    ready_file: Option<PathBuf>,

    /// Shut down gracefully when standard input is closed, so that the server stops with the program that started it
    #[arg(long, help_heading = "Operation")]
    stop_with_stdin: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Format {
    Text,
    Json,
}

impl Serve {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let format = match self.log_format {
            Format::Text => LogFormat::Text,
            Format::Json => LogFormat::Json,
        };
        logs::init(format, &self.log).map_err(|error| Failure::Usage(error.to_string()))?;
        std::panic::set_hook(Box::new(exit::exit_on_panic));
        block_on_half_of_the_cores(self.limits.cores(), self.serve())
    }

    async fn serve(self) -> Result<(), Failure> {
        if let Some(file) = &self.config {
            tracing::info!(file = %file.display(), "using a settings file");
        }
        self.check_node()?;
        self.check_settings()?.iter().for_each(|warning| tracing::warn!("{warning}"));
        let identity = read_identity(&self.data)?;
        self.accept_loss_warning(&identity).iter().for_each(|warning| tracing::warn!("{warning}"));
        let stop = Stop::listen(self.stop_with_stdin)?;
        // This is a separate task, so that the server can exit even during a slow step, such as opening its data.
        let stop = tokio::spawn(stop.wait(self.timing.shutdown_timeout()));
        self.remove_ready_file()?;
        let server = Server::open(&self, &identity).await?;
        let announced = self.announce(&server)?;
        let (id, node) = (server.id, server.node.clone());
        tokio::select! {
            Ok(Err(error)) = announced => return Err(error.into()),
            NodeStop { cause, error: reason, .. } = node.stopped() => {
                // If the cluster has rejected this server, its data is intact. So it closes its connections gracefully,
                // and its last messages arrive.
                if matches!(cause, StopCause::Removed | StopCause::Refused) {
                    server.close(self.timing.shutdown_timeout()).await;
                }
                return Err(Failure::ServerStopped { id, reason });
            }
            Ok(why) = stop => tracing::info!(why, "shutting down"),
        }
        // If a disk fails during the shutdown, that is still a failure.
        tokio::select! {
            reason = node.failed() => Err(Failure::ServerStopped { id, reason }),
            () = server.close(self.timing.shutdown_timeout()) => {
                tracing::info!("stopped");
                Ok(())
            }
        }
    }

    /// Removes a ready file left by an earlier run. Otherwise programs that wait for it would regard this server as
    /// ready.
    fn remove_ready_file(&self) -> Result<(), Failure> {
        let Some(path) = &self.ready_file else { return Ok(()) };
        // Pipes and devices are kept.
        if !std::fs::symlink_metadata(path).is_ok_and(|found| found.is_file()) {
            return Ok(());
        }
        std::fs::remove_file(path).map_err(|error| Failure::io("remove", path, &error))
    }

    /// Announces in the log and in the ready file that the server accepts requests. The receiver returns the result of
    /// writing the file.
    fn announce(&self, server: &Server) -> Result<oneshot::Receiver<Result<(), OutFileError>>, Failure> {
        let (node, client, peer) = (server.id, server.client_address, server.peer_address);
        tracing::info!(node, %client, %peer, "ready: accepting requests");
        let (sender, written) = oneshot::channel();
        let Some(path) = self.ready_file.clone() else { return Ok(written) };
        let metrics = server.observation.as_ref().map(Observation::address);
        let ready = serde_json::json!({
            "node": node,
            "client": client,
            "peer": peer,
            "metrics": metrics,
            "redis": server.redis.as_ref().map(RedisPort::address),
            "redis_sentinel": server.sentinel.as_ref().map(RedisPort::address),
            "etcd": server.etcd.as_ref().map(EtcdPort::address),
            "pid": std::process::id(),
        });
        // A separate thread writes the file, because a pipe without a reader must not block the server.
        let write = move || {
            let mut file = OutFile::create(&path, true)?;
            file.write(format!("{ready}\n").as_bytes())?;
            file.commit()
        };
        let thread = std::thread::Builder::new().name("raftmap-ready".to_owned());
        let spawned = thread.spawn(move || drop(sender.send(write())));
        spawned.map_err(|error| Failure::Failed(format!("cannot start a thread: {error}")))?;
        Ok(written)
    }

    fn node_config(&self, peer_listen: SocketAddr, tls: Option<TlsFiles>) -> NodeConfig {
        let mut config = NodeConfig::new(&self.data, peer_listen, tls);
        let (limits, timing) = (&self.limits, &self.timing);
        config.limits.key_bytes_max = limits.key_bytes_max;
        config.limits.value_bytes_max = limits.value_bytes_max;
        config.limits.request_bytes_max = limits.request_bytes_max;
        config.limits.answer_bytes_max = limits.answer_bytes_max;
        config.limits.operations_max = limits.operations_max;
        config.requests_max = limits.requests_max;
        config.cores = limits.cores();
        config.watch_bytes = usize::try_from(limits.watch_mib << 20).unwrap_or(usize::MAX);
        config.space_reserve_bytes = limits.space_reserve_mib.saturating_mul(1 << 20);
        config.etcd_history =
            (limits.etcd_history_minutes > 0).then(|| Duration::from_secs(60 * limits.etcd_history_minutes));
        config.compaction = limits.compaction();
        config.snapshot_bytes_per_second = limits.snapshot_mib_per_second.unwrap_or(0) << 20;
        config.scan_every = (limits.scan_every > 0).then(|| Duration::from_secs(limits.scan_every));
        config.scan_bytes_per_second = limits.scan_mib_per_second << 20;
        config.election_timeout = Duration::from_millis(timing.election_timeout_ms);
        config.heartbeat = Duration::from_millis(timing.heartbeat_ms);
        config.clock_skew_max = Duration::from_millis(timing.clock_skew_max_ms);
        config.log.accept_loss = self.accept_loss;
        config
    }

    fn client_port_config(&self, connections_max: usize, audit: Audit, tracer: Tracer) -> ClientPortConfig {
        let request_timeout = Duration::from_millis(self.timing.request_timeout_ms);
        let defaults = ClientPortConfig::default();
        ClientPortConfig {
            connections_max,
            connections_per_address_max: self.limits.connections_per_address_max(connections_max),
            handshakes_max: defaults.handshakes_max.min(connections_max),
            map_watches_max: self.limits.watches_max(),
            backup_time_max: Duration::from_secs(60 * self.timing.backup_minutes_max),
            drain_timeout: self.timing.shutdown_timeout(),
            request_timeout,
            request_timeout_max: defaults.request_timeout_max.max(request_timeout),
            audit,
            tracer,
            ..defaults
        }
    }
}

/// A running server: the node and its ports.
struct Server {
    id: u64,
    node: Node,
    client_port: ClientPort,
    redis: Option<RedisPort>,
    sentinel: Option<RedisPort>,
    etcd: Option<EtcdPort>,
    observation: Option<Observation>,
    traces: Traces,
    client_address: SocketAddr,
    peer_address: SocketAddr,
}

impl Server {
    async fn open(serve: &Serve, identity: &Identity) -> Result<Self, Failure> {
        let (client_listen, peer_listen) = (serve.client_listen(identity)?, serve.peer_listen(identity)?);
        let checked = serve.check_identity(identity, [client_listen, peer_listen])?;
        let recorder = match serve.etcd_listen {
            Some(_) => raftmap_etcd::init_metrics().map_err(Failure::Failed)?,
            None => metrics::init().map_err(|error| Failure::Failed(error.to_string()))?,
        };
        let ports =
            1 + [serve.redis_listen, serve.redis_sentinel_listen, serve.etcd_listen].iter().flatten().count();
        let connections_max = files::connections_max(serve.limits.connections_wanted(), ports);
        // Bind the ports before the data directory is opened, so that conflicts are reported before it is touched.
        let client_listener = bind_for_clients(client_listen).await?;
        let metrics_listener = match serve.metrics_listen {
            Some(address) => Some(bind_for_metrics(address).await?),
            None => None,
        };
        let redis_listener = match serve.redis_listen {
            Some(address) => Some(bind_for_protocol(address, "--redis-listen").await?),
            None => None,
        };
        let sentinel_listener = match serve.redis_sentinel_listen {
            Some(address) => Some(bind_for_protocol(address, "--redis-sentinel-listen").await?),
            None => None,
        };
        let (client_port_security, admission) = checked.client_port()?;
        let unusable = |error: io::Error| Failure::Failed(format!("cannot use a port: {error}"));
        let etcd = match serve.etcd_listen {
            Some(address) => {
                let listener = bind_for_protocol(address, "--etcd-listen").await?;
                let secured = security::for_protocol(&listener, &client_port_security, &admission);
                Some((secured.map_err(unusable)?, listener))
            }
            None => None,
        };
        let audit = serve.security.audit()?;
        let traces = serve.traces.begin(identity);
        let mut config = serve.node_config(peer_listen, checked.files);
        config.tracer = traces.tracer.clone();
        config.redis_listen = redis_listener.as_ref().and_then(|listener| listener.local_addr().ok());
        let peer_address = config.peer_listen;
        config.etcd_listen = etcd.as_ref().and_then(|((security, _), listener)| {
            Some(EtcdListen {
                address: listener.local_addr().ok()?,
                has_tls: matches!(security, Security::Tls(_)),
            })
        });
        let mut options = NodeOptions::default();
        options.keep_etcd_history = serve.limits.etcd_keep_history;
        let node = Node::start_with(config, options).await?;
        let config = serve.client_port_config(connections_max, audit, traces.tracer.clone());
        let protocol_config = ClientPortConfig {
            connections_per_address_max: serve.limits.protocol_connections_per_address_max(connections_max),
            ..config.clone()
        };
        let acceptor = |listener: &TcpListener| {
            let secured = security::for_protocol(listener, &client_port_security, &admission);
            secured
                .map(|(security, admission)| ConnectionAcceptor::new(security, admission, &protocol_config))
        };
        let redis = match redis_listener {
            Some(listener) => {
                let acceptor = acceptor(&listener).map_err(unusable)?;
                let open = if serve.redis_receipts { RedisPort::open_with_receipts } else { RedisPort::open };
                Some(open(listener, acceptor, &node).map_err(unusable)?)
            }
            None => None,
        };
        let sentinel = match (sentinel_listener, &redis) {
            (Some(listener), Some(redis)) => {
                let acceptor = acceptor(&listener).map_err(unusable)?;
                let port = redis.address().port();
                Some(RedisPort::open_sentinel(listener, acceptor, &node, port).map_err(unusable)?)
            }
            _ => None,
        };
        let etcd = etcd.map(|((security, admission), listener)| {
            EtcdPort::open(listener, security, admission, protocol_config.clone(), &node)
        });
        let etcd = etcd.transpose().map_err(unusable)?;
        let client_port = ClientPort::open(
            client_listener,
            client_port_security,
            admission,
            config,
            Arc::new(node.clone()),
        )
        .map_err(unusable)?;
        let observation = match metrics_listener {
            Some(listener) => {
                Some(Observation::open(listener, recorder, readiness(&node)).map_err(unusable)?)
            }
            None => {
                tokio::spawn(upkeep(recorder));
                None
            }
        };
        let client_address = client_port.address();
        Ok(Self {
            id: identity.node().0,
            node,
            client_port,
            redis,
            sentinel,
            etcd,
            observation,
            traces,
            client_address,
            peer_address,
        })
    }

    /// Shuts the ports and the node down gracefully. Running requests have `timeout` to finish.
    async fn close(self, timeout: Duration) {
        let redis = async {
            join_all(self.redis.into_iter().chain(self.sentinel).map(RedisPort::close)).await;
        };
        let etcd = join_all(self.etcd.map(EtcdPort::close));
        tokio::join!(self.client_port.close(), redis, etcd, self.node.shut_down(timeout));
        self.traces.end().await;
    }
}

/// Returns a probe that checks whether the node can serve requests.
fn readiness(node: &Node) -> Readiness {
    let node = node.clone();
    Arc::new(move || {
        let node = node.clone();
        async move { node.unready_reason().await.map_or(Ok(()), Err) }.boxed()
    })
}

#[cfg(test)]
mod tests {
    use clap::{Args, FromArgMatches};

    use super::*;

    /// An embedded server and `raftmap serve` have the same defaults.
    #[test]
    fn the_defaults_are_those_of_an_embedded_server() {
        let command = Serve::augment_args(clap::Command::new("serve").no_binary_name(true));
        let matches = command.try_get_matches_from(["--data", "data", "--certs", "certs"]).unwrap();
        let serve = Serve::from_arg_matches(&matches).unwrap();
        let listen = "127.0.0.1:7001".parse().unwrap();
        let config = serve.node_config(listen, None);
        let embedded = NodeConfig::new("data", listen, None);
        assert_eq!(format!("{config:?}"), format!("{embedded:?}"));
    }
}
