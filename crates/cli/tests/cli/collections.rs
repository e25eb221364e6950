//! What commands other than those of Redis do with its collections, timers and large values.

use std::process::Command;

use bytes::Bytes;
use data_encoding::BASE64;
use raftmap_redis::dump::Value;
use serde_json::json;

use crate::import::{RealRedis, redis_client, redis_reply};
use crate::support::{Ended, OneServer, run, run_with, wait_until};

fn start() -> OneServer {
    OneServer::start_with(&["--redis-listen", "127.0.0.1:0"])
}

fn import(one: &OneServer, input: impl AsRef<[u8]>) -> Ended {
    run_with(&mut one.command(["import", "-"]), input.as_ref())
}

#[test]
fn no_command_leaves_a_header_without_its_elements() {
    let one = start();
    let words = (0..260).map(|nth| format!("{nth:0300}")).collect::<Vec<_>>().join(" ");
    for command in ["rpush list", "sadd set", "hset hash", "xadd stream 1-1", "xadd stream 2-1"] {
        redis_reply(&one, &format!("{command} {words}"));
    }
    redis_reply(&one, &format!("zadd zset 1 {}", words.replace(' ', " 1 ")));
    redis_reply(&one, "hsetex hash ex 3600 fields 1 f v");
    redis_reply(&one, "xgroup create empty mail $ mkstream");
    let exported = one.run("export").text();
    for key in ["list", "set", "hash", "stream", "zset", "empty"] {
        let header = one.run(&format!("get {key}")).out;
        let error = run_with(&mut one.command(["put", key, "-"]), &header).failure(2);
        assert!(error.contains("only the header of a Redis collection"), "{key}: {error}");
        let error = import(&one, one.run(&format!("scan {key} --json")).text()).failure(2);
        assert!(error.contains(&format!("line 1: the Redis collection {key} lacks")), "{error}");
    }
    for key in ["list", "zset"] {
        let whole = one.run(&format!("export {key}")).text();
        let (cut, _) = whole.trim_end().rsplit_once('\n').unwrap();
        assert!(cut.contains("elements") && import(&one, cut).failure(2).contains("lacks"), "{key}");
    }
    let (header, mut redis) = (one.run("get list").out, redis_client(&one, 0));
    redis::cmd("APPEND").arg("built").arg(&header[..9]).exec(&mut redis).unwrap();
    assert!(redis::cmd("APPEND").arg("built").arg(&header[9..]).exec(&mut redis).is_err());
    assert!(redis::cmd("SETRANGE").arg("built").arg(9).arg(&header[9..]).exec(&mut redis).is_err());
    redis_reply(&one, "del built");
    assert!(one.run("export").text() == exported);
    one.run("extend list --ttl-ms 3600000").text();
    assert_ne!(redis_reply(&one, "ttl list"), "-1\n");

    // This stream has no elements any more, although its header counts a group.
    redis_reply(&one, "xgroup destroy empty mail");
    assert!(import(&one, one.run("export").text()).text().starts_with("imported 6 keys"));
}

#[test]
#[ignore = "needs time: removes thousands of rows"]
fn collections_are_complete_while_their_removed_rows_are_freed() {
    let one = start();
    let script = "for n = 1, 2400 do redis.call('rpush', 'list', n % 2) redis.call('xadd', 'stream', n, 'f', n) end \
         for n = 1, 1200 do redis.call('zadd', 'zset', n, ('j'):rep(n % 200) .. n) end \
         redis.call('xgroup', 'create', 'stream', 'mail', 0) redis.call('xreadgroup', 'group', 'mail', 'ann', 'streams', 'stream', '>') \
         redis.call('xgroup', 'delconsumer', 'stream', 'mail', 'ann') redis.call('xtrim', 'stream', 'maxlen', 9) \
         redis.call('lrem', 'list', 0, 1) redis.call('zremrangebyrank', 'zset', 0, 1099)";
    redis::cmd("EVAL").arg(script).arg(0).exec(&mut redis_client(&one, 0)).unwrap();
    import(&one, one.run("export").out).text();
    assert_eq!(
        ["llen list", "xlen stream", "zcard zset"].map(|line| redis_reply(&one, line)).concat(),
        "1200\n9\n100\n"
    );
}

#[test]
fn timers_are_not_among_the_keys_and_work_after_an_import() {
    let one = start();
    redis_reply(&one, "rpush jobs waiting");
    redis_reply(&one, "hsetex later ex 3600 fields 1 f v");
    assert_eq!((one.run("count").text(), redis_reply(&one, "dbsize")), ("2\n".to_owned(), "2\n".to_owned()));
    assert!(one.run("del --hex --prefix 00").text().starts_with("deleted 0 keys"));

    let line = |key: &[u8], value: Value| {
        let (value, elements) = value.encode().unwrap();
        let entry = json!({ "key_base64": BASE64.encode(key), "value_base64": BASE64.encode(&value) });
        let elements =
            elements.map(|all| json!({ "elements_base64": BASE64.encode(all.bytes()) }).to_string());
        format!("{entry}\n{}\n", elements.unwrap_or_default())
    };
    let receipt = |time: u8| {
        let request = ["rpush", "jobs", "popped"].map(Bytes::from).to_vec();
        line(&[&b"\0raftmap timer\0"[..], &[time; 24]].concat(), Value::List(request))
    };
    let expired = line(b"expired", Value::Hash(vec![("f".into(), "v".into(), Some(5))]));
    let summary = import(&one, [receipt(0), receipt(1), expired, one.run("export").text()].concat()).text();
    assert!(summary.starts_with("imported 3 keys from 3 lines"), "{summary}");
    wait_until("the timer has removed the last field", || one.run("count").text() == "2\n");
    wait_until("the receipt has put its job back", || {
        redis_reply(&one, "lrange jobs 0 -1") == "waiting\npopped\n"
    });
    let exported = one.run("export");
    assert!(exported.err.contains(" 2 keys"), "{exported:?}");
}

#[test]
#[ignore = "needs Redis"]
fn large_jobs_arrive_from_redis_its_piped_dump_and_an_export() {
    // A job exceeds the limit of whole requests, too.
    let one = OneServer::start_with(&[
        "--redis-listen=127.0.0.1:0",
        "--request-bytes-max=1060000",
        "--operations-max=100",
    ]);
    let redis = RealRedis::start(one.folder.path());
    redis.run(
        "EVAL \"local job = ('j'):rep(1100000) redis.call('ZADD', 'retry', 2, job, 1, job:sub(1, 20000), 3, 'small') \
         redis.call('SET', 'a', job, 'EX', 3600)\" 0\n\
         CONFIG SET repl-diskless-sync-delay 0\n",
    );
    let job = "j".repeat(1_100_000);
    let check = |imported: Ended| {
        assert!(imported.text().starts_with("imported 2 keys"));
        for (line, expected) in [
            ("zrange retry 0 -1", format!("{}\n{job}\nsmall", &job[..20_000])),
            ("get a", job.clone()),
            ("ttl retry", "-1".to_owned()),
        ] {
            assert!(redis_reply(&one, line).trim_end() == expected, "{line}");
        }
        assert_ne!(redis_reply(&one, "ttl a"), "-1\n");
    };
    check(run(&mut one.command(["import", "--from-redis", &format!("unix://{}", redis.1.display())])));
    let dump = run(Command::new("redis-cli").arg("-s").arg(&redis.1).args(["--rdb", "-"])).out;
    for input in [dump, one.run("export").out] {
        redis_reply(&one, "flushall");
        check(import(&one, input));
    }
}
