//! `raftmap export --for-redis`, and imports of its files.

use std::fs;
use std::io::{self, Read};
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use raftmap_redis::dump::{Item, Reader, Value};
use serde_json::json;

use super::contents::Contents;
use super::random::fill;
use super::{ask, command, run_all, start};
use crate::import::redis_client;
use crate::support::{OneServer, run, run_with, wait_until};

/// The databases, names and values of the keys in an export.
fn exported(one: &OneServer, arguments: &str) -> Vec<(u64, String, Value)> {
    let ended = one.run(&format!("export --for-redis --out - {arguments}"));
    assert!(ended.code == Some(0) || ended.err.contains("have changed during the export"), "{}", ended.err);
    let keys = Reader::new(&ended.out[..]).unwrap().map(|item| match item.unwrap() {
        Item::Key { database, key, value, .. } => (database, key.escape_ascii().to_string(), value.unwrap()),
        Item::Functions => unreachable!(),
    });
    keys.collect()
}

#[test]
fn a_file_named_rdb_is_a_dump_with_all_databases() {
    let (one, other) = (start(), start());
    fill(&mut redis_client(&one, 0));
    one.run("put cart apples --map shop").text();
    let file = one.folder.path().join("dump.rdb");
    let ended = run(one.command(["export", "--json", "--out"]).arg(&file));
    assert!(ended.err.contains("Other maps have keys, too: shop"), "{ended:?}");
    let (summary, bytes) = (ended.json(), fs::read(&file).unwrap());
    assert!(bytes.starts_with(b"REDIS0012"));
    assert_eq!((&summary["keys"], &summary["bytes"]), (&json!(96), &json!(bytes.len())));
    assert_eq!(summary["databases"], json!(Vec::from_iter(0..16)));
    assert!(run(one.command(["export", "--out"]).arg(&file)).failure(1).contains("--force"));
    run(other.command(["import", "--strict"]).arg(&file)).text();
    Contents::of(&mut redis_client(&one, 0)).check(&mut redis_client(&other, 0), 60_000);
}

#[test]
fn a_map_or_a_prefix_selects_keys() {
    let one = start();
    assert_eq!(exported(&one, ""), []);
    run_all(&mut redis_client(&one, 0), "SET a 1, SET b 1, SELECT 15, SET a 1, SET b 1");
    one.run("put c 1 --map shop").text();
    for (arguments, expected) in [
        ("", "0a 0b 15a 15b"),
        ("a", "0a 15a"),
        ("--start b --as operator", "0b 15b"),
        ("--map redis-15", "15a 15b"),
        ("--map=", "0a 0b"),
        ("--map shop", "0c"),
    ] {
        let keys = exported(&one, arguments).into_iter().map(|(database, key, _)| format!("{database}{key}"));
        assert_eq!(keys.collect::<Vec<_>>().join(" "), expected, "{arguments}");
    }
}

#[test]
fn an_operator_gets_all_databases_at_one_revision_while_clients_write() {
    let one = start();
    let (mut client, is_over) = (redis_client(&one, 0), AtomicBool::new(false));
    let mut count = move || run_all(&mut client, "SELECT 0, INCR n, SELECT 15, INCR n");
    count();
    thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                count();
            }
        });
        let _ends_the_writer = scopeguard::guard((), |()| is_over.store(true, Ordering::Relaxed));
        for _ in 0..5 {
            let numbers = exported(&one, "--as operator").into_iter().map(|(.., value)| match value {
                Value::String(number) => str::from_utf8(&number).unwrap().parse().unwrap(),
                other => panic!("{other:?}"),
            });
            let [first, last]: [u64; 2] = numbers.collect::<Vec<_>>().try_into().unwrap();
            assert!(first == last || first == last + 1, "{first} and {last}");
        }
    });
}

#[test]
#[ignore = "needs time: a collection of 300 MiB"]
fn the_memory_of_an_export_does_not_grow_with_a_collection() {
    const ITEM_BYTES: usize = 16 << 10;
    let one = start();
    let client = &mut redis_client(&one, 0);
    (0..300).for_each(|_| command("RPUSH jobs").arg(vec![vec![b'x'; ITEM_BYTES]; 64]).exec(client).unwrap());
    run_all(client, "SELECT 1, SET other 1");
    for user in ["client", "operator"] {
        let mut export = one.command(["export", "--for-redis", "--out", "-", "--as", user]);
        let mut export = export.stdout(Stdio::piped()).spawn().unwrap();
        let mut file = export.stdout.take().unwrap();
        // The header is written after all keys have been read.
        file.read_exact(&mut [0; 9]).unwrap();
        let status = fs::read_to_string(format!("/proc/{}/status", export.id())).unwrap();
        let peak = status.split_whitespace().skip_while(|word| *word != "VmHWM:").nth(1);
        let peak_mib = peak.unwrap().parse::<u64>().unwrap() >> 10;
        assert!(io::copy(&mut file, &mut io::sink()).unwrap() > 300 << 20);
        assert!(export.wait().unwrap().success());
        assert!(peak_mib < 200, "{user}: {peak_mib} MiB");
    }
}

#[test]
fn an_export_says_what_its_file_lacks() {
    let one = OneServer::start_with(&["--redis-listen", "127.0.0.1:0", "--redis-receipts"]);
    let client = &mut redis_client(&one, 0);
    run_all(
        client,
        "HSET h f v, HEXPIRE h 900 FIELDS 1 f, XGROUP CREATE x g 0 MKSTREAM, XGROUP CREATECONSUMER x g c",
    );
    let ended = one.run("export --for-redis --out - --target redis-7.0");
    assert!(
        ended.out.starts_with(b"REDIS0010") && ended.err.contains("XINFO shows for 1 stream"),
        "{ended:?}"
    );
    assert!(ended.failure(7).contains("lacks the expiry times of 1 hash field"));
    assert!(one.run("export --for-redis --out - --target valkey-9.0").out.starts_with(b"VALKEY080"));

    // A receipt lasts for some seconds, unless its client sends another command.
    wait_until("a receipt is reported", || {
        command("RPUSH jobs one").exec(client).unwrap();
        ask::<()>(client, "BRPOP jobs 0");
        let ended = one.run("export --for-redis --out -");
        ended.code == Some(7) && ended.err.contains("had not confirmed yet")
    });
}

#[test]
fn an_import_into_a_map_with_keys_says_so() {
    let one = start();
    let import = |map: &str| run_with(&mut one.command(["import", "-", "--map", map]), b"a\t1\n").err;
    assert_eq!([import(""), import("shop")], ["", ""]);
    assert!(import("").contains("the default map already has keys"));
    assert!(import("shop").contains("the map shop already has keys"));
}
