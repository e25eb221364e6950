//! Data goes from real servers to raftmap and back. What those servers return is the expected result.

use std::path::Path;

use redis::Connection;
use tempfile::TempDir;

use super::contents::Contents;
use super::random::fill;
use super::{ask, command, run_all, start};
use crate::import::{RealRedis, redis_address, redis_client};
use crate::support::{Ended, OneServer, TEST_TIMEOUT, program, run, wait_until};

pub(super) const REDIS: &str = "redis-server";
const VALKEY: &str = "valkey-server";

/// An import sets the expiry time of a key with a request.
const REQUEST_MS: u64 = 60_000;

pub(super) struct Peer {
    pub(super) client: Connection,
    pub(super) process: RealRedis,
    folder: TempDir,
}

impl Peer {
    pub(super) fn start(name: &str) -> Self {
        Self::start_in(name, tempfile::tempdir().unwrap())
    }

    /// It loads the `dump.rdb` of the folder, if there is one.
    fn start_in(name: &str, folder: TempDir) -> Self {
        let process = RealRedis::start_one_of(&[name], folder.path());
        let client = redis::Client::open(format!("unix://{}", process.1.display())).unwrap();
        let mut client = client.get_connection_with_timeout(TEST_TIMEOUT).unwrap();
        wait_until("the file is loaded", || command("PING").exec(&mut client).is_ok());
        Self { client, process, folder }
    }

    /// Starts a server with an export.
    fn of_export(name: &str, one: &OneServer, arguments: &[&str]) -> (Self, Ended) {
        let folder = tempfile::tempdir().unwrap();
        let ended = run(one.command(["export", "--out"]).arg(folder.path().join("dump.rdb")).args(arguments));
        assert!(folder.path().join("dump.rdb").exists(), "{ended:?}");
        (Self::start_in(name, folder), ended)
    }
}

/// The `--target` for an installed server.
fn target_of(name: &str) -> &'static str {
    let text = run(program(name).arg("--version")).text();
    let mut numbers = text.split(['=', '.']).skip(1).map(|number| number.parse::<u8>().unwrap());
    match (name, [(); 2].map(|()| numbers.next().unwrap())) {
        (VALKEY, [..=8, _]) => "valkey-8",
        (VALKEY, [9, 0]) => "valkey-9.0",
        (VALKEY, _) => "valkey-9.1",
        (_, version) if version < [8, 8] => "redis-7.4",
        _ => "redis-8.8",
    }
}

/// Copies all keys as the usual tools do.
fn copy(contents: &Contents, from: &mut Connection, to: &mut Connection) {
    for (database, key, time_ms) in contents.keys() {
        run_all(from, &format!("SELECT {database}"));
        run_all(to, &format!("SELECT {database}"));
        let payload: Vec<u8> = command("DUMP").arg(key).query(from).unwrap();
        let restored = command("RESTORE").arg((key, time_ms.max(0), payload, "ABSTTL")).exec(to);
        assert_eq!(restored, Ok(()), "{}", key.escape_ascii());
    }
}

fn import(one: &OneServer, file: &Path) {
    run(one.command(["import", "--strict"]).arg(file)).text();
}

#[test]
#[ignore = "needs Redis"]
fn random_data_is_equal_after_dump_and_restore_in_both_directions() {
    let (one, mut redis, mut back) = (start(), Peer::start(REDIS), Peer::start(REDIS));
    let raftmap = &mut redis_client(&one, 0);
    fill(&mut redis.client);
    let expected = Contents::of(&mut redis.client);
    copy(&expected, &mut redis.client, raftmap);
    expected.check(raftmap, 0);
    copy(&expected, raftmap, &mut back.client);
    expected.check(&mut back.client, 0);
}

#[test]
#[ignore = "needs Redis and Valkey"]
fn random_data_is_equal_after_an_import_and_an_export_for_redis_and_valkey() {
    let (one, mut redis) = (start(), Peer::start(REDIS));
    fill(&mut redis.client);
    let original = Contents::of(&mut redis.client);
    run_all(&mut redis.client, "SAVE");
    import(&one, &redis.folder.path().join("dump.rdb"));
    let expected = Contents::of(&mut redis_client(&one, 0));
    for arguments in [&[][..], &["--as", "operator"]] {
        let (mut back, ended) = Peer::of_export(REDIS, &one, arguments);
        assert!(ended.err.contains("only Redis 7.4 or later loads it"), "{ended:?}");
        assert!(ended.text().contains("96 keys in 16 databases"));
        original.check(&mut back.client, REQUEST_MS);
        expected.check(&mut back.client, 0);
    }

    let (mut valkey, ended) = Peer::of_export(VALKEY, &one, &["--target", "valkey-8"]);
    assert!(ended.failure(7).contains("once loaded, they never expire"));
    let permanent = expected.clone().without_field_expiry();
    permanent.check(&mut valkey.client, 0);
    if target_of(VALKEY) != "valkey-8" {
        let (mut valkey, ended) = Peer::of_export(VALKEY, &one, &["--target", target_of(VALKEY)]);
        ended.text();
        expected.check(&mut valkey.client, 0);
    }

    // Without expiring fields, Valkey needs no option, and takes the payloads.
    let (other, mut restored) = (start(), Peer::start(VALKEY));
    let raftmap = &mut redis_client(&other, 0);
    copy(&permanent, &mut valkey.client, raftmap);
    copy(&permanent, raftmap, &mut restored.client);
    permanent.check(&mut restored.client, 0);
    let (mut loaded, ended) = Peer::of_export(VALKEY, &other, &[]);
    ended.text();
    permanent.check(&mut loaded.client, 0);
}

#[test]
#[ignore = "needs Redis and Valkey"]
fn each_server_loads_the_sizes_that_servers_encode_differently() {
    let one = start();
    let raftmap = &mut redis_client(&one, 0);
    for bytes in [62, 63, 64, 125, 126, 4095, 4096, 16_377, 16_378, 16_379, 2_097_146] {
        command("XADD x * f").arg(vec![b'v'; bytes]).arg(("g", "h")).exec(raftmap).unwrap();
    }
    let expected = Contents::of(raftmap);
    let error = run(one.command(["export", "--out"]).arg(one.folder.path().join("dump.rdb"))).err;
    assert!(error.contains("run the export with --target"), "{error}");
    // Later releases convert the sizes of 8.8.0 only in files of its version.
    assert!(one.run("export --for-redis --out - --target redis-8.8").out.starts_with(b"REDIS0014"));
    for name in [REDIS, VALKEY] {
        let (mut peer, ended) = Peer::of_export(name, &one, &["--target", target_of(name)]);
        assert_eq!((ended.code, &ended.err[..]), (Some(0), ""));
        expected.check(&mut peer.client, 0);
        let reversed = |server: &mut Connection| ask::<redis::Value>(server, "XREVRANGE x + -");
        assert!(reversed(&mut peer.client) == reversed(&mut redis_client(&one, 0)));
    }
}

#[test]
#[ignore = "needs Redis"]
fn redis_migrates_its_keys_to_raftmap() {
    let (one, mut redis) = (start(), Peer::start(REDIS));
    run_all(
        &mut redis.client,
        "SELECT 3, SET s v EX 900, HSET h f 1 g 2, HEXPIRE h 900 FIELDS 1 f, RPUSH l 1 2, SADD e m, ZADD z 2 m,
        PFADD p a, XADD x 1-1 f 1, XGROUP CREATE x g 0, XREADGROUP GROUP g c STREAMS x >",
    );
    let expected = Contents::of(&mut redis.client);
    let address = redis_address(&one);
    let (host, port) = address.rsplit_once(':').unwrap();
    let mut migrate = |option: &str| {
        run_all(&mut redis.client, "SELECT 3");
        let keys = ["KEYS", "s", "h", "l", "e", "z", "p", "x"];
        command("MIGRATE").arg((host, port, "", 3, 60_000, option)).arg(&keys).exec(&mut redis.client)
    };
    migrate("COPY").unwrap();
    assert!(migrate("COPY").unwrap_err().to_string().contains("BUSYKEY"));
    migrate("REPLACE").unwrap();
    assert_eq!(ask::<usize>(&mut redis.client, "DBSIZE"), 0);
    expected.check(&mut redis_client(&one, 0), REQUEST_MS);
}

#[test]
#[ignore = "needs Redis"]
fn redis_cli_names_the_export_when_it_cannot_get_a_dump() {
    let one = start();
    let mut cli = program("redis-cli");
    cli.args(["-u", &format!("redis://{}", redis_address(&one)), "--rdb"])
        .arg(one.folder.path().join("dump.rdb"));
    assert!(run(&mut cli).failure(1).contains("raftmap export --for-redis --out dump.rdb"));
}
