//! `raftmap etcd`, and the program under the name `etcd`.

use std::env;
use std::fs::File;
use std::io;
use std::num::NonZeroUsize;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::time::Duration;

use clap::Args;
use raftmap::front::ClientPortConfig;
use raftmap::observe::http::upkeep;
use raftmap::observe::logs::{self, LogFormat};
use raftmap_etcd::program::{Invocation, LogOutput, Logs, Server, Settings, Stopped};
use rustix::stdio::{dup2_stderr, stdout};

use super::stop::Stop;
use super::{files, limits};
use crate::connect::{available_cores, block_on_half_of_the_cores};
use crate::exit::{self, Failure};
use crate::output;

const EXAMPLES: &str = "\
Examples:
  A cluster of one, for etcd's clients at http://localhost:2379:
    raftmap etcd --data-dir data
  List etcd's flags, and what they do here:
    raftmap etcd --help";

/// How long running requests have to finish at the end.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// Run a server in place of etcd
///
/// It has etcd's flags, ETCD_* variables, configuration file and certificates. The program does the same if it is
/// started under the name etcd.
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
        let settings = match Invocation::read(&self.flags, &variables).map_err(Failure::Usage)? {
            Invocation::Print(text) => return output::line(text.trim_end()),
            Invocation::Serve(settings) => settings,
        };
        start_logs(&settings.logs)?;
        std::panic::set_hook(Box::new(exit::exit_on_panic));
        let cores = available_cores();
        block_on_half_of_the_cores(cores, serve(settings, cores))
    }
}

fn start_logs(Logs { level, is_json, output }: &Logs) -> Result<(), Failure> {
    let redirected = match output {
        LogOutput::Stderr => Ok(()),
        LogOutput::Stdout => dup2_stderr(stdout()),
        LogOutput::File(path) => {
            let file = File::options().create(true).append(true).open(path);
            dup2_stderr(file.map_err(|error| Failure::io("open", path, &error))?)
        }
    };
    redirected.map_err(|error| Failure::Failed(format!("cannot use --log-outputs: {error}")))?;
    let format = if *is_json { LogFormat::Json } else { LogFormat::Text };
    // The debug messages of libraries would bury those of the server.
    let filter = if *level == "debug" { "info,raftmap=debug" } else { level };
    logs::init(format, filter).map_err(|error| Failure::Usage(error.to_string()))
}

async fn serve(settings: Box<Settings>, cores: NonZeroUsize) -> Result<(), Failure> {
    let mut stop = tokio::spawn(Stop::listen(false)?.wait(SHUTDOWN_TIMEOUT));
    tokio::spawn(upkeep(raftmap_etcd::init_metrics().map_err(Failure::Failed)?));
    let connections_max = files::connections_max(limits::default_connections(), 1);
    let defaults = ClientPortConfig::default();
    let config = ClientPortConfig {
        connections_max,
        connections_per_address_max: connections_max,
        handshakes_max: defaults.handshakes_max.min(connections_max),
        map_watches_max: limits::default_watches(),
        drain_timeout: SHUTDOWN_TIMEOUT,
        ..defaults
    };
    let server = tokio::select! {
        server = Server::start(&settings, config, cores) => server.map_err(Failure::Failed)?,
        _ = &mut stop => return Ok(()),
    };
    let run = async {
        server.ready().await;
        notify_systemd()
            .unwrap_or_else(|error| tracing::warn!(%error, "cannot tell systemd that the server is ready"));
        std::future::pending().await
    };
    let stopped = tokio::select! {
        () = run => None,
        stopped = server.stopped() => Some(stopped),
        Ok(why) = stop => {
            tracing::info!(why, "shutting down");
            None
        }
    };
    let result = match stopped {
        // As etcd, so that systemd does not start a removed member again.
        None | Some(Stopped::Removed) => Ok(()),
        Some(Stopped::Refused(reason)) => Err(Failure::Failed(reason)),
        Some(Stopped::Failed(reason)) => return Err(Failure::ServerStopped { id: server.id(), reason }),
    };
    server.close(SHUTDOWN_TIMEOUT).await;
    result
}

/// For a unit with `Type=notify`.
fn notify_systemd() -> io::Result<()> {
    const READY: &[u8] = b"READY=1";
    let Ok(socket) = env::var("NOTIFY_SOCKET") else { return Ok(()) };
    let sender = UnixDatagram::unbound()?;
    sender.set_nonblocking(true)?;
    #[cfg(target_os = "linux")]
    if let Some(name) = socket.strip_prefix('@') {
        use std::os::linux::net::SocketAddrExt;
        return sender
            .send_to_addr(READY, &std::os::unix::net::SocketAddr::from_abstract_name(name)?)
            .map(drop);
    }
    sender.send_to(READY, socket).map(drop)
}
