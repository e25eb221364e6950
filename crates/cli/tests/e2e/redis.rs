//! Redis clients, while servers stop and start.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use raftmap_node::users::Token;
use raftmap_raft::NodeId;
use redis::{RedisError, RedisResult, TlsCertificates};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::resp::{Reply, read_reply};
use crate::support::{TEST_TIMEOUT, World, soon, until};

pub(crate) const ARGUMENTS: [&str; 2] = ["--redis-listen", "127.0.0.1:0"];

/// A client without retries. It sends inline commands and returns raw lines, so that tests see the exact protocol.
pub(crate) struct Redis(BufReader<TcpStream>);

impl Redis {
    /// Connects to a server at the address in its `ready` file.
    pub(crate) async fn connect(world: &World, id: NodeId) -> io::Result<Self> {
        Self::connect_to(&Self::address_of(world, id)?).await
    }

    pub(crate) fn address_of(world: &World, id: NodeId) -> io::Result<String> {
        let ready = fs::read_to_string(world.path(&format!("server-{id}/ready")))?;
        let ready: serde_json::Value = serde_json::from_str(&ready)?;
        Ok(ready["redis"].as_str().unwrap().to_owned())
    }

    pub(crate) async fn connect_to(address: &str) -> io::Result<Self> {
        Ok(Self(BufReader::new(TcpStream::connect(address).await?)))
    }

    /// Ends the connection, even if another process has inherited its descriptor.
    pub(crate) async fn close(mut self) {
        self.0.shutdown().await.unwrap();
    }

    fn address(&self) -> String {
        self.0.get_ref().peer_addr().unwrap().to_string()
    }

    /// Sends a command, and returns the first line of the reply, or the content of a bulk string.
    pub(crate) async fn ask(&mut self, line: &str) -> io::Result<String> {
        self.0.get_mut().write_all(format!("{line}\r\n").as_bytes()).await?;
        let first = self.line().await?;
        if first.starts_with('$') && first != "$-1" { self.line().await } else { Ok(first) }
    }

    pub(crate) async fn line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        match soon("a reply", self.0.read_line(&mut line)).await {
            Ok(0) => Err(io::ErrorKind::UnexpectedEof.into()),
            read => read.map(|_| line.trim_end().to_owned()),
        }
    }

    /// The parts of the next message, or of the reply to a subscription.
    async fn message(&mut self) -> Vec<String> {
        let reply = soon("a reply", read_reply(&mut self.0)).await.unwrap();
        let Ok(Reply::Array(parts)) = reply else { panic!("not a message: {reply:?}") };
        let text = |part| match part {
            Reply::Bulk(Some(string)) => String::from_utf8(string).unwrap(),
            Reply::Integer(number) => format!(":{number}"),
            other => panic!("not a part of a message: {other:?}"),
        };
        parts.into_iter().map(text).collect()
    }
}

/// The responses of a client, and the number of calls of unknown outcome.
#[derive(Default)]
struct Results {
    sums: Vec<u64>,
    unknown: u64,
}

/// Shared by all clients that increment the counter.
#[derive(Default)]
struct Counting {
    is_over: AtomicBool,
    counted: AtomicU64,
}

async fn count(mut client: Redis, shared: Arc<Counting>) -> Results {
    let mut results = Results::default();
    while !shared.is_over.load(Ordering::Relaxed) {
        match client.ask("INCR hits").await {
            Ok(reply) if reply.starts_with(':') => {
                results.sums.push(reply[1..].parse().unwrap());
                shared.counted.fetch_add(1, Ordering::Relaxed);
            }
            // The command was not applied.
            Ok(reply) => assert!(reply.starts_with("-LOADING"), "{reply}"),
            Err(_) => {
                results.unknown += 1;
                // The client's server was killed.
                return results;
            }
        }
    }
    results
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: many rounds"]
async fn a_counter_matches_its_responses_when_leaders_are_killed() {
    const CLIENTS: u64 = 4;
    let mut world = World::start_for_failover(&ARGUMENTS).await;
    let shared = Arc::new(Counting::default());
    let mut counting = tokio::task::JoinSet::new();
    for _ in 0..4 {
        let leader = world.leader().await.unwrap();
        for id in world.ids() {
            for _ in 0..CLIENTS {
                let client = Redis::connect(&world, id).await.unwrap();
                counting.spawn(count(client, Arc::clone(&shared)));
            }
        }
        let counted = || shared.counted.load(Ordering::Relaxed);
        let enough = counted() + 50;
        until("the clients to count", async || (counted() >= enough).then_some(())).await;
        world.kill(leader).unwrap();
        until("another leader", async || world.leader().await.ok().filter(|id| *id != leader)).await;
        world.start(leader).await.unwrap();
    }
    shared.is_over.store(true, Ordering::Relaxed);
    let all = soon("the clients", counting.join_all()).await;
    let unknown: u64 = all.iter().map(|results| results.unknown).sum();
    let sums: Vec<u64> = all.into_iter().flat_map(|results| results.sums).collect();
    let results = sums.len() as u64;
    assert_eq!(
        sums.into_iter().collect::<BTreeSet<_>>().len() as u64,
        results,
        "two increments returned the same sum"
    );
    let leader = world.leader().await.unwrap();
    let hits: u64 =
        Redis::connect(&world, leader).await.unwrap().ask("GET hits").await.unwrap().parse().unwrap();
    // Each client of the killed server has at most one call of unknown outcome.
    assert!(
        (results..=results + unknown).contains(&hits),
        "{results} acknowledged, {unknown} unknown: {hits}"
    );
    assert!(results > 100 && unknown <= 4 * 4 * CLIENTS, "{results} {unknown}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: many rounds"]
async fn subscribers_get_each_message_once_and_in_order_when_leaders_are_killed() {
    const MESSAGES: u32 = 300;
    let mut world = World::start_for_failover(&ARGUMENTS).await;
    let leader = world.leader().await.unwrap();
    let others: Vec<NodeId> = world.ids().into_iter().filter(|id| *id != leader).collect();
    let mut by_name = Redis::connect(&world, others[0]).await.unwrap();
    by_name.0.get_mut().write_all(b"SUBSCRIBE news\r\n").await.unwrap();
    assert_eq!(by_name.message().await, ["subscribe", "news", ":1"]);
    let mut by_pattern = Redis::connect(&world, others[1]).await.unwrap();
    by_pattern.0.get_mut().write_all(b"PSUBSCRIBE n?ws\r\n").await.unwrap();
    assert_eq!(by_pattern.message().await, ["psubscribe", "n?ws", ":1"]);

    let mut publisher = Redis::connect(&world, others[0]).await.unwrap();
    for message in 0..MESSAGES {
        if message == MESSAGES / 2 {
            world.kill(leader).unwrap();
        }
        // Without a leader, the message is not published.
        while publisher.ask(&format!("PUBLISH news {message}")).await.unwrap().starts_with('-') {}
    }
    for message in 0..MESSAGES {
        assert_eq!(by_name.message().await, ["message", "news", &message.to_string()]);
        assert_eq!(by_pattern.message().await, ["pmessage", "n?ws", "news", &message.to_string()]);
    }
    assert!(by_name.ask("GET news").await.unwrap().starts_with("-ERR Can't execute 'get'"));
    assert_eq!(by_name.ask("RESET").await.unwrap(), "+RESET");
    assert_eq!(by_name.ask("EXISTS news").await.unwrap(), ":0", "it is no longer subscribed");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_reads_no_replies_does_not_block_others() {
    let mut world = World::start_with(&ARGUMENTS).await;
    let leader = world.leader().await.unwrap();
    let mut client = Redis::connect(&world, leader).await.unwrap();
    assert_eq!(client.ask(&format!("SET big {}", "x".repeat(50_000))).await.unwrap(), "+OK");
    let mut greedy = TcpStream::connect(client.address()).await.unwrap();
    let commands = "GET big\r\n".repeat(10_000);
    // The socket buffers take some of it. Nothing reads the rest, so writing never completes.
    let sent = async {
        loop {
            greedy.write_all(commands.as_bytes()).await.unwrap();
        }
    };
    let _never: Result<(), _> = timeout(std::time::Duration::from_secs(3), sent).await;
    assert_eq!(client.ask("PING").await.unwrap(), "+PONG");
    let mib = world.memory_mib(leader);
    assert!(mib < 300, "{mib} MiB");
    let mut first = [0; 6];
    greedy.read_exact(&mut first).await.unwrap();
    assert_eq!(&first, b"$50000", "the client can still read its replies");
}

/// A TLS connection, as this user or without one.
pub(crate) fn connect_tls(port: u16, user: &str, ca: &[u8]) -> RedisResult<redis::Connection> {
    let certificates = TlsCertificates { client_tls: None, root_cert: Some(ca.to_vec()) };
    let client = redis::Client::build_with_tls(format!("rediss://{user}127.0.0.1:{port}"), certificates)?;
    let connection = client.get_connection_with_timeout(TEST_TIMEOUT)?;
    connection.set_read_timeout(Some(TEST_TIMEOUT))?;
    Ok(connection)
}

#[tokio::test(flavor = "multi_thread")]
async fn beyond_loopback_clients_need_tls_and_a_token_with_permissions() {
    let (till, mut audit) = (Token::generate("till").unwrap(), PathBuf::new());
    let mut world = World::create(|plan| {
        let users = plan.folder.join("users.toml");
        let text = format!(
            "[roles.shop]\nread = [\"orders/\", \"prices/\"]\nwrite = [\"orders/\"]\n\
             [users.till]\nroles = [\"shop\"]\ntokens = [\"{}\"]\n",
            till.hash()
        );
        fs::write(&users, text).unwrap();
        audit = plan.folder.join("audit.log");
        let arguments = ["--client-auth", "optional", "--redis-listen", "0.0.0.0:0", "--users"];
        plan.serve_arguments.extend(arguments.map(Into::into));
        plan.serve_arguments.extend([users.into(), "--audit-log".into(), audit.clone().into()]);
    })
    .await;
    world.start_all().await.unwrap();
    let address = Redis::address_of(&world, world.ids()[0]).unwrap();
    let port: u16 = address.rsplit(':').next().unwrap().parse().unwrap();

    let mut plain = Redis::connect_to(&format!("127.0.0.1:{port}")).await.unwrap();
    assert!(plain.ask("PING").await.unwrap().starts_with("-ERR this port requires TLS"));

    let ca = fs::read(world.certs_dir().join("ca.pem")).unwrap();
    let secret = till.secret_text().to_owned();
    let asked = tokio::task::spawn_blocking(move || {
        let code = |error: RedisError| error.code().map(str::to_owned);
        let anonymous = redis::cmd("GET").arg("orders/1").exec(&mut connect_tls(port, "", &ca).unwrap());
        assert_eq!(anonymous.map_err(code), Err(Some("NOAUTH".to_owned())));
        assert!(connect_tls(port, "till:guessed@", &ca).is_err());

        let mut with_line_end = connect_tls(port, "", &ca).unwrap();
        redis::cmd("AUTH").arg(format!("{secret}\n")).exec(&mut with_line_end).unwrap();
        redis::cmd("GET").arg("orders/1").exec(&mut with_line_end).unwrap();

        let mut till = connect_tls(port, &format!("till:{secret}@"), &ca).unwrap();
        redis::cmd("SET").arg("orders/1").arg("tea").exec(&mut till).unwrap();
        let none: Option<String> = redis::cmd("GET").arg("prices/tea").query(&mut till).unwrap();
        assert_eq!(none, None);
        let refused = [
            redis::cmd("SET").arg("prices/tea").arg(0).clone(),
            redis::cmd("GET").arg("stock/tea").clone(),
            redis::cmd("MGET").arg("orders/1").arg("stock/tea").clone(),
            redis::cmd("RENAME").arg("orders/1").arg("stock/1").clone(),
            redis::cmd("EVAL").arg("return redis.call('DEL', 'prices/tea')").arg(0).clone(),
            redis::cmd("FLUSHALL").clone(),
            redis::cmd("SSUBSCRIBE").arg("stock/tea").clone(),
            redis::cmd("SPUBLISH").arg("prices/tea").arg(0).clone(),
            redis::cmd("CLIENT").arg("KILL").arg("TYPE").arg("normal").clone(),
            redis::cmd("WATCH").arg("stock/tea").clone(),
            redis::cmd("CONFIG").arg("SET").arg("maxmemory").arg(1).clone(),
        ];
        for command in refused {
            let error = command.exec(&mut till).unwrap_err();
            assert!(error.to_string().contains("ermission"), "{error}");
        }
        let keys: Vec<String> = redis::cmd("KEYS").arg("*").query(&mut till).unwrap();
        assert_eq!(keys, ["orders/1"]);
        redis::cmd("SPUBLISH").arg("orders/1").arg("paid").exec(&mut till).unwrap();
        let clients: String = redis::cmd("CLIENT").arg("LIST").query(&mut till).unwrap();
        assert_eq!(clients.lines().count(), 1, "{clients}");
        let tea: String = redis::cmd("GET").arg("orders/1").query(&mut till).unwrap();
        redis::cmd("RESET").exec(&mut till).unwrap();
        let reset = redis::cmd("GET").arg("orders/1").exec(&mut till);
        assert_eq!(reset.map_err(code), Err(Some("NOAUTH".to_owned())));
        tea
    });
    assert_eq!(soon("the clients", asked).await.unwrap(), "tea");
    for refused in ["\"call\":\"rename\"", "NOAUTH", "WRONGPASS"] {
        let is_audited = async || fs::read_to_string(&audit).unwrap().contains(refused).then_some(());
        until(refused, is_audited).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_with_another_protocol_get_an_error_and_are_disconnected() {
    let world = World::start_with(&ARGUMENTS).await;
    let leader = world.leader().await.unwrap();
    let address = Redis::connect(&world, leader).await.unwrap().address();
    let cases = [
        ("POST / HTTP/1.1\r\nHost: a\r\n\r\nSET stolen 1\r\n", "-ERR this port does not take HTTP"),
        (
            "\u{16}\u{3}\u{1}",
            "-ERR Protocol error: this port does not take TLS: connect with redis://, not rediss://",
        ),
        ("*3\r\n$9000000000000000000\r\n", "-ERR Protocol error: invalid bulk length"),
    ];
    for (sent, reply) in cases {
        let mut client = Redis::connect_to(&address).await.unwrap();
        client.0.get_mut().write_all(sent.as_bytes()).await.unwrap();
        assert_eq!(client.line().await.unwrap(), reply);
        assert!(client.line().await.is_err(), "the connection is open after {sent:?}");
    }
    assert_eq!(Redis::connect_to(&address).await.unwrap().ask("EXISTS stolen").await.unwrap(), ":0");
}

#[tokio::test(flavor = "multi_thread")]
async fn unfinished_requests_use_limited_memory() {
    const VALUE_BYTES: usize = 1_000_000;
    let limits =
        ["--redis-value-bytes-max=1000000", "--redis-write-bytes-max=4000000", "--redis-write-keys-max=100"];
    let world = World::start_with(&[&ARGUMENTS[..], &limits].concat()).await;
    let address = Redis::address_of(&world, world.leader().await.unwrap()).unwrap();
    let value = "x".repeat(VALUE_BYTES);

    let mut client = Redis::connect_to(&address).await.unwrap();
    assert_eq!(client.ask("MULTI").await.unwrap(), "+OK");
    let set = format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${VALUE_BYTES}\r\n{value}");
    for _ in 0..8 {
        assert_eq!(client.ask(&set).await.unwrap(), "+QUEUED");
    }
    assert!(client.ask(&set).await.unwrap().contains("bytes of arguments (--redis-write-bytes-max"));
    assert!(client.ask("EXEC").await.unwrap().starts_with("-EXECABORT"));

    // Each client sends most of a request and then waits. Twenty of them use up the server's limit, so the first one
    // gives way.
    let incomplete = format!("*9\r\n$4\r\nMSET\r\n{}", format!("${VALUE_BYTES}\r\n{value}\r\n").repeat(7));
    let mut waiting = Vec::new();
    for _ in 0..25 {
        let mut greedy = Redis::connect_to(&address).await.unwrap();
        soon("room for a request", greedy.0.get_mut().write_all(incomplete.as_bytes())).await.unwrap();
        waiting.push(greedy);
    }
    let (refused, ..) =
        soon("a refusal", futures::future::select_all(waiting.iter_mut().map(|it| Box::pin(it.line()))))
            .await;
    assert!(refused.unwrap().starts_with("-OOM"));
    assert_eq!(client.ask("SET small 1").await.unwrap(), "+OK", "other clients are still served");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_command_of_a_pipeline_has_its_own_reply() {
    let world = World::start_with(&ARGUMENTS).await;
    let mut client = Redis::connect(&world, world.leader().await.unwrap()).await.unwrap();
    let commands = ["SET a 1", "SET '' 2", "SET b 3", "GET a", "GET ''", "GET b", "PING"];
    client.0.get_mut().write_all((commands.join("\r\n") + "\r\n").as_bytes()).await.unwrap();
    let mut replies = Vec::new();
    while replies.last().is_none_or(|last| last != "+PONG") {
        replies.push(client.line().await.unwrap());
    }
    let kinds: Vec<&str> = replies.iter().map(|reply| reply.split(' ').next().unwrap()).collect();
    assert_eq!(kinds, ["+OK", "-ERR", "+OK", "$1", "1", "$-1", "$1", "3", "+PONG"], "{replies:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn large_results_are_read_in_parts() {
    let world = World::start_with(&ARGUMENTS).await;
    let addresses: Vec<String> =
        world.ids().into_iter().map(|id| Redis::address_of(&world, id).unwrap()).collect();
    let asked = tokio::task::spawn_blocking(move || {
        let mut clients = addresses.iter().map(|address| {
            let client = redis::Client::open(format!("redis://{address}")).unwrap();
            let connection = client.get_connection_with_timeout(TEST_TIMEOUT).unwrap();
            connection.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
            connection
        });
        let (mut one, mut other) = (clients.next().unwrap(), clients.next().unwrap());
        let keys: Vec<String> = (0..8).map(|number| format!("large-{number}")).collect();
        let value = "x".repeat(1_000_000);
        for key in &keys {
            redis::cmd("SET").arg(key).arg(&value).exec(&mut one).unwrap();
        }
        let all: Vec<String> = redis::cmd("MGET").arg(&keys).query(&mut other).unwrap();
        assert!(all.len() == 8 && all.iter().all(|found| *found == value));
        let (count, all): (u64, Vec<String>) =
            redis::pipe().atomic().cmd("EXISTS").arg(&keys).cmd("MGET").arg(&keys).query(&mut one).unwrap();
        assert_eq!((count, all.len()), (8, 8));
        let repeated_key = redis::cmd("MGET").arg(vec!["large-0"; 1000]).exec(&mut one);
        assert!(repeated_key.unwrap_err().to_string().contains("too large"));

        let scan = |redis: &mut redis::Connection, cursor: u64, count: u32| -> (u64, Vec<String>) {
            redis::cmd("SCAN").arg(cursor).arg("COUNT").arg(count).query(redis).unwrap()
        };
        let (cursor, first) = scan(&mut one, 0, 3);
        scan(&mut other, 0, 3);
        assert_eq!(first, keys[5..]);
        assert_eq!(
            scan(&mut other, cursor, 100),
            (0, keys[..5].to_vec()),
            "the cursor is valid at another server"
        );
        assert_eq!(scan(&mut one, cursor, 100), (0, keys[..5].to_vec()));
    });
    soon("the clients", asked).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs idle cores: a script builds 256 MiB within its time limit"]
async fn scripts_are_atomic_and_limited() {
    let world = World::start_with(&ARGUMENTS).await;
    let mut adding = tokio::task::JoinSet::new();
    // The script reads and then writes. It runs at all servers concurrently.
    const ADD: &str =
        "EVAL \"local n = redis.call('GET', 'n') or 0 redis.call('SET', 'n', n + 1) return n + 1\" 1 n";
    for id in world.ids() {
        for _ in 0..3 {
            let mut client = Redis::connect(&world, id).await.unwrap();
            adding.spawn(async move {
                let mut sums = Vec::new();
                for _ in 0..20 {
                    sums.push(client.ask(ADD).await.unwrap());
                }
                sums
            });
        }
    }
    let sums: BTreeSet<String> = soon("the scripts", adding.join_all()).await.into_iter().flatten().collect();
    assert_eq!(sums, (1..=180).map(|sum| format!(":{sum}")).collect());
    let leader = world.leader().await.unwrap();
    let mut client = Redis::connect(&world, leader).await.unwrap();
    let endless_reply = "EVAL \"local t = {('x'):rep(999999)} for i = 1, 40 do t = {t, t} end return t\" 0";
    let reply = client.ask(endless_reply).await.unwrap();
    assert!(reply.starts_with("-ERR the reply is too large"), "{reply}");
    let many =
        "EVAL \"local t = {} for i = 1, 20000 do t[i] = i end return #cjson.decode(cjson.encode(t))\" 0";
    assert_eq!(client.ask(many).await.unwrap(), ":20000");
    assert_eq!(client.ask("GET n").await.unwrap(), "180");
    let other = "EVAL \"string.rep = nil math.pi = 3 return 1\" 0";
    assert_eq!(client.ask(other).await.unwrap(), ":1");
    assert_eq!(
        client.ask("EVAL \"return ('x'):rep(3)\" 0").await.unwrap(),
        "xxx",
        "a script's changes to the libraries do not persist"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn sentinel_clients_find_the_primary_and_its_successor_under_any_name() {
    let mut world = World::start_with(&ARGUMENTS).await;
    let leader = world.leader().await.unwrap();
    let follower = world.others(&[leader])[0];
    let address_of = |world: &World, id| Redis::address_of(world, id).unwrap().replace(':', " ");
    let old = address_of(&world, leader);
    let mut sentinel = Redis::connect(&world, follower).await.unwrap();
    until("the leader as the primary", async || {
        sentinel.0.get_mut().write_all(b"SENTINEL GET-MASTER-ADDR-BY-NAME shop\r\n").await.unwrap();
        (sentinel.message().await.join(" ") == old).then_some(())
    })
    .await;
    sentinel.0.get_mut().write_all(b"SENTINEL MASTER till\r\nSUBSCRIBE +switch-master\r\n").await.unwrap();
    assert_eq!(sentinel.message().await[..2], ["name", "till"]);
    assert_eq!(sentinel.message().await[0], "subscribe");

    world.stop(leader).await.unwrap();
    for name in ["mymaster", "shop", "till"] {
        let switch = sentinel.message().await.pop().unwrap();
        assert!(switch.starts_with(&format!("{name} {old} 127.0.0.1 ")), "{switch}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: a real timeout"]
async fn stalled_handshakes_are_limited() {
    // One address may have 128 handshakes at once.
    const CLIENTS: usize = 300;
    let mut world = World::create_with(1, |plan| {
        plan.serve_arguments.extend(["--client-auth", "none", "--redis-listen", "0.0.0.0:0"].map(Into::into));
    })
    .await;
    world.start_all().await.unwrap();
    let id = world.ids()[0];
    let port: u16 = Redis::address_of(&world, id).unwrap().rsplit(':').next().unwrap().parse().unwrap();
    let mut stalled = Vec::new();
    for _ in 0..CLIENTS {
        stalled.push(TcpStream::connect(("127.0.0.1", port)).await.unwrap());
    }
    world.wait_for_log(id, 0, "handshakes: the limit of 128 connections from one address").await;

    let ca = fs::read(world.certs_dir().join("ca.pem")).unwrap();
    for socket in &mut stalled {
        // The server has closed those beyond the limit.
        let _closed = socket.shutdown().await;
    }
    let served =
        tokio::task::spawn_blocking(move || redis::cmd("PING").exec(&mut connect_tls(port, "", &ca)?));
    soon("the client", served).await.unwrap().unwrap();
}
