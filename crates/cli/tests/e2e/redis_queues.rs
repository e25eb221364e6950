//! Redis commands that wait for items, and units that followers forward.

use std::collections::HashSet;
use std::fs;
use std::io::Write;
use std::net::Shutdown;
use std::thread::sleep;
use std::time::{Duration, Instant};

use raftmap_node::users::Token;
use redis::{Connection, Value};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::block_in_place;

use crate::redis::{ARGUMENTS, Redis};
use crate::redis_databases::{ask, connect};
use crate::redis_pipelines::{send, text, with_addresses};
use crate::support::{TEST_TIMEOUT, World};

/// Waits until the reply to a command contains `expected`.
#[track_caller]
pub(crate) fn wait_for(server: &str, line: &str, expected: &str) {
    let (began, mut client) = (Instant::now(), connect(server, 0));
    while !send(&mut client, line)[0].contains(expected) {
        assert!(began.elapsed() < TEST_TIMEOUT, "{line}: {:?}", send(&mut client, line));
        sleep(Duration::from_millis(20));
    }
}

/// Returns a client that is blocked in a command.
pub(crate) fn block(server: &str, line: &str) -> Connection {
    block_in(0, server, line)
}

fn block_in(database: u8, server: &str, line: &str) -> Connection {
    let mut client = connect(server, database);
    let id: u64 = ask(&mut client, "CLIENT ID");
    client.send_packed_command(format!("{line}\r\n").as_bytes()).unwrap();
    wait_for(server, &format!("CLIENT LIST ID {id}"), "flags=b");
    client
}

pub(crate) fn reply(client: &mut Connection) -> String {
    text(client.recv_response().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn waiters_are_served_in_order_of_arrival_and_share_the_log_entry_of_the_push() {
    let world = World::start_with(&ARGUMENTS).await;
    let (mut waiters, mut producer) = with_addresses(&world, |servers| {
        let lines = ["BLPOP other jobs 0", "BLMOVE jobs next LEFT LEFT 0", "BLPOP next 0", "BLPOP jobs 0"];
        (lines.map(|line| block(&servers[0], line)), connect(&servers[0], 0))
    })
    .await;
    with_addresses(&world, move |_| {
        // No waiter is served within a transaction.
        assert_eq!(
            send(&mut producer, "MULTI, RPUSH jobs a b c d, LLEN jobs, INCR pushes, EXEC")[4],
            "[4 4 1]"
        );
        assert_eq!(waiters.each_mut().map(reply), ["[jobs a]", "b", "[next b]", "[jobs c]"]);
        assert_eq!(send(&mut producer, "LRANGE jobs 0 -1, EXISTS next"), ["[d]", "0"]);
    })
    .await;
    let client = world.client_among(&world.ids()).await;
    let revision = async |key: &'static str| client.get(key).await.unwrap().unwrap().revision;
    assert_eq!(revision("jobs").await, revision("pushes").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_kind_of_waiter_is_woken_by_any_server_or_times_out() {
    let world = World::start_with(&ARGUMENTS).await;
    with_addresses(&world, |servers| {
        for (database, waits, fills) in [(0, 0, 1), (1, 1, 0), (9, 1, 2)] {
            let mut producer = connect(&servers[fills], database);
            send(&mut producer, "XGROUP CREATE g group $ MKSTREAM");
            for (wait, fill, expected) in [
                ("BRPOP l 0", "LPUSH l a", "[l a]"),
                ("BLPOP r 0", "LPUSH x a, RENAME x r", "[r a]"),
                ("BZPOPMIN z 0", "ZADD z 7 a", "[z a 7]"),
                ("XREAD BLOCK 0 STREAMS s 0", "XADD s 1-1 f v", "[[s [[1-1 [f v]]]]]"),
                ("XREADGROUP GROUP group c BLOCK 0 STREAMS g >", "XADD g 1-1 f v", "[[g [[1-1 [f v]]]]]"),
                ("XREADGROUP GROUP group c BLOCK 0 STREAMS g >", "XGROUP DESTROY g group", "NOGROUP"),
            ] {
                let mut waiter = block_in(database, &servers[waits], wait);
                send(&mut producer, fill);
                assert_eq!(reply(&mut waiter), expected);
            }
            assert_eq!(send(&mut producer, "BLPOP none 0.05, XREAD BLOCK 50 STREAMS none $"), ["nil", "nil"]);
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiter_behind_another_one_gets_its_timeout_or_its_error() {
    let world = World::start_with(&ARGUMENTS).await;
    with_addresses(&world, |servers| {
        let (mut first, mut client) = (block(&servers[0], "BLPOP jobs 0"), connect(&servers[0], 0));
        assert_eq!(send(&mut client, "BLPOP jobs 0.01, SET jobs text"), ["nil", "OK"]);
        for line in ["BLPOP jobs 0.001", "BLPOP jobs 0"] {
            assert!(send(&mut client, line)[0].contains("WRONGTYPE"), "{line}");
        }
        send(&mut client, "DEL jobs, RPUSH jobs a");
        assert_eq!(reply(&mut first), "[jobs a]");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_is_gone_takes_no_item() {
    let world = World::start_with(&ARGUMENTS).await;
    with_addresses(&world, |servers| {
        for (nth, server) in servers.iter().enumerate() {
            // The push races with the end of the connections.
            let waiters = [server; 20].map(|server| std::net::TcpStream::connect(server).unwrap());
            waiters.iter().for_each(|mut waiter| write!(waiter, "BLPOP jobs{nth} 0\r\n").unwrap());
            wait_for(server, "INFO clients", "blocked_clients:20");
            let mut producer = connect(&servers[0], 0);
            // Closing is not enough while another test starts a process, which has copies of the descriptors.
            waiters.iter().for_each(|waiter| waiter.shutdown(Shutdown::Both).unwrap());
            send(&mut producer, &format!("RPUSH jobs{nth} a b c"));
            wait_for(server, "INFO clients", "blocked_clients:0");
            wait_for(server, &format!("LLEN jobs{nth}"), "3");
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn waiters_of_followers_move_to_the_next_leader() {
    let mut world = World::start_with(&ARGUMENTS).await;
    let (mut waiters, other) = with_addresses(&world, |servers| {
        ([1, 2].map(|nth| block(&servers[nth], "BLPOP jobs 0")), servers[1].clone())
    })
    .await;
    let leader = world.leader().await.unwrap();
    world.stop(leader).await.unwrap();
    world.agree(&world.others(&[leader])).await;
    block_in_place(|| {
        send(&mut connect(&other, 0), "RPUSH jobs a b");
        let mut replies = waiters.each_mut().map(reply);
        replies.sort();
        assert_eq!(replies, ["[jobs a]", "[jobs b]"]);
    });
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: a real timeout"]
async fn an_item_returns_unless_it_has_arrived() {
    let mut world = World::start_for_failover(&ARGUMENTS).await;
    let leader = world.leader().await.unwrap();
    let other = Redis::address_of(&world, world.others(&[leader])[0]).unwrap();
    let first = Redis::address_of(&world, leader).unwrap();
    let _client = block_in_place(|| {
        let mut client = connect(&first, 0);
        send(&mut client, "RPUSH jobs arrived reset unconfirmed");
        // Its receipt is larger than a value.
        let large = "x".repeat(1 << 20);
        assert!(send(&mut client, &format!("RPUSH large {large}, LPOP large")) == ["1", &large]);
        // The answer to the next request confirms the reply.
        assert_eq!(send(&mut client, "BLPOP jobs 0"), ["[jobs arrived]"]);
        assert_eq!(send(&mut client, "KEYS *, DBSIZE"), ["[jobs]", "1"], "Redis clients see no receipts");
        client
    });
    let mut resetting = TcpStream::connect(&first).await.unwrap();
    resetting.write_all(b"LPOP jobs\r\n").await.unwrap();
    resetting.readable().await.unwrap();
    // With a reply that it has not read, this resets the connection, once no process has a copy of it.
    drop(resetting);
    let _client = block_in_place(|| {
        wait_for(&first, "INFO stats", "raftmap_pops_put_back:1");
        let mut client = connect(&first, 0);
        assert_eq!(send(&mut client, "RPOP jobs"), ["unconfirmed"]);
        client
    });
    world.kill(leader).unwrap();
    world.start(leader).await.unwrap();
    world.agree(&world.ids()).await;
    with_addresses(&world, move |_| wait_for(&other, "LRANGE jobs 0 -1", "[reset unconfirmed]")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_item_returns_if_a_script_has_only_popped_it() {
    let world = World::start_with(&ARGUMENTS).await;
    let leader = world.leader().await.unwrap();
    let address = Redis::address_of(&world, leader).unwrap();
    block_in_place(|| send(&mut connect(&address, 0), "ZADD due 1 moved 2 named 3 popped"));
    let pop = "local job = redis.call('zrange', 'due', 0, 0)[1] redis.call('zrem', 'due', job)";
    for rest in ["redis.call('lpush', 'active', job)", "", ""] {
        let mut resetting = TcpStream::connect(&address).await.unwrap();
        resetting
            .write_all(format!("EVAL \"{pop} {rest} return job\" 0 named\r\n").as_bytes())
            .await
            .unwrap();
        resetting.readable().await.unwrap();
    }
    with_addresses(&world, move |_| wait_for(&address, "ZRANGE due 0 -1 WITHSCORES", "[popped 3]")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_items_of_each_kind_of_pop_return_if_their_reply_is_lost() {
    let world = World::start_with(&ARGUMENTS).await;
    let address = Redis::address_of(&world, world.leader().await.unwrap()).unwrap();
    let remove_due =
        "local due = redis.call('zrange', 'z', 0, -1) redis.call('zrem', 'z', unpack(due)) return due";
    let pops = "LPOP l, RPOP l 2, BRPOP l 0, LMPOP 1 l LEFT COUNT 2, BLMPOP 0 1 l RIGHT COUNT 2, SPOP s, SPOP s 2, \
                ZPOPMIN z 2, BZPOPMAX z 0, ZMPOP 1 z MAX, BZMPOP 0 1 z MIN COUNT 2";
    let scripts = [remove_due, "return redis.call('lpop', 'l', 2)", "return redis.call('zpopmin', 'z')"];
    let scripts = scripts.map(|script| format!("EVAL \"{script}\" 0"));
    let mut client = block_in_place(|| connect(&address, 0));
    block_in_place(|| send(&mut client, "RPUSH l a b c, SADD s 1 2 3, ZADD z 1 a 2 b"));
    for (nth, pop) in (1..).zip(pops.split(", ").chain(scripts.iter().map(String::as_str))) {
        let mut resetting = TcpStream::connect(&address).await.unwrap();
        resetting.write_all(format!("{pop}\r\n").as_bytes()).await.unwrap();
        resetting.readable().await.unwrap();
        drop(resetting);
        block_in_place(|| {
            wait_for(&address, "INFO stats", &format!("raftmap_pops_put_back:{nth}"));
            let stored = send(&mut client, "LRANGE l 0 -1, SMEMBERS s, ZRANGE z 0 -1 WITHSCORES");
            assert_eq!(stored, ["[a b c]", "[1 2 3]", "[a 1 b 2]"], "{pop}");
        });
    }
}

/// Sidekiq pops a due job and adds it to its queue with a transaction. If that fails, it drops the job.
#[tokio::test(flavor = "multi_thread")]
async fn an_item_returns_if_the_transaction_after_its_pop_is_interrupted() {
    let world = World::start_with(&ARGUMENTS).await;
    let address = Redis::address_of(&world, world.leader().await.unwrap()).unwrap();
    block_in_place(|| send(&mut connect(&address, 0), "RPUSH due a b"));
    let mut resetting = TcpStream::connect(&address).await.unwrap();
    for (request, expected) in [
        ("LPOP due", "$1\r\na\r\n"),
        ("MULTI\r\nRPUSH jobs a\r\nEXEC", "+OK\r\n+QUEUED\r\n*1\r\n:1\r\n"),
        ("LPOP due", "$1\r\nb\r\n"),
    ] {
        resetting.write_all(format!("{request}\r\n").as_bytes()).await.unwrap();
        let mut reply = vec![0; expected.len()];
        resetting.read_exact(&mut reply).await.unwrap();
        assert_eq!(reply, expected.as_bytes());
    }
    resetting.write_all(b"MULTI\r\nRPUSH jobs b\r\n").await.unwrap();
    resetting.peek(&mut [0]).await.unwrap();
    drop(resetting);
    with_addresses(&world, move |_| wait_for(&address, "LRANGE due 0 -1", "[b]")).await;
}

/// Sidekiq 6.4 enqueues a due job with several commands, and drops it unless all are answered.
#[tokio::test(flavor = "multi_thread")]
async fn an_item_returns_if_the_pipeline_after_its_script_is_interrupted() {
    let world = World::start_with(&ARGUMENTS).await;
    let address = Redis::address_of(&world, world.leader().await.unwrap()).unwrap();
    block_in_place(|| send(&mut connect(&address, 0), "ZADD due 1 a 2 b"));
    let pop = "EVAL \"local job = redis.call('zrange', 'due', 0, 0)[1] redis.call('zrem', 'due', job) return job\" 0";
    let mut resetting = TcpStream::connect(&address).await.unwrap();
    for (request, expected) in [
        (pop, "$1\r\na\r\n"),
        ("SADD queues q", ":1\r\n"),
        ("LPUSH q a", ":1\r\n"),
        (pop, "$1\r\nb\r\n"),
        ("PING", "+PONG\r\n"),
        ("INCR moved", ":1\r\n"),
    ] {
        resetting.write_all(format!("{request}\r\n").as_bytes()).await.unwrap();
        let mut reply = vec![0; expected.len()];
        resetting.read_exact(&mut reply).await.unwrap();
        assert_eq!(reply, expected.as_bytes());
    }
    resetting.write_all(b"SADD queues q\r\n").await.unwrap();
    resetting.peek(&mut [0]).await.unwrap();
    drop(resetting);
    with_addresses(&world, move |_| wait_for(&address, "ZRANGE due 0 -1", "[b]")).await;
}

/// Celery drops a job that it cannot note as unacknowledged, and closes its connections.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: a real timeout"]
async fn an_item_returns_if_its_client_closes_after_a_failover() {
    let mut world = World::start_for_failover(&ARGUMENTS).await;
    let follower = world.others(&[world.leader().await.unwrap()])[0];
    let mut client = Redis::connect(&world, follower).await.unwrap();
    assert_eq!(client.ask("RPUSH jobs dropped").await.unwrap(), ":1");
    assert_eq!(client.ask("BLPOP jobs 0").await.unwrap(), "*2");
    for expected in ["$4", "jobs", "$7", "dropped"] {
        assert_eq!(client.line().await.unwrap(), expected);
    }
    // The leader may have changed before the pop.
    let leader = world.leader().await.unwrap();
    let others = world.others(&[leader]);
    let other = Redis::address_of(&world, others[0]).unwrap();
    world.kill(leader).unwrap();
    world.agree(&others).await;
    client.close().await;
    world.start(leader).await.unwrap();
    with_addresses(&world, move |_| wait_for(&other, "LRANGE jobs 0 -1", "[dropped]")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forwarded_script_has_the_permissions_of_its_user() {
    let (till, admin) = (Token::generate("till").unwrap(), Token::generate("admin").unwrap());
    let mut world = World::create(|plan| {
        let users = plan.folder.join("users.toml");
        let text = format!(
            "[roles.shop]\nread = [\"orders/\"]\nwrite = [\"orders/\"]\n[roles.all]\nread = [\"\"]\nwrite = [\"\"]\n\
             [users.till]\nroles = [\"shop\"]\ntokens = [\"{}\"]\n[users.admin]\nroles = [\"all\"]\ntokens = [\"{}\"]\n",
            till.hash(),
            admin.hash()
        );
        fs::write(&users, text).unwrap();
        plan.serve_arguments.extend([&ARGUMENTS[..], &["--client-auth", "optional", "--users"]].concat().iter().map(Into::into));
        plan.serve_arguments.push(users.into());
    })
    .await;
    world.start_all().await.unwrap();
    let servers: Vec<_> = world.ids().into_iter().map(|id| Redis::address_of(&world, id).unwrap()).collect();
    // Each run is slow enough to conflict with those of other servers, which makes followers forward the key.
    let script = "redis.call('incr', KEYS[1]) for _ = 1, 100000 do end return redis.pcall('set', 'prices/tea', ARGV[1])";
    let work = |server: &String, token: &Token, is_allowed: bool| {
        let mut client = connect(server, 0);
        redis::cmd("AUTH").arg(token.secret_text()).exec(&mut client).unwrap();
        let mut done = 0;
        while done < 50 {
            match redis::cmd("EVAL").arg((script, 1, "orders/count", "0")).query::<Value>(&mut client) {
                Err(error) if error.code() == Some("LOADING") => continue,
                Err(error) => assert!(!is_allowed && error.to_string().contains("ermission"), "{error}"),
                Ok(reply) => assert!(is_allowed, "{reply:?}"),
            }
            done += 1;
        }
        client
    };
    block_in_place(|| {
        std::thread::scope(|scope| {
            for server in &servers {
                scope.spawn(|| work(server, &till, false));
                scope.spawn(|| work(server, &admin, true));
            }
        });
        assert_eq!(ask::<u64>(&mut work(&servers[0], &admin, true), "GET orders/count"), 350);
    });
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: large sizes"]
async fn too_long_names_are_errors_of_their_commands_but_many_gaps_are_not() {
    // The `LREM` below is slow on a busy machine.
    let mut world = World::start_with(&[&ARGUMENTS[..], &["--request-timeout-ms", "60000"]].concat()).await;
    // Only then do reads reach the tables on disk.
    for id in world.ids() {
        world.stop(id).await.unwrap();
        world.start(id).await.unwrap();
        world.agree(&world.ids()).await;
    }
    with_addresses(&world, |servers| {
        let (mut client, long) = (connect(&servers[0], 0), "k".repeat(70_000));
        let mut error = |line: &str| {
            let mut command = redis::Cmd::new();
            line.split(' ').for_each(|word| _ = command.arg(word));
            command.exec(&mut client).err().map(|error| error.to_string()).unwrap_or_default()
        };
        assert_eq!(error("XADD s * a b"), "");
        assert!(error(&format!("RPUSH {long} a")).contains("the key has 70000 bytes"));
        assert!(error(&format!("XPENDING s {long}")).contains("NOGROUP"));
        for _ in 0..10 {
            assert_eq!(error(&format!("RPUSH l{}", " a b".repeat(10_000))), "");
        }
        assert_eq!(send(&mut client, "LREM l 0 a, LLEN l, LINDEX l 50000"), ["100000", "100000", "b"]);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: large sizes"]
async fn the_waiters_of_a_stalled_follower_take_few_jobs_until_it_resumes() {
    const JOBS: usize = 100;
    let mut world = World::start_with(&ARGUMENTS).await;
    let follower = world.others(&[world.leader().await.unwrap()])[0];
    let address = Redis::address_of(&world, follower).unwrap();
    let mut waiters: Vec<Connection> =
        with_addresses(&world, move |_| (0..JOBS).map(|_| block(&address, "BLPOP jobs 0")).collect()).await;
    let leader = Redis::address_of(&world, world.leader().await.unwrap()).unwrap();
    world.pause(follower).unwrap();
    let left: usize = block_in_place(|| {
        let mut producer = connect(&leader, 0);
        for number in 0..JOBS {
            let job = format!("{number:02}").repeat(1 << 19);
            redis::cmd("RPUSH").arg("jobs").arg(job).exec(&mut producer).unwrap();
        }
        ask(&mut producer, "LLEN jobs")
    });
    assert!(left >= JOBS / 2, "{left} jobs are left");
    world.resume(follower).unwrap();
    // After a long pause, the link is lost, and the follower closes the connections of its waiters.
    let replies = waiters.iter_mut().filter_map(|waiter| waiter.recv_response().ok().map(text));
    let jobs: Vec<String> = block_in_place(|| replies.collect());
    assert!(jobs.iter().all(|job| job.len() > 1 << 20), "no waiter gets a null reply");
    assert_eq!(jobs.iter().collect::<HashSet<_>>().len(), jobs.len());
}
