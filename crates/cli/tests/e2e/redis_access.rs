//! How Redis clients get to a cluster: with a password, with or without TLS, and by the addresses that it names.

use std::fs;
use std::process::Command;

use raftmap_node::users::Token;
use raftmap_raft::NodeId;
use tokio::task::block_in_place;

use crate::redis::{Redis, connect_tls};
use crate::support::{World, until};

const FIRST: NodeId = NodeId(1);
const NOAUTH: &str = "-NOAUTH Authentication required.";
const WRONGPASS: &str = "-WRONGPASS invalid username-password pair or user is disabled.";

/// Starts servers with TLS among them. `flags` can name the files `password` and `users`, whose only user is returned.
async fn start(servers: u8, flags: &str) -> (World, Token) {
    let (mut world, till) = (World::create_with(servers, |_| {}).await, Token::generate("till").unwrap());
    let users =
        format!("roles.r.read = ['']\nusers.till = {{ roles = ['r'], tokens = ['{}'] }}", till.hash());
    fs::write(world.path("users"), users).unwrap();
    fs::write(world.path("password"), "hunter2\n").unwrap();
    let (ids, folder) = (world.ids(), world.path(""));
    world.start_changed(&ids, |_, command| _ = command.args(flags.split(' ')).current_dir(&folder)).await;
    (world, till)
}

fn port(world: &World, id: NodeId, name: &str) -> u16 {
    let ready = fs::read(world.path(&format!("server-{id}/ready"))).unwrap();
    let ready: serde_json::Value = serde_json::from_slice(&ready).unwrap();
    ready[name].as_str().unwrap().rsplit(':').next().unwrap().parse().unwrap()
}

/// Sends commands on a new connection, and checks how each reply starts.
async fn expect(port: u16, dialog: &[(&str, &str)]) -> Redis {
    let mut client = Redis::connect_to(&format!("127.0.0.1:{port}")).await.unwrap();
    for (command, expected) in dialog {
        let reply = client.ask(command).await.unwrap();
        assert!(reply.starts_with(expected), "{command}: {reply}");
    }
    client
}

#[tokio::test(flavor = "multi_thread")]
async fn a_password_works_as_in_redis_also_on_loopback_and_for_sentinels() {
    let flags = "--redis-listen=127.0.0.1:0 --redis-sentinel-listen=127.0.0.1:0 --redis-password-file=password \
                 --redis-advertise=outside:7 --audit-log=audit --log=raftmap=trace";
    let (world, _) = start(1, flags).await;
    let (data, sentinel) = (port(&world, FIRST, "redis"), port(&world, FIRST, "redis_sentinel"));
    for port in [data, sentinel] {
        let dialog = [
            ("PING", NOAUTH),
            ("HELLO 3", "-NOAUTH HELLO must be called"),
            ("AUTH ''", WRONGPASS),
            ("AUTH hunter", WRONGPASS),
            ("AUTH hunter22", WRONGPASS),
            ("AUTH other hunter2", WRONGPASS),
            ("HELLO 3 AUTH default Hunter2", WRONGPASS),
            ("SENTINEL MASTERS", NOAUTH),
            ("AUTH hunter2", "+OK"),
            ("AUTH hunter", WRONGPASS),
            ("PING", "+PONG"),
            ("RESET", "+RESET"),
            ("SUBSCRIBE +switch-master", NOAUTH),
            ("AUTH default hunter2", "+OK"),
            ("SENTINEL GET-MASTER-ADDR-BY-NAME mymaster", "*2"),
        ];
        let mut client = expect(port, &dialog).await;
        for line in ["$7", "outside", "$1", "7"] {
            assert_eq!(client.line().await.unwrap(), line);
        }
        expect(port, &[("HELLO 3 AUTH default hunter2", "%7")]).await;
        expect(port, &[("*2\r\n$4\r\nAUTH\r\n$16385", "-ERR Protocol error: unauthenticated bulk")]).await;
        expect(port, &[("*11", "-ERR Protocol error: unauthenticated multibulk")]).await;
    }

    let mut client = expect(data, &[("AUTH hunter2", "+OK")]).await;
    let mut shown = client.ask("INFO everything\r\nCONFIG GET *\r\nCLIENT LIST\r\nQUIT").await.unwrap();
    while let Ok(line) = client.line().await {
        shown += &line;
    }
    assert!(shown.contains("cluster_enabled:0") && shown.contains("appendonly"), "{shown}");
    world.wait_for_log(FIRST, 0, "wrong password").await;
    let audit =
        async || fs::read_to_string(world.path("audit")).ok().filter(|text| text.contains("WRONGPASS"));
    for text in [shown, until("the audit log", audit).await, world.log_text(FIRST)] {
        assert!(!text.contains("hunter"), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn in_plain_text_the_password_allows_all_databases_at_all_servers_and_tokens_keep_their_roles() {
    let flags = "--redis-listen=0.0.0.0:0 --redis-plaintext --redis-password-file=password --users=users";
    let (world, till) = start(3, flags).await;
    let as_till = format!("AUTH till {}", till.secret_text());
    for id in world.ids() {
        let port = port(&world, id, "redis");
        let mut client = expect(port, &[("GET a", NOAUTH), ("AUTH hunter2", "+OK")]).await;
        until("a leader", async || (client.ask("HSET a b c").await.unwrap().starts_with(':')).then_some(()))
            .await;
        let dialog = [
            (as_till.as_str(), "+OK"),
            ("HGET a b", "c"),
            ("AUTH hunter2", "+OK"),
            ("SELECT 15", "+OK"),
            ("EVAL \"return redis.call('RPUSH', 'jobs', 'job')\" 1 jobs", ":1"),
            // Followers forward blocking commands.
            ("BRPOPLPUSH jobs done 0", "job"),
            (as_till.as_str(), "+OK"),
            (
                "LLEN done",
                "-NOPERM No permissions to access a key: the user's roles need it in `maps.redis-15`",
            ),
        ];
        expect(port, &dialog).await;
    }
    let ca = fs::read(world.certs_dir().join("ca.pem")).unwrap();
    assert!(block_in_place(|| connect_tls(port(&world, FIRST, "redis"), ":hunter2@", &ca)).is_err());
    world.wait_for_log(FIRST, 0, "does not take TLS: connect with redis://").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_of_one_database_neither_acts_on_the_others_nor_sees_them() {
    let (mut world, blog) = (World::create_with(1, |_| {}).await, Token::generate("blog").unwrap());
    let role = "roles.r = { read = [''], write = [''] }";
    fs::write(
        world.path("users"),
        format!("{role}\nusers.blog = {{ roles = ['r'], tokens = ['{}'] }}", blog.hash()),
    )
    .unwrap();
    fs::write(world.path("password"), "hunter2\n").unwrap();
    let flags = "--redis-listen=127.0.0.1:0 --redis-plaintext --redis-password-file=password --users=users --audit-log=audit";
    let folder = world.path("");
    world.start_changed(&[FIRST], |_, command| _ = command.args(flags.split(' ')).current_dir(&folder)).await;
    let (port, as_blog) = (port(&world, FIRST, "redis"), format!("AUTH {}", blog.secret_text()));
    let mut shop = expect(port, &[("AUTH hunter2", "+OK"), ("SELECT 1", "+OK")]).await;
    until("a leader", async || (shop.ask("SET order 1").await.unwrap() == "+OK").then_some(())).await;
    let _subscriber =
        expect(port, &[("AUTH hunter2", "+OK"), ("SUBSCRIBE __keyspace@1__:order", "*3")]).await;

    let acts = [
        "CONFIG SET maxmemory 100gb",
        "CONFIG RESETSTAT",
        "SCRIPT FLUSH",
        "CLIENT NO-EVICT on",
        "CLIENT KILL TYPE pubsub",
        "FLUSHALL",
    ];
    let mut client = expect(port, &[(&as_blog, "+OK"), ("FLUSHDB", "+OK"), ("PUBSUB CHANNELS", "*0")]).await;
    for act in acts.into_iter().chain(["PUBLISH __keyspace@1__:order del"]) {
        assert!(client.ask(act).await.unwrap().starts_with("-NOPERM"), "{act}");
    }
    let shown = async |login: &str| {
        let mut client = expect(port, &[(login, "+OK")]).await;
        let mut shown = client.ask("INFO keyspace\r\nCLIENT LIST\r\nQUIT").await.unwrap();
        while let Ok(line) = client.line().await {
            shown += &line;
        }
        ["db1:keys=1", " db=1 "].map(|text| shown.contains(text))
    };
    until("a count", async || (shown("AUTH hunter2").await == [true; 2]).then_some(())).await;
    assert_eq!(shown(&as_blog).await, [false; 2]);

    for act in acts {
        assert!(!shop.ask(act).await.unwrap().starts_with('-'), "{act}");
    }
    let audit = async || {
        fs::read_to_string(world.path("audit"))
            .ok()
            .filter(|text| text.matches(r#""admin""#).count() == acts.len())
    };
    assert!(until("the audit log", audit).await.contains("maxmemory 107374182400"));
    world.wait_for_log(FIRST, 0, "SCRIPT FLUSH").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn with_tls_the_password_replaces_a_required_certificate_but_a_token_does_not() {
    let (world, till) =
        start(1, "--redis-listen=0.0.0.0:0 --redis-password-file=password --users=users").await;
    let (port, ca) = (port(&world, FIRST, "redis"), fs::read(world.certs_dir().join("ca.pem")).unwrap());
    let get =
        |user: &str| block_in_place(|| redis::cmd("GET").arg("a").exec(&mut connect_tls(port, user, &ca)?));
    get(":hunter2@").unwrap();
    assert_eq!(get("").unwrap_err().code(), Some("NOAUTH"));
    assert!(get(":hunter@").is_err() && get(&format!("till:{}@", till.secret_text())).is_err());
    assert_eq!(world.metric(FIRST, "raftmap_front_handshakes_refused_total").await, Some(0));
    let mut plain = expect(port, &[("HELLO 3\r\nAUTH hunter2", "-ERR this port requires TLS")]).await;
    assert!(plain.line().await.unwrap().contains("rediss://"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chosen_password_in_place_of_a_token_is_refused_with_the_remedy() {
    let (world, _) = start(1, "--redis-listen=0.0.0.0:0 --redis-plaintext --users=users").await;
    let mut client = expect(port(&world, FIRST, "redis"), &[("GET a", "-NOAUTH")]).await;
    let reply = client.ask("AUTH till hunter2").await.unwrap();
    assert!(reply.starts_with("-WRONGPASS") && reply.contains("--redis-password-file"), "{reply}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs redis-cli"]
async fn redis_cli_accepts_the_servers_as_a_cluster() {
    let (world, _) = start(3, "--redis-listen=127.0.0.1:0 --redis-cluster-enabled").await;
    for id in world.ids() {
        let knows_all = async || {
            let mut client = expect(port(&world, id, "redis"), &[]).await;
            let is_ready = client.ask("CLUSTER SLOTS").await.unwrap() == "*1";
            (is_ready && client.line().await.unwrap() == "*5").then_some(())
        };
        until("the server to know the others", knows_all).await;
    }
    let address = Redis::address_of(&world, FIRST).unwrap();
    let check = Command::new("redis-cli").args(["--cluster", "check", &address]).output().unwrap();
    let text = String::from_utf8_lossy(&check.stdout);
    assert!(check.status.success() && text.contains("[OK] All 16384 slots covered"), "{check:?}");
    assert!(text.contains("2 additional replica(s)"), "{text}");
}
