//! Finds advice that no test follows.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use crate::support::{raftmap, run};

pub(super) const PAGE: &str = include_str!("../../../../../docs/troubleshooting.md");

/// The page names these as options of clients.
const OF_CLIENTS: [&str; 6] = ["endpoints", "certs", "ca", "cert", "key", "insecure"];

/// Messages with these flags either arise only under `raftmap serve`, or say what applies in place of etcd.
const ONLY_SERVE: [(&str, &str); 13] = [
    ("log/src/error.rs", "members"),
    ("node/src/node/config.rs", "certs"),
    ("node/src/node/config.rs", "data"),
    ("node/src/node/copies.rs", "members"),
    ("node/src/api/requests.rs", "etcd-listen"),
    ("node/src/startup/certificates.rs", "certs"),
    ("node/src/startup/certificates.rs", "ca"),
    ("node/src/startup/certificates.rs", "cert"),
    ("node/src/startup/certificates.rs", "key"),
    ("node/src/startup/directory.rs", "cluster"),
    ("node/src/peers/security.rs", "insecure"),
    ("node/src/peers/socket.rs", "insecure"),
    ("etcd/src/auth/calls.rs", "users"),
];

pub(super) fn files_below(path: &Path) -> Vec<PathBuf> {
    if path.is_file() {
        return vec![path.to_owned()];
    }
    fs::read_dir(path).unwrap().flat_map(|entry| files_below(&entry.unwrap().path())).collect()
}

fn flags_in(text: &str) -> BTreeSet<&str> {
    let words = text.split(|letter: char| letter != '-' && !letter.is_ascii_alphanumeric());
    words
        .filter_map(|word| word.strip_prefix("--"))
        .filter(|name| name.starts_with(char::is_alphabetic))
        .collect()
}

/// The flags that these tests pass to `follow`.
fn followed_in(tests: &str) -> BTreeSet<&str> {
    let calls = tests.split("follow(").skip(1).filter_map(|rest| rest.split(';').next());
    calls.filter_map(|call| call.split('"').nth(1)).flat_map(flags_in).collect()
}

fn followed() -> BTreeSet<&'static str> {
    followed_in(include_str!("followed.rs"))
}

/// The flags of `help` that the messages of these crates name.
fn recommended_by<'a>(names: &[&str], help: &'a str) -> BTreeSet<&'a str> {
    let (known, crates) = (flags_in(help), Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap());
    let mut recommended = BTreeSet::new();
    for path in names.iter().flat_map(|name| files_below(&crates.join(name).join("src"))) {
        let file = path.strip_prefix(crates).unwrap().to_str().unwrap();
        let is_shared = !["/program/", "/tests"].iter().any(|part| file.contains(part));
        if !file.ends_with(".rs") || !is_shared {
            continue;
        }
        let source = fs::read_to_string(&path).unwrap();
        let code = source.lines().filter(|line| line.contains("--") && !line.trim_start().starts_with("//"));
        let flags = code.flat_map(flags_in).filter(|flag| !ONLY_SERVE.contains(&(file, flag)));
        recommended.extend(flags.filter_map(|flag| known.iter().find(|known| **known == flag).copied()));
    }
    recommended
}

#[test]
fn a_test_follows_each_server_flag_on_the_troubleshooting_page() {
    let help = ["serve", "etcd"].map(|command| run(raftmap().args([command, "--help"])).text()).concat();
    let recommended = &(&flags_in(PAGE) & &flags_in(&help)) - &OF_CLIENTS.into();
    assert!(recommended.contains("log-max-mib"));
    assert_eq!(&recommended - &followed(), BTreeSet::new(), "add tests to followed.rs");
}

#[test]
fn a_test_follows_each_server_flag_in_the_messages_that_both_commands_share() {
    let help = run(raftmap().args(["serve", "--help"])).text();
    let recommended = recommended_by(&["raft", "log", "state", "replica", "node", "etcd"], &help);
    assert!(recommended.contains("accept-loss"));
    assert_eq!(&recommended - &followed(), BTreeSet::new(), "add tests to followed.rs");
}

#[test]
fn a_test_follows_each_server_flag_in_the_messages_of_the_redis_port() {
    let help = run(raftmap().args(["serve", "--help"])).text();
    let recommended = recommended_by(&["redis", "redis-data", "redis-lua"], &help);
    assert!(recommended.contains("redis-write-keys-max"));
    let followed = followed_in(concat!(include_str!("redis_access.rs"), include_str!("redis_limits.rs")));
    assert_eq!(&recommended - &followed, BTreeSet::new(), "add tests to redis_access.rs or redis_limits.rs");
}
