//! A Redis transaction or script depends on all that it has read: also on absent keys, listings and counts. The expected
//! replies are those of Redis.

use std::sync::Barrier;
use std::thread::scope;
use std::time::Duration;

use redis::Connection;
use tokio::task::block_in_place;

use crate::redis::{ARGUMENTS, Redis};
use crate::redis_databases::connect;
use crate::redis_distance::distant_servers;
use crate::redis_pipelines::{send, text, with_addresses};
use crate::support::{World, until};

pub(crate) fn eval(client: &mut Connection, script: &str, words: &[&str]) -> String {
    text(redis::cmd("EVAL").arg(script).arg(words).query(client).unwrap_or_else(|error| panic!("{error}")))
}

/// The reply to `EXEC`.
fn exec(client: &mut Connection, lines: &str) -> String {
    send(client, &format!("MULTI, {lines}, EXEC")).pop().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn watch_notices_a_key_that_came_and_went_through_any_server() {
    let world = World::start_with(&ARGUMENTS).await;
    with_addresses(&world, |servers| {
        let cases = [
            ("ZADD due 1 job, PING, ZREM due job", "nil"),
            ("MULTI, SET due 1, DEL due, EXEC", "nil"),
            ("EVAL redis.call('rpush','due',1)return(redis.call('lpop','due')) 0", "nil"),
            ("SET other 1, RENAME other due, UNWATCH, DEL due", "nil"),
            ("SET due 1, UNWATCH, FLUSHDB", "nil"),
            ("DEL due", "[1]"),
            ("ZREM due job, EXPIRE due 5, SET due 1 XX", "[1]"),
            ("SET other 1, FLUSHDB", "[1]"),
            ("SET other 1, DEL other, SELECT 2, SET due 1, DEL due, SELECT 1", "[1]"),
        ];
        for (watcher, writer) in [(0, 0), (0, 1), (1, 0), (1, 2)] {
            let (mut watcher, mut writer) = (connect(&servers[watcher], 1), connect(&servers[writer], 1));
            for (writes, expected) in cases {
                for transaction in ["SADD done job", "EXISTS present"] {
                    send(&mut watcher, "DEL done, WATCH due");
                    send(&mut writer, writes);
                    send(&mut writer, "SET present 1");
                    assert_eq!(exec(&mut watcher, transaction), expected, "{writes}; {transaction}");
                }
            }
            send(&mut watcher, "WATCH present");
            send(&mut writer, "EXPIRE present 100, UNWATCH, PERSIST present");
            assert_eq!(exec(&mut watcher, "SET done 1"), "nil");
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn watch_notices_other_ports_and_expiry_but_no_unrelated_keys() {
    let world = World::start_with(&ARGUMENTS).await;
    let (own, follower) =
        (world.client_among(&world.ids()).await, world.others(&[world.leader().await.unwrap()])[0]);
    let mut client = block_in_place(|| connect(&Redis::address_of(&world, follower).unwrap(), 0));
    let mut ask = |lines: &str| block_in_place(|| send(&mut client, lines).pop().unwrap());

    ask("WATCH flag");
    own.put("flag", "on").await.unwrap();
    own.delete("flag").await.unwrap();
    assert_eq!(ask("MULTI, INCR count, EXEC"), "nil");

    ask("WATCH flag");
    own.put("flag", "on").ttl(Duration::from_millis(1)).await.unwrap();
    until("the flag to expire", async || own.get("flag").await.unwrap().is_none().then_some(())).await;
    assert_eq!(ask("MULTI, INCR count, EXEC"), "nil");

    ask("WATCH flag");
    for command in ["redis.call('SET', n, 1)", "redis.call('DEL', n)"] {
        let script = format!("for n = 1, 30000 do {command} end return 1");
        let address = Redis::address_of(&world, follower).unwrap();
        assert_eq!(block_in_place(|| eval(&mut connect(&address, 0), &script, &["0"])), "1");
        // On a slow machine, the follower lags so far that it sends its clients away.
        world.agree(&world.ids()).await;
        until("the follower to serve", async || {
            let reply = Redis::connect(&world, follower).await.ok()?.ask("EXISTS flag").await.ok()?;
            (reply == ":0").then_some(())
        })
        .await;
    }
    assert_eq!(ask("MULTI, INCR count, EXEC"), "[1]");
}

#[tokio::test(flavor = "multi_thread")]
async fn workers_that_watch_a_queue_take_each_job_once() {
    const JOBS: usize = 60;
    let world = World::start_with(&ARGUMENTS).await;
    with_addresses(&world, |servers| {
        let work = |mut client: Connection| {
            while send(&mut client, "LLEN running")[0].parse::<usize>().unwrap() < JOBS {
                match send(&mut client, "WATCH due, ZRANGE due 0 0")[1].trim_matches(['[', ']']) {
                    "" => drop(send(&mut client, "UNWATCH")),
                    job => drop(exec(&mut client, &format!("ZREM due {job}, RPUSH running {job}"))),
                }
            }
        };
        let mut producer = connect(&servers[0], 0);
        scope(|threads| {
            for nth in 0..6 {
                let client = connect(&servers[nth % 3], 0);
                threads.spawn(move || work(client));
            }
            for job in 0..JOBS {
                send(&mut producer, &format!("ZADD due 1 {job}"));
                // The queue must often be empty.
                while send(&mut producer, "EXISTS due, LLEN running").as_slice() == ["1", &job.to_string()] {}
            }
        });
        let all: Vec<_> = (0..JOBS).map(|job| job.to_string()).collect();
        assert_eq!(send(&mut producer, "LRANGE running 0 -1")[0], format!("[{}]", all.join(" ")));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn scripts_that_list_or_count_keys_admit_no_more_than_their_limit() {
    let counts = [
        "#redis.call('KEYS', 'session:*')",
        "#redis.call('SCAN', 0, 'MATCH', '*ssion:*', 'COUNT', 100)[2]",
        "redis.call('DBSIZE')",
        "(redis.call('RANDOMKEY') and 3 or 0)",
    ];
    let (world, _network, _) = distant_servers(Duration::from_millis(3)).await;
    with_addresses(&world, move |servers| {
        for (database, (count, names_key)) in (0..).zip(counts.iter().flat_map(|it| [(it, "0"), (it, "1")])) {
            let script = format!(
                "if {count} >= 3 then return 0 end redis.call('SET', ARGV[1] or KEYS[1], 1) return 1"
            );
            let start = Barrier::new(12);
            let enter = |nth: usize| {
                let mut client = connect(&servers[nth % 3], database);
                start.wait();
                eval(&mut client, &script, &[names_key, &format!("session:{nth}")])
            };
            let admitted = scope(|threads| {
                let clients: Vec<_> = (0..12).map(|nth| threads.spawn(move || enter(nth))).collect();
                clients.into_iter().map(|client| client.join().unwrap()).filter(|reply| reply == "1").count()
            });
            assert_eq!(admitted, if count.contains("RANDOMKEY") { 1 } else { 3 }, "{count}");
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn listings_in_a_transaction_or_script_see_its_changes() {
    let world = World::start_with(&ARGUMENTS).await;
    with_addresses(&world, |servers| {
        let mut client = connect(&servers[1], 3);
        assert_eq!(
            exec(&mut client, "DBSIZE, RANDOMKEY, SET only 1, RANDOMKEY, DEL only"),
            "[0 nil OK only 1]"
        );
        send(&mut client, "MSET a 1 c 1 e 1, HSETEX h EX 100 FIELDS 1 f v");
        assert_eq!(
            exec(
                &mut client,
                "DEL a, SET b 1, DEL c, SADD c m, KEYS *, DBSIZE, SCAN 0 TYPE set, KEYS e*, SCAN x"
            ),
            "[1 OK 1 1 [b c e h] 4 [0 [c]] [e] ERR]"
        );
        let rename_all = "local cursor, count = '0', 0 repeat
            local page = redis.call('SCAN', cursor, 'MATCH', 'old:*', 'COUNT', 7)
            for _, key in ipairs(page[2]) do redis.call('RENAME', key, 'new' .. key) count = count + 1 end
            cursor = page[1]
            until cursor == '0' return {count, #redis.call('KEYS', 'new*'), #redis.call('KEYS', 'old*')}";
        eval(&mut client, "for n = 1, 100 do redis.call('SET', 'old:' .. n, n) end", &["0"]);
        let script = format!("for n = 101, 150 do redis.call('SET', 'old:' .. n, n) end {rename_all}");
        assert_eq!(eval(&mut client, &script, &["0"]), "[150 150 0]");
        let of_others = "redis.call('SELECT', 3) local count = redis.call('DBSIZE')
            redis.call('SELECT', 0) return redis.call('INCRBY', 'total', count)";
        assert_eq!(eval(&mut connect(&servers[2], 0), of_others, &["0"]), "154");
    })
    .await;
}
