//! The checked settings of a server, with etcd's defaults.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use raftmap_node::NodeConfig;

use super::given::Given;
use super::listen::{self, Listen};
use super::rotation::Rotation;
use super::tls::TlsSettings;
use super::{flags, values};
use crate::shared::{Own, STREAMS_MAX};
use crate::url::Url;
use crate::users::directory::LoginSettings;
use crate::users::jwt::JwtSettings;

/// Requests that exceed a log entry are staged in parts.
pub(super) const REQUEST_BYTES_MAX: u32 = 32 << 20;

/// The settings of a server.
#[derive(Debug)]
pub struct Settings {
    /// How to log.
    pub logs: Logs,
    /// The flags that etcd does not have, with their unchecked values.
    pub other_flags: BTreeMap<String, String>,
    pub(super) warnings: Vec<String>,
    pub(super) without_effect: Vec<&'static str>,
    pub(super) data_dir: PathBuf,
    /// Where etcd had its log, if not in the data directory.
    pub(super) wal_dir: Option<PathBuf>,
    pub(super) forces_new_cluster: bool,
    pub(super) own: Own,
    pub(super) listen: Listen,
    pub(super) tls: TlsSettings,
    /// The error only matters without a data directory.
    pub(super) initial: Result<Initial, String>,
    heartbeat: Duration,
    election_timeout: Duration,
    /// The value of `--max-request-bytes`.
    pub request_bytes_max: usize,
    pub(super) streams_max: u32,
    /// The time after which a connection is closed if its client does not answer pings.
    pub(super) client_silence_max: Duration,
    /// The longest time between two comparisons of all data.
    scan_every: Option<Duration>,
    pub(super) retention: Retention,
    pub(super) login: LoginSettings,
    pub(super) jwt: Option<JwtSettings>,
}

/// How to log.
#[derive(Debug)]
pub struct Logs {
    /// The lowest level.
    pub level: &'static str,
    /// Whether each line is JSON.
    pub is_json: bool,
    /// Where to.
    pub output: LogOutput,
    /// Where else.
    pub copies: Vec<LogOutput>,
    /// How `output` is rotated, which then is a file.
    pub rotation: Option<Rotation>,
}

/// Where logs go.
#[derive(Debug, PartialEq, Eq)]
pub enum LogOutput {
    /// Standard error, which systemd passes to its journal.
    Stderr,
    /// Standard output.
    Stdout,
    /// The end of a file.
    File(PathBuf),
}

/// The cluster of a server that has no data yet.
#[derive(Debug)]
pub(super) struct Initial {
    /// Whether it is running already.
    pub(super) exists: bool,
    pub(super) token: String,
    /// The peer URLs of each member, sorted.
    pub(super) members: BTreeMap<String, Vec<Url>>,
}

/// How much history is kept if no client compacts it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Retention {
    All,
    Time(Duration),
    Revisions(i64),
}

impl Settings {
    pub(super) fn of(mut given: Given) -> Result<Self, String> {
        let without_effect = given.check_effects()?;
        given.parse("feature-gates", "", flags::check_gates)?;
        let (mut warnings, listen) = (std::mem::take(&mut given.warnings), Listen::of(&given)?);
        let own = own(&given, &listen, &mut warnings)?;
        let ms = |name, default| {
            given.number(name, default, 1..=50_000).map(|ms| Duration::from_millis(ms.into()))
        };
        let (heartbeat, election_timeout) = (ms("heartbeat-interval", 100)?, ms("election-timeout", 1000)?);
        if election_timeout < 5 * heartbeat {
            return Err("--election-timeout must be at least 5 times --heartbeat-interval".to_owned());
        }
        Ok(Self {
            logs: logs(&given)?,
            without_effect,
            data_dir: given
                .text("data-dir")
                .map_or_else(|| format!("{}.etcd", own.name).into(), PathBuf::from),
            wal_dir: given.text("wal-dir").map(PathBuf::from),
            forces_new_cluster: given.is_on("force-new-cluster"),
            tls: TlsSettings::of(&given, &listen, &mut warnings)?,
            initial: initial(&given, &own),
            heartbeat,
            election_timeout,
            request_bytes_max: given.nearest(
                "max-request-bytes",
                3 << 19,
                1..=REQUEST_BYTES_MAX,
                &mut warnings,
            )? as usize,
            streams_max: given.nearest("max-concurrent-streams", STREAMS_MAX, 1..=u32::MAX, &mut warnings)?,
            retention: retention(&given, &mut warnings)?,
            client_silence_max: client_silence_max(&given)?,
            scan_every: given
                .duration("corrupt-check-time", "0")?
                .map(|time| time.max(Duration::from_secs(1))),
            login: login(&given, &mut warnings)?,
            jwt: jwt(&given),
            own,
            listen,
            warnings,
            other_flags: given.others,
        })
    }

    /// Sets what etcd's flags decide about the node.
    pub fn configure(&self, config: &mut NodeConfig) {
        (config.heartbeat, config.election_timeout) = (self.heartbeat, self.election_timeout);
        config.tick = config.tick.min(self.heartbeat);
        config.etcd_history = if let Retention::Time(time) = self.retention { Some(time) } else { None };
        config.scan_every = config.scan_every.into_iter().chain(self.scan_every).min();
        let limits = &mut config.limits;
        limits.request_bytes_max = self.request_bytes_max;
        limits.operations_max = limits.operations_max.max(self.own.txn_operations_max.saturating_mul(3));
    }
}

fn own(given: &Given, listen: &Listen, warnings: &mut Vec<String>) -> Result<Own, String> {
    let is_listening_elsewhere =
        given.text("listen-client-urls").is_some() && given.text("advertise-client-urls").is_none();
    let client_urls = match is_listening_elsewhere {
        true => listen::reachable(&listen.grpc_urls),
        false => given.parse("advertise-client-urls", listen::DEFAULT_CLIENT_URL, Url::list)?,
    };
    let peer_urls = match given.text("initial-advertise-peer-urls") {
        Some(_) => given.parse("initial-advertise-peer-urls", "", listen::peer_urls)?,
        None => listen::reachable(&listen.peer_urls),
    };
    let progress_interval = given.duration("watch-progress-notify-interval", "0")?;
    // etcd's default quota is for the sake of its own storage.
    let quota_bytes = given.parse("quota-backend-bytes", "0", |text| {
        let bytes = values::number(text.trim_start_matches('-')).ok_or("use a number")?;
        Ok(Some(bytes).filter(|bytes| *bytes > 0 && !text.starts_with('-')))
    })?;
    Ok(Own {
        name: given.text("name").unwrap_or("default").to_owned(),
        client_urls,
        peer_urls,
        has_peer_tls: listen.has_peer_tls(),
        learners_max: given.nearest("max-learners", 1, 0..=1000, warnings)? as usize,
        checks_changes: given.text("strict-reconfig-check") != Some("false"),
        txn_operations_max: given.nearest("max-txn-ops", 128, 1..=u32::MAX, warnings)? as usize,
        progress_interval: progress_interval
            .unwrap_or(Duration::from_mins(10))
            .max(Duration::from_millis(100)),
        quota_bytes,
        ping_gap_min: given.duration("grpc-keepalive-min-time", "0")?,
    })
}

fn client_silence_max(given: &Given) -> Result<Duration, String> {
    let interval = given.duration("grpc-keepalive-interval", "2h")?;
    let timeout = given.duration("grpc-keepalive-timeout", "20s")?;
    // gRPC pings at most once a second.
    let sum = interval.zip(timeout).map(|(interval, timeout)| interval.max(Duration::from_secs(1)) + timeout);
    Ok(sum.unwrap_or(Duration::MAX))
}

fn initial(given: &Given, own: &Own) -> Result<Initial, String> {
    if let Some(name) = flags::DISCOVERY.split(' ').find(|name| given.text(name).is_some()) {
        return Err(format!(
            "--{name} is not supported: remove it, and list the members in --initial-cluster"
        ));
    }
    let mut urls: BTreeMap<String, String> = BTreeMap::new();
    for member in given.list("initial-cluster") {
        let (name, url) = member
            .split_once('=')
            .ok_or_else(|| format!("{member:?} in --initial-cluster is not NAME=URL"))?;
        *urls.entry(name.trim().to_owned()).or_default() += &format!("{url},");
    }
    let parse = |(name, urls): (String, String)| {
        Ok((name, listen::peer_urls(&urls).map_err(|reason| format!("--initial-cluster: {reason}"))?))
    };
    let mut members = urls.into_iter().map(parse).collect::<Result<BTreeMap<_, _>, String>>()?;
    if members.is_empty() {
        members.insert(own.name.clone(), own.peer_urls.clone());
    }
    let listed = members
        .get(&own.name)
        .ok_or_else(|| format!("--initial-cluster has no member with the --name {:?}", own.name))?;
    if given.text("initial-advertise-peer-urls").is_some() && !listen::are_the_same(listed, &own.peer_urls) {
        let (listed, advertised) = (Url::join(listed), Url::join(&own.peer_urls));
        return Err(format!(
            "--initial-cluster has {listed} for this member, but --initial-advertise-peer-urls is {advertised}"
        ));
    }
    let all: Vec<&Url> = members.values().flatten().collect();
    if let Some(url) = all.iter().find(|url| url.has_tls != own.has_peer_tls) {
        return Err(format!(
            "{url} in --initial-cluster has another scheme than --listen-peer-urls: all members use TLS, or none"
        ));
    }
    let mut addresses = BTreeSet::new();
    if let Some(url) = all.iter().find(|url| !addresses.insert(&url.address)) {
        return Err(format!("--initial-cluster has {url} twice"));
    }
    Ok(Initial {
        exists: given.choice("initial-cluster-state", "new", &[("new", false), ("existing", true)])?,
        token: given.text("initial-cluster-token").unwrap_or("etcd-cluster").to_owned(),
        members,
    })
}

fn retention(given: &Given, warnings: &mut Vec<String>) -> Result<Retention, String> {
    let counts_revisions =
        given.choice("auto-compaction-mode", "periodic", &[("periodic", false), ("revision", true)])?;
    given.parse("auto-compaction-retention", "0", |text| match (text.parse::<u32>(), counts_revisions) {
        (Ok(0), _) => Ok(Retention::All),
        (Ok(count), true) => Ok(Retention::Revisions(count.into())),
        (Ok(hours), false) => Ok(Retention::Time(Duration::from_secs(3600 * u64::from(hours.min(1 << 20))))),
        // etcd keeps as many revisions as the duration has nanoseconds.
        (Err(_), true) => values::duration(text).map(|_| {
            warnings.push(
                "nothing is compacted: by revision, --auto-compaction-retention must be a number".to_owned(),
            );
            Retention::All
        }),
        (Err(_), false) => Ok(match values::duration(text)? {
            Duration::ZERO => Retention::All,
            time => Retention::Time(time.max(Duration::from_secs(1))),
        }),
    })
}

fn login(given: &Given, warnings: &mut Vec<String>) -> Result<LoginSettings, String> {
    let options = given.list("auth-token");
    let token_ttl = match options.first().map(String::as_str) {
        None | Some("simple") => {
            Duration::from_secs(given.nearest("auth-token-ttl", 300, 1..=u32::MAX, warnings)?.into())
        }
        Some("jwt") => {
            let ttl = options.iter().find_map(|option| option.strip_prefix("ttl=")).unwrap_or("5m");
            values::duration(ttl).map_err(|reason| format!("invalid ttl in --auth-token: {reason}"))?
        }
        Some(_) => return Err("--auth-token must start with simple or jwt".to_owned()),
    };
    // The nearest cost would make passwords weak, or a login take days.
    let bcrypt_cost = given.number("bcrypt-cost", 10, 4..=31).unwrap_or_else(|reason| {
        warnings.push(format!("{reason}; it counts as 10"));
        10
    });
    let extends_tokens = options.first().is_none_or(|kind| kind != "jwt");
    Ok(LoginSettings {
        by_certificate: given.is_on("client-cert-auth"),
        token_ttl,
        extends_tokens,
        bcrypt_cost,
    })
}

/// The key of `--auth-token jwt`, if it names one.
fn jwt(given: &Given) -> Option<JwtSettings> {
    let options = given.list("auth-token");
    let (_, options) = options.split_first().filter(|(kind, _)| *kind == "jwt")?;
    let option = |name: &str| {
        options
            .iter()
            .find_map(|option| option.strip_prefix(name)?.strip_prefix('='))
            .filter(|it| !it.is_empty())
    };
    let settings = JwtSettings {
        method: option("sign-method").unwrap_or_default().to_owned(),
        public_key: option("pub-key").map(PathBuf::from),
        private_key: option("priv-key").map(PathBuf::from),
    };
    (settings.public_key.is_some() || settings.private_key.is_some()).then_some(settings)
}

/// Without a file, there is nothing to rotate.
fn rotation(given: &Given, outputs: &[LogOutput]) -> Result<Option<Rotation>, String> {
    let files =
        outputs.iter().filter_map(|it| if let LogOutput::File(path) = it { Some(path) } else { None });
    match files.filter(|_| given.is_on("enable-log-rotation")).collect::<Vec<_>>()[..] {
        [] => Ok(None),
        [path] => {
            given.parse("log-rotation-config-json", "{}", |json| Rotation::of(path.clone(), json)).map(Some)
        }
        _ => Err("--enable-log-rotation rotates one file: remove the others from --log-outputs".to_owned()),
    }
}

fn logs(given: &Given) -> Result<Logs, String> {
    let levels = [
        ("debug", "debug"),
        ("info", "info"),
        ("warn", "warn"),
        ("error", "error"),
        ("dpanic", "error"),
        ("panic", "error"),
        ("fatal", "error"),
    ];
    let output = |name: String| match &*name {
        "default" | "stderr" | "systemd/journal" => LogOutput::Stderr,
        "stdout" => LogOutput::Stdout,
        _ => LogOutput::File(name.strip_prefix("file://").unwrap_or(&name).into()),
    };
    let mut outputs = Vec::new();
    for output in [given.list("log-outputs"), given.list("log-output")].concat().into_iter().map(output) {
        if !outputs.contains(&output) {
            outputs.push(output);
        }
    }
    let rotation = rotation(given, &outputs)?;
    // The last one takes the place of standard error, and only it can be opened again. The others get copies.
    outputs.sort_by_key(|output| {
        (rotation.is_some() && matches!(output, LogOutput::File(_)), *output == LogOutput::Stderr)
    });
    Ok(Logs {
        level: given.choice("log-level", if given.is_on("debug") { "debug" } else { "info" }, &levels)?,
        is_json: given.choice("log-format", "json", &[("json", true), ("console", false)])?,
        output: outputs.pop().unwrap_or(LogOutput::Stderr),
        copies: outputs,
        rotation,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(arguments: &str) -> Result<Settings, String> {
        Settings::of(Given::of_arguments(
            &arguments.split_whitespace().map(str::to_owned).collect::<Vec<_>>(),
            &[],
        )?)
    }

    #[test]
    fn the_defaults_are_those_of_etcd() {
        let settings = of("--name a").unwrap();
        assert_eq!(settings.data_dir, PathBuf::from("a.etcd"));
        assert_eq!(Url::join(&settings.own.client_urls), "http://localhost:2379");
        assert_eq!(Url::join(&settings.initial.unwrap().members["a"]), "http://localhost:2380");
        assert_eq!((settings.request_bytes_max, settings.retention), (1_572_864, Retention::All));
    }

    #[test]
    fn a_retention_counts_hours_or_revisions() {
        let retention = |arguments| of(arguments).map(|settings| settings.retention);
        assert_eq!(retention("--auto-compaction-retention 8"), Ok(Retention::Time(Duration::from_hours(8))));
        assert_eq!(retention("--auto-compaction-retention 5m"), Ok(Retention::Time(Duration::from_mins(5))));
        assert_eq!(
            retention("--auto-compaction-retention 8 --auto-compaction-mode Revision"),
            Ok(Retention::Revisions(8))
        );
    }

    #[test]
    fn what_etcd_starts_with_is_at_most_a_warning() {
        for (arguments, expected) in [
            ("--max-request-bytes 104857600", "counts as 33554432"),
            ("--auth-token-ttl 0", "counts as 300"),
            ("--bcrypt-cost 99", "counts as 10"),
            ("--auto-compaction-mode revision --auto-compaction-retention 1h", "nothing is compacted"),
            ("--enable-v2", "version 2 of the API are refused"),
            ("--discovery-srv example.org", "a member without data"),
            (
                "--cert-file a --key-file b --client-cert-auth --listen-client-urls https://127.0.0.1:1",
                "every client",
            ),
        ] {
            let warnings = of(arguments).unwrap().warnings.join("\n");
            assert!(warnings.contains(expected), "{arguments}: {warnings}");
        }
    }

    #[test]
    fn settings_that_cannot_work_are_refused() {
        for (arguments, expected) in [
            ("--max-request-bytes much", "use a number"),
            ("--discovery-srv example.org", "list the members"),
            ("--quota-backend-bytes 8G", "use a number"),
            ("--feature-gates LeaseCheckpoint=true,Other=true", "--feature-gates: Other is not"),
            ("--enable-log-rotation --log-outputs a,b", "rotates one file"),
            ("--enable-log-rotation --log-outputs a --log-rotation-config-json 1", "a JSON object"),
            ("--election-timeout 400", "5 times"),
            ("--listen-client-urls http://etcd.example:2379", "IP address"),
            ("--listen-client-urls https://127.0.0.1:2379", "--cert-file"),
            ("--listen-peer-urls http://127.0.0.1:1,https://127.0.0.1:2", "same scheme"),
            ("--listen-client-urls https://127.0.0.1:2379 --cert-file a", "set both"),
            ("--cipher-suites AES", "cipher suite"),
            ("--tls-min-version TLS1.3 --tls-max-version TLS1.2", "no version"),
            ("--initial-cluster a=http://127.0.0.1:1", "no member with the --name"),
            ("--initial-cluster default=http://127.0.0.1:1,b=http://127.0.0.1:1", "twice"),
            (
                "--initial-cluster default=http://127.0.0.1:1 --initial-advertise-peer-urls http://127.0.0.1:2",
                "for this member",
            ),
        ] {
            let error = of(arguments).and_then(|settings| settings.initial).unwrap_err();
            assert!(error.contains(expected), "{arguments}: {error}");
        }
    }
}
