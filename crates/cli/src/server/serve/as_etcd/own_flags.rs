//! The options of `raftmap serve` under `raftmap etcd`. Each one takes effect, or is refused with what to use instead.
//!
//! Where etcd has a flag for a setting, raftmap's own is refused, so that the two cannot disagree.

use std::collections::BTreeMap;

use clap::builder::{BoolishValueParser, Resettable};
use clap::{Arg, ArgAction, Args, Command, FromArgMatches};
use raftmap_etcd::program::{OtherFlag, Settings};
use raftmap_state::validate::KEY_BYTES_CEILING;

use crate::arguments::error_text;
use crate::client::connect::ConnectArgs;
use crate::server::serve::Serve;
use crate::server::serve::redis_access::PASSWORD_VARIABLE;
use crate::server::serve::settings::{Format, ServerSettings};
use crate::server::settings::{is_flag, with_variables};

const NO_REDIS: &str = "only `raftmap serve` has a Redis port";

/// etcd has flags with the names `config` and `log-format`, so only the variables of these two are refused.
const REFUSED: [(&str, &str); 32] = [
    ("data", "use --data-dir"),
    ("members", "use --initial-cluster"),
    ("id", "use --name"),
    ("cluster", "use --initial-cluster-token"),
    ("config", "use --config-file for etcd's flags, and RAFTMAP_* variables for the other settings"),
    ("certs", "use --cert-file, --key-file and --trusted-ca-file, and their counterparts for peers"),
    ("ca", "use --trusted-ca-file and --peer-trusted-ca-file"),
    ("cert", "use --cert-file and --peer-cert-file"),
    ("key", "use --key-file and --peer-key-file"),
    ("client-auth", "use --client-cert-auth"),
    ("users", "manage users with `etcdctl user` and `etcdctl role`"),
    ("insecure", "use http:// in --listen-client-urls and --listen-peer-urls"),
    ("client-listen", "use --listen-client-urls"),
    ("peer-listen", "use --listen-peer-urls"),
    ("metrics-listen", "use --listen-metrics-urls"),
    ("etcd-listen", "use --listen-client-urls"),
    ("redis-listen", NO_REDIS),
    ("redis-password-file", NO_REDIS),
    ("redis-plaintext", NO_REDIS),
    ("redis-advertise", NO_REDIS),
    ("redis-cluster-enabled", NO_REDIS),
    ("redis-sentinel-listen", NO_REDIS),
    ("redis-receipts", NO_REDIS),
    ("redis-value-bytes-max", NO_REDIS),
    ("redis-write-bytes-max", NO_REDIS),
    ("redis-write-keys-max", NO_REDIS),
    ("request-bytes-max", "use --max-request-bytes"),
    ("operations-max", "use --max-txn-ops"),
    ("etcd-history-minutes", "use --auto-compaction-retention"),
    ("election-timeout-ms", "use --election-timeout"),
    ("heartbeat-ms", "use --heartbeat-interval"),
    ("log-format", "use --log-format with json or console"),
];

/// The refused options that can restrict access. As variables, the others only cause a warning.
const RESTRICTING: [&str; 7] =
    ["users", "client-auth", "config", "client-listen", "peer-listen", "etcd-listen", "metrics-listen"];

fn instead_of(name: &str) -> Option<&'static str> {
    REFUSED.iter().find(|(refused, _)| *refused == name).map(|(_, instead)| *instead)
}

/// The options of `raftmap serve`, with their variables.
pub(super) struct OwnFlags(Command);

impl OwnFlags {
    pub(super) fn new() -> Self {
        Self(with_variables(Serve::augment_args(Command::new("serve"))))
    }

    fn named(&self) -> impl Iterator<Item = (&str, &Arg)> {
        self.0.get_arguments().filter_map(|arg| Some((arg.get_long()?, arg)))
    }

    pub(super) fn all(&self) -> Vec<OtherFlag<'_>> {
        self.named().map(|(name, arg)| OtherFlag { name, is_switch: is_flag(arg) }).collect()
    }

    /// The end of `raftmap etcd --help`.
    pub(super) fn help(&self) -> String {
        let accepted = self.named().filter(|(name, _)| instead_of(name).is_none());
        let lines: String = accepted.map(|(name, _)| format!("  --{name}\n")).collect();
        format!(
            "Only in raftmap; see `raftmap serve --help`. The variable RAFTMAP_AUDIT_LOG sets --audit-log, and so on.\n\
             These flags and variables count with --config-file, too:\n{lines}"
        )
    }

    /// The settings from flags, then variables, then defaults. These differ where etcd's users expect it.
    /// Also returns a warning for each harmless variable without effect.
    pub(super) fn settings(
        &self,
        etcd: &Settings,
        variables: &[(String, String)],
    ) -> Result<(ServerSettings, Vec<String>), String> {
        let mut warnings = Vec::new();
        let given = self.given(&etcd.other_flags, variables, &mut warnings)?;
        let mut settings = parse(&given)?;
        let (limits, is_default) = (&mut settings.limits, |name| !given.contains_key(name));
        // etcd's clients are bound by the size of a request alone.
        if is_default("key-bytes-max") {
            limits.key_bytes_max = (etcd.request_bytes_max / 2).clamp(1, KEY_BYTES_CEILING);
        }
        if is_default("value-bytes-max") {
            // A transaction of raftmap's own API returns the values that it replaces.
            limits.value_bytes_max = etcd.request_bytes_max.min(4 << 20).saturating_sub(limits.key_bytes_max);
        }
        if is_default("answer-bytes-max") {
            limits.answer_bytes_max *= 2;
        }
        limits.etcd_keep_history |= is_default("etcd-keep-history");
        if is_default("log") {
            // The debug messages of libraries would bury those of the server.
            let level = etcd.logs.level;
            settings.log = if level == "debug" { "info,raftmap=debug" } else { level }.to_owned();
        }
        settings.log_format = if etcd.logs.is_json { Format::Json } else { Format::Text };
        Ok((settings, warnings))
    }

    /// The values by the names of their options. As for etcd's flags, an empty one is not set.
    fn given<'a>(
        &'a self,
        flags: &'a BTreeMap<String, String>,
        variables: &'a [(String, String)],
        warnings: &mut Vec<String>,
    ) -> Result<BTreeMap<&'a str, &'a str>, String> {
        // The shell that starts a member may have the variables of a client.
        let client = ConnectArgs::augment_args(Command::new("client"));
        let is_variable_of = |arg: &Arg, variable: &str| arg.get_env().is_some_and(|own| own == variable);
        let is_for_clients = |variable| client.get_arguments().any(|arg| is_variable_of(arg, variable));
        let mut given = BTreeMap::new();
        for (name, arg) in self.named() {
            let by_flag = flags.get(name).map(|value| (format!("--{name}"), value));
            let by_variable = variables
                .iter()
                .find(|(variable, _)| is_variable_of(arg, variable) && !is_for_clients(variable))
                .map(|(variable, value)| (variable.clone(), value));
            let set = by_flag.into_iter().chain(by_variable).find(|(_, value)| !value.is_empty());
            let Some((source, value)) = set else { continue };
            match instead_of(name) {
                None => _ = given.insert(name, value.as_str()),
                Some(instead) if source.starts_with("--") => {
                    return Err(format!("{source} is not supported in place of etcd: {instead}"));
                }
                Some(instead) if RESTRICTING.contains(&name) => {
                    return Err(format!("{source} has no effect in place of etcd: unset it, and {instead}"));
                }
                Some(instead) => warnings.push(format!("{source} has no effect in place of etcd: {instead}")),
            }
        }
        if variables.iter().any(|(name, value)| name == PASSWORD_VARIABLE && !value.is_empty()) {
            warnings.push(format!("{PASSWORD_VARIABLE} has no effect in place of etcd: {NO_REDIS}"));
        }
        Ok(given)
    }
}

fn parse(given: &BTreeMap<&str, &str>) -> Result<ServerSettings, String> {
    let command = ServerSettings::augment_args(Command::new("etcd").no_binary_name(true)).mut_args(|arg| {
        let arg = arg.env(Resettable::Reset);
        // In Go's syntax, a switch can have a value.
        match is_flag(&arg) {
            true => arg.action(ArgAction::Set).value_parser(BoolishValueParser::new()).default_value("false"),
            false => arg,
        }
    });
    let matches = command.try_get_matches_from(given.iter().map(|(name, value)| format!("--{name}={value}")));
    matches.and_then(|matches| ServerSettings::from_arg_matches(&matches)).map_err(|error| {
        error_text(&error).lines().next().unwrap_or_default().trim_start_matches("error: ").to_owned()
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use raftmap_etcd::program::Invocation;

    use super::*;

    fn words(line: &str) -> Vec<String> {
        line.split_whitespace().map(str::to_owned).collect()
    }

    fn read(flags: &str, variables: &str) -> Result<ServerSettings, String> {
        let pairs = variables.split_whitespace().map(|pair| pair.split_once('=').unwrap());
        let variables: Vec<_> = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let own = OwnFlags::new();
        let Invocation::Serve(etcd) = Invocation::read(&words(flags), &variables, &own.all())? else {
            panic!("{flags}")
        };
        own.settings(&etcd, &variables).map(|(settings, _)| settings)
    }

    #[test]
    fn each_option_of_serve_is_shared_or_refused_with_flags_that_etcd_has() {
        let is_of_etcd =
            |flag: &str| Invocation::read(&words(&format!("{flag}= --version")), &[], &[]).is_ok();
        let shared = ServerSettings::augment_args(Command::new("shared"));
        for (name, _) in OwnFlags::new().named() {
            if let Some(instead) = instead_of(name) {
                assert!(
                    instead.split([' ', ',']).filter(|word| word.starts_with("--")).all(is_of_etcd),
                    "{instead}"
                );
            } else {
                assert!(shared.get_arguments().any(|arg| arg.get_long() == Some(name)), "{name}");
                assert!(!is_of_etcd(&format!("--{name}")), "etcd's flag hides {name}");
            }
        }
    }

    #[test]
    fn the_same_flags_configure_both_commands_alike() {
        let flags = "--key-bytes-max 1 --value-bytes-max 2 --answer-bytes-max 300 --etcd-keep-history --accept-loss \
                     --backup-minutes-max 90 --snapshot-mib-per-second 500 --request-timeout-ms 4 --cores 5";
        let matches = OwnFlags::new().0.get_matches_from(words(&format!("serve --data data {flags}")));
        let both = [Serve::from_arg_matches(&matches).unwrap().settings, read(flags, "").unwrap()];
        let [serve, etcd] = both.map(|settings| {
            let (node, port) = (settings.node_config(), settings.client_port_config(10));
            assert_eq!(port.backup_time_max, Duration::from_secs(90 * 60));
            assert_eq!(node.snapshot_bytes_per_second, 500 << 20);
            format!("{node:?} {port:?} {:?}", settings.node_options())
        });
        assert_eq!(serve, etcd);
    }

    #[test]
    fn flags_come_before_variables_and_those_before_the_defaults_of_etcd() {
        let ServerSettings { limits, log, .. } =
            read("--log-level warn", "RAFTMAP_LOG= RAFTMAP_DATA=").unwrap();
        assert_eq!(
            (limits.key_bytes_max, limits.value_bytes_max, limits.answer_bytes_max),
            (32 << 10, 1504 << 10, 8 << 20)
        );
        assert_eq!((limits.etcd_keep_history, &*log), (true, "warn"));
        let variables =
            "RAFTMAP_LOG_MIB=1 RAFTMAP_WATCH_MIB=2 RAFTMAP_ETCD_KEEP_HISTORY=no RAFTMAP_LOG=error";
        let ServerSettings { limits, log, .. } =
            read("-log-mib 3 --log-mib=4 --name --watch-mib", variables).unwrap();
        assert_eq!(
            (limits.log_mib, limits.watch_mib, limits.etcd_keep_history, &*log),
            (4, Some(2), false, "error")
        );
    }
}
