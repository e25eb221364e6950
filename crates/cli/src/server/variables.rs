//! Refuses a variable that is meant to protect a server, but would have no effect.
//!
//! Other unknown variables are ignored, because the prefix is shared: clients, start scripts and Kubernetes use it, too.

use std::env;

use clap::Command;

use crate::exit::Failure;

/// The options without which a server is more open, or keeps no backups. The settings file can hold any of them.
const PROTECTING: [&str; 8] = [
    "users",
    "client-auth",
    "redis-password-file",
    "client-listen",
    "peer-listen",
    "audit-log",
    "backup-dir",
    "config",
];

/// How similar an unknown name must be to count as a misspelling. `REDIS_PASS` is, and `REDIS_PORT` is not.
const SIMILARITY_MIN: f64 = 0.7;

const PREFIX: &str = "RAFTMAP_";

/// The names of the variables of this process that have a value.
pub(super) fn names() -> Vec<String> {
    let set = env::vars_os().filter(|(_, value)| !value.is_empty());
    set.map(|(name, _)| name.to_string_lossy().into_owned()).collect()
}

/// Fails if one of `names` is a misspelling of a protecting variable of `serve`, and that one is not among them.
/// `password` is the variable that has no option.
pub(super) fn check_spelling(serve: &Command, password: &str, names: &[String]) -> Result<(), Failure> {
    let variables = serve.get_arguments().filter_map(|arg| Some((arg.get_long()?, arg.get_env()?.to_str()?)));
    let (protecting, others): (Vec<_>, Vec<_>) = variables.partition(|(long, _)| PROTECTING.contains(long));
    let protecting = protecting.into_iter().map(|(_, variable)| variable).chain([password]);
    let protecting: Vec<_> = protecting.collect();
    let is_known = |name: &str| protecting.contains(&name) || others.iter().any(|(_, other)| *other == name);
    for name in names.iter().filter(|name| !is_known(name)) {
        let scored = protecting.iter().map(|real| (similarity(name, real), real));
        if let Some((score, real)) = scored.max_by(|one, other| one.0.total_cmp(&other.0))
            && score >= SIMILARITY_MIN
            && !names.iter().any(|name| name == real)
        {
            return Err(Failure::Usage(format!(
                "the variable {name} has no effect: rename it to {real}, or unset it"
            )));
        }
    }
    Ok(())
}

fn similarity(name: &str, real: &str) -> f64 {
    let name = name.to_uppercase().replace('-', "_");
    let (Some(name), Some(real)) = (name.strip_prefix(PREFIX), real.strip_prefix(PREFIX)) else { return 0.0 };
    let stem = ["_FILE", "_PATH", "ECTORY"].iter().find_map(|end| name.strip_suffix(end)).unwrap_or(name);
    let of = |name| strsim::normalized_damerau_levenshtein(name, real);
    // Kubernetes sets such variables for each service, as for one named raftmap-redis.
    if name.contains("_PORT") || name.contains("_SERVICE_") { 0.0 } else { of(name).max(of(stem)) }
}

#[cfg(test)]
mod tests {
    use clap::Args;

    use super::*;
    use crate::server::serve::Serve;
    use crate::server::settings::with_variables;

    fn refusal(names: &str) -> Option<String> {
        let serve = with_variables(Serve::augment_args(Command::new("serve")));
        let names: Vec<_> = names.split_whitespace().map(str::to_owned).collect();
        check_spelling(&serve, "RAFTMAP_REDIS_PASSWORD", &names).err().map(|failure| failure.to_string())
    }

    #[test]
    fn a_misspelled_protection_is_refused_with_its_name() {
        for (name, real) in [
            ("RAFTMAP_USER", "RAFTMAP_USERS"),
            ("RAFTMAP_USERS_FILE", "RAFTMAP_USERS"),
            ("raftmap_users", "RAFTMAP_USERS"),
            ("RAFTMAP_REDIS_PASS", "RAFTMAP_REDIS_PASSWORD"),
            ("RAFTMAP_REDIS_PASWORD_FILE", "RAFTMAP_REDIS_PASSWORD"),
            ("RAFTMAP_CLIENT_AUHT", "RAFTMAP_CLIENT_AUTH"),
            ("RAFTMAP_BACKUP_DIRECTORY", "RAFTMAP_BACKUP_DIR"),
            ("RAFTMAP_CONFIG_FILE", "RAFTMAP_CONFIG"),
        ] {
            let refusal = refusal(name).unwrap_or_default();
            assert!(
                refusal.contains(&format!("{name} has no effect: rename it to {real}")),
                "{name}: {refusal}"
            );
        }
    }

    #[test]
    fn variables_of_clients_scripts_and_kubernetes_pass() {
        let names = "RAFTMAP_ENDPOINTS RAFTMAP_AS RAFTMAP_CA RAFTMAP_CERT RAFTMAP_KEY RAFTMAP_TOKEN_FILE RAFTMAP_MAP \
                     RAFTMAP_INSECURE RAFTMAP_BIN RAFTMAP_IDS RAFTMAP_PEERS RAFTMAP_LOG_LEVEL RAFTMAP_CONFIG_DIR \
                     RAFTMAP_PORT RAFTMAP_REDIS_PORT RAFTMAP_CLIENT_PORT_7000_TCP RAFTMAP_USERS_SERVICE_HOST \
                     RAFTMAP_REDIS_LISTEN RAFTMAP_BACKUP_EVERY USER USERS";
        assert_eq!(refusal(names), None);
        assert_eq!(refusal("RAFTMAP_USER RAFTMAP_USERS"), None, "the account of a start script");
    }
}
