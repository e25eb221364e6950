//! Subscribers and clients at different servers. The expected replies are those of a single Redis.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Instant;

use redis::Connection;
use tokio::task::block_in_place;

use crate::redis::{ARGUMENTS, Redis};
use crate::redis_databases::{ask, connect};
use crate::redis_pipelines::{send, with_addresses};
use crate::redis_queues::{block, reply, wait_for};
use crate::support::{TEST_TIMEOUT, World};

/// Sends a command, and returns its replies: one for each argument, and at least one.
fn change(client: &mut Connection, line: &str) -> Vec<String> {
    client.send_packed_command(format!("{line}\r\n").as_bytes()).unwrap();
    (0..line.matches(' ').count().max(1)).map(|_| reply(client)).collect()
}

fn subscriber(server: &str, line: &str) -> Connection {
    let mut client = connect(server, 0);
    change(&mut client, line);
    client
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs idle cores: servers wait only a second for each other"]
async fn subscribers_and_clients_of_all_servers_are_counted() {
    let world = World::start_with(&ARGUMENTS).await;
    with_addresses(&world, |servers| {
        counts_follow_each_confirmation(&servers);
        shard_channels_have_their_own_names(&servers);
        clients_are_listed_and_killed_anywhere(&servers);
    })
    .await;
}

fn counts_follow_each_confirmation(servers: &[String]) {
    let mut clients = [0_u8, 1, 2].map(|nth| connect(&servers[usize::from(nth)], nth));
    let mut by_name = [1, 2].map(|nth| subscriber(&servers[nth], "SUBSCRIBE news"));
    let by_pattern = [0, 1].map(|nth| subscriber(&servers[nth], "PSUBSCRIBE n*"));
    for client in &mut clients {
        let replies =
            send(client, "PUBSUB NUMSUB news none, PUBSUB CHANNELS n*, PUBSUB NUMPAT, PUBLISH news a");
        assert_eq!(replies, ["[news 2 none 0]", "[news]", "1", "4"]);
        assert_eq!(send(client, "MULTI, PUBLISH news b, PUBSUB NUMPAT, EXEC")[3], "[4 1]");
        let script = "EVAL return{redis.call('publish','news','c'),redis.call('pubsub','numsub','news')} 0";
        assert_eq!(send(client, script), ["[4 [news 2]]"]);
        for payload in ["a", "b", "c"] {
            by_name.iter_mut().for_each(|it| assert_eq!(reply(it), format!("[message news {payload}]")));
        }
    }
    for _ in 0..20 {
        for (line, expected) in [("UNSUBSCRIBE news", "[news 1]"), ("SUBSCRIBE news", "[news 2]")] {
            change(&mut by_name[0], line);
            assert_eq!(send(&mut clients[2], "PUBSUB NUMSUB news"), [expected]);
        }
    }
    // In cluster mode, this library adds the numbers of its replicas to that of its primary.
    let lines =
        "CLIENT SETINFO LIB-NAME ioredis, READONLY, PUBSUB NUMSUB news, READWRITE, PUBSUB NUMSUB news";
    assert_eq!(send(&mut clients[1], lines)[2..], ["[news 0]", "OK", "[news 2]"]);
    assert_eq!(send(&mut clients[0], "READONLY, PUBSUB NUMSUB news")[1], "[news 2]");
    drop((by_name, by_pattern));
    servers.iter().for_each(|server| wait_for(server, "PUBLISH news d", "0"));
}

fn shard_channels_have_their_own_names(servers: &[String]) {
    let (mut client, mut two) = (connect(&servers[0], 3), subscriber(&servers[1], "PSUBSCRIBE *"));
    assert_eq!(change(&mut two, "SSUBSCRIBE room"), ["[ssubscribe room 1]"]);
    assert_eq!(change(&mut two, "SUBSCRIBE room"), ["[subscribe room 2]"]);
    let mut three = TcpStream::connect(&servers[2]).unwrap();
    three.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    three.write_all(b"HELLO 3\r\nSSUBSCRIBE room\r\n").unwrap();
    let mut read_until = |end: &str| {
        let (mut read, mut byte) = (Vec::new(), [0]);
        while !read.ends_with(end.replace(' ', "\r\n").as_bytes()) {
            three.read_exact(&mut byte).unwrap();
            read.extend(byte);
        }
    };
    read_until(">3 $10 ssubscribe $4 room :1 ");
    let lines =
        "SPUBLISH room a, PUBLISH room b, PUBSUB SHARDNUMSUB room, PUBSUB NUMSUB room, PUBSUB SHARDCHANNELS";
    assert_eq!(send(&mut client, lines), ["2", "2", "[room 2]", "[room 1]", "[room]"]);
    read_until(">3 $8 smessage $4 room $1 a ");
    assert_eq!(
        [(); 3].map(|()| reply(&mut two)),
        ["[smessage room a]", "[message room b]", "[pmessage * room b]"]
    );
    assert_eq!(change(&mut two, "SUNSUBSCRIBE"), ["[sunsubscribe room 0]"]);
    assert_eq!(change(&mut two, "SUNSUBSCRIBE"), ["[sunsubscribe nil 0]"]);
    assert_eq!(send(&mut client, "SPUBLISH room c"), ["1"]);
    let forged = redis::cmd("PUBLISH").arg("\0raftmap shard\0room").arg("d").exec(&mut client);
    assert!(forged.unwrap_err().to_string().contains("reserved"));
}

fn clients_are_listed_and_killed_anywhere(servers: &[String]) {
    let (mut workers, mut client) = ([0, 1, 2].map(|nth| connect(&servers[nth], 0)), connect(&servers[1], 0));
    let ids = workers.each_mut().map(|worker| send(worker, "CLIENT SETNAME worker, CLIENT ID").remove(1));
    for (nth, (id, worker)) in ids.iter().zip(&mut workers).enumerate() {
        assert_eq!(ask::<String>(&mut client, "CLIENT LIST").matches(" name=worker ").count(), 3 - nth);
        let listed: String = ask(&mut client, &format!("CLIENT LIST ID {id}"));
        assert_eq!(listed.lines().count(), 1, "{listed}");
        let address = listed.split(' ').find_map(|field| field.strip_prefix("addr=")).unwrap();
        let (options, expected) =
            if nth == 0 { (address.to_owned(), "OK") } else { (format!("ID {id}"), "1") };
        assert_eq!(send(&mut client, &format!("CLIENT KILL {options}")), [expected]);
        assert!(!worker.recv_response().unwrap_err().is_timeout());
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs idle cores: servers wait only a second for each other"]
async fn a_failed_server_drops_out_of_the_counts_and_returns() {
    let mut world = World::start_with(&ARGUMENTS).await;
    let leader = world.leader().await.unwrap();
    let other = world.others(&[leader])[0];
    let [here, there] = [leader, other].map(|id| Redis::address_of(&world, id).unwrap());
    let [mut near, _far] =
        block_in_place(|| [&here, &there].map(|server| subscriber(server, "SUBSCRIBE news")));
    block_in_place(|| wait_for(&here, "PUBSUB NUMSUB news", "[news 2]"));
    world.pause(other).unwrap();
    block_in_place(|| {
        // If each of these waited for the server, it would drop out meanwhile.
        (0..8).for_each(|nth| drop(change(&mut near, &format!("SUBSCRIBE more{nth}"))));
        let replies = send(&mut connect(&here, 0), "CLIENT LIST TYPE pubsub, PUBSUB NUMSUB news");
        assert_eq!((replies[0].lines().count(), replies[1].as_str()), (1, "[news 2]"));
        wait_for(&here, "PUBSUB NUMSUB news", "[news 1]");
    });
    world.resume(other).unwrap();
    let _late = block_in_place(|| {
        wait_for(&there, "PUBSUB NUMSUB more7", "[more7 1]");
        let late = subscriber(&there, "SUBSCRIBE late");
        wait_for(&here, "PUBSUB NUMSUB late", "[late 1]");
        late
    });
    world.kill(other).unwrap();
    block_in_place(|| wait_for(&here, "PUBSUB NUMSUB news late", "[news 1 late 0]"));
    world.start(other).await.unwrap();
    let there = Redis::address_of(&world, other).unwrap();
    assert_eq!(block_in_place(|| send(&mut connect(&there, 0), "PUBSUB NUMSUB news")), ["[news 1]"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn subscribers_outlast_writes_that_reset_watches() {
    let world = World::start_with(&[&ARGUMENTS[..], &["--watch-mib", "1"]].concat()).await;
    with_addresses(&world, |servers| {
        let mut all = [0, 1, 2].map(|nth| subscriber(&servers[nth], "SUBSCRIBE news"));
        send(&mut connect(&servers[1], 0), "CONFIG SET notify-keyspace-events K$");
        let mut of_key = subscriber(&servers[1], "SUBSCRIBE __keyspace@0__:b");
        wait_for(&servers[0], "PUBSUB NUMSUB news", "[news 3]");
        let large = "x".repeat(600_000);
        let lines = format!(
            "MULTI, SET a {large}, SET b {large}, PUBLISH news {large}, EXEC, FLUSHALL, PUBLISH news end"
        );
        assert_eq!(send(&mut connect(&servers[0], 0), &lines)[4..], ["[OK OK 3]", "OK", "3"]);
        for client in &mut all {
            assert!(reply(client) == format!("[message news {large}]"));
            assert_eq!(reply(client), "[message news end]");
        }
        assert_eq!(reply(&mut of_key), "[message __keyspace@0__:b set]");
    })
    .await;
}

/// Celery's producers subscribe to each result, and read only when they need one.
#[tokio::test(flavor = "multi_thread")]
async fn subscriptions_take_effect_while_replies_are_unread() {
    let world = World::start_with(&[&ARGUMENTS[..], &["--redis-value-bytes-max", "1048576"]].concat()).await;
    with_addresses(&world, |servers| {
        let (mut producer, name) = (connect(&servers[0], 0), "n".repeat(1 << 16));
        let request = redis::cmd("UNSUBSCRIBE").arg(&name).get_packed_command();
        // 25 MiB, which is more than the sockets hold.
        (0..400).for_each(|_| producer.send_packed_command(&request).unwrap());
        producer.send_packed_command(b"SUBSCRIBE result\r\n").unwrap();
        wait_for(&servers[1], "PUBSUB NUMSUB result", "[result 1]");
        assert_eq!(send(&mut connect(&servers[1], 0), "PUBLISH result done"), ["1"]);
        (0..400).for_each(|_| assert!(reply(&mut producer) == format!("[unsubscribe {name} 0]")));
        assert_eq!(
            [reply(&mut producer), reply(&mut producer)],
            ["[subscribe result 1]", "[message result done]"]
        );

        // At the limit, the connection closes at once, so that Celery asks for its results again.
        let began = Instant::now();
        assert!((0..4000).any(|_| producer.send_packed_command(&request).is_err()));
        assert!(began.elapsed() < TEST_TIMEOUT);
        wait_for(&servers[1], "PUBSUB NUMSUB result", "[result 0]");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: 48 MiB of messages"]
async fn the_largest_messages_reach_all_servers_in_a_row() {
    let world = World::start_with(&ARGUMENTS).await;
    with_addresses(&world, |servers| {
        let mut all = [0, 1, 2].map(|nth| subscriber(&servers[nth], "SUBSCRIBE news"));
        wait_for(&servers[1], "PUBSUB NUMSUB news", "[news 3]");
        let (mut client, payloads) = (connect(&servers[1], 0), ["a", "b", "c"].map(|it| it.repeat(16 << 20)));
        for payload in &payloads {
            assert_eq!(redis::cmd("PUBLISH").arg("news").arg(payload).query::<u8>(&mut client).unwrap(), 3);
        }
        for payload in &payloads {
            all.iter_mut().for_each(|client| assert!(reply(client) == format!("[message news {payload}]")));
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: a snapshot"]
async fn a_subscriber_is_disconnected_if_its_server_installs_a_snapshot() {
    let mut world =
        World::start_with(&[&ARGUMENTS[..], &["--log-mib", "1", "--log-max-mib", "1"]].concat()).await;
    let leader = world.leader().await.unwrap();
    let other = world.others(&[leader])[0];
    let [here, there] = [leader, other].map(|id| Redis::address_of(&world, id).unwrap());
    let (mut client, mut early) =
        block_in_place(|| (connect(&here, 0), subscriber(&there, "SUBSCRIBE news")));
    let (mark, line) = (world.log_mark(other), format!("SET a {}", "x".repeat(1_000_000)));
    world.pause(other).unwrap();
    // The leader sends 16 MiB without an answer, which the server reads when it resumes. Its log must move far beyond.
    block_in_place(|| (0..40).for_each(|_| drop(send(&mut client, &line))));
    world.resume(other).unwrap();
    world.wait_for_log(other, mark, "installing a snapshot").await;
    block_in_place(|| {
        assert!(!early.recv_response().unwrap_err().is_timeout());
        wait_for(&there, "EXISTS a", "1");
        let mut late = subscriber(&there, "SUBSCRIBE news");
        send(&mut client, "PUBLISH news a");
        assert_eq!(reply(&mut late), "[message news a]");
    });
}

/// The CPU time that a server has used.
pub(crate) fn cpu_seconds(client: &mut Connection) -> f64 {
    let info: redis::InfoDict = ask(client, "INFO cpu");
    ["used_cpu_sys", "used_cpu_user"].iter().map(|name| info.get::<f64>(name).unwrap()).sum()
}

/// The server's CPU time for rounds of subscribing, publishing, unsubscribing, disconnecting and waiting, in seconds.
fn cost(server: &str, results: &mut Connection) -> f64 {
    let mut client = connect(server, 0);
    let before = cpu_seconds(&mut client);
    for nth in 0..25 {
        change(results, &format!("SUBSCRIBE result-{nth}"));
        let _passing = subscriber(server, &format!("PSUBSCRIBE result-{nth}-*"));
        let mut worker = block(server, &format!("BLPOP jobs-{nth} 0"));
        send(&mut client, &format!("PUBLISH result-{nth} a, PUBSUB NUMSUB result-{nth}, RPUSH jobs-{nth} a"));
        assert_eq!(reply(results), format!("[message result-{nth} a]"));
        assert_eq!(reply(&mut worker), format!("[jobs-{nth} a]"));
        change(results, &format!("UNSUBSCRIBE result-{nth}"));
    }
    cpu_seconds(&mut client) - before
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: 20,000 channels, and 4,000 patterns and waited keys"]
async fn other_subscriptions_and_waiters_cost_nothing() {
    let mut world =
        World::create_with(1, |plan| plan.serve_arguments.extend(ARGUMENTS.map(Into::into))).await;
    world.form().await;
    with_addresses(&world, |servers| {
        let (server, mut results, mut waiters) = (&servers[0], connect(&servers[0], 0), Vec::new());
        let alone = cost(server, &mut results);
        for part in 0..20 {
            let names: Vec<_> = (0..1000).map(|nth| format!("other-{part}-{nth}")).collect();
            waiters.push(block(server, &format!("BLPOP {} 0", names[..200].join(" "))));
            change(&mut results, &format!("SUBSCRIBE {}", names.join(" ")));
            change(&mut results, &format!("PSUBSCRIBE {}*", names[..200].join("* ")));
        }
        // The first round can include work for the new waiters.
        let beside = cost(server, &mut results).min(cost(server, &mut results));
        assert!(beside < 2.0 * alone + 0.05, "{beside} s beside the others, {alone} s alone");
    })
    .await;
}
