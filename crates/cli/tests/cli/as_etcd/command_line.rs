//! Flags, variables, the configuration file, and what installers read.

use std::fs;
use std::os::unix::fs::symlink;
use std::os::unix::net::{UnixDatagram, UnixStream};

use raftmap_node::free_loopback_addresses;
use serde_json::json;

use super::http;
use super::member::{Member, READY, base64};
use crate::support::{TEST_TIMEOUT, program, raftmap, run, write};

#[test]
fn under_the_name_etcd_it_reads_variables_and_tells_systemd_when_it_is_ready() {
    let folder = tempfile::tempdir().unwrap();
    let (etcd, socket) = (folder.path().join("etcd"), folder.path().join("notify"));
    symlink(env!("CARGO_BIN_EXE_raftmap"), &etcd).unwrap();
    assert!(run(program(&etcd).arg("--version")).text().starts_with("etcd Version: 3.7.0\n"));

    let (mut member, systemd) =
        (Member::new(folder.path(), "a", "http"), UnixDatagram::bind(&socket).unwrap());
    let mut command = program(&etcd);
    command
        .env("NOTIFY_SOCKET", socket)
        .env("ETCD_NAME", "by-variable")
        .env("ETCD_DATA_DIR", member.data_dir());
    command
        .env("ETCD_LISTEN_CLIENT_URLS", member.client_url())
        .env("ETCD_LISTEN_PEER_URLS", member.peer_url());
    command.env("ETCD_SNAPSHOT_COUNT", "10000").env("ETCD_PROXY", "off").env("ETCD_ROOT_PASSWORD", "secret");
    member.spawn_as(command);
    let mut message = [0; 7];
    systemd.set_read_timeout(Some(TEST_TIMEOUT)).and_then(|()| systemd.recv(&mut message)).unwrap();
    assert_eq!(&message, b"READY=1");
    let listed = &member.call("cluster/member/list", &json!({}))["members"][0];
    assert_eq!(
        (&listed["name"], &listed["clientURLs"]),
        (&json!("by-variable"), &json!([member.client_url()]))
    );
    let log = member.log();
    assert!(
        log.contains("no effect: proxy, snapshot-count")
            && log.contains("ETCD_ROOT_PASSWORD")
            && !log.contains("secret")
    );
    member.stop();

    let error = run(raftmap()
        .args(["serve", "--insecure", "--client-listen", "127.0.0.1:0", "--data"])
        .arg(member.data_dir().join("member/raftmap")))
    .failure(1);
    assert!(error.contains("start its servers with `raftmap etcd`"), "{error}");
}

#[test]
fn a_configuration_file_sets_sockets_metrics_limits_and_the_log() {
    let folder = tempfile::tempdir().unwrap();
    let (mut member, metrics) =
        (Member::new(folder.path(), "a", "http"), free_loopback_addresses(1).unwrap()[0]);
    let (client, peer) = (member.client_url(), member.peer_url());
    let file = format!(
        "name: of-file\nlisten-client-urls: {client},unix://etcd.sock\nlisten-peer-urls: {peer}\nlisten-metrics-urls: http://{metrics}\n\
         max-request-bytes: 1000\nmax-txn-ops: 2\nlog-outputs: [a.log]\nlog-format: console\n"
    );
    write(folder.path(), "etcd.yaml", file);
    member.flags = "--config-file etcd.yaml".to_owned();
    member.start();
    assert!(folder.path().join("of-file.etcd").exists() && member.log().contains(" INFO "));
    let socket = UnixStream::connect(folder.path().join("etcd.sock")).unwrap();
    socket.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    let (_, by_socket) =
        http::exchange(socket, &http::request(member.client, "GET /health", "", "")).unwrap();
    assert!(by_socket.contains(r#""health":"true""#), "{by_socket}");

    let put = |bytes: usize| json!({ "key": base64("k"), "value": base64(&"v".repeat(bytes)) });
    member.call("kv/put", &put(900));
    member.refuses("", "kv/put", &put(1001), "etcdserver: request is too large");
    let range = json!({ "request_range": { "key": base64("k") } });
    member.refuses("", "kv/txn", &json!({ "success": [range, range, range] }), "too many operations");

    member.client = metrics;
    assert_eq!(member.get("/readyz").unwrap().1, "ok\n");
    member.refuses("", "kv/range", &json!({ "key": base64("k") }), "not found");
    let page = member.get("/metrics").unwrap().1;
    for line in [
        "etcd_server_has_leader ",
        "etcd_server_quota_backend_bytes ",
        "etcd_disk_wal_fsync_duration_seconds_bucket{le=\"0.002\"}",
        "grpc_service=\"etcdserverpb.KV\",grpc_method=\"Put\",grpc_code=\"OK\"} 1\n",
        "grpc_method=\"Txn\",grpc_code=\"InvalidArgument\"} 1\n",
        "raftmap_is_leader ",
    ] {
        assert!(page.contains(line), "{line} is missing:\n{page}");
    }
}

#[test]
fn a_mistake_is_reported_before_any_data_exists() {
    let folder = tempfile::tempdir().unwrap();
    let [mut first, mut second] = ["a", "b"].map(|name| Member::new(folder.path(), name, "http"));
    first.start();
    for (flags, code, expected) in [
        ("--proxy on".to_owned(), 2, "grpc-proxy"),
        ("--config-file missing.yaml".to_owned(), 2, "cannot read missing.yaml"),
        (format!("--listen-peer-urls {}", first.peer_url()), 1, "cannot listen at"),
        ("--data-dir a.etcd".to_owned(), 1, "another server"),
    ] {
        second.flags = flags;
        let error = run(&mut second.command()).failure(code);
        assert!(error.contains(expected) && !error.contains(READY), "{error}");
        assert!(!fs::exists(second.data_dir()).unwrap());
    }
}

#[test]
#[ignore = "needs etcd"]
fn every_flag_of_the_installed_etcd_is_known() {
    let help = run(program("etcd").arg("--help"));
    let help = help.err + &String::from_utf8_lossy(&help.out);
    let flags: Vec<_> = help
        .lines()
        .filter(|line| line.starts_with("  --"))
        .filter_map(|line| line.split_whitespace().next())
        .collect();
    assert!(flags.len() > 50, "{help}");
    run(raftmap().arg("etcd").args(flags.iter().map(|flag| format!("{flag}="))).arg("--version")).text();
}
