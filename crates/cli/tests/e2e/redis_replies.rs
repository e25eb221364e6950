//! Replies that a client has turned off, and refusals that it may not pass on.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::block_in_place;

use crate::redis::{ARGUMENTS, Redis};
use crate::redis_databases::connect;
use crate::redis_pipelines::send;
use crate::redis_queues::wait_for;
use crate::support::{World, soon, until};

const SMALL_LIMITS: [&str; 2] = ["--redis-value-bytes-max=1000", "--redis-write-bytes-max=1000"];
/// It exceeds the small limit of values.
const TOO_LARGE: &str = "SETRANGE retry 500000 x";

/// Sends requests that commas separate, and reads until the replies end with `last`. Spaces replace their line ends.
async fn exchange(client: &mut TcpStream, requests: &str, last: &str) -> String {
    client.write_all(format!("{}\r\n", requests.replace(", ", "\r\n")).as_bytes()).await.unwrap();
    let mut replies = Vec::new();
    while !replies.ends_with(format!("{last}\r\n").as_bytes()) {
        assert!(soon(requests, client.read_buf(&mut replies)).await.unwrap() > 0, "{requests}: closed");
    }
    String::from_utf8(replies).unwrap().trim_end().replace("\r\n", " ")
}

async fn leader_address(world: &World) -> String {
    Redis::address_of(world, world.leader().await.unwrap()).unwrap()
}

/// The replies are those of Redis 8.0.
#[tokio::test(flavor = "multi_thread")]
async fn replies_can_be_turned_off_and_skipped() {
    let world = World::start_with(&ARGUMENTS).await;
    let mut client = TcpStream::connect(leader_address(&world).await).await.unwrap();
    for (requests, expected) in [
        ("CLIENT REPLY OFF, SET a 1, INCR a, NONE, HGET a b, CLIENT REPLY ON, INCR a", "+OK :3"),
        ("CLIENT REPLY SKIP, INCR a, INCR a", ":5"),
        ("CLIENT REPLY SKIP, CLIENT REPLY SKIP, INCR a, INCR a", ":7"),
        ("CLIENT REPLY SKIP, CLIENT REPLY ON, INCR a", "+OK :8"),
        ("CLIENT REPLY OFF, CLIENT REPLY SKIP, CLIENT REPLY ON, INCR a", "+OK :9"),
        ("CLIENT REPLY OFF, MULTI, INCR a, EXEC, CLIENT REPLY ON, INCR a", "+OK :11"),
        ("CLIENT REPLY SKIP, MULTI, INCR a, EXEC", "+QUEUED *1 :12"),
        ("MULTI, CLIENT REPLY ON, EXEC", "+OK +QUEUED *1 +OK"),
        ("CLIENT REPLY SKIP, BLPOP none 0.01, INCR a", ":13"),
        ("CLIENT REPLY OFF, RESET", "+RESET"),
        ("CLIENT REPLY SKIP, RESET, INCR a", ":14"),
        ("CLIENT REPLY LATER", "-ERR syntax error"),
        ("CLIENT REPLY OFF, SELECT 99, CLIENT REPLY ON, SELECT 0", "+OK +OK"),
        (
            "CLIENT REPLY OFF, SUBSCRIBE c, PING, UNSUBSCRIBE, CLIENT REPLY ON",
            "*3 $9 subscribe $1 c :1 *3 $11 unsubscribe $1 c :0 +OK",
        ),
    ] {
        let replies = exchange(&mut client, &format!("{requests}, ECHO end"), "end").await;
        assert_eq!(replies, format!("{expected} $3 end"), "{requests}");
    }
    // A batch of only `GET` has its own path.
    exchange(&mut client, "PING, CLIENT REPLY SKIP", "PONG").await;
    assert_eq!(exchange(&mut client, "GET none, GET a", "14").await, "$2 14");

    exchange(&mut client, "HELLO 3, CLIENT REPLY OFF, SUBSCRIBE c", "c\r\n:1").await;
    assert!(exchange(&mut client, "PUBLISH c news", "news").await.starts_with(">3 $7 message"));
}

/// Redis would send an array that lacks elements.
#[tokio::test(flavor = "multi_thread")]
async fn replies_cannot_be_turned_off_within_a_transaction() {
    let world = World::start_with(&ARGUMENTS).await;
    let mut client = TcpStream::connect(leader_address(&world).await).await.unwrap();
    for start in
        ["MULTI, CLIENT REPLY OFF", "MULTI, CLIENT REPLY SKIP", "CLIENT REPLY OFF, MULTI, CLIENT REPLY ON"]
    {
        let replies = exchange(&mut client, &format!("{start}, SET a 1, EXEC, EXISTS a"), ":0").await;
        assert!(
            replies.contains("-ERR CLIENT REPLY is not allowed") && replies.contains("-EXECABORT"),
            "{replies}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: a real timeout"]
async fn a_job_returns_if_the_next_request_is_refused_but_not_if_it_succeeds_or_its_reply_was_off() {
    let world = World::start_with(&[&ARGUMENTS[..], &SMALL_LIMITS].concat()).await;
    let address = leader_address(&world).await;
    let script = "EVAL \"redis.call('SETRANGE','retry',500000,'x')\" 0";
    let mut clients = Vec::new();
    // The jobs that must stay away come first, so their receipts would fire before the others.
    let cases: [(&str, &str, &str); 10] = [
        ("done", "LPOP done", "ZADD retry 1 job"),
        ("done", "LPOP done", &format!("EVALSHA {} 0", "0".repeat(40))),
        ("done", "CLIENT REPLY SKIP, LPOP done", TOO_LARGE),
        ("done", "CLIENT REPLY SKIP, BLPOP done 0", TOO_LARGE),
        ("back", "BLPOP back 0", TOO_LARGE),
        ("back", "LPOP back", &format!("INCR failed, {TOO_LARGE}, INCR failed")),
        ("back", "LPOP back", &format!("MULTI, INCR failed, {TOO_LARGE}, EXEC")),
        ("back", "LPOP back", script),
        ("back", "LPOP back", &format!("CLIENT REPLY SKIP, {TOO_LARGE}")),
        ("back", &format!("LPOP back, {TOO_LARGE}"), "PING"),
    ];
    for (queue, pop, next) in cases {
        let mut client = TcpStream::connect(&address).await.unwrap();
        for requests in [format!("DEL retry, LPUSH {queue} job, {pop}").as_str(), next, "PING"] {
            exchange(&mut client, &format!("{requests}, ECHO end"), "end").await;
        }
        clients.push(client);
    }
    block_in_place(|| {
        wait_for(&address, "LLEN back", "6");
        assert_eq!(send(&mut connect(&address, 0), "LLEN done"), ["0"]);
    });
}

/// Each client pops a job of `done`. The last one pops that of `back` with a script, and then finds no space.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: a real timeout"]
async fn a_job_stays_away_after_the_errors_of_redis_any_close_and_a_graceful_restart() {
    let mut world =
        World::create_with(1, |plan| plan.serve_arguments.extend(ARGUMENTS.map(Into::into))).await;
    world.form().await;
    let address = leader_address(&world).await;
    let ask = async |requests: &[&str]| {
        let mut client = TcpStream::connect(&address).await.unwrap();
        for requests in requests {
            exchange(&mut client, &format!("{requests}, ECHO end"), "end").await;
        }
        client
    };
    ask(&["RPUSH done 1 2 3 4 5 6 7 8, RPUSH back job, CONFIG SET maxmemory 1"]).await;
    for next in ["SET full 1", "INCR back", "MULTI, NONE, EXEC", "AUTH nobody wrong"] {
        ask(&["LPOP done", next]).await;
    }
    ask(&["LPOP done, SET full 1"]).await;
    ask(&["CLIENT SETINFO LIB-NAME jedis", "LPOP done"]).await.set_zero_linger().unwrap();
    ask(&["LPOP done"]).await;
    let _idle = ask(&["LPOP done"]).await;
    let _scheduler = ask(&["EVAL return(redis.call('lpop','back')) 0", "LPUSH queue job"]).await;
    let server = world.ids()[0];
    world.stop(server).await.unwrap();
    world.form().await;
    let address = leader_address(&world).await;
    block_in_place(|| {
        wait_for(&address, "LLEN back", "1");
        assert_eq!(send(&mut connect(&address, 0), "LRANGE done 0 -1"), ["[]"]);
    });
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: a real timeout"]
async fn a_job_stays_away_while_its_pipeline_outlasts_its_receipt() {
    let world = World::start_with(&ARGUMENTS).await;
    let address = Redis::address_of(&world, world.others(&[world.leader().await.unwrap()])[0]).unwrap();
    let mut client = TcpStream::connect(&address).await.unwrap();
    let requests = "RPUSH jobs a, LPOP jobs, WAIT 9 12500, LLEN jobs, ECHO end";
    assert!(exchange(&mut client, requests, "end").await.ends_with(":0 $3 end"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: a real timeout"]
async fn a_job_returns_if_the_next_request_finds_no_leader() {
    let mut world = World::start_for_failover(&ARGUMENTS).await;
    let leader = world.leader().await.unwrap();
    let [follower, stalled] = world.others(&[leader])[..] else { panic!("there are three servers") };
    let mut worker = Redis::connect(&world, follower).await.unwrap();
    assert_eq!(worker.ask("RPUSH jobs invoice").await.unwrap(), ":1");
    assert_eq!(worker.ask("LPOP jobs").await.unwrap(), "invoice");
    world.pause(stalled).unwrap();
    world.kill(leader).unwrap();
    until("no leader", async || world.metric(follower, "raftmap_has_leader").await.filter(|has| *has == 0))
        .await;
    // On a slow machine, the server has closed the connection by now.
    let reply = worker.ask("ZADD retry 1 invoice").await;
    assert!(reply.as_ref().ok().is_none_or(|reply| reply.starts_with("-LOADING")), "{reply:?}");
    world.resume(stalled).unwrap();
    world.agree(&[follower, stalled]).await;
    block_in_place(|| {
        wait_for(&Redis::address_of(&world, follower).unwrap(), "LRANGE jobs 0 -1", "[invoice]")
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_over_a_limit_is_counted_and_logged_once() {
    let world = World::start_with(&[&ARGUMENTS[..], &SMALL_LIMITS].concat()).await;
    let follower = world.others(&[world.leader().await.unwrap()])[0];
    let counted = async || world.metric(follower, "raftmap_redis_over_limit_total").await;
    assert_eq!(counted().await, Some(0));
    let (mark, mut client) = (world.log_mark(follower), Redis::connect(&world, follower).await.unwrap());
    let moves_jobs = "for job = 1, 1000 do redis.call('RPUSH', 'due', ('j'):rep(1000)) end";
    let hash = client.ask(&format!("SCRIPT LOAD \"{moves_jobs}\"")).await.unwrap();
    let call = format!("EVALSHA {hash} 0");
    for request in [call.as_str(), &call, "GET", TOO_LARGE] {
        assert!(client.ask(request).await.unwrap().starts_with("-ERR"), "{request}");
    }
    assert_eq!(counted().await, Some(3));
    assert!(world.wait_for_log(follower, mark, "setrange").await.contains("--redis-value-bytes-max"));
    let log = world.log_since(follower, mark);
    let lines: Vec<&str> = log.lines().filter(|line| line.contains(&hash)).collect();
    assert!(
        matches!(lines[..], [line] if line.contains("WARN") && line.contains("--redis-write-bytes-max")),
        "{log}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: large sizes"]
async fn a_stalled_client_keeps_its_connection_if_it_has_turned_eviction_off() {
    const VALUE_BYTES: usize = 15 << 20;
    let world = World::start_with(&ARGUMENTS).await;
    let (leader, address) = (world.leader().await.unwrap(), leader_address(&world).await);
    let start = format!("*3\r\n$3\r\nSET\r\n$3\r\nkey\r\n${VALUE_BYTES}\r\n{}", "v".repeat(VALUE_BYTES));
    let mut protected = TcpStream::connect(&address).await.unwrap();
    assert!(
        exchange(&mut protected, "CLIENT NO-EVICT ON, CLIENT INFO, PING", "PONG").await.contains(" flags=e ")
    );
    protected.write_all(start.as_bytes()).await.unwrap();
    let mut stalled = Vec::new();
    while !world.log_text(leader).contains("it is stalled, and others need its memory") {
        assert!(stalled.len() < 100, "no client gives way");
        let mut client = TcpStream::connect(&address).await.unwrap();
        soon("room for a request", client.write_all(start.as_bytes())).await.unwrap();
        stalled.push(client);
    }
    assert_eq!(exchange(&mut protected, "", "OK").await, "+OK");
}
