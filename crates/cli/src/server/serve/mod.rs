//! `raftmap serve`: one server of a cluster.
//!
//! `server` runs a server from its `settings`, for `raftmap etcd` too. What differs between the two commands is in
//! `ports` and in `as_etcd`.

mod addresses;
pub(crate) mod as_etcd;
mod check;
mod files;
mod limits;
mod members;
mod ports;
mod ready_file;
mod redis_access;
mod redis_limits;
mod security;
mod server;
mod settings;
mod stop;
mod traces;

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::Args;
use raftmap_node::startup::{Startup, check_address};

pub(crate) use self::files::default_connections_max;
use self::members::MemberArgs;
pub(crate) use self::redis_access::RedisAccessArgs;
pub(crate) use self::redis_limits::RedisLimitArgs;
use self::security::SecurityArgs;
use self::settings::ServerSettings;
pub(crate) use self::stop::watch_stdin;
use crate::exit::{self, Failure};

const EXAMPLES: &str = "\
Examples:
  On each of three machines, at the first start and at later ones:
    raftmap serve --data data --certs certs --members 1=host1,2=host2,3=host3
  With a backup every hour, of which the last 24 are kept:
    raftmap serve --data data --certs certs --backup-dir /mnt/backups
  With metrics, health checks and JSON logs:
    raftmap serve --data data --certs certs --metrics-listen 127.0.0.1:7002 --log-format json
  With a settings file, and one setting overridden:
    raftmap serve --config raftmap.toml --log-mib 256
  With users who can access only some keys, by token or certificate, and an audit log:
    raftmap serve --data data --certs certs --users users.toml --client-auth optional --audit-log audit.log
  For Redis clients at redis://:PASSWORD@HOST, in a private network:
    raftmap serve --data data --certs certs --redis-listen 0.0.0.0:6379 --redis-plaintext --redis-password-file password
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
    /// Data directory; with --members, it is created if there is none
    #[arg(long, value_name = "DIR")]
    data: PathBuf,

    /// Settings file (TOML) with the names of these options; the command line and the environment take precedence
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,

    #[command(flatten)]
    members: MemberArgs,

    #[command(flatten)]
    security: SecurityArgs,

    #[command(flatten)]
    redis_access: RedisAccessArgs,

    /// Client port: where to listen for clients [default: its client address. With a host name, it listens on all
    /// interfaces, or only on loopback for a name such as localhost]
    #[arg(long, value_name = "IP:PORT", help_heading = "Addresses")]
    client_listen: Option<SocketAddr>,

    /// Peer port: where to listen for other servers [default: its peer address, in the same way]
    #[arg(long, value_name = "IP:PORT", help_heading = "Addresses")]
    peer_listen: Option<SocketAddr>,

    /// Where to serve /metrics, /healthz and /readyz, over plain HTTP [default: off]
    #[arg(long, value_name = "IP:PORT", help_heading = "Addresses")]
    metrics_listen: Option<SocketAddr>,

    /// Where to serve Redis clients: in plain text on loopback or with --redis-plaintext or --insecure, otherwise with TLS [default: off]
    #[arg(long, value_name = "IP:PORT", help_heading = "Addresses")]
    redis_listen: Option<SocketAddr>,

    /// Address of this server in replies to Sentinel and cluster clients [default: the host of its client address, with the port of --redis-listen]
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_address, help_heading = "Addresses")]
    redis_advertise: Option<String>,

    /// Report cluster_enabled:1 in INFO, as `redis-cli --cluster` requires; programs that read it may switch to cluster mode
    #[arg(long, help_heading = "Addresses")]
    redis_cluster_enabled: bool,

    /// Where to tell Redis clients which server is the primary, as a Sentinel does; few libraries need it besides --redis-listen
    #[arg(long, value_name = "IP:PORT", requires = "redis_listen", help_heading = "Addresses")]
    redis_sentinel_listen: Option<SocketAddr>,
    /// Has no effect: pops always have receipts
    #[arg(long, requires = "redis_listen", help_heading = "Addresses")]
    redis_receipts: bool,
    /// Where to serve etcd clients, by gRPC and JSON: in plain text on loopback or with --insecure, otherwise with TLS [default: off]
    #[arg(long, value_name = "IP:PORT", help_heading = "Addresses")]
    etcd_listen: Option<SocketAddr>,

    #[command(flatten)]
    redis_limits: RedisLimitArgs,

    #[command(flatten)]
    settings: ServerSettings,
}

fn parse_address(text: &str) -> Result<String, String> {
    check_address(text).map(|()| text.to_owned())
}

impl Serve {
    pub(crate) fn run(self) -> Result<(), Failure> {
        Self::check_variables()?;
        self.redis_limits.check(self.redis_listen.is_some())?;
        self.startup().check()?;
        let result = server::run(&self, &self.settings);
        if let Err(Failure::ServerStopped { reason, .. }) = &result {
            self.startup().discard_if_rejected(&self.data, reason)?;
        }
        result
    }

    /// Refuses a misspelled variable that would protect the server.
    pub(super) fn check_variables() -> Result<(), Failure> {
        let serve = super::settings::with_variables(Self::augment_args(clap::Command::new("serve")));
        super::variables::check_spelling(&serve, redis_access::PASSWORD_VARIABLE, &super::variables::names())
    }

    fn startup(&self) -> Startup {
        self.members.startup(self.security.certificates())
    }
}
