//! How raftmap's settings reach a server in place of etcd.

use std::fs;
use std::io::Write;
use std::net::TcpListener;
use std::os::unix::fs::symlink;

use serde_json::{Value, json};

use super::server::{Kind, Server, read_until};
use crate::support::{program, run, wait_until};

under_both_commands!(requests_are_traced);

fn requests_are_traced(kind: Kind) {
    let collector = TcpListener::bind("127.0.0.1:0").unwrap();
    collector.set_nonblocking(true).unwrap();
    let server = Server::start(
        kind,
        &format!("--traces-to=http://{} --traces-ratio=1", collector.local_addr().unwrap()),
    );
    server.etcd_client().put("key", "value", 0);
    wait_until("the span of the put arrives", || {
        let Ok((mut connection, _)) = collector.accept() else { return false };
        let spans = read_until(&mut connection, &["]}]}]}"]);
        connection.write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n").unwrap();
        spans.contains("etcdserverpb.KV/Put")
    });
}

#[test]
fn under_the_name_etcd_a_variable_sets_the_audit_log_beside_a_file_and_the_variables_of_clients() {
    let [mut server] = Server::cluster(Kind::Etcd, "");
    let file =
        format!("listen-client-urls: http://{}\nlisten-peer-urls: http://{}\n", server.etcd, server.peer);
    fs::write(server.path("etcd.yaml"), file).unwrap();
    symlink(env!("CARGO_BIN_EXE_raftmap"), server.path("etcd")).unwrap();
    let mut etcd = program(server.path("etcd"));
    etcd.args(["--config-file", "etcd.yaml", "-ready-file", "ready"]).env("RAFTMAP_AUDIT_LOG", "audit");
    let of_clients = ["ENDPOINTS", "CERTS", "AS", "CA", "CERT", "KEY", "INSECURE", "TOKEN", "TIMEOUT_MS"];
    etcd.envs(of_clients.map(|name| (format!("RAFTMAP_{name}"), "unused")));
    server.spawn(etcd);
    server.wait_until_ready();
    let read = |name| fs::read_to_string(server.path(name)).unwrap();
    let ready: Value = serde_json::from_str(&read("ready")).unwrap();
    assert_eq!((&ready["client"], &ready["peer"]), (&json!(server.etcd), &json!(server.peer)));

    server.etcd_client().put("key", "value", 0);
    for (path, body) in [("auth/role/add", r#"{"name":"a"}"#), ("cluster/member/remove", r#"{"ID":"7"}"#)] {
        read_until(&mut server.send(&format!("POST /v3/{path}"), body), &["}"]);
    }
    wait_until("both calls are recorded", || read("audit").matches('\n').count() >= 2);
    let audit = read("audit");
    let lines = audit.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let calls: Value = lines.map(|line| json!([line["call"], line["done"]])).collect();
    assert_eq!(
        calls,
        json!([["etcdserverpb.Auth/RoleAdd", true], ["etcdserverpb.Cluster/MemberRemove", false]])
    );
}

#[test]
fn a_variable_that_cannot_take_effect_is_reported_but_does_not_prevent_the_start() {
    let [mut server] = Server::cluster(Kind::Etcd, "");
    let mut command = server.command();
    command.env("RAFTMAP_DATA", "other");
    server.spawn(command);
    server.wait_until_ready();
    server.logged("RAFTMAP_DATA has no effect in place of etcd: use --data-dir");
    assert!(!server.path("other").exists());
}

#[test]
fn a_setting_that_cannot_take_effect_is_refused_before_any_data_exists() {
    let [server] = Server::cluster(Kind::Etcd, "");
    for (setting, expected) in [
        ("--heartbeat-ms=50", "--heartbeat-ms is not supported in place of etcd: use --heartbeat-interval"),
        ("--certs=certs", "use --cert-file"),
        ("--redis-receipts", "only `raftmap serve`"),
        ("--log-mib=many", "it is not a whole number"),
        ("--requests-max=0", "at least 1"),
        ("--data=data", "--data is not supported in place of etcd: use --data-dir"),
        ("--users=users.toml", "etcdctl user"),
        ("RAFTMAP_USERS=users.toml", "RAFTMAP_USERS has no effect in place of etcd: unset it"),
        ("RAFTMAP_AUDIT_LOGS=audit", "rename it to RAFTMAP_AUDIT_LOG"),
        ("RAFTMAP_ACCEPT_LOSS=maybe", "--accept-loss"),
    ] {
        let mut command = server.command();
        if setting.starts_with('-') {
            command.arg(setting)
        } else {
            command.envs(setting.split_once('='))
        };
        let error = run(&mut command).failure(2);
        assert!(error.contains(expected) && !server.path("data").exists(), "{setting}: {error}");
    }
}
