//! `raftmap revert`.

use std::fs;
use std::process::{Command, Stdio};

use serde_json::json;

use crate::etcd_client::server_with_etcd_port;
use crate::import::{redis_client, redis_reply};
use crate::support::{OneServer, run, run_with, wait_exit, wait_until};

/// The command runs in the folder of the test, which is also its `TMPDIR`.
fn command(one: &OneServer, line: &str) -> Command {
    let mut command = one.command(line.split(' '));
    command
        .current_dir(one.folder.path())
        .env("TMPDIR", one.folder.path())
        .env("RAFTMAP_TIMEOUT_MS", "60000");
    command
}

fn text(one: &OneServer, line: &str) -> String {
    run(&mut command(one, line)).text()
}

const BACKUP: &str = "backup --as operator --out saved";

#[test]
fn it_shows_first_what_would_change_and_removes_newer_keys_only_with_the_flag() {
    let one = OneServer::start();
    for line in [
        "put a/gone 1",
        "put a/changed 1",
        "put a/same 1",
        "put a/brief 1 --ttl-ms 3600000",
        "put b 1",
        BACKUP,
    ] {
        text(&one, line);
    }
    let before = text(&one, "export --format jsonl");
    for line in ["del a/gone b", "put a/changed 2", "put a/new 2", "put a/brief 1"] {
        text(&one, line);
    }
    let (damaged, revision) =
        (text(&one, "export"), || run(&mut command(&one, "get a/same --json")).json()["revision"].clone());
    let same_revision = revision();
    let asked = run(&mut command(&one, "revert saved --prefix a/"));
    let shown = String::from_utf8(asked.out.clone()).unwrap();
    assert!(
        shown.contains("  ~ a/brief\n  ~ a/changed\n  + a/gone\n")
            && shown.contains("1 key: newer, and kept"),
        "{shown}"
    );
    assert!(asked.failure(2).contains("--yes"));
    let mut broken = fs::read(one.folder.path().join("saved")).unwrap();
    *broken.last_mut().unwrap() ^= 1;
    run_with(&mut command(&one, "revert - --all --yes"), &broken).failure(6);
    assert_eq!(text(&one, "export"), damaged);

    assert!(text(&one, "revert saved a/gone --yes").ends_with("reverted 1 key\n"));
    text(&one, "revert saved --prefix a/ --yes");
    assert_eq!([text(&one, "count a/"), text(&one, "count b")], ["5\n", "0\n"]);
    text(&one, "revert saved --all --remove-newer --yes");
    assert_eq!((text(&one, "export --format jsonl"), revision()), (before, same_revision));
    let error = run(&mut command(&one, "revert saved b --map typo")).failure(4);
    assert!(error.contains("there are keys in the default map"), "{error}");
}

#[test]
fn all_maps_come_back_with_collections_large_values_and_leases() {
    let (one, etcd) = server_with_etcd_port(&["--redis-listen", "127.0.0.1:0"]);
    let words = (0..260).map(|nth| format!("{nth:0300}")).collect::<Vec<_>>().join(" ");
    for line in ["rpush list", "sadd set", "hset hash", "xadd stream 1-1"] {
        redis_reply(&one, &format!("{line} {words}"));
    }
    for line in
        ["expire list 3600", "hsetex hash ex 3600 fields 1 f v", "xgroup create empty mail $ mkstream"]
    {
        redis_reply(&one, line);
    }
    let mut other = redis_client(&one, 3);
    redis::cmd("SET").arg("large").arg(vec![7_u8; 2 << 20]).exec(&mut other).unwrap();
    redis::cmd("RPUSH").arg("jobs").arg(vec![8_u8; 2 << 20]).exec(&mut other).unwrap();
    for (key, lease) in [("plain", 0), ("leased", 7), ("lock", 8)] {
        (lease > 0).then(|| etcd.grant(lease, 3600));
        etcd.put(key, "saved", lease);
    }
    text(&one, BACKUP);
    let all =
        || ["--map=", "--map=3", "--map=9"].map(|map| text(&one, &format!("export --format jsonl {map}")));
    let before = all();

    redis_reply(&one, "flushall");
    redis_reply(&one, "set set no-longer-a-set");
    text(&one, "put newer map --map 9");
    etcd.delete_all();
    etcd.revoke(8);
    let revision = etcd.put("newer", "", 0);
    let revert = || run(&mut command(&one, "revert saved --all-maps --remove-newer --yes --json")).json();
    let counts =
        json!({ "brought_back": 8, "set_back": 1, "deleted": 2, "newer": 0, "expired": 1, "unchanged": 0 });
    assert_eq!(revert(), counts);
    assert!(all() == before, "the exports differ");
    let keys: Vec<_> =
        etcd.all().kvs.into_iter().map(|kv| (kv.key, kv.lease, kv.mod_revision > revision)).collect();
    assert_eq!(keys, [("leased".into(), 7, true), ("plain".into(), 0, true)]);
    assert_eq!(revert()["unchanged"], 9);

    // Only a lease differs, and a lock has a new holder.
    etcd.put("plain", "saved", 7);
    etcd.put("lock", "renewed", 7);
    let counts = revert();
    assert_eq!([&counts["set_back"], &counts["expired"], &counts["deleted"]], [1, 1, 0]);
    assert_eq!(etcd.all().kvs.iter().map(|kv| kv.lease).collect::<Vec<_>>(), [7, 7, 0]);
}

#[test]
fn a_killed_revert_is_repeated_and_a_watcher_sees_the_keys() {
    let one = OneServer::start();
    let lines: String = (0..20_000).map(|number| format!("{number:05}\tpaid\n")).collect();
    run_with(&mut command(&one, "import - --map orders"), lines.as_bytes()).text();
    text(&one, BACKUP);
    text(&one, "map drop orders");
    let events = one.folder.path().join("events");
    let mut watch = command(&one, "watch --map orders 1999");
    let mut watcher = watch.stdout(fs::File::create(&events).unwrap()).spawn().unwrap();
    let revert = "revert saved --all --map orders --yes";
    let mut first = command(&one, revert).stdout(Stdio::null()).spawn().unwrap();
    wait_until("the first keys are back", || {
        run(&mut command(&one, "get 00000 --map orders")).code == Some(0)
    });
    first.kill().unwrap();
    wait_exit(&mut first);

    text(&one, revert);
    assert!(text(&one, "export --map orders --format tsv") == lines, "the keys differ");
    wait_until("the watcher has the last key", || fs::read_to_string(&events).unwrap().contains("19999"));
    watcher.kill().unwrap();
    wait_exit(&mut watcher);
    let names = fs::read_dir(one.folder.path()).unwrap().map(|entry| entry.unwrap().file_name());
    assert_eq!(names.filter(|name| name.to_string_lossy().starts_with("raftmap-revert-")).count(), 0);
}

#[test]
fn a_user_who_may_only_read_reverts_nothing() {
    let (source, etcd) = server_with_etcd_port(&[]);
    text(&source, "put key saved");
    etcd.put("key", "saved", 0);
    text(&source, BACKUP);
    let users = "[roles.all]\nread = [\"\"]\netcd.read = [\"\"]\n[users.client]\nroles = [\"all\"]";
    let one = OneServer::start_with(&["--users", source.file("users.toml", users).to_str().unwrap()]);
    fs::copy(source.folder.path().join("saved"), one.folder.path().join("saved")).unwrap();
    for map in ["--map=", "--map=etcd"] {
        let refused = run(&mut command(&one, &format!("revert saved {map} --all --yes")));
        assert!(refused.code != Some(0) && refused.err.contains("DENIED"), "{refused:?}");
        assert_eq!(text(&one, &format!("count {map}")), "0\n");
        text(&one, &format!("revert saved {map} --all --yes --as operator"));
        assert_eq!(text(&one, &format!("get key {map}")), "saved");
    }
}
