//! Help texts, and messages for invalid arguments.

use crate::support::{raftmap, run};

const COMMANDS: [&str; 24] = [
    "certs",
    "init",
    "serve",
    "get",
    "put",
    "del",
    "cas",
    "add",
    "extend",
    "scan",
    "import",
    "export",
    "shell",
    "status",
    "top",
    "backup",
    "restore",
    "check",
    "recover",
    "bench",
    "demo",
    "config",
    "completions",
    "man",
];

#[test]
fn every_help_text_ends_with_exit_codes_and_examples() {
    for command in COMMANDS {
        let help = run(raftmap().args([command, "--help"])).text();
        let (options, end) = help.split_once("Exit codes:").unwrap();
        assert!(options.contains("Usage:") && !options.contains("Examples:"), "{help}");
        let (_, examples) = end.split_once("Examples:\n").unwrap();
        assert!(examples.contains(&format!("raftmap {command}")), "{help}");
    }
}

#[test]
fn the_main_help_text_has_the_first_steps_and_exit_codes() {
    let help = run(raftmap().arg("--help")).text();
    for part in ["raftmap demo", "raftmap certs", "raftmap serve", "Exit codes:"] {
        assert!(help.contains(part), "{part}: {help}");
    }
    for command in COMMANDS {
        assert!(help.contains(&format!("\n  {command} ")), "{command}: {help}");
    }
}

#[test]
fn invalid_arguments_exit_with_2_and_the_reason() {
    for (line, part) in [
        ("", "Usage"),
        ("gut key", "unrecognized subcommand 'gut'"),
        ("get", "<KEY>"),
        ("put key", "<VALUE|--file <FILE>>"),
        ("put key value --file f", "cannot be used with"),
        ("put key value --ttl-ms 0", "0 is not in"),
        ("cas key value", "--absent"),
        ("cas key value --absent --revision 7", "cannot be used with"),
        ("get --hex 0g", "KEY 0g: is not hexadecimal"),
        ("get --base64 a", "KEY a: is not base64"),
        ("get key", "--endpoints"),
        ("get key --endpoints h:1", "no certificates given"),
        ("get key --endpoints h --insecure", "not an endpoint"),
        ("certs --cluster shop --out certs", "nothing to create"),
        ("certs --cluster a/b --out certs --client x", "is not a valid name"),
        ("init --cluster c --data d --id 1 --member 1=h:1", "or ID=PEER_ADDRESS,CLIENT_ADDRESS"),
        ("init --cluster c --data d --id 0 --member 1=h:1,h:2", "is not a server ID"),
        ("restore f --cluster c --data d --id 1 --member 1=h:1", "or ID=PEER_ADDRESS,CLIENT_ADDRESS"),
        ("backup --insecure", "--out"),
        ("recover", "<DIR>"),
        ("recover a b --out f", "one directory"),
        ("check", "<DIR>"),
        ("export --force", "--out"),
        ("export --format tsv --hex", "--format jsonl"),
        ("export --for-redis", "--out"),
        ("export --target valkey-8", "--for-redis"),
        ("export --out dump.rdb --hex", "do not apply"),
        ("export --out dump.rdb --map etcd", "--for-etcd"),
        ("export --hex 0g", "PREFIX 0g: is not hexadecimal"),
        ("export a --start b", "cannot be used with"),
        ("shell get", "unexpected argument"),
        ("bench --mix 90/20 --local", "percentages"),
        ("bench --embedded", "--local"),
        ("bench --local --servers 0", "0 is not in"),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let ended = run(raftmap().args(line.split_whitespace()).current_dir(folder.path()));
        let error = ended.failure(2);
        assert!(error.contains(part), "raftmap {line}: {error}");
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0, "raftmap {line} wrote something");
    }
}
