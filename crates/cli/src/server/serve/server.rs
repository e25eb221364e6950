//! Assembles a server, runs it, and shuts it down.

use raftmap_node::front::ClientPortConfig;
use raftmap_node::node::StartFailure;
use raftmap_node::observe::logs::{self, LogFormat};
use raftmap_node::startup::read_identity;
use raftmap_node::{Node, NodeConfig, NodeOptions};

use super::files;
use super::ready_file::{self, Addresses};
use super::settings::{Format, ServerSettings};
use super::stop::Stop;
use crate::client::connect::block_on_half_of_the_cores;
use crate::exit::{self, Failure};

/// What differs between `raftmap serve` and `raftmap etcd`: the data directory, trust, ports and exit codes. The
/// methods are in the order of their calls.
pub(super) trait Kind {
    /// The bound sockets, before the node has started.
    type Prepared;
    /// The open ports.
    type Ports;

    /// Applies the flags that only this command has, as far as that needs no files or sockets.
    fn configure(&self, config: &mut NodeConfig);

    /// How many ports share the limit of open files.
    fn port_count(&self) -> usize;

    /// Installs the recorder of metrics, binds the sockets, and completes `config` and `options`. Afterwards, the data
    /// directory exists.
    async fn prepare(
        &self,
        config: &mut NodeConfig,
        options: &mut NodeOptions,
    ) -> Result<(Self::Prepared, Addresses), Failure>;

    /// Explains why the node has not started, with the flags of this command.
    fn explain(error: StartFailure) -> Failure;

    /// Serves `node` on the sockets.
    fn open(
        &self,
        prepared: Self::Prepared,
        node: &Node,
        config: ClientPortConfig,
    ) -> Result<Self::Ports, Failure>;

    /// Reports that the cluster serves requests, if the users of this command wait for that.
    async fn announce(_ports: &Self::Ports) {}

    /// Waits until the node stops by itself.
    async fn stopped(&self, node: &Node) -> Exit;

    /// Closes the ports gracefully while the node shuts down.
    async fn close(ports: Self::Ports, node_shutdown: impl Future<Output = ()>);
}

/// How a server exits whose node has stopped.
pub(super) enum Exit {
    /// The cluster has rejected it, and its data is intact. It closes its connections, so that its last messages arrive.
    Gracefully(Result<(), Failure>),
    /// It has failed, and must not respond any more.
    AtOnce(Failure),
}

/// Runs a server until it is told to stop, or cannot continue.
pub(super) fn run(kind: &impl Kind, settings: &ServerSettings) -> Result<(), Failure> {
    let format = match settings.log_format {
        Format::Text => LogFormat::Text,
        Format::Json => LogFormat::Json,
    };
    logs::init(format, &settings.log).map_err(|error| Failure::Usage(error.to_string()))?;
    std::panic::set_hook(Box::new(exit::exit_on_panic));
    block_on_half_of_the_cores(settings.limits.cores(), serve(kind, settings))
}

async fn serve<K: Kind>(kind: &K, settings: &ServerSettings) -> Result<(), Failure> {
    let (mut config, mut options) = (settings.node_config(), settings.node_options());
    kind.configure(&mut config);
    options.watch_runtime = Some(tokio::runtime::Handle::current());
    // Mistakes are reported before the data is touched. The node logs its own warnings.
    config.check().map_err(|error| Failure::Usage(error.to_string()))?;
    settings.check()?.iter().for_each(|warning| tracing::warn!("{warning}"));
    let timeout = settings.timing.shutdown_timeout();
    // This is a separate task, so that the server can exit even during a slow step, such as opening its data.
    let mut stop = tokio::spawn(Stop::listen(settings.stop_with_stdin)?.wait(timeout));
    ready_file::remove(settings.ready_file.as_deref())?;
    let connections_max = files::connections_max(settings.limits.connections_wanted(), kind.port_count());
    raftmap_node::front::guard_memory(crate::server::allocator::CONTROL)
        .map_err(|error| Failure::Failed(format!("cannot start a thread: {error}")))?;
    // A member that joins a cluster can wait here for the others.
    let (prepared, addresses) = tokio::select! {
        biased;
        prepared = kind.prepare(&mut config, &mut options) => prepared?,
        _ = &mut stop => return Ok(()),
    };

    let identity = read_identity(&config.data_dir)?;
    settings.accept_loss_warning().iter().for_each(|warning| tracing::warn!("{warning}"));
    let (audit, traces) = (settings.audit()?, settings.traces.begin(&identity));
    config.tracer = traces.tracer.clone();
    let port_config = ClientPortConfig {
        audit,
        tracer: traces.tracer.clone(),
        ..settings.client_port_config(connections_max)
    };
    let node = tokio::select! {
        biased;
        node = Node::start_with(config, options) => node.map_err(K::explain)?,
        _ = &mut stop => return Ok(()),
    };
    let ports = kind.open(prepared, &node, port_config)?;

    let written = ready_file::write(settings.ready_file.as_deref(), identity.node().0, &addresses)?;
    let announce = async {
        K::announce(&ports).await;
        std::future::pending().await
    };
    let back_up = async {
        match settings.backup_schedule() {
            Some(schedule) => node.back_up_regularly(&schedule).await,
            None => std::future::pending().await,
        }
    };
    let rejected = tokio::select! {
        biased;
        never = announce => never,
        never = back_up => match never {},
        Ok(Err(error)) = written => return Err(error.into()),
        exit = kind.stopped(&node) => match exit {
            Exit::Gracefully(result) => Some(result),
            Exit::AtOnce(failure) => return Err(failure),
        },
        Ok(why) = stop => {
            tracing::info!(why, "shutting down");
            None
        }
    };

    let close = async {
        K::close(ports, node.shut_down(timeout)).await;
        traces.end().await;
    };
    if let Some(result) = rejected {
        close.await;
        return result;
    }
    tokio::select! {
        // If a disk fails during the shutdown, that is still a failure.
        Exit::AtOnce(failure) | Exit::Gracefully(Err(failure)) = kind.stopped(&node) => Err(failure),
        () = close => {
            tracing::info!("stopped");
            Ok(())
        }
    }
}
