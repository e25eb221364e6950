//! Moves between etcd and raftmap by snapshots. The tests that need etcd run `etcd`, `etcdctl` and `etcdutl`,
//! version 3.5 or later.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use rustix::process::Signal;
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64;

use super::member::{Member, READY, base64, cluster, cluster_for_failover, start_all};
use super::users::{enable_users, key, log_in};
use crate::etcd_client::{EtcdClient, server_with_etcd_port};
use crate::support::{program, run, wait_until};

fn save(from: &Member, file: &str, options: &[&str]) {
    run(program("etcdctl")
        .args(["snapshot", "save", file, "--endpoints", &from.client_url()])
        .args(options)
        .current_dir(&from.folder))
    .text();
}

fn restore(member: &Member, file: &str) {
    let _missing = fs::remove_dir_all(member.data_dir());
    let mut etcdutl = program("etcdutl");
    etcdutl.args([
        "snapshot",
        "restore",
        file,
        "--name",
        &member.name,
        "--initial-advertise-peer-urls",
        &member.peer_url(),
    ]);
    run(etcdutl.args(member.flags.split_whitespace()).current_dir(&member.folder)).text();
}

/// All paths in a folder, with the checksums of the files.
fn fingerprint(path: &Path) -> BTreeMap<PathBuf, Option<u64>> {
    if !path.is_dir() {
        return [(path.to_owned(), Some(xxh3_64(&fs::read(path).unwrap())))].into();
    }
    let below = fs::read_dir(path).unwrap().flat_map(|entry| fingerprint(&entry.unwrap().path()));
    below.chain([(path.to_owned(), None)]).collect()
}

/// Keys with their versions, leases, users and roles, as `root` sees them.
fn contents(at: &Member) -> Value {
    let root = log_in(at, "root", "root");
    let call = |method, request| at.call_as(&root, method, &request).unwrap();
    let lease = |id: i64| call("lease/timetolive", json!({ "ID": id.to_string(), "keys": true }));
    json!({
        "keys": call("kv/range", json!({ "key": base64("\0"), "range_end": base64("\0") }))["kvs"],
        "leases": ([7, -8].map(lease).map(|lease| json!([lease["grantedTTL"], lease["keys"], lease["TTL"].as_str().unwrap().len()]))),
        "users": call("auth/user/list", json!({}))["users"],
        "roles": [call("auth/user/get", json!({ "name": "till" }))["roles"], call("auth/role/get", json!({ "role": "shop" }))["perm"]],
    })
}

fn fill(at: &Member) {
    let client = EtcdClient::connect(&at.client.to_string());
    for first in (0..5000).step_by(100) {
        client.put_many((first..first + 100).map(|number| format!("{number:0100}")));
    }
    client.compact(client.put("changed", "once", 0));
    for (name, bytes) in
        [("changed", 4096), ("deleted", 1), ("large", 1 << 20), ("medium", 16 << 10), ("empty", 0)]
    {
        client.put(name, vec![0xfe; bytes], 0);
    }
    for (id, name) in [(7, "orders/1"), (-8, "leader")] {
        client.grant(id, 900);
        client.put(name, "", id);
    }
    client.delete("deleted");
    enable_users(at);
}

/// Starts a member on a new copy of the snapshot, and kills it at the `nth` call of a system call by one thread. Returns
/// whether that came before the conversion was complete.
fn is_killed_in_conversion(member: &mut Member, call: &str, nth: u32) -> bool {
    restore(member, "from-etcd.db");
    let (plain, mut strace) = (member.command(), program("strace"));
    strace.args([
        "-f",
        "-D",
        "-o",
        "/dev/null",
        "-e",
        &format!("trace={call}"),
        "-e",
        &format!("inject={call}:signal=KILL:when={nth}"),
    ]);
    strace.arg(plain.get_program()).args(plain.get_args()).current_dir(&member.folder);
    member.spawn_as(strace);
    let own = member.data_dir().join("member/raftmap");
    wait_until("it is killed, or has converted", || member.has_exited() || own.exists());
    if !member.has_exited() {
        member.signal(Signal::KILL);
    }
    assert_eq!(member.exit_code(), None);
    !own.exists()
}

#[test]
#[ignore = "needs etcd and strace"]
fn from_etcd_and_back_with_a_kill_at_each_step() {
    let folder = tempfile::tempdir().unwrap();
    let [mut member] = cluster(folder.path(), "http");
    member.is_real = true;
    member.start();
    fill(&member);
    let expected = contents(&member);
    save(&member, "from-etcd.db", &["--user", "root:root"]);
    member.stop();

    member.is_real = false;
    for (call, steps_min) in [("/^rename", 5), ("/^mkdir", 4), ("/^f(data)?sync$", 8)] {
        let mut nth = 1;
        while is_killed_in_conversion(&mut member, call, nth) {
            member.start();
            assert!(contents(&member) == expected, "the contents differ after a kill at {call} {nth}");
            member.stop();
            nth += 1;
        }
        assert!(nth > steps_min, "only {nth} calls of {call}");
    }
    member.start();
    member.call_as(&log_in(&member, "till", "till"), "kv/put", &key("orders/2")).unwrap();
    member
        .call_as(
            &log_in(&member, "root", "root"),
            "auth/user/add",
            &json!({ "name": "new", "password": "of raftmap" }),
        )
        .unwrap();
    let expected = contents(&member);
    save(&member, "from-raftmap.db", &["--user", "root:root"]);
    member.stop();

    // On the directory of raftmap, etcd must not start an empty cluster, nor keep raftmap from returning.
    member.is_real = true;
    for _ in 0..2 {
        member.spawn();
        assert_ne!(member.exit_code(), Some(0));
    }
    member.is_real = false;
    member.start();
    member.stop();

    member.is_real = true;
    restore(&member, "from-raftmap.db");
    member.start();
    assert!(contents(&member) == expected, "the contents differ in etcd");
    log_in(&member, "new", "of raftmap");
    member.refuses(&log_in(&member, "till", "till"), "kv/put", &key("prices/1"), "permission denied");
}

#[track_caller]
fn assert_refused_untouched(member: &mut Member, expected: &str) {
    let before = fingerprint(&member.data_dir());
    member.is_real = false;
    let error = run(&mut member.command()).failure(1);
    // After such a line, Bitnami's scripts delete the directory.
    assert!(error.contains(expected) && !error.to_lowercase().contains("fatal"), "{error}");
    assert_eq!(fingerprint(&member.data_dir()), before);
}

#[test]
#[ignore = "needs etcd"]
fn a_used_directory_is_converted_only_if_it_has_every_write() {
    let folder = tempfile::tempdir().unwrap();
    let mut members = cluster::<2>(folder.path(), "http");
    members.iter_mut().for_each(|member| member.is_real = true);
    start_all(&mut members);
    members.iter_mut().for_each(Member::stop);
    assert_refused_untouched(&mut members[0], "may lack what other members have");

    let mut alone = Member::new(folder.path(), "alone", "http");
    (alone.is_real, alone.flags) = (true, "--backend-batch-interval 1h".to_owned());
    alone.start();
    // This writes the members to the database.
    alone.stop();
    alone.start();
    alone.put("only in the log", "");
    let mut beside = Member::new(folder.path(), "beside", "http");
    beside.flags = "--data-dir alone.etcd".to_owned();
    assert!(run(&mut beside.command()).failure(1).contains("etcd is running"));
    alone.signal(Signal::KILL);
    alone.exit_code();
    assert_refused_untouched(&mut alone, "has writes that its database lacks");

    alone.is_real = true;
    alone.start();
    alone.stop();
    let database = alone.data_dir().join("member/snap/db");
    let whole = fs::read(&database).unwrap();
    fs::write(&database, &whole[..10_000]).unwrap();
    assert_refused_untouched(&mut alone, "etcd's file db");
    fs::write(&database, whole).unwrap();
    alone.start();
    assert!(alone.has("only in the log"));
}

#[test]
#[ignore = "needs etcd"]
fn a_restored_cluster_rejects_old_members_and_those_of_another_snapshot() {
    const OTHER: &str = "or from another backup";
    let folder = tempfile::tempdir().unwrap();
    let mut members = cluster::<3>(folder.path(), "http");
    start_all(&mut members);
    for name in ["first.db", "second.db"] {
        members[0].put(name, "");
        save(&members[1], name, &[]);
    }
    let [a, b, survivor] = &mut members;
    for member in [&mut *a, &mut *b] {
        member.stop();
    }
    for member in [&mut *a, &mut *b] {
        restore(member, "first.db");
        member.spawn();
    }
    survivor.wait_for_log(OTHER);
    survivor.stop();
    restore(survivor, "second.db");
    survivor.spawn();
    survivor.wait_for_log(OTHER);
    survivor.stop();
    assert!(!a.log().contains(READY));
    restore(survivor, "first.db");
    survivor.start();
    assert!(survivor.has("first.db") && !survivor.has("second.db"));

    // A member that joins later gets the converted keys, too.
    let mut new = Member::new(folder.path(), "new", "http");
    survivor.call_when_healthy("cluster/member/add", &json!({ "peerURLs": [new.peer_url()] }));
    new.spawn_to_join(&members.each_ref());
    new.wait_for_log(READY);
    assert!(new.has("first.db"));
}

#[test]
#[ignore = "needs etcd"]
fn the_last_member_gives_a_snapshot_only_as_a_new_cluster() {
    let folder = tempfile::tempdir().unwrap();
    let mut members = cluster_for_failover::<2>(folder.path());
    start_all(&mut members);
    members[0].put("kept", "");
    assert!(members[0].has("kept"));
    let [last, other] = &mut members;
    other.stop();
    wait_until("it has no leader", || last.get("/readyz").unwrap().0 == 503);
    last.refuses("", "maintenance/snapshot", &json!({}), "--force-new-cluster");
    last.stop();
    last.flags += " --force-new-cluster";
    last.start();
    save(last, "last.db", &[]);
    last.stop();
    last.flags = format!("--initial-cluster {}={}", last.name, last.peer_url());
    restore(last, "last.db");
    last.start();
    assert!(last.has("kept"));
}

#[test]
fn after_a_crash_the_last_member_keeps_its_users_and_gives_no_snapshot_that_lacks_writes() {
    let folder = tempfile::tempdir().unwrap();
    let mut members = cluster_for_failover::<2>(folder.path());
    start_all(&mut members);
    let crash = |members: &mut [Member; 2]| {
        members.iter().for_each(|member| member.signal(Signal::KILL));
        members.iter_mut().for_each(|member| assert_eq!(member.exit_code(), None));
        members[0].spawn();
        wait_until("it listens", || members[0].get("/livez").is_ok());
    };
    let stale_read = |key: &str| json!({ "key": base64(key), "serializable": true });
    // A new cluster flushes when it records its members, which can come after the first write.
    let mut attempt = 0;
    wait_until("a write is only in the log", || {
        attempt += 1;
        let key = attempt.to_string();
        members[0].put(&key, "");
        crash(&mut members);
        let is_missing =
            !members[0].call_as("", "kv/range", &stale_read(&key)).is_ok_and(|found| found["count"] == "1");
        if is_missing {
            members[0].refuses("", "maintenance/snapshot", &json!({}), "--force-new-cluster");
        }
        members[1].start();
        members[0].wait_for_log(READY);
        is_missing
    });

    enable_users(&members[0]);
    crash(&mut members);
    members[0].refuses("", "kv/range", &stale_read("1"), "user name is empty");
}

#[test]
#[ignore = "needs etcd"]
fn a_revocation_removes_a_range_that_etcd_has_granted_twice() {
    let folder = tempfile::tempdir().unwrap();
    let [mut member] = cluster(folder.path(), "http");
    member.is_real = true;
    member.start();
    member.call("auth/role/add", &json!({ "name": "shop" }));
    let (key, end) = (base64("a"), base64("b"));
    for (kind, end) in [("READ", ""), ("READ", &end), ("READWRITE", &end)] {
        let permission = json!({ "permType": kind, "key": key, "range_end": end });
        member.call("auth/role/grant", &json!({ "name": "shop", "perm": permission }));
    }
    member.stop();
    member.is_real = false;
    member.start();
    let count = || member.call("auth/role/get", &json!({ "role": "shop" }))["perm"].as_array().unwrap().len();
    assert_eq!(count(), 3);
    member.call("auth/role/revoke", &json!({ "role": "shop", "key": key, "range_end": end }));
    assert_eq!(count(), 1);
}

#[test]
fn a_backup_of_raftmap_restores_a_member_with_its_users() {
    let folder = tempfile::tempdir().unwrap();
    let [mut member] = cluster(folder.path(), "http");
    member.start();
    fill(&member);
    let expected = contents(&member);
    member.stop();
    let raftmap = |arguments: &str| {
        run(program(env!("CARGO_BIN_EXE_raftmap")).args(arguments.split(' ')).current_dir(&folder)).text()
    };
    raftmap("recover m0.etcd/member/raftmap --out all.backup --yes");
    fs::remove_dir_all(member.data_dir().join("member/raftmap")).unwrap();
    assert_refused_untouched(&mut member, "its folder `raftmap` is gone");

    fs::remove_dir_all(member.data_dir()).unwrap();
    let addresses = format!("{},{}", member.peer, member.client);
    raftmap(&format!(
        "restore all.backup --as-etcd --cluster new --data m0.etcd --id 1 --member 1={addresses}"
    ));
    member.start();
    assert!(contents(&member) == expected, "the contents differ");
    member.refuses("", "kv/put", &key("orders/2"), "user name is empty");
}

#[test]
#[ignore = "needs etcd"]
fn a_take_over_leaves_etcd_read_only_until_its_alarm_is_disarmed() {
    let ((server, target), folder) = (server_with_etcd_port(&[]), tempfile::tempdir().unwrap());
    let mut etcd = Member::new(folder.path(), "etcd", "http");
    etcd.is_real = true;
    etcd.start();
    etcd.put("moved", "");
    server.run(&format!("import --from-etcd {} --take-over", etcd.client)).text();
    assert_eq!(target.all().kvs, EtcdClient::connect(&etcd.client.to_string()).all().kvs);
    etcd.refuses("", "kv/put", &key("later"), "corrupt cluster");
    run(program("etcdctl").args(["alarm", "disarm", "--endpoints", &etcd.client_url()])).text();
    etcd.put("later", "");
}
