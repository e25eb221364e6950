//! The settings that `raftmap serve` and `raftmap etcd` share. An option that is added here works under both.

use std::net::Ipv4Addr;
use std::num::{NonZeroU32, NonZeroUsize};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, ValueEnum};
use raftmap_node::front::ClientPortConfig;
use raftmap_node::node::BackupSchedule;
use raftmap_node::observe::audit::Audit;
use raftmap_node::observe::logs;
use raftmap_node::{NodeConfig, NodeOptions};

use super::limits::{LimitArgs, TimingArgs};
use super::traces::TraceArgs;
use crate::exit::Failure;

#[derive(Args)]
pub(super) struct ServerSettings {
    /// File to append the audit log to, in JSON lines: rejected requests, membership changes and backups [default: off]
    #[arg(long, value_name = "FILE", help_heading = "Security")]
    audit_log: Option<PathBuf>,

    #[command(flatten)]
    pub(super) limits: LimitArgs,

    #[command(flatten)]
    pub(super) timing: TimingArgs,

    #[command(flatten)]
    pub(super) traces: TraceArgs,

    /// Folder into which this server writes verified backups; use another disk than that of the data [default: off]
    #[arg(long, value_name = "DIR", help_heading = "Backups")]
    pub(super) backup_dir: Option<PathBuf>,

    /// Interval between these backups, in seconds [default: 3600]
    #[arg(long, value_name = "SECONDS", help_heading = "Backups")]
    backup_every: Option<NonZeroU32>,

    /// Number of its backups that the server keeps there [default: 24]
    #[arg(long, value_name = "COUNT", help_heading = "Backups")]
    backups_kept: Option<NonZeroUsize>,

    /// Log level, or levels by target, for example info,raftmap::front=debug
    #[arg(long, env = "RAFTMAP_LOG", value_name = "FILTER", default_value = "info", help_heading = "Logs")]
    pub(super) log: String,

    /// Log format: readable lines, or a JSON object per line
    #[arg(long, value_name = "FORMAT", default_value = "text", help_heading = "Logs")]
    pub(super) log_format: Format,

    /// Start although a part of the log is lost; only for a cluster of one server
    #[arg(long, help_heading = "Operation")]
    accept_loss: bool,

    /// File to write when the server accepts requests: a line of JSON with its addresses and process ID
    #[arg(long, value_name = "FILE", help_heading = "Operation")]
    pub(super) ready_file: Option<PathBuf>,

    /// Shut down gracefully when standard input is closed, so that the server stops with the program that started it
    #[arg(long, help_heading = "Operation")]
    pub(super) stop_with_stdin: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum Format {
    Text,
    Json,
}

impl ServerSettings {
    /// Checks the settings that are not part of the node's configuration. Returns warnings.
    pub(super) fn check(&self) -> Result<Vec<String>, Failure> {
        logs::check(&self.log).map_err(|error| Failure::Usage(error.to_string()))?;
        if self.backup_dir.is_none() && (self.backup_every.is_some() || self.backups_kept.is_some()) {
            return Err(Failure::Usage(
                "--backup-every and --backups-kept require --backup-dir DIR".to_owned(),
            ));
        }
        let files = [("ready-file", &self.ready_file), ("audit-log", &self.audit_log)];
        for (name, path) in files {
            path.as_deref().map_or(Ok(()), |path| check_folder(name, path))?;
        }
        Ok([self.limits.remarks(), self.timing.remarks()].concat())
    }

    /// Only the log knows whether the server is the only member now, so the warning covers both cases.
    pub(super) fn accept_loss_warning(&self) -> Option<String> {
        self.accept_loss.then(|| {
            "accept-loss discards damaged writes if this is the only member, and has no effect otherwise; remove the \
             setting after one start"
                .to_owned()
        })
    }

    pub(super) fn backup_schedule(&self) -> Option<BackupSchedule> {
        Some(BackupSchedule {
            folder: self.backup_dir.clone()?,
            every: Duration::from_secs(self.backup_every.map_or(3600, NonZeroU32::get).into()),
            kept: self.backups_kept.unwrap_or(const { NonZeroUsize::new(24).unwrap() }),
            time_max: Duration::from_secs(60 * self.timing.backup_minutes_max),
        })
    }

    /// Opens the audit log, if there is one.
    pub(super) fn audit(&self) -> Result<Audit, Failure> {
        let Some(path) = &self.audit_log else { return Ok(Audit::none()) };
        Audit::to_file(path).map_err(|error| Failure::io("open", path, &error))
    }

    /// The node's configuration, still without its directory, addresses and certificates.
    pub(super) fn node_config(&self) -> NodeConfig {
        let mut config = NodeConfig::new("", (Ipv4Addr::UNSPECIFIED, 0).into(), None);
        let (limits, timing) = (&self.limits, &self.timing);
        config.limits.key_bytes_max = limits.key_bytes_max;
        config.limits.value_bytes_max = limits.value_bytes_max;
        config.limits.request_bytes_max = limits.request_bytes_max;
        config.limits.answer_bytes_max = limits.answer_bytes_max;
        config.limits.operations_max = limits.operations_max;
        config.requests_max = limits.requests_max;
        config.cores = limits.cores();
        let cache_bytes = config.engine.cache_bytes.max(raftmap_node::memory::spare_bytes() as u64 / 8);
        config.engine.cache_bytes = limits.cache_mib.map_or(cache_bytes, |mib| mib << 20);
        if let Some(mib) = limits.watch_mib {
            config.watch_bytes = usize::try_from(mib << 20).unwrap_or(usize::MAX);
        }
        config.space_reserve_bytes = limits.space_reserve_mib.saturating_mul(1 << 20);
        config.etcd_history =
            (limits.etcd_history_minutes > 0).then(|| Duration::from_secs(60 * limits.etcd_history_minutes));
        config.compaction = limits.compaction();
        config.log.segment_bytes = limits.segment_bytes();
        config.snapshot_bytes_per_second = limits.snapshot_mib_per_second.unwrap_or(0) << 20;
        config.scan_every = (limits.scan_every > 0).then(|| Duration::from_secs(limits.scan_every));
        config.scan_bytes_per_second = limits.scan_mib_per_second << 20;
        config.election_timeout = Duration::from_millis(timing.election_timeout_ms);
        config.heartbeat = Duration::from_millis(timing.heartbeat_ms);
        config.clock_skew_max = Duration::from_millis(timing.clock_skew_max_ms);
        config.log.accept_loss = self.accept_loss;
        config
    }

    pub(super) fn node_options(&self) -> NodeOptions {
        let mut options = NodeOptions::default();
        options.keep_etcd_history = self.limits.etcd_keep_history;
        options
    }

    /// The limits of the client port, if the open files allow `connections_max`.
    pub(super) fn client_port_config(&self, connections_max: usize) -> ClientPortConfig {
        let request_timeout = Duration::from_millis(self.timing.request_timeout_ms);
        let defaults = ClientPortConfig::default();
        let largest_bytes = self.limits.request_bytes_max.max(self.limits.answer_bytes_max as usize);
        ClientPortConfig {
            // With little memory, the default may not have room for the largest message in base64.
            held_bytes_max: defaults.held_bytes_max.max(largest_bytes.saturating_mul(2)),
            connections_max,
            connections_per_address_max: self.limits.connections_per_address_max(connections_max),
            handshakes_max: defaults.handshakes_max.min(connections_max),
            map_watches_max: self.limits.watches_max(),
            watches_max: defaults.watches_max.min(connections_max.max(1024)),
            backup_time_max: Duration::from_secs(60 * self.timing.backup_minutes_max),
            drain_timeout: self.timing.shutdown_timeout(),
            request_timeout,
            request_timeout_max: defaults.request_timeout_max.max(request_timeout),
            ..defaults
        }
    }

    /// Adapts the configuration of the client port to a port for Redis or etcd clients.
    pub(super) fn protocol_port_config(&self, config: ClientPortConfig) -> ClientPortConfig {
        let connections_per_address_max =
            self.limits.protocol_connections_per_address_max(config.connections_max);
        ClientPortConfig { connections_per_address_max, ..config }
    }
}

/// Checks that the folder of a file exists. A missing folder is not a usage error, because the volume may not be
/// mounted yet.
fn check_folder(name: &str, path: &Path) -> Result<(), Failure> {
    let folder = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    if folder.is_dir() {
        return Ok(());
    }
    Err(Failure::Failed(format!("{name} is {}, but there is no folder {}", path.display(), folder.display())))
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches;

    use super::*;

    #[test]
    fn the_defaults_are_those_of_an_embedded_server_which_leaves_spare_memory_to_its_program() {
        let matches = ServerSettings::augment_args(clap::Command::new("serve")).get_matches_from(["serve"]);
        let settings = ServerSettings::from_arg_matches(&matches).unwrap();
        let served = (settings.node_config(), settings.node_options());
        let mut embedded = (NodeConfig::new("", served.0.peer_listen, None), NodeOptions::default());
        let spare_bytes = raftmap_node::memory::spare_bytes() as u64;
        embedded.0.engine.cache_bytes = embedded.0.engine.cache_bytes.max(spare_bytes / 8);
        assert_eq!(format!("{served:?}"), format!("{embedded:?}"));
    }
}
