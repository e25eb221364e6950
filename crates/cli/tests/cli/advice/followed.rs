//! Provokes each error, follows its advice, and checks the effect.

use std::fs::{self, File};
use std::net::TcpListener;
use std::os::unix::fs::FileExt;

use super::coverage::{PAGE, files_below};
use super::server::{Kind, Server, read_until};
use crate::support::{OneServer, run, wait_until};

under_both_commands!(
    the_only_server_accepts_the_loss_of_its_log,
    more_watches_are_allowed,
    more_connections_are_allowed,
    a_lower_reserve_allows_puts,
    a_kept_history_is_given_up,
    a_faster_scan_is_not_skipped,
    a_longer_log_spares_a_snapshot,
    a_backup_gets_more_time,
    an_import_gets_higher_limits,
    a_request_gets_higher_limits,
    settings_that_limit_each_other_are_adjusted,
    a_port_in_use_is_changed,
);

/// More than any disk has.
const FULL_DISK: &str = "--space-reserve-mib=1000000000000";

/// Writes values of 1 MiB that cannot be compressed.
fn write_mib(server: &Server, keys: impl IntoIterator<Item = u8>) {
    let (client, mut value) = (server.etcd_client(), vec![0; 1 << 20]);
    fastrand::Rng::with_seed(1).fill(&mut value);
    for key in keys {
        client.put(vec![b'k', key], value.clone(), 0);
    }
}

/// The error of a put, once it has this text. A server measures its disk in the background.
fn put_error(server: &Server, text: &str) -> String {
    let mut error = String::new();
    wait_until(&format!("a put fails with {text:?}"), || {
        error = server.run("put key value").err;
        error.contains(text)
    });
    error
}

fn the_only_server_accepts_the_loss_of_its_log(kind: Kind) {
    let mut server = Server::start(kind, "");
    for key in ["earlier", "damaged", "later"] {
        server.run(&format!("put {key} value")).text();
    }
    server.kill();
    let files = files_below(&server.path("data"));
    let segment = files.iter().filter(|path| path.to_str().unwrap().contains("/segment-")).min().unwrap();
    let offset = fs::read(segment).unwrap().windows(7).position(|bytes| bytes == b"damaged").unwrap();
    File::options().write(true).open(segment).unwrap().write_all_at(b"?", offset as u64).unwrap();

    let error = server.start_error(1);
    server.follow("--accept-loss", &error);
    assert_eq!(server.run("get earlier").text().trim(), "value");
    server.run("get damaged").failure(4);
    server.run("put new value").text();
}

/// The first responses to three requests whose connections stay open.
fn three_at_once(server: &Server, method_and_path: &str, body: &str) -> String {
    let open = [(); 3].map(|()| {
        let mut connection = server.send(method_and_path, body);
        (read_until(&mut connection, &["}"]), connection)
    });
    open.map(|(response, _)| response).concat()
}

fn more_watches_are_allowed(kind: Kind) {
    let watch =
        |server: &Server| three_at_once(server, "POST /v3/watch", r#"{"create_request":{"key":"aw=="}}"#);
    let mut server = Server::start(kind, "--watches-max=2");
    server.follow("--watches-max=3", &watch(&server));
    let responses = watch(&server);
    assert!(
        responses.matches(r#""created":true"#).count() == 3 && !responses.contains("cancel"),
        "{responses}"
    );
}

fn more_connections_are_allowed(kind: Kind) {
    let read = |server: &Server| three_at_once(server, "POST /v3/kv/range", r#"{"key":"aw=="}"#);
    let mut server = Server::start(kind, "--connections-max=2");
    assert!(read(&server).contains("too many connections: the limit of 2 connections"));
    server.set("--connections-per-address-max=1");
    server.follow("--connections-max=100", PAGE);
    assert!(read(&server).contains("the limit of 1 connections from one address"));
    server.follow("--connections-per-address-max=100", PAGE);
    assert_eq!(read(&server).matches("200 OK").count(), 3);
}

fn a_lower_reserve_allows_puts(kind: Kind) {
    let mut server = Server::start(kind, FULL_DISK);
    server.follow("--space-reserve-mib=1", &put_error(&server, "the disk is nearly full"));
    server.run("put key value").text();
}

#[test]
fn a_higher_quota_allows_puts() {
    let put = |server: &Server| read_until(&mut server.send("POST /v3/kv/put", r#"{"key":"aw=="}"#), &["}"]);
    let mut server = Server::start(Kind::Etcd, "");
    write_mib(&server, 0..4);
    server.set("--quota-backend-bytes=2000000");
    server.restart();
    wait_until("puts fail", || put(&server).contains("database space exceeded"));
    server.follow("--quota-backend-bytes=100000000", PAGE);
    assert!(put(&server).contains("200 OK"));
}

fn a_kept_history_is_given_up(kind: Kind) {
    const COMPACTED: &str = "compacted the oldest history";
    let mut server = Server::start(kind, if kind == Kind::Serve { "--etcd-keep-history" } else { "" });
    write_mib(&server, [0; 12]);
    server.set(FULL_DISK);
    server.restart();
    let error = put_error(&server, "the history of etcd clients takes");
    assert!(!server.log().contains(COMPACTED));
    if kind == Kind::Serve {
        assert!(error.contains("serve without --etcd-keep-history"), "{error}");
        server.unset("--etcd-keep-history");
        server.restart();
    } else {
        assert!(error.contains("with --etcd-keep-history=false"), "{error}");
        server.follow("--etcd-keep-history=false", &error);
    }
    server.logged(COMPACTED);
}

fn a_faster_scan_is_not_skipped(kind: Kind) {
    const SKIPPED: &str = "integrity scan skipped";
    let mut server = Server::start(kind, "--scan-every=1 --scan-mib-per-second=1");
    write_mib(&server, 0..16);
    server.follow("--scan-every=2 --scan-mib-per-second=1000", &server.logged(SKIPPED));
    wait_until("a scan ends before the next one is due", || {
        let log = server.log();
        let mut finished = log.rsplit("all rows read").skip(1);
        finished.any(|during_scan| !during_scan.contains(SKIPPED))
    });
}

fn a_longer_log_spares_a_snapshot(kind: Kind) {
    let mut servers = Server::cluster::<3>(kind, "--log-mib=1 --log-max-mib=1 --snapshot-mib-per-second=1");
    servers.iter_mut().for_each(|server| server.spawn(server.command()));
    servers.iter().for_each(Server::wait_until_ready);
    let [first, second, lagging] = &mut servers;
    lagging.stop();
    write_mib(first, 0..4);
    for server in [&first, &second] {
        server.logged("the log has reached its limit");
    }
    lagging.restart();
    // A busy machine can make any copy slow, so only the limit shows that the rate follows the flag.
    let received: serde_json::Value = serde_json::from_str(&lagging.logged("snapshot received")).unwrap();
    let seconds: f64 = received["seconds"].to_string().trim_matches('"').parse().unwrap();
    assert!(seconds > 1.5, "{received}");

    for server in [&mut *first, second] {
        server.follow("--log-max-mib=1000 --snapshot-mib-per-second=1000", PAGE);
    }
    lagging.run("count").text();
    lagging.stop();
    write_mib(first, 0..4);
    first.logged("it keeps entries for servers that lag");
    lagging.restart();
    assert_eq!(lagging.etcd_client().all().count, 4);
    assert!(!lagging.log().contains("snapshot received"));
}

/// The error would take a minute. A unit test of `own_flags.rs` checks the limit that the ports get.
fn a_backup_gets_more_time(kind: Kind) {
    if kind == Kind::Serve {
        // Here, a backup needs the certificate of an operator.
        let one = OneServer::start_with(&["--backup-minutes-max=120"]);
        one.run("put key value").text();
        run(one.command(["backup", "--as=operator", "--out=backup"]).current_dir(one.folder.path())).text();
        return;
    }
    let [mut server] = Server::cluster(kind, "");
    server.follow(
        "--backup-minutes-max=120",
        include_str!("../../../../node/src/front/own_api/streams/backup.rs"),
    );
    server.run("put key value").text();
    server.run("backup --out=backup").text();
}

fn a_request_gets_higher_limits(kind: Kind) {
    let mut server = Server::start(kind, "--value-bytes-max=1 --answer-bytes-max=1000");
    let put = format!("put key {}", "v".repeat(1000));
    server.follow("--value-bytes-max=1000", &server.run(&put).failure(2));
    server.run(&put).text();
    server.follow("--answer-bytes-max=9000", &server.run("cas key v --present").failure(2));
    server.run("cas key v --present").text();
    let delete: String = (0..10_001).map(|key| format!(" {key}")).collect();
    let error = server.run(&format!("del{delete}")).failure(2);
    match kind {
        Kind::Serve => server.follow("--operations-max=10001", &error),
        Kind::Etcd => server.follow("--max-txn-ops=10001", &error),
    }
    server.run(&format!("del{delete}")).text();
}

fn an_import_gets_higher_limits(kind: Kind) {
    let source = Server::start(Kind::Etcd, "");
    source.etcd_client().put(vec![b'k'; 200], vec![b'v'; 2800], 0);
    let import = format!("import --from-etcd={}", source.etcd);
    let mut server = Server::start(kind, "--key-bytes-max=100");
    server.set(if kind == Kind::Serve { "--request-bytes-max=2000" } else { "--max-request-bytes=2000" });
    server.follow("--key-bytes-max=200", &server.run(&import).failure(2));
    let error = server.run(&import).failure(2);
    assert!(error.contains(" 3000 or more"), "{error}");
    match kind {
        Kind::Serve => server.follow("--request-bytes-max=3000", &error),
        Kind::Etcd => server.follow("--max-request-bytes=3000", &error),
    }
    server.run(&import).text();
    assert_eq!(server.etcd_client().all().count, 1);
}

fn settings_that_limit_each_other_are_adjusted(kind: Kind) {
    let warnings = ["lower value-bytes-max", "answer-bytes-max is", "raise requests-max", "log-max-mib is"];
    let mut server = Server::start(
        kind,
        "--value-bytes-max=9000000 --answer-bytes-max=9000 --requests-max=100 --log-max-mib=1",
    );
    let advice = warnings.map(|warning| server.logged(warning)).concat();
    server.follow(
        "--value-bytes-max=1000 --answer-bytes-max=90000 --requests-max=65536 --log-max-mib=64",
        &advice,
    );
    server.logged("\"ready");
    assert!(warnings.iter().all(|warning| !server.log().contains(warning)));
}

fn a_port_in_use_is_changed(kind: Kind) {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let [mut server] = Server::cluster(kind, "");
    let (etcd, peer, any) = (server.etcd, server.peer, ([127, 0, 0, 1], 0).into());
    let ports: &[_] = match kind {
        Kind::Serve => &[
            ("--etcd-listen=", etcd),
            ("--peer-listen=", peer),
            ("--client-listen=", any),
            ("--metrics-listen=", any),
            ("--redis-listen=", any),
            ("--redis-sentinel-listen=", any),
        ],
        Kind::Etcd => &[("--listen-client-urls=http://", etcd), ("--listen-peer-urls=http://", peer)],
    };
    for (flag, free) in ports {
        server.set(&format!("{flag}{}", taken.local_addr().unwrap()));
        let error = server.start_error(1);
        // In place of etcd, the error has the URL, and must not name a flag of `raftmap serve`.
        let is_right = if kind == Kind::Serve {
            error.contains(flag.trim_end_matches('='))
        } else {
            !error.contains("--")
        };
        assert!(error.contains("cannot listen") && is_right, "{error}");
        server.set(&format!("{flag}{free}"));
    }
    server.restart();
}
