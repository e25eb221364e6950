//! The map of etcd's clients: `import --from-etcd`, and other commands on that map. The source of an import is the etcd
//! port of another server.

use std::io::{self, Read};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::Command;
use std::thread;

use raftmap_node::free_loopback_addresses;
use raftmap_state::versioned::REVISION_GAP;
use serde_json::{Value, json};

use crate::etcd_client::{EtcdClient, server_with_etcd_port};
use crate::support::{Ended, OneServer, run, wait_until};

/// More than all responses before the first page of keys.
const BEFORE_KEYS_BYTES: usize = 10_000;

pub(crate) fn import(target: &OneServer, source: &str) -> Command {
    let mut command = target.command(["import", "--from-etcd", source]);
    for name in ["CACERT", "CERT", "KEY", "USER", "PASSWORD"] {
        command.env_remove(format!("ETCDCTL_{name}"));
    }
    command
}

/// Imports through a proxy, which calls `interfere` during the first page of keys, and then breaks the connection.
fn import_with_interference(target: &OneServer, source: &EtcdClient, interfere: impl FnOnce()) -> Ended {
    source.put("!first", vec![b'.'; 2 * BEFORE_KEYS_BYTES], 0);
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut command = import(target, &proxy.local_addr().unwrap().to_string());
    let importing = thread::spawn(move || run(command.arg("--json")));
    proxy.set_nonblocking(true).unwrap();
    let forward = |response_bytes: u64| {
        let mut accepted = None;
        wait_until("the import connects", || {
            accepted = proxy.accept().ok();
            accepted.is_some()
        });
        let (mut client, server) = (accepted.unwrap().0, TcpStream::connect(&source.address).unwrap());
        let (mut requests, mut to_server) = (client.try_clone().unwrap(), server.try_clone().unwrap());
        thread::spawn(move || {
            let _closed = io::copy(&mut requests, &mut to_server);
            to_server.shutdown(Shutdown::Both)
        });
        let _closed = io::copy(&mut server.take(response_bytes), &mut client);
        client
    };
    let client = forward(BEFORE_KEYS_BYTES as u64);
    interfere();
    client.shutdown(Shutdown::Both).unwrap();
    forward(u64::MAX);
    importing.join().unwrap()
}

#[track_caller]
pub(crate) fn assert_fields(result: &Value, expected: &Value) {
    for (name, value) in expected.as_object().unwrap() {
        assert_eq!(&result[name], value, "{name}: {result}");
    }
}

#[test]
fn an_import_keeps_revisions_versions_and_leases() {
    let ((_source, source), (server, target)) = (server_with_etcd_port(&[]), server_with_etcd_port(&[]));
    for first in (0..2500).step_by(100) {
        source.put_many((first..first + 100).map(|number| format!("key-{number:04}")));
    }
    source.put("key-0007", "changed", 0);
    source.put(&b"\0"[..], "", 0);
    source.put(&b"\xff\xff"[..], &b"\x00\xfe"[..], 0);
    // Together they exceed the limit of a response, and they follow pages of many small keys.
    for number in 0..12 {
        source.put(format!("large-{number}"), vec![number; (3 << 19) - 100], 0);
    }
    source.grant(7, 600);
    source.grant(-8, 900);
    source.put("a-leader", "db-1", 7);
    let revision = source.put("z-member", "db-1", 7);

    let ended = run(import(&server, &source.address).arg("--json"));
    assert_eq!(ended.err, "");
    let expected = json!({
        "keys": 2516, "written": 2516, "expired": 0, "leases": 2,
        "source_revision": revision, "revision": revision + REVISION_GAP, "source_changed": false,
    });
    assert_fields(&ended.json(), &expected);
    assert!(target.all().kvs == source.all().kvs, "the keys differ");
    assert_eq!((target.granted_ttl(7), target.granted_ttl(-8)), (600, 900));
    assert_eq!(target.put("next", "", 0), revision + REVISION_GAP + 1);
    target.revoke(7);
    assert_eq!(server.run("get --map etcd a-leader").code, Some(4));
}

#[test]
fn an_empty_source_sets_the_revision() {
    let ((_source, source), (server, target)) = (server_with_etcd_port(&[]), server_with_etcd_port(&[]));
    let text = run(&mut import(&server, &format!("http://{}/", source.address))).text();
    assert!(text.starts_with("imported 0 keys and 0 leases from revision 1 in "), "{text}");
    assert_eq!(target.all().header.revision, 1 + REVISION_GAP);
}

#[test]
fn an_import_can_be_repeated_until_the_map_is_used_and_after_it_is_emptied() {
    let ((_source, source), (server, target)) = (server_with_etcd_port(&[]), server_with_etcd_port(&[]));
    source.put("key", "of the source", 0);
    for _ in 0..2 {
        run(&mut import(&server, &source.address)).text();
    }
    let used = target.put("key", "of a client", 0);
    let error = run(&mut import(&server, &source.address)).failure(1);
    assert!(
        error.contains("the map etcd is in use") && error.contains(r#"etcdctl del "" --prefix"#),
        "{error}"
    );
    assert_eq!(server.run("get --map etcd key").text(), "of a client");

    target.delete_all();
    run(&mut import(&server, &source.address)).text();
    assert_eq!(target.all().kvs, source.all().kvs);
    assert!(target.all().header.revision > used + 1);
}

#[test]
fn changes_during_an_import_are_reported_and_keys_of_expired_leases_left_out() {
    let ((_source, source), (server, target)) = (server_with_etcd_port(&[]), server_with_etcd_port(&[]));
    source.grant(7, 600);
    source.put("leased", "", 7);
    source.put("key", "before", 0);
    let ended = import_with_interference(&server, &source, || {
        source.put("key", "after", 0);
        source.revoke(7);
    });
    assert!(ended.err.contains("the changes after revision 4 are missing"), "{ended:?}");
    let expected = json!({ "keys": 3, "written": 2, "expired": 1, "leases": 0, "source_changed": true });
    assert_fields(&ended.incomplete_json(), &expected);
    assert_eq!(server.run("get --map etcd key").text(), "before");
    assert_eq!((target.all().count, target.granted_ttl(7)), (2, 0));
}

#[test]
fn a_deletion_during_an_import_is_missing_unless_its_lease_has_ended() {
    let ((_source, source), (server, target)) = (server_with_etcd_port(&[]), server_with_etcd_port(&[]));
    source.grant(7, 600);
    for (lease, change, code) in [
        (0, &(|| source.delete("key")) as &dyn Fn(), 7),
        (7, &|| source.delete("key"), 7),
        (7, &|| source.revoke(7), 0),
    ] {
        source.put("key", "", lease);
        let ended = import_with_interference(&server, &source, change);
        assert_eq!(ended.code, Some(code), "{lease}: {ended:?}");
        target.delete_all();
    }
}

#[test]
fn nothing_is_written_if_the_source_is_compacted_during_the_copy() {
    let ((_source, source), (server, target)) = (server_with_etcd_port(&[]), server_with_etcd_port(&[]));
    let ended = import_with_interference(&server, &source, || source.compact(source.put("key", "", 0)));
    let error = ended.failure(1);
    assert!(error.contains("compacted during the copy") && error.contains("Nothing was written"), "{error}");
    assert_eq!(target.all().header.revision, 1);
}

#[test]
fn a_key_above_the_limit_names_the_setting() {
    let ((_source, source), server) =
        (server_with_etcd_port(&["--key-bytes-max", "6000"]), OneServer::start());
    source.put(vec![b'a'; 5000], "", 0);
    source.put(vec![b'b'; 6000], "", 0);
    let error = run(&mut import(&server, &source.address)).failure(2);
    assert!(error.contains("limit is 4096") && error.contains("--key-bytes-max 6000"), "{error}");
}

#[test]
fn wrong_settings_of_an_import_name_the_next_step() {
    let server = OneServer::start();
    let closed = free_loopback_addresses(1).unwrap()[0].to_string();
    let ca = server.cluster.certs_dir().join("ca.pem");
    let not_pem = server.file("not-pem", "text");
    let tls_port = &server.cluster.endpoints()[0];
    let other = OneServer::start();
    let other_ca = other.cluster.certs_dir().join("ca.pem");
    let cases = [
        (run(&mut import(&server, &closed)), 1, "Check that etcd is running"),
        (run(&mut import(&server, tls_port)), 1, "If it uses TLS, set ETCDCTL_CACERT"),
        (
            run(import(&server, tls_port).env("ETCDCTL_CACERT", other_ca)),
            1,
            "is the CA of etcd's certificate",
        ),
        (run(import(&server, &closed).args(["--map", "other"])), 2, "remove --map"),
        (run(import(&server, &closed).arg("file")), 2, "cannot be used with"),
        (run(&mut import(&server, &format!("https://{closed}"))), 2, "TLS needs ETCDCTL_CACERT"),
        (run(&mut import(&server, &format!("http://root:secret@{closed}"))), 2, "ETCDCTL_USER"),
        (run(import(&server, &closed).env("ETCDCTL_USER", "root")), 2, "has no password"),
        (run(import(&server, &closed).env("ETCDCTL_CACERT", not_pem)), 2, "has no certificate"),
        (run(import(&server, &closed).env("ETCDCTL_CACERT", &ca).env("ETCDCTL_CERT", &ca)), 2, "set both"),
    ];
    for (ended, code, part) in cases {
        let error = ended.failure(code);
        assert!(error.contains(part) && !error.contains("secret"), "{part}: {error}");
    }
}

#[test]
fn commands_read_what_etcd_clients_wrote_but_do_not_change_it() {
    let (server, etcd) = server_with_etcd_port(&[]);
    etcd.put("/app/a", "1", 0);
    let revision = etcd.put("/app/b", "2", 0);
    let expected = json!({ "value": "2", "revision": revision });
    assert_fields(&server.run("get --map etcd /app/b --json").json(), &expected);
    assert_eq!(server.run("scan --map etcd /app/").text(), "/app/a\t1\n/app/b\t2\n");
    assert_eq!(server.run("get /app/b").code, Some(4), "the default map is another one");
    for line in ["put --map etcd /app/a 3", "del --map etcd /app/a"] {
        let error = server.run(line).failure(2);
        assert!(error.contains("can only be read here") && error.contains("etcd client"), "{error}");
    }
    assert_eq!(etcd.all().header.revision, revision);
}
