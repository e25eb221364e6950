//! Redis commands, scripts and transactions of the sizes that job libraries make. Within the limits, the expected
//! replies are those of Redis.

use std::sync::Barrier;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use redis::{Connection, Value};

use crate::redis::ARGUMENTS;
use crate::redis_databases::{ask, connect};
use crate::redis_pipelines::{send, text, with_addresses};
use crate::redis_pubsub::cpu_seconds;
use crate::support::{TEST_TIMEOUT, World, until};

/// Like BullMQ's `drain`: it deletes each job, and five keys that most jobs do not have.
const DRAIN: &str = "local ids = redis.call('lrange', 'wait', 0, -1)
    for _, id in ipairs(ids) do
      local job = 'job:' .. id
      redis.call('del', job, job .. ':a', job .. ':b', job .. ':c', job .. ':d', job .. ':e')
    end
    redis.call('del', 'wait')
    return #ids";

async fn one_server(arguments: &[&str]) -> World {
    let arguments = ARGUMENTS.iter().chain(arguments).map(Into::into);
    let mut world = World::create_with(1, |plan| plan.serve_arguments.extend(arguments)).await;
    world.form().await;
    world
}

/// The reply, or the text of the error.
fn eval(client: &mut Connection, script: &str) -> String {
    redis::cmd("EVAL").arg((script, 0)).query::<Value>(client).map_or_else(|error| error.to_string(), text)
}

/// Adds jobs in one transaction, like RQ's `enqueue_many`.
fn add_jobs(client: &mut Connection, count: usize) {
    let mut all = redis::pipe();
    for id in 0..count {
        all.hset(format!("job:{id}"), "data", "{}")
            .hset(format!("job:{id}"), "status", "queued")
            .rpush("wait", id);
    }
    let replies: Vec<usize> = all.atomic().query(client).unwrap();
    assert_eq!(replies, Vec::from_iter((1..=count).flat_map(|len| [1, 1, len])));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: large sizes"]
async fn jobs_are_added_promoted_and_drained_in_bulk() {
    with_addresses(&one_server(&[]).await, |servers| {
        let (mut client, job) = (connect(&servers[0], 0), "j".repeat(5000));
        add_jobs(&mut client, 4000);
        assert_eq!(eval(&mut client, DRAIN), "4000");
        assert_eq!(ask::<usize>(&mut client, "DBSIZE"), 0);

        let delayed = (0..1000).map(|id| format!("HSET job:{id} data {job} delay 500, ZADD delayed {id} {id}"));
        send(&mut client, &Vec::from_iter(delayed).join(", "));
        let fetch = "for _, id in ipairs(redis.call('zrange', 'delayed', 0, -1)) do
              redis.call('zrem', 'delayed', id) redis.call('lpush', 'wait', id) redis.call('hset', 'job:' .. id, 'delay', 0)
            end
            return redis.call('rpop', 'wait')";
        assert_eq!(eval(&mut client, fetch), "0");
        assert_eq!(send(&mut client, "LLEN wait, EXISTS delayed, HGET job:999 delay"), ["999", "0", "0"]);

        let jobs = [vec![job; 1000], vec!["j".repeat(1_200_000)]].concat();
        assert_eq!(redis::cmd("RPUSH").arg(("bulk", &jobs)).query::<usize>(&mut client).unwrap(), 1001);
        assert!(ask::<Vec<String>>(&mut client, "LRANGE bulk 0 -1") == jobs);
    })
    .await;
}

/// The script uses 180,000 keys, so it runs in the highest class of sizes.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: large sizes"]
async fn a_queue_of_30_000_jobs_is_drained() {
    let world = one_server(&[]).await;
    with_addresses(&world, |servers| {
        let (mut client, ids) = (connect(&servers[0], 0), Vec::from_iter(0..30_000));
        let jobs = Vec::from_iter(ids.iter().map(|id| (format!("job:{id}"), "{}")));
        redis::pipe().mset(&jobs).rpush("wait", ids).exec(&mut client).unwrap();
    })
    .await;
    with_addresses(&world, |servers| {
        let mut client = connect(&servers[0], 0);
        assert_eq!(eval(&mut client, DRAIN), "30000");
        assert_eq!(send(&mut client, "KEYS *"), ["[]"]);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_or_transaction_that_meets_a_limit_changes_nothing() {
    let limits =
        ["--redis-value-bytes-max=1000", "--redis-write-bytes-max=1000", "--redis-write-keys-max=10"];
    with_addresses(&one_server(&limits).await, |servers| {
        let mut client = connect(&servers[0], 0);
        send(&mut client, "RPUSH wait job");
        for (commands, flag) in [
            ("redis.pcall('rpush', 'active', ('x'):rep(140000))", "value-bytes"),
            ("pcall(redis.call, 'setrange', 'active', 140000, 'x')", "value-bytes"),
            ("while true do redis.pcall('rpush', 'active', ('x'):rep(1000)) end", "write-bytes"),
            (
                "for i = 0, 15 do redis.call('select', i) redis.pcall('publish', 'c', ('x'):rep(20000)) end",
                "write-bytes",
            ),
            ("for i = 1, 10 do redis.pcall('exists', i) end", "write-keys"),
        ] {
            let error = eval(&mut client, &format!("redis.call('lpop', 'wait') {commands}"));
            assert!(error.contains(&format!("--redis-{flag}-max")), "{commands}: {error}");
        }
        let [grown, large, huge] = [60_000, 70_000, 300_000].map(|bytes| "x".repeat(bytes));
        for (commands, expected) in [
            (format!("RPUSH active {large}"), "ERR EXECABORT"),
            (format!("RPUSH active {huge}, PING"), "ERR QUEUED EXECABORT"),
            (format!("RPUSH active {grown} {grown} {grown}"), "QUEUED ERR"),
            ("SETRANGE active 140000 x".to_owned(), "QUEUED ERR"),
        ] {
            let replies = send(&mut client, &format!("MULTI, LPOP wait, {commands}, EXEC"));
            assert_eq!(replies[2..].join(" "), expected, "{commands:.30}");
        }
        assert_eq!(
            send(&mut client, "DEL wait 1 2 3 4 5 6 7 8 9 10, LPOP wait, DBSIZE"),
            ["ERR", "job", "0"]
        );
        // A library has added to a job, and its script adds more.
        assert_eq!(send(&mut client, &format!("RPUSH wait {grown}")), ["1"]);
        assert_eq!(
            eval(&mut client, "return redis.call('rpush', 'active', redis.call('lpop', 'wait'):rep(2))"),
            "1"
        );
    })
    .await;
}

/// Lua keeps all strings in a hash table. Its own hash function looks at only 32 bytes of each.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: large sizes"]
async fn a_script_reads_similar_jobs_as_fast_as_random_ones() {
    const JOBS: usize = 20_000;
    let world = one_server(&[]).await;
    with_addresses(&world, |servers| {
        let mut client = connect(&servers[0], 0);
        let mut cost = |key: &str, job: fn(usize) -> String| {
            for first in (0..JOBS).step_by(1000) {
                redis::cmd("RPUSH")
                    .arg(key)
                    .arg(Vec::from_iter((first..first + 1000).map(job)))
                    .exec(&mut client)
                    .unwrap();
            }
            let mut read = || {
                let before = cpu_seconds(&mut client);
                assert_eq!(
                    eval(&mut client, &format!("return #redis.call('lrange', '{key}', 0, -1)")),
                    JOBS.to_string()
                );
                cpu_seconds(&mut client) - before
            };
            // The first read can include work for the writes.
            read().min(read())
        };
        let random = cost("random", |_| std::iter::repeat_with(fastrand::alphanumeric).take(1024).collect());
        let similar =
            cost("similar", |user| format!(r#"{{"user":{},"text":"{}"}}"#, 100_000 + user, "t".repeat(1000)));
        assert!(similar < 4.0 * random + 0.3, "{similar} s for similar jobs, {random} s for random ones");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: large sizes"]
async fn a_large_script_finishes_while_workers_at_all_servers_use_its_keys() {
    let world = World::start_with(&ARGUMENTS).await;
    with_addresses(&world, |servers| {
        let mut client = connect(&servers[1], 0);
        add_jobs(&mut client, 4000);
        let (have_started, is_drained, began) = (Barrier::new(4), AtomicBool::new(false), Instant::now());
        let work = |server: &str| {
            let (mut worker, mut taken) = (connect(server, 0), 0);
            have_started.wait();
            while !is_drained.load(Ordering::Relaxed) && began.elapsed() < TEST_TIMEOUT {
                taken += ask::<Option<u64>>(&mut worker, "LPOP wait").iter().count();
                ask::<u64>(&mut worker, "INCR job:3999:e");
            }
            taken
        };
        let (drained, taken) = std::thread::scope(|scope| {
            let workers = Vec::from_iter(servers.iter().map(|server| scope.spawn(|| work(server))));
            have_started.wait();
            let drained = eval(&mut client, DRAIN);
            is_drained.store(true, Ordering::Relaxed);
            (drained, workers.into_iter().map(|worker| worker.join().unwrap()).sum::<usize>())
        });
        assert_eq!(drained, (4000 - taken).to_string());
        assert!(taken < 2000, "the script was still large, unless the workers took {taken}");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: large sizes"]
async fn a_large_write_changes_all_keys_or_none_if_its_leader_is_killed() {
    // These are 8 parts and a commit.
    const KEYS: usize = 16_000;
    let mut world = World::start_with(&ARGUMENTS).await;
    for (entries, database) in [(2, 1), (9, 2)] {
        let leader = world.agree(&world.ids()).await;
        let mut mset = redis::cmd("MSET");
        mset.arg(Vec::from_iter((0..KEYS).map(|nth| (nth, "v".repeat(200)))));
        let mut client = with_addresses(&world, move |servers| connect(&servers[0], database)).await;
        // The metric of this index can be a second old.
        let committed = async || Some(world.status(leader).await?.commit_index);
        let before = until("the commit index", &committed).await;
        let write = tokio::task::spawn_blocking(move || mset.exec(&mut client).is_ok());
        until("the entries", async || (committed().await? >= before + entries).then_some(())).await;
        world.kill(leader).unwrap();
        let is_acknowledged = write.await.unwrap();
        world.agree(&world.others(&[leader])).await;
        world.start(leader).await.unwrap();
        world.agree(&world.ids()).await;
        with_addresses(&world, move |servers| {
            let keys = Vec::from_iter(0..KEYS);
            let count =
                |server: &String| redis::cmd("EXISTS").arg(&keys).query(&mut connect(server, database));
            let counts: Vec<usize> = servers.iter().map(count).collect::<Result<_, _>>().unwrap();
            assert!(counts == [KEYS; 3] || (counts == [0; 3] && !is_acknowledged), "{counts:?}");
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: large sizes"]
async fn commands_exceed_the_limits_of_the_client_port() {
    let world = World::start_with(&ARGUMENTS).await;
    with_addresses(&world, |servers| {
        let (mut client, value) = (connect(&servers[1], 1), "v".repeat(16 << 20));
        let lines = format!(
            "SET a {value}, EXPIRE a 600, GETDEL a, PUBLISH news {value}, RPUSH l {value}, BLPOP l 0"
        );
        assert!(send(&mut client, &lines) == ["OK", "1", &value, "0", "1", &format!("[l {value}]")]);
        let each = |word: fn(usize) -> String| Vec::from_iter((0..12_000).map(word)).join(" ");
        let (keys, pairs) = (each(|nth| nth.to_string()), each(|nth| format!("{nth} {nth}")));
        let lines =
            format!("MSET {pairs}, MGET {keys}, WATCH {keys}, MULTI, DEL {keys}, EXEC, EXISTS {keys}");
        assert!(
            send(&mut client, &lines) == ["OK", &format!("[{keys}]"), "OK", "OK", "QUEUED", "[12000]", "0"]
        );
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: large sizes"]
async fn one_command_deletes_many_keys_that_keep_expiring() {
    const KEYS: usize = 12_000;
    let world = World::start_with(&ARGUMENTS).await;
    with_addresses(&world, |servers| {
        let (mut client, mut all) = (connect(&servers[1], 1), redis::pipe());
        // A key expires every 10 ms, for two minutes.
        (1..=KEYS).for_each(|nth| _ = all.pset_ex(nth, "v", 10 * nth as u64));
        all.set("lasting", "v").exec(&mut client).unwrap();
        let keys = Vec::from_iter(1..=KEYS);
        let before: usize = redis::cmd("EXISTS").arg(&keys).query(&mut client).unwrap();
        let deleted: usize = redis::cmd("DEL").arg((&keys, &keys, "absent")).query(&mut client).unwrap();
        assert!((KEYS / 2..=before).contains(&deleted), "{deleted} of {before}");
        assert_eq!(send(&mut client, "KEYS *"), ["[lasting]"]);
    })
    .await;
}

/// Huey reads and removes all jobs that are due with one script.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: large sizes"]
async fn the_setting_that_the_error_names_allows_a_larger_reply() {
    let script =
        "local job, due = redis.call('get', 'job'), {} for nth = 1, 260 do due[nth] = job end return due";
    for (arguments, expected) in [(&[][..], None), (&["--redis-write-bytes-max=70000000"], Some(260))] {
        with_addresses(&one_server(arguments).await, move |servers| {
            let mut client = connect(&servers[0], 0);
            send(&mut client, "SETRANGE job 1048575 j");
            let jobs = redis::cmd("EVAL").arg((script, 0)).query::<Vec<String>>(&mut client);
            match jobs.map(|jobs| jobs.len()) {
                Err(error) if expected.is_none() => {
                    assert!(
                        error.to_string().contains("raise --redis-write-bytes-max above 67108864"),
                        "{error}"
                    )
                }
                jobs => assert_eq!(Some(jobs.unwrap()), expected),
            }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_about_keys_neither_read_nor_write_large_values() {
    const VALUE_BYTES: usize = 250_000;
    let mut world = one_server(&[]).await;
    let only = world.ids()[0];
    with_addresses(&world, |servers| {
        let (mut client, value) = (connect(&servers[0], 0), vec![b'v'; VALUE_BYTES]);
        (0..12).for_each(|key| redis::cmd("SET").arg((key, &value)).exec(&mut client).unwrap());
    })
    .await;
    world.stop(only).await.unwrap();
    world.start(only).await.unwrap();
    let io = format!("/proc/{}/io", world.pid(only).unwrap());
    with_addresses(&world, move |servers| {
        let moved_bytes = || -> usize {
            let text = std::fs::read_to_string(&io).unwrap();
            text.lines().filter_map(|line| line.split_once("char: ")?.1.parse::<usize>().ok()).sum()
        };
        let mut client = connect(&servers[0], 0);
        for (lines, replies) in [
            ("DBSIZE, KEYS 0, EXISTS 0 1 x, TYPE 2, STRLEN 3, TTL 4", "12 [0] 2 string 250000 -1"),
            ("EXPIRE 0 600", "1"),
            ("PERSIST 0, RENAME 1 one", "1 OK"),
            ("SET 2 small", "OK"),
            ("DEL 3", "1"),
            ("SET 4 small, INCR n, DEL 5, EXPIRE 6 600", "OK 1 1 1"),
            ("SET 7 small, EXISTS 8", "OK 1"),
            ("FLUSHDB, DBSIZE", "OK 0"),
        ] {
            let before = moved_bytes();
            assert_eq!(send(&mut client, lines).join(" "), replies);
            assert!(moved_bytes() - before < VALUE_BYTES, "{lines}: {} bytes", moved_bytes() - before);
        }
    })
    .await;
}
