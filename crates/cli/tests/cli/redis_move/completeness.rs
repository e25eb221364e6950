//! A move from or to Redis exits with 0 only if everything has arrived.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use redis::Connection;

use super::real_servers::{Peer, REDIS};
use super::{ask, run_all, start};
use crate::import::{redis_address, redis_client};
use crate::support::{Ended, OneServer, run, run_with, wait_until, write};

const GET_SETTINGS: &str = "CONFIG GET maxmemory notify-keyspace-events";

/// The address of `redis` ends in `query`.
fn import(one: &OneServer, redis: &Peer, query: &str, options: &str) -> Ended {
    one.run(&format!("import --from-redis unix://{}{query} {options}", redis.process.1.display()))
}

/// A server whose user `client` may write only database 0, and whose user `app` may do nothing.
fn start_with_users() -> (tempfile::TempDir, OneServer) {
    let folder = tempfile::tempdir().unwrap();
    let users =
        "[roles.first]\nread=['']\nwrite=['']\n[users.client]\nroles=['first']\n[users.app]\nroles=[]";
    let users = write(folder.path(), "users.toml", users);
    let one = OneServer::start_with(&["--users", users.to_str().unwrap()]);
    (folder, one)
}

/// Runs `act` while another client repeats `commands`.
fn during<T>(mut client: Connection, commands: &str, act: impl FnOnce() -> T) -> T {
    let is_over = AtomicBool::new(false);
    run_all(&mut client, commands);
    thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                run_all(&mut client, commands);
            }
        });
        let _ends_the_client = scopeguard::guard((), |()| is_over.store(true, Ordering::Relaxed));
        act()
    })
}

#[test]
#[ignore = "needs Redis"]
fn databases_with_keys_are_refused_unless_the_import_merges() {
    let (one, mut redis) = (start(), Peer::start(REDIS));
    one.run("put unrelated 1 --map shop").text();
    run_all(&mut redis.client, "SET a 1, SELECT 2, RPUSH jobs one");
    import(&one, &redis, "", "").text();
    for drained in ["LPOP jobs", "FLUSHALL"] {
        run_all(&mut redis.client, drained);
        let error = import(&one, &redis, "", "").failure(2);
        assert!(error.contains("already have keys: the default map (--map ''), redis-2"), "{error}");
    }
    let merged = import(&one, &redis, "", "--merge --json").json();
    assert_eq!(merged["maps_with_keys"], serde_json::json!(["", "redis-2"]));
    run_all(&mut redis_client(&one, 0), "FLUSHALL");
    import(&one, &redis, "", "").text();
}

#[test]
#[ignore = "needs Redis"]
fn the_database_of_an_address_only_selects_the_keys_for_a_map() {
    let (one, mut redis) = (start(), Peer::start(REDIS));
    run_all(&mut redis.client, "SET a 0, SELECT 1, SET a 1");
    import(&one, &redis, "?db=1", "").text();
    import(&one, &redis, "?db=1", "--map redis-5").text();
    let values = [0, 1, 5].map(|database| ask::<u8>(&mut redis_client(&one, database), "GET a"));
    assert_eq!(values, [0, 1, 1]);
    assert!(import(&one, &redis, "?db=0", "--map redis-5").failure(2).contains("`raftmap map drop redis-5`"));
}

#[test]
#[ignore = "needs Redis"]
fn writes_during_an_import_are_missing_also_if_redis_saves() {
    let (one, redis) = (start(), Peer::start(REDIS));
    let server = redis::Client::open(format!("unix://{}", redis.process.1.display())).unwrap();
    for (commands, code) in [("INCR n", 7), ("INCR n, SAVE", 7), ("GET n, DEL absent", 0), ("GET n, SAVE", 0)]
    {
        let ended =
            during(server.get_connection().unwrap(), commands, || import(&one, &redis, "", "--merge"));
        assert_eq!(ended.code, Some(code), "{commands}: {ended:?}");
        assert_eq!(ended.err.contains("has changed during the import"), code == 7, "{commands}: {ended:?}");
    }
}

#[test]
#[ignore = "needs Redis"]
fn settings_are_carried_over_unless_raftmap_lacks_them() {
    let (one, mut redis) = (start(), Peer::start(REDIS));
    let raftmap = &mut redis_client(&one, 0);
    run_all(raftmap, "CONFIG SET notify-keyspace-events Ex");
    run_all(&mut redis.client, "CONFIG SET notify-keyspace-events Kh maxmemory 1gb");
    import(&one, &redis, "", "").text();
    let expected = ["maxmemory", "1073741824", "notify-keyspace-events", "hxKE"];
    assert_eq!(ask::<Vec<String>>(raftmap, GET_SETTINGS), expected);

    run_all(&mut redis.client, "CONFIG SET notify-keyspace-events Khm maxmemory-policy allkeys-lru");
    let error = import(&one, &redis, "", "").failure(7);
    assert!(error.contains("the events of 'm'") && error.contains("evicts keys"), "{error}");
    import(&one, &redis, "", "--map not-for-redis").text();
}

#[test]
#[ignore = "needs Redis"]
fn users_and_settings_are_missing_until_the_cluster_has_them() {
    let ((_folder, one), mut redis) = (start_with_users(), Peer::start(REDIS));
    run_all(
        &mut redis.client,
        "CONFIG SET notify-keyspace-events KEA, ACL SETUSER app on, ACL SETUSER till on",
    );
    let error = import(&one, &redis, "", "").failure(7);
    assert!(error.contains("run `CONFIG SET notify-keyspace-events AKE`"), "{error}");
    assert!(error.contains("define till with"), "{error}");
    run_all(&mut redis.client, "ACL SETUSER till off");
    import(&one, &redis, "", "--as operator").text();
    import(&one, &redis, "", "").text();

    let error = one.run("export --for-redis --out - --as operator").failure(7);
    assert!(error.contains("`notify-keyspace-events AKE`") && error.contains("has no users"), "{error}");
    assert_eq!(one.run("export --for-redis --out - --map=").code, Some(0));
}

#[test]
fn an_interrupted_import_of_a_dump_continues_and_a_finished_one_is_not_repeated() {
    let (source, (_folder, one)) = (start(), start_with_users());
    run_all(&mut redis_client(&source, 0), "SET a 1 EX 900, SELECT 3, SET b 1");
    let file = one.folder.path().join("dump.rdb");
    run(source.command(["export", "--out"]).arg(&file)).text();
    let import = |options: &str| one.run(&format!("import {} {options}", file.display()));
    import("").failure(3);
    import("--as operator --restart").failure(2);
    import("--as operator").text();
    assert_eq!(one.run("get b --map redis-3 --as operator").text(), "1");
    assert!(import("--as operator").failure(2).contains("--merge"));
}

#[test]
fn a_dump_that_valkey_has_compressed_is_imported() {
    let one = start();
    let dump = zstd::encode_all(&b"VALKEY081\0\x01k\x01v\xff\0\0\0\0\0\0\0\0"[..], 0).unwrap();
    let import = |file: &[u8]| run_with(&mut one.command(["import", "-"]), file);
    assert!(import(b"VCS\x01\x01\0\x01\x04\x22\x4d\x18").failure(2).contains("tail -c +8 FILE | lz4cat"));
    import(&[b"VCS\x01\x02\0\x01", &dump[..]].concat()).text();
    assert_eq!(one.run("get k").text(), "v");
}

#[test]
fn writes_during_an_export_are_missing_unless_they_go_to_other_keys() {
    let one = start();
    run_all(&mut redis_client(&one, 1), "SET a 1");
    during(redis_client(&one, 0), "INCR n", || {
        wait_until("a write is missing", || {
            let ended = one.run("export --for-redis --out -");
            ended.code == Some(7) && ended.err.contains("have changed during the export")
        });
        assert_eq!(one.run("export --for-redis --out - --map redis-1").code, Some(0));
    });
}

#[test]
fn the_redis_port_of_another_cluster_is_a_complete_source() {
    let (source, one) = (start(), start());
    run_all(&mut redis_client(&source, 1), "SADD s m, CONFIG SET notify-keyspace-events Ex");
    one.run(&format!("import --from-redis {}", redis_address(&source))).text();
    assert_eq!(ask::<Vec<String>>(&mut redis_client(&one, 1), GET_SETTINGS)[3], "xE");
}
