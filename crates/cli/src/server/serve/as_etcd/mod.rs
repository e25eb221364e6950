//! `raftmap etcd`, and the program under the name `etcd`.

mod own_flags;

use std::cell::Cell;
use std::env;
use std::fs::File;
use std::io;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::thread;
use std::time::Duration;

use clap::Args;
use raftmap_etcd::program::{
    Invocation, LogOutput, Logs, Ports, PrepareError, Prepared, Rotation, Settings, Stopped,
};
use raftmap_node::front::ClientPortConfig;
use raftmap_node::node::{Node, NodeConfig, NodeOptions, StartFailure};
use raftmap_node::observe::http::upkeep;
use raftmap_node::observe::{copy_lines_to, write_last_line};
use rustix::stdio::{dup2_stderr, stderr, stdout};
use serde_json::json;

use self::own_flags::OwnFlags;
use super::ready_file::Addresses;
use super::server::{self, Exit, Kind};
use super::settings::ServerSettings;
use crate::exit::{self, Failure};
use crate::io::output;

const ROTATION_CHECK_INTERVAL: Duration = Duration::from_millis(500);

const EXAMPLES: &str = "\
Examples:
  A cluster of one, for etcd's clients at http://localhost:2379:
    raftmap etcd --data-dir data
  With a setting that only raftmap has:
    raftmap etcd --data-dir data --audit-log audit.log
  List etcd's flags, and what they do here:
    raftmap etcd --help";

/// Run a server in place of etcd
///
/// It takes etcd's flags, ETCD_* variables, configuration file and certificates. Where etcd has no flag, it takes the
/// setting of `raftmap serve`. A copy or link of this program with the name etcd runs this command.
#[derive(Args)]
#[command(after_help = exit::codes_and(EXAMPLES))]
pub(crate) struct AsEtcd {
    /// The flags of etcd
    #[arg(value_name = "FLAGS", allow_hyphen_values = true, trailing_var_arg = true)]
    flags: Vec<String>,
}

impl AsEtcd {
    /// The command, if this process is to run it. Its flags have Go's syntax, so clap must not see them.
    pub(crate) fn of_this_process() -> Result<Option<Self>, Failure> {
        let mut arguments = env::args_os();
        let is_named_so = arguments.next().is_some_and(|program| Path::new(&program).ends_with("etcd"));
        if !is_named_so && arguments.next().is_none_or(|command| command != "etcd") {
            return Ok(None);
        }
        let flags = arguments.map(std::ffi::OsString::into_string).collect::<Result<_, _>>();
        flags
            .map(|flags| Some(Self { flags }))
            .map_err(|flag| Failure::Usage(format!("{flag:?} is not in UTF-8")))
    }

    pub(crate) fn run(self) -> Result<(), Failure> {
        let text = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
        let variables: Vec<_> = env::vars_os().map(|(name, value)| (text(name), text(value))).collect();
        let own = OwnFlags::new();
        let etcd = match Invocation::read(&self.flags, &variables, &own.all()).map_err(Failure::Usage)? {
            Invocation::Help(text) => return output::line(format!("{text}\n{}", own.help()).trim_end()),
            Invocation::Version(text) => return output::line(text.trim_end()),
            Invocation::Serve(etcd) => etcd,
        };
        super::Serve::check_variables()?;
        let (settings, warnings) = own.settings(&etcd, &variables).map_err(Failure::Usage)?;
        redirect_logs(&etcd.logs)?;
        let member = Member { etcd: &etcd, settings: &settings, warnings, is_rejected: Cell::new(false) };
        let result = server::run(&member, &settings);
        // After a fatal line, start scripts delete the member's data and replace it. So it must have none.
        if let Err(Failure::Failed(reason)) = &result
            && member.is_rejected.get()
            && etcd.is_without_data()
        {
            write_last_line(
                &json!({ "level": "fatal", "msg": "this member cannot start", "error": reason }).to_string(),
            );
        }
        result
    }
}

fn open_log(path: &Path) -> io::Result<File> {
    File::options().create(true).append(true).open(path)
}

fn redirect_logs(logs: &Logs) -> Result<(), Failure> {
    let unusable = |error: io::Error| Failure::Failed(format!("cannot use --log-outputs: {error}"));
    let open = |output: &LogOutput| match output {
        LogOutput::Stderr => stderr().try_clone_to_owned().map(File::from).map_err(unusable),
        LogOutput::Stdout => stdout().try_clone_to_owned().map(File::from).map_err(unusable),
        LogOutput::File(path) => open_log(path).map_err(|error| Failure::io("open", path, &error)),
    };
    copy_lines_to(logs.copies.iter().map(open).collect::<Result<_, _>>()?);
    dup2_stderr(open(&logs.output)?).map_err(|error| unusable(error.into()))?;
    if let Some(rotation) = logs.rotation.clone() {
        let thread = thread::Builder::new().name("log-rotation".to_owned());
        thread.spawn(move || rotate_log(&rotation)).map_err(unusable)?;
    }
    Ok(())
}

/// Runs until the process exits.
fn rotate_log(rotation: &Rotation) {
    let mut has_failed = false;
    loop {
        let result = rotation.rotate_if_full(|path| Ok(dup2_stderr(open_log(path)?)?));
        if let (Err(error), false) = (&result, has_failed) {
            tracing::warn!(%error, "cannot rotate the file of --log-outputs");
        }
        has_failed = result.is_err();
        thread::sleep(ROTATION_CHECK_INTERVAL);
    }
}

/// A server in place of etcd.
struct Member<'a> {
    etcd: &'a Settings,
    settings: &'a ServerSettings,
    /// Found before the log was open.
    warnings: Vec<String>,
    /// Whether the cluster does not take it.
    is_rejected: Cell<bool>,
}

impl Kind for Member<'_> {
    type Prepared = Prepared;
    type Ports = Ports;

    fn configure(&self, config: &mut NodeConfig) {
        self.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        self.etcd.configure(config);
    }

    /// All client URLs have one limit of connections.
    fn port_count(&self) -> usize {
        1
    }

    async fn prepare(
        &self,
        config: &mut NodeConfig,
        options: &mut NodeOptions,
    ) -> Result<(Prepared, Addresses), Failure> {
        tokio::spawn(upkeep(raftmap_etcd::init_metrics().map_err(Failure::Failed)?));
        let prepared = Prepared::new(self.etcd, self.settings.backup_dir.as_deref(), config, options).await;
        let prepared = prepared
            .inspect_err(|error| self.is_rejected.set(matches!(error, PrepareError::CannotJoin(_))))
            .map_err(|error| Failure::Failed(error.to_string()))?;
        let (client, metrics) = (prepared.client_address(), prepared.metrics_address());
        let peer = Some(config.peer_listen);
        Ok((prepared, Addresses { client, peer, metrics, etcd: client, ..Addresses::default() }))
    }

    fn explain(error: StartFailure) -> Failure {
        Failure::Failed(format!("cannot start the server: {error}"))
    }

    fn open(&self, prepared: Prepared, node: &Node, config: ClientPortConfig) -> Result<Ports, Failure> {
        let (config, cores) = (self.settings.protocol_port_config(config), self.settings.limits.cores());
        prepared.open(self.etcd, node.clone(), config, cores).map_err(Failure::Failed)
    }

    async fn announce(ports: &Ports) {
        ports.ready().await;
        notify_systemd()
            .unwrap_or_else(|error| tracing::warn!(%error, "cannot tell systemd that the server is ready"));
    }

    async fn stopped(&self, node: &Node) -> Exit {
        match Stopped::of(node).await {
            // As etcd, so that systemd does not start a removed member again.
            Stopped::Removed => Exit::Gracefully(Ok(())),
            Stopped::Refused(reason) => {
                self.is_rejected.set(true);
                Exit::Gracefully(Err(Failure::Failed(reason)))
            }
            Stopped::Failed(reason) => {
                Exit::AtOnce(Failure::ServerStopped { id: node.identity().node().0, reason })
            }
        }
    }

    async fn close(ports: Ports, node_shutdown: impl Future<Output = ()>) {
        ports.close(node_shutdown).await;
    }
}

/// For a unit with `Type=notify`.
fn notify_systemd() -> io::Result<()> {
    const READY: &[u8] = b"READY=1";
    let Ok(socket) = env::var("NOTIFY_SOCKET") else { return Ok(()) };
    let sender = UnixDatagram::unbound()?;
    sender.set_nonblocking(true)?;
    sender.send_to_addr(READY, &raftmap_os::sockets::unix_address(&socket)?).map(drop)
}
