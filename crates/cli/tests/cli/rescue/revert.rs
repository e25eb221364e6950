//! `raftmap revert`.

use std::fs;
use std::process::{Command, Stdio};

use raftmap_torture::{Shim, SystemFault};
use serde_json::json;

use crate::etcd_client::server_with_etcd_port;
use crate::gate::Gate;
use crate::import::{redis_client, redis_reply};
use crate::screen::Screen;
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
    for line in ["del a/gone b", "put a/changed 2", "put a/new 2", "put a/brief 1 --ttl-ms 600000"] {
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

const REDIS: [&str; 2] = ["--redis-listen", "127.0.0.1:0"];

fn redis_all(one: &OneServer, lines: &str) -> Vec<String> {
    lines.split("; ").map(|line| redis_reply(one, line).trim().to_owned()).collect()
}

#[test]
fn what_was_only_renewed_or_has_expired_is_no_damage() {
    let (one, etcd) = server_with_etcd_port(&REDIS);
    redis_all(&one, "set session cart ex 600; set kept 1 ex 600; set cut 1; set gone 1");
    for hash in ["renewed", "persisted", "aged", "cut-field", "edited", "pruned", "grown"] {
        redis_all(&one, &format!("hset {hash} a 1 b 2; hexpire {hash} 600 fields 1 b"));
    }
    [26, 27].into_iter().for_each(|lease| etcd.grant(lease, 600));
    ["service", "lock/1a"].into_iter().for_each(|key| _ = etcd.put(key, "", 26));
    redis_all(&one, "hpexpire aged 2000 fields 1 b; hsetex ended px 2000 fields 1 a 1");
    text(&one, BACKUP);
    redis_all(
        &one,
        "expire session 86400; persist kept; hexpire renewed 86400 fields 1 b; hpersist persisted fields 1 b",
    );
    etcd.put("service", "", 27);
    etcd.delete("lock/1a");
    wait_until("the fields have expired", || redis_all(&one, "hlen aged; hlen ended") == ["1", "0"]);
    let revision = || run(&mut command(&one, "get cut --json")).json()["revision"].clone();
    let (before, token) = (text(&one, "export --format jsonl"), revision());

    redis_all(
        &one,
        "del gone; hexpire cut-field 300 fields 1 b; hset edited a 9; hdel pruned b; hset grown c 3",
    );
    text(&one, "extend cut --ttl-ms 600000");
    let shown = text(&one, "revert saved --all-maps --yes");
    assert!(shown.contains("1 key: of released locks") && shown.ends_with("reverted 6 keys\n"), "{shown}");
    assert!(shown.contains("4 keys with expiring fields as a whole"), "{shown}");
    assert_eq!((text(&one, "export --format jsonl"), revision()), (before, token));
    assert_eq!(etcd.all().kvs.iter().map(|kv| kv.lease).collect::<Vec<_>>(), [27]);
    assert!(text(&one, "revert saved lock/1a --map etcd --yes").ends_with("reverted 1 key\n"));
}

#[test]
fn only_missing_keys_come_back_with_the_flag_and_unknown_names_are_reported() {
    let one = OneServer::start_with(&REDIS);
    redis_all(&one, "set lock ann ex 600; mset stock 5 a 1 b 1");
    text(&one, BACKUP);
    redis_all(&one, "set lock bob ex 600; decr stock; del a b; set new 1");
    let error = run(&mut command(&one, "revert saved a typo new --yes")).failure(4);
    assert!(error.contains("no such key: typo") && error.contains("no such key: new"), "{error}");
    let preview = String::from_utf8(run(&mut command(&one, "revert saved --all")).out).unwrap();
    assert!(preview.contains("1 key with an expiry time") && preview.contains("--only-missing"), "{preview}");
    let counts = run(&mut command(&one, "revert saved --all --only-missing --yes --json")).json();
    assert_eq!([&counts["brought_back"], &counts["set_back"], &counts["changed"]], [1, 0, 2]);
    assert_eq!(redis_all(&one, "get lock; get stock; exists a b new"), ["bob", "4", "3"]);
}

#[test]
fn a_write_during_the_question_is_kept_and_reported() {
    let (one, etcd) = server_with_etcd_port(&REDIS);
    let long = "x".repeat(100_000);
    redis_all(&one, &format!("mset a 1 b 1 c 1 d 1 e 1 large {long}; rpush list {long} {long}"));
    etcd.grant(7, 600);
    [("a", 0), ("b", 0), ("c", 7)].into_iter().for_each(|(key, lease)| _ = etcd.put(key, "1", lease));
    text(&one, BACKUP);
    redis_all(&one, "del a b e large list; mset c 2 new 2; expire d 600");
    etcd.delete_all();
    let (file, certs) = (one.folder.path().join("saved"), one.cluster.certs_dir().display().to_string());
    let screen = Screen::start(
        &["revert", file.to_str().unwrap(), "--all-maps", "--remove-newer", "--timeout-ms=60000"],
        &[("RAFTMAP_ENDPOINTS", one.cluster.endpoints().join(",")), ("RAFTMAP_CERTS", certs)],
    );
    screen.wait_for("Change 11 keys?");
    redis_all(&one, "mset b 3 c 3 e 1 new 3 large 3; rpush list 3; expireat d 9000000000");
    etcd.put("b", "3", 0);
    etcd.revoke(7);
    screen.press("yes\n");
    let (code, shown) = screen.end();
    let expected = ["reverted 3 keys", "left out 7 keys that changed", "left out 1 key that expired"];
    assert!(code == Some(4) && expected.iter().all(|it| shown.contains(it)), "{code:?}: {shown}");
    assert_eq!(redis_all(&one, "get b; get c; get new; get large; lindex list 0"), ["3"; 5]);
    assert_eq!(redis_all(&one, "get a; expiretime d"), ["1", "9000000000"]);
    assert_eq!(text(&one, "scan --map etcd"), "a\t1\nb\t3\n");
}

#[test]
fn large_collections_come_back_over_a_slow_link() {
    let (gate, one) = Gate::with_arguments(&REDIS);
    let payload = "x".repeat(1_100_000);
    (0..16).for_each(|job| _ = redis_reply(&one, &format!("hset job:{job} data {payload}")));
    // Servers return this one as one value, but it is written in parts.
    redis_reply(&one, &format!("hset medium a {0} b {0}", &payload[..60_000]));
    text(&one, BACKUP);
    redis_reply(&one, "flushall");
    // All jobs together take longer than any request may.
    gate.run_slowly(&mut command(&one, "revert saved --all --yes --timeout-ms 5000"), 2_000).text();
    assert!(text(&one, "revert saved --all").contains("17 keys: unchanged"));
    redis_reply(&one, "hset medium a 1");
    gate.run_slowly(&mut command(&one, "revert saved medium --yes --timeout-ms 8000"), 100).text();
    assert_eq!(redis_all(&one, "hstrlen medium a"), ["60000"]);
}

#[test]
fn the_clock_of_the_operator_does_not_decide_what_has_expired() {
    let one = OneServer::start();
    let shim = Shim::build(&one.folder.path().join("faults")).unwrap();
    for line in ["put session cart --ttl 1h", BACKUP, "export --out lines.jsonl"] {
        text(&one, line);
    }
    for line in ["revert saved --all --yes", "import lines.jsonl"] {
        text(&one, "del session");
        let mut ahead = command(&one, line);
        shim.preload("operator", &mut ahead).unwrap();
        shim.inject("operator", SystemFault::Clock(2 * 3_600_000)).unwrap();
        run(&mut ahead).text();
        assert_eq!(text(&one, "get session"), "cart", "{line}");
    }
}
