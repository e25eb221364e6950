//! The Redis settings in the files of `deploy` are valid, and their ports agree. No container runs here.

use crate::support::{raftmap, run, write};

const COMPOSE: &str = include_str!("../../../../deploy/compose.yaml");
const MANIFEST: &str = include_str!("../../../../deploy/kubernetes/raftmap.yaml");

#[test]
fn compose_publishes_each_redis_port_at_the_address_that_it_advertises() {
    let folder = tempfile::tempdir().unwrap();
    write(folder.path(), "redis-password", "secret");
    for server in 1..=3 {
        let (_, service) = COMPOSE.split_once(&format!("\n  server-{server}:\n")).unwrap();
        let line = |start| service.lines().map(str::trim).find(|line| line.starts_with(start)).unwrap();
        let flags = line("--redis").replace(&format!("${{REDIS_HOST_{server}:-127.0.0.1}}"), "127.0.0.1");
        let value = |flag| flags.split(' ').skip_while(|word| *word != flag).nth(1).unwrap();
        let port = value("--redis-listen").strip_prefix("0.0.0.0:").unwrap();
        assert!(line("ports:").contains(&format!("\"{}:{port}\"", value("--redis-advertise"))));

        let settings = flags.split("--").skip(1).map(|flag| {
            let (name, value) = flag.trim().split_once(' ').unwrap_or((flag, "true"));
            format!("{name} = {:?}\n", value.trim_start_matches("/data/"))
        });
        write(folder.path(), "settings", settings.collect::<String>() + "data = 'node'");
        let checked = run(raftmap().args(["config", "check", "settings"]).current_dir(&folder)).text();
        assert!(checked.contains("has a password") && checked.contains("unencrypted"), "{checked}");
    }
}

#[test]
fn the_manifest_serves_plain_text_only_with_the_password_of_its_secret() {
    let listen = MANIFEST.split_once("'--redis-listen=").unwrap().1.split('\'').next().unwrap();
    let (_, port) = listen.rsplit_once(':').unwrap();
    assert!(MANIFEST.contains(&format!("{{name: redis, containerPort: {port}}}")));
    assert!(MANIFEST.contains("{port: redis}"), "the network policy blocks the port");
    let variable_of = |key: &str| {
        let (before, _) = MANIFEST.split_once(&format!("key: {key},")).unwrap();
        before.rsplit_once("- name: ").unwrap().1.lines().next().unwrap()
    };
    let folder = tempfile::tempdir().unwrap();
    write(folder.path(), "settings", format!("data = 'node'\nredis-listen = '{listen}'"));
    let mut check = raftmap();
    run(check.args(["config", "check", "settings"]).current_dir(&folder)).text();
    run(check.env(variable_of("plaintext"), "true")).failure(2);
    let checked = run(check.env(variable_of("password"), "hunter2\n")).text();
    assert!(checked.contains("has a password") && !checked.contains("hunter2"), "{checked}");
}
