//! The connection of a command to a cluster.

use std::convert::Infallible;
use std::env::VarError;
use std::ffi::OsString;
use std::io;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::thread;
use std::time::Duration;

use clap::builder::{BoolishValueParser, Resettable};
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Args, Command};
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use raftmap_client::{Client, DEFAULT_ATTEMPT_TIMEOUT, Identity, Security, Tls, certificate_names};
use raftmap_node::survey;
use raftmap_node::users::{Token, TokenError};
use tokio::runtime::Builder;
use tokio::sync::oneshot;

use super::etcd::login;
use super::explain::explain;
use crate::exit::Failure;
use crate::io::text;

/// The default of `--timeout-ms`.
const TIMEOUT: Duration = Duration::from_secs(10);

/// How long to wait for the status of each server after a failure.
const EXPLAIN_TIMEOUT: Duration = Duration::from_secs(1);

// No doc comment: clap would use it as the description of the command. All of these options can also be set in the
// environment.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Cluster")]
pub(crate) struct ConnectArgs {
    /// Client addresses of one or more servers; the client discovers the others
    #[arg(long, env = "RAFTMAP_ENDPOINTS", value_name = "HOST:PORT,...", value_delimiter = ',')]
    endpoints: Vec<String>,

    // The endpoints after parsing, which accepts several list formats.
    #[arg(skip)]
    servers: OnceLock<Vec<String>>,

    #[arg(skip)]
    ignores_etcd_user: bool,

    /// Folder with the certificates from `raftmap certs`
    #[arg(long, env = "RAFTMAP_CERTS", value_name = "DIR")]
    pub(crate) certs: Option<PathBuf>,

    /// Name of the client certificate in that folder [default: client]
    #[arg(long = "as", env = "RAFTMAP_AS", value_name = "NAME")]
    name: Option<String>,

    /// CA certificate, instead of DIR/ca.pem
    #[arg(long, env = "RAFTMAP_CA", value_name = "FILE")]
    ca: Option<PathBuf>,

    /// Client certificate, instead of DIR/NAME.pem
    #[arg(long, env = "RAFTMAP_CERT", value_name = "FILE", requires = "tls_key")]
    cert: Option<PathBuf>,

    /// Private key, instead of DIR/NAME.key
    // The ID `key` would collide with the KEY argument of commands.
    #[arg(id = "tls_key", long = "key", env = "RAFTMAP_KEY", value_name = "FILE", requires = "cert")]
    key: Option<PathBuf>,

    /// File with a user's token, to use instead of a certificate; RAFTMAP_TOKEN can hold the token itself
    #[arg(long, env = "RAFTMAP_TOKEN_FILE", value_name = "FILE")]
    token_file: Option<PathBuf>,

    /// Connect without TLS, to servers started with --insecure
    #[arg(long, env = "RAFTMAP_INSECURE", value_parser = BoolishValueParser::new())]
    pub(crate) insecure: bool,

    // clap does not read RAFTMAP_MAP, because cluster-wide commands ignore the variable but reject the option.
    /// Map to use instead of the default one [env: RAFTMAP_MAP]
    #[arg(long, value_name = "NAME")]
    map: Option<String>,

    /// Timeout of each request including its retries, in milliseconds [default: 10000]
    #[arg(long, env = "RAFTMAP_TIMEOUT_MS", value_name = "MS")]
    timeout_ms: Option<u64>,
}

impl ConnectArgs {
    /// The name of the chosen map; empty for the default one.
    pub(crate) fn map(&self) -> Result<String, Failure> {
        match (&self.map, std::env::var("RAFTMAP_MAP")) {
            (Some(map), _) => Ok(map.clone()),
            (None, Ok(map)) => Ok(map),
            (None, Err(VarError::NotPresent)) => Ok(String::new()),
            (None, Err(VarError::NotUnicode(_))) => {
                Err(Failure::Usage("RAFTMAP_MAP is not valid UTF-8".to_owned()))
            }
        }
    }

    /// Whether the command line names the map.
    pub(crate) fn names_map(&self) -> bool {
        self.map.is_some()
    }

    /// Connects to a map of the cluster.
    pub(crate) async fn client(&self) -> Result<Client, Failure> {
        let map = self.map()?;
        Ok(self.connected(DEFAULT_ATTEMPT_TIMEOUT).await?.map(map))
    }

    /// Like [`Self::client`], for many large writes. On a slow link, an early retry would only send them again.
    pub(crate) async fn bulk_client(&self) -> Result<Client, Failure> {
        let map = self.map()?;
        Ok(self.connected(DEFAULT_ATTEMPT_TIMEOUT.max(self.timeout() / 2)).await?.map(map))
    }

    /// For a command in which `ETCDCTL_USER` is the user of another cluster.
    pub(crate) fn without_etcd_user(&self) -> Self {
        Self { ignores_etcd_user: true, ..self.clone() }
    }

    /// Connects to the cluster, for a cluster-wide command.
    pub(crate) async fn cluster_client(&self) -> Result<Client, Failure> {
        self.refuse_map()?;
        self.connected(DEFAULT_ATTEMPT_TIMEOUT).await
    }

    /// Rejects `--map`, for a cluster-wide command.
    pub(crate) fn refuse_map(&self) -> Result<(), Failure> {
        match &self.map {
            Some(_) => Err(Failure::Usage("--map has no effect here: remove it".to_owned())),
            None => Ok(()),
        }
    }

    async fn connected(&self, attempt_timeout: Duration) -> Result<Client, Failure> {
        let mut builder = Client::builder(self.endpoints()?.to_vec(), self.security()?);
        let files = [&self.ca, &self.cert, &self.key, &self.token_file];
        // A pipe can be read only once.
        if !self.insecure && files.into_iter().flatten().all(|path| path.is_file()) {
            let options = self.clone();
            let reload = move || options.tls(options.token()?);
            builder =
                builder.reload_tls(move || reload().map_err(|failure| io::Error::other(failure.to_string())));
        }
        Ok(builder.timeout(self.timeout()).attempt_timeout(attempt_timeout).connect_or_explain().await?)
    }

    /// Runs a command's requests. If no server responded, the failure includes the status of each server.
    pub(crate) fn block_on<T>(&self, future: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
        block_on(self.with_explanation(future))
    }

    /// Like [`Self::block_on`], for a command whose output may block. Another thread keeps its connections alive.
    pub(crate) fn block_on_while_printing<T>(
        &self,
        future: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        block_on_threads(1, self.with_explanation(future))
    }

    /// Like [`Self::block_on`], for a caller that has a runtime.
    pub(crate) async fn with_explanation<T>(
        &self,
        future: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        match future.await {
            Err(Failure::Unanswered { message, maybe_applied }) => {
                // If the options are invalid, too, the original failure matters more.
                let explained = match (self.endpoints(), self.security()) {
                    (Ok(endpoints), Ok(security)) => {
                        let view = survey::ask(endpoints, &security, EXPLAIN_TIMEOUT).await;
                        format!("{message}\n{}", explain(&view))
                    }
                    _ => message,
                };
                Err(Failure::Unanswered { message: explained, maybe_applied })
            }
            result => result,
        }
    }

    /// The timeout of each request.
    pub(crate) fn timeout(&self) -> Duration {
        self.given_timeout().unwrap_or(TIMEOUT)
    }

    /// The timeout, unless it is left to the command.
    pub(crate) fn given_timeout(&self) -> Option<Duration> {
        self.timeout_ms.map(Duration::from_millis)
    }

    /// The endpoints, of which there is at least one.
    pub(crate) fn endpoints(&self) -> Result<&[String], Failure> {
        let servers = self.servers.get_or_init(|| {
            self.endpoints.iter().flat_map(|list| text::listed(list)).map(str::to_owned).collect()
        });
        if servers.is_empty() {
            let message = "no servers given: set --endpoints HOST:PORT,... or RAFTMAP_ENDPOINTS";
            return Err(Failure::Usage(message.to_owned()));
        }
        Ok(servers)
    }

    /// The credentials and the CA. Without a token, this also logs in as `ETCDCTL_USER`, if the cluster has passwords.
    pub(crate) fn security(&self) -> Result<Security, Failure> {
        let token = self.token()?;
        let security = match (self.insecure, &token) {
            (false, _) => Security::Tls(self.tls(token.clone())?),
            (true, None) => Security::Insecure,
            // At an http:// URL, etcd's clients send their tokens unencrypted, too.
            (true, Some(token)) if is_of_etcd(token) => {
                login::use_token(token).map(|()| Security::Insecure)?
            }
            (true, Some(_)) => {
                let message = "--insecure cannot be used with a token, which would be sent unencrypted";
                return Err(Failure::Usage(message.to_owned()));
            }
        };
        if token.is_none() && !self.ignores_etcd_user {
            login::keep_logged_in(self.endpoints()?, &security, self.timeout())?;
        }
        Ok(security)
    }

    fn tls(&self, token: Option<String>) -> Result<Tls, Failure> {
        let in_folder = |name: &str| self.certs.as_ref().map(|folder| folder.join(name));
        let ca = self.ca.clone().or_else(|| in_folder("ca.pem"));
        if token.is_some() && self.name.is_some() {
            let message = "both a token and a certificate (--as or RAFTMAP_AS) are given: remove one of them";
            return Err(Failure::Usage(message.to_owned()));
        }
        let name = self.name.as_deref().unwrap_or("client");
        let identity_file = |name: String| in_folder(&name).filter(|_| token.is_none());
        let certificate = self.cert.clone().or_else(|| identity_file(format!("{name}.pem")));
        let key = self.key.clone().or_else(|| identity_file(format!("{name}.key")));
        let Some(ca) = ca else {
            return Err(Failure::Usage(
                "no certificates given: set --certs DIR and --as NAME, or --ca, --cert and --key, or the environment \
                 variables in --help; for servers started with --insecure or an http:// URL, use --insecure"
                    .to_owned(),
            ));
        };
        let identity = match (certificate, key) {
            (Some(certificate), Some(key)) => {
                Some(Identity { certificate: self.read(&certificate)?, key: self.read(&key)? })
            }
            _ => None,
        };
        Ok(Tls { ca: self.read(&ca)?, identity, token })
    }

    /// The token, if there is one. No option contains it directly, because command lines are visible to all users of
    /// the machine.
    fn token(&self) -> Result<Option<String>, Failure> {
        let text = match (&self.token_file, std::env::var("RAFTMAP_TOKEN")) {
            (Some(path), _) => text::read_text(path).map_err(|error| Failure::io("read", path, &error))?,
            (None, Ok(text)) => text,
            (None, Err(VarError::NotPresent)) => return Ok(None),
            (None, Err(VarError::NotUnicode(_))) => {
                return Err(Failure::Usage(format!("RAFTMAP_TOKEN: {}", TokenError::Form)));
            }
        };
        // The text may be the whole output of `raftmap token`, in which instructions follow the token.
        let first = text::listed(&text).next().unwrap_or_default();
        if is_of_etcd(first) {
            return Ok(Some(first.trim().to_owned()));
        }
        let token: Token = first.parse().map_err(|error: TokenError| {
            let source =
                self.token_file.as_ref().map_or("RAFTMAP_TOKEN".into(), |path| path.to_string_lossy());
            Failure::Usage(format!("{source}: {error}"))
        })?;
        Ok(Some(token.secret_text().to_owned()))
    }

    fn read(&self, path: &Path) -> Result<Vec<u8>, Failure> {
        text::read_file(path).map_err(|error| {
            let names = self.certs.as_deref().map(certificate_names).unwrap_or_default();
            let hint = match error.kind() {
                io::ErrorKind::NotFound if !names.is_empty() => {
                    format!(
                        "\nThe folder has certificates for: {}. Choose one with --as or RAFTMAP_AS.",
                        names.join(", ")
                    )
                }
                _ => String::new(),
            };
            Failure::Failed(format!("cannot read {}: {error}{hint}", path.display()))
        })
    }
}

/// A cluster in place of etcd issues its own tokens, which have four parts.
fn is_of_etcd(token: &str) -> bool {
    !token.contains('~') && token.split('.').count() == 4
}

/// The IDs of all options in [`ConnectArgs`].
pub(crate) const CLUSTER_OPTIONS: [&str; 10] =
    ["endpoints", "certs", "name", "ca", "cert", "tls_key", "token_file", "insecure", "map", "timeout_ms"];

/// If one of these options is on the command line, the environment variables of the options listed with it are ignored,
/// like its own variable.
const OVERRIDES: [(&str, &[&str]); 7] = [
    ("certs", &["ca", "cert", "tls_key", "insecure"]),
    ("name", &["cert", "tls_key", "insecure"]),
    ("ca", &["insecure"]),
    ("cert", &["insecure"]),
    ("tls_key", &["insecure"]),
    ("token_file", &["insecure"]),
    ("for_etcd", &CLUSTER_OPTIONS),
];

/// Removes the environment variables that the command line overrides. For example, `--as NAME` selects that certificate
/// even if RAFTMAP_CERT is set.
pub(crate) fn without_overridden_variables(command: Command, arguments: &[OsString]) -> Command {
    fn is_on_command_line(matches: &ArgMatches, id: &str) -> bool {
        let is_given = matches.ids().any(|known| known == id)
            && matches.value_source(id) == Some(ValueSource::CommandLine);
        is_given || matches.subcommand().is_some_and(|(_, matches)| is_on_command_line(matches, id))
    }
    fn without_variables(command: Command, ids: &[&str]) -> Command {
        let reset =
            |arg: Arg| if ids.contains(&arg.get_id().as_str()) { arg.env(Resettable::Reset) } else { arg };
        command.mut_args(reset).mut_subcommands(|subcommand| without_variables(subcommand, ids))
    }
    let Ok(matches) = command.clone().ignore_errors(true).try_get_matches_from(arguments) else {
        return command;
    };
    let overridden =
        OVERRIDES.iter().filter(|(id, _)| is_on_command_line(&matches, id)).flat_map(|(_, ids)| *ids);
    let overridden: Vec<&str> = overridden.copied().filter(|id| !is_on_command_line(&matches, id)).collect();
    without_variables(command, &overridden)
}

/// Runs a command's asynchronous part on this thread.
pub(crate) fn block_on<T>(future: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    block_on_threads(0, future)
}

/// Runs a command's asynchronous part on all cores.
pub(crate) fn block_on_all_cores<T>(future: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    block_on_threads(available_cores().get(), future)
}

/// Runs a command's asynchronous part on half of `cores`. This is for programs that share the machine: a server,
/// whose log, state and replica have threads of their own, and the clients of a benchmark. With more threads, the cost
/// of needless wake-ups exceeds the benefit.
pub(crate) fn block_on_half_of_the_cores<T>(
    cores: NonZeroUsize,
    future: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    block_on_threads(cores.get().div_ceil(2), future)
}

/// The number of cores that this process may use, within its CPU affinity and quota.
pub(crate) fn available_cores() -> NonZeroUsize {
    thread::available_parallelism().unwrap_or(NonZeroUsize::MIN)
}

/// Runs `future` on this thread, and the tasks that it spawns on `threads` worker threads, or on this one if that is 0.
fn block_on_threads<T>(
    threads: usize,
    future: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let mut result = None;
    run(threads, Box::pin(future.map(|ended| result = Some(ended))))
        .map_err(|error| Failure::Failed(format!("cannot start: {error}")))?;
    result.expect("the future has ended")
}

/// Not generic, so that all commands share one copy of the runtimes.
fn run(threads: usize, future: LocalBoxFuture<'_, ()>) -> io::Result<()> {
    if threads > 1 {
        let runtime = Builder::new_multi_thread().worker_threads(threads).enable_all().build()?;
        runtime.block_on(future);
        // Remaining tasks are not waited for: a hanging disk must not keep a server from exiting.
        runtime.shutdown_background();
        return Ok(());
    }
    // A single-threaded runtime has less overhead per task.
    let runtime = Builder::new_current_thread().enable_all().build()?;
    if threads == 0 {
        runtime.block_on(future);
        return Ok(());
    }
    let handle = runtime.handle().clone();
    let (_alive, closed) = oneshot::channel::<Infallible>();
    let run = move || {
        let _closed = runtime.block_on(closed);
        runtime.shutdown_background();
    };
    thread::Builder::new().name("raftmap-tasks".to_owned()).spawn(run)?;
    handle.block_on(future);
    Ok(())
}
