//! `export --for-etcd`. The tests that restore a snapshot need `etcd` and `etcdctl`, and since etcd 3.6 `etcdutl`.

use std::fs::{self, Permissions};
use std::io::{self, Read};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;

use raftmap_node::free_loopback_addresses;
use raftmap_state::versioned::REVISION_GAP;

use crate::etcd_client::{EtcdClient, server_with_etcd_port};
use crate::process::{Process, until};
use crate::support::{Ended, OneServer, is_installed, program, run, wait_until};

const FILE: &str = "snapshot.db";

/// An export to [`FILE`] in the server's folder. The variables of the cluster are set, and have no effect.
fn export(server: &OneServer, address: &str) -> Command {
    let mut command = server.command(["export", "--for-etcd", address, "--out", FILE]);
    command.current_dir(server.folder.path());
    for name in ["CACERT", "CERT", "KEY", "USER", "PASSWORD"] {
        command.env_remove(format!("ETCDCTL_{name}"));
    }
    command
}

/// Exports through a proxy, which calls `interfere` while it holds back the first key.
fn export_with_interference(server: &OneServer, source: &EtcdClient, interfere: impl FnOnce()) -> Ended {
    source.put("!first", vec![b'.'; 20_000], 0);
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    proxy.set_nonblocking(true).unwrap();
    let mut command = export(server, &proxy.local_addr().unwrap().to_string());
    let exporting = thread::spawn(move || run(command.args(["--json", "--force"])));
    let (client, _) = until("the export connects", || proxy.accept().ok());
    let port = TcpStream::connect(&source.address).unwrap();
    let forward = |from: &TcpStream, to: &TcpStream| {
        let (mut from, mut to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
        thread::spawn(move || io::copy(&mut from, &mut to));
    };
    forward(&client, &port);
    io::copy(&mut (&port).take(10_000), &mut &client).unwrap();
    interfere();
    forward(&port, &client);
    exporting.join().unwrap()
}

/// A real etcd, which is stopped on drop.
struct RealEtcd {
    process: Process,
    address: String,
}

impl RealEtcd {
    /// Restores [`FILE`] in `folder`, which must be at `revision`, and serves it.
    fn restore(folder: &Path, revision: i64) -> Self {
        let tool = if is_installed("etcdutl") { "etcdutl" } else { "etcdctl" };
        let snapshot =
            |arguments: &[&str]| run(program(tool).arg("snapshot").args(arguments).current_dir(folder));
        // This also checks the structure of the database.
        assert_eq!(snapshot(&["status", FILE, "--write-out", "json"]).json()["revision"], revision);

        let addresses = free_loopback_addresses(2).unwrap();
        let [client, peer] = [0, 1].map(|index| format!("http://{}", addresses[index]));
        let cluster = format!("default={peer}");
        let member =
            ["--data-dir", "etcd", "--initial-cluster", &cluster, "--initial-advertise-peer-urls", &peer];
        snapshot(&[&["restore", FILE], &member[..]].concat()).text();
        let mut etcd = program("etcd");
        etcd.args(member).args(["--listen-peer-urls", &peer]).current_dir(folder).stderr(Stdio::null());
        etcd.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
        let mut etcd =
            Self { process: Process::new(etcd.spawn().unwrap()), address: addresses[0].to_string() };
        wait_until("etcd is healthy", || {
            assert_eq!(etcd.process.child.try_wait().unwrap(), None, "etcd has exited");
            TcpStream::connect(&etcd.address).is_ok() && etcd.etcdctl("endpoint health").code == Some(0)
        });
        etcd
    }

    /// Runs a command whose arguments contain no spaces.
    fn etcdctl(&self, line: &str) -> Ended {
        run(program("etcdctl").args(["--endpoints", &self.address]).args(line.split(' ')))
    }
}

/// Exports keys of all kinds, and checks the summary and the file.
fn export_all_kinds() -> (OneServer, EtcdClient) {
    let (server, source) = server_with_etcd_port(&[]);
    // These need some 700 leaves, and a branch has up to 123 children. Later revisions have earlier keys.
    for first in (0..11_000).step_by(1000).rev() {
        source.put_many((first..first + 1000).map(|number| format!("{number:0100}")));
    }
    source.put(format!("{:0100}", 7), "changed", 0);
    source.put(&b"\0"[..], "", 0);
    source.put(&b"\xff\xff"[..], &b"\x00\xfe"[..], 0);
    for bytes in [4000, 4096, 10_000, 1 << 20] {
        source.put(format!("large-{bytes}"), (0..=250).cycle().take(bytes).collect::<Vec<u8>>(), 0);
    }
    for (id, ttl) in [(7, 600), (-8, 900), (i64::MAX, 700), (9, 600)] {
        source.grant(id, ttl);
    }
    source.put("leader", "db-1", 7);
    source.put("member", "db-1", -8);
    source.put("deleted", "", 9);
    source.revoke(9);
    let expected = source.all();
    let revision = expected.header.revision + REVISION_GAP;

    fs::set_permissions(server.file("snapshot.db.partial", ""), Permissions::from_mode(0o644)).unwrap();
    let ended = run(export(&server, &source.address).arg("--json"));
    assert_eq!(ended.err, "");
    let summary = ended.json();
    let numbers = ["keys", "leases", "revision", "etcd_revision"].map(|name| summary[name].as_i64().unwrap());
    assert_eq!(numbers, [11_008, 3, expected.header.revision, revision]);
    let file = fs::metadata(server.folder.path().join(FILE)).unwrap();
    assert_eq!((file.mode() & 0o777, Some(file.len())), (0o600, summary["bytes"].as_u64()));

    (server, source)
}

#[test]
fn an_export_counts_keys_and_leases_and_its_file_is_private() {
    export_all_kinds();
}

#[test]
#[ignore = "needs etcd"]
fn etcd_restores_keys_with_their_revisions_versions_and_leases() {
    let (server, source) = export_all_kinds();
    let expected = source.all();
    let revision = expected.header.revision + REVISION_GAP;
    let etcd = RealEtcd::restore(server.folder.path(), revision);
    let client = EtcdClient::connect(&etcd.address);
    let restored = client.all();
    assert_eq!(restored.header.revision, revision);
    assert!(restored.kvs == expected.kvs, "the keys differ");
    assert_eq!([7, -8, i64::MAX, 9].map(|id| client.granted_ttl(id)), [600, 900, 700, 0]);
    let later = source.put("after the export", "", 0);
    for line in [format!("get leader --rev {later}"), format!("watch leader --rev {later}")] {
        let ended = etcd.etcdctl(&line);
        assert!(ended.err.contains("required revision has been compacted"), "{line}: {ended:?}");
    }

    assert_eq!(client.put("large-4000", "", 0), revision + 1);
    let changed = etcd.etcdctl("get large-4000 --write-out json").json();
    assert_eq!(changed["kvs"][0]["version"], 2);
    client.revoke(7);
    assert_eq!(etcd.etcdctl("get leader").text(), "");
    // The compaction removes all records, so that bbolt merges the nodes of every level.
    client.delete_all();
    etcd.etcdctl(&format!("compact --physical {} --command-timeout 60s", client.put("last", "", 0))).text();
    assert_eq!(client.all().count, 1);
}

#[test]
fn an_empty_map_is_exported() {
    let (server, source) = server_with_etcd_port(&[]);
    let text = run(&mut export(&server, &source.address)).text();
    assert!(text.starts_with("snapshot.db: revision 1, 0 keys, 0 leases, "), "{text}");
}

#[test]
#[ignore = "needs etcd"]
fn etcd_restores_an_empty_map() {
    let (server, source) = server_with_etcd_port(&[]);
    run(&mut export(&server, &source.address)).text();
    let etcd = RealEtcd::restore(server.folder.path(), 1 + REVISION_GAP);
    let client = EtcdClient::connect(&etcd.address);
    assert_eq!(client.all().count, 0);
    assert_eq!(client.put("first", "", 0), 2 + REVISION_GAP);
}

#[test]
fn a_snapshot_can_be_written_to_standard_output() {
    let (server, source) = server_with_etcd_port(&[]);
    source.put("key", "value", 0);
    run(&mut export(&server, &source.address)).text();
    let piped = run(&mut server.command(["export", "--for-etcd", &source.address, "--out", "-"]));
    assert!(piped.err.contains("1 key, 0 leases"), "{}", piped.err);
    assert!(piped.out == fs::read(server.folder.path().join(FILE)).unwrap(), "the snapshots differ");
}

/// Exports revision 4, while a key changes and a lease ends.
fn export_during_changes() -> (OneServer, Ended) {
    let (server, source) = server_with_etcd_port(&[]);
    source.grant(7, 600);
    source.put("leased", "", 7);
    source.put("key", "before", 0);
    let ended = export_with_interference(&server, &source, || {
        source.put("key", "after", 0);
        source.revoke(7);
    });
    (server, ended)
}

#[test]
fn changes_during_an_export_are_reported_and_keys_of_expired_leases_left_out() {
    let (_server, ended) = export_during_changes();
    assert!(ended.err.contains("changes after revision 4 are missing"), "{ended:?}");
    let summary = ended.incomplete_json();
    assert!(summary["keys"] == 2 && summary["expired"] == 1 && summary["changed"] == true, "{summary}");
}

#[test]
#[ignore = "needs etcd"]
fn etcd_restores_no_change_from_during_the_export() {
    let (server, _) = export_during_changes();
    let etcd = RealEtcd::restore(server.folder.path(), 4 + REVISION_GAP);
    assert_eq!(etcd.etcdctl("get --from-key key").text(), "key\nbefore\n");
}

#[test]
fn a_failed_export_leaves_only_the_earlier_file() {
    let (server, source) = server_with_etcd_port(&[]);
    let file = server.file(FILE, "earlier");
    let error = run(&mut export(&server, &source.address)).failure(1);
    assert!(error.contains("--force replaces it"), "{error}");
    source.put("key", "", 0);
    let error =
        export_with_interference(&server, &source, || source.compact(source.put("key", "", 0))).failure(1);
    assert!(error.contains("compacted during the copy"), "{error}");
    let error = run(export(&server, &source.address).arg("--force").env("TMPDIR", &file)).failure(1);
    assert!(error.contains("Set TMPDIR"), "{error}");
    let error = run(export(&server, &server.cluster.endpoints()[0]).arg("--force")).failure(1);
    assert!(error.contains("--etcd-listen"), "{error}");
    assert_eq!(fs::read_to_string(&file).unwrap(), "earlier");
    assert!(!file.with_extension("db.partial").exists());
}

#[test]
fn options_without_an_effect_are_refused() {
    let (server, source) = server_with_etcd_port(&[]);
    let options = "prefix, --start a, --end b, --format jsonl, --hex, --base64, --map etcd, --endpoints h:1, --insecure, \
                   --certs c, --as a, --ca c, --cert c --key k, --token-file t, --timeout-ms 1";
    for option in options.split(", ") {
        let error = run(export(&server, &source.address).args(option.split(' '))).failure(2);
        assert!(error.contains("cannot be used with"), "{option}: {error}");
    }
    let error = server.run(&format!("export --for-etcd {}", source.address)).failure(2);
    assert!(error.contains("--out"), "{error}");
}
