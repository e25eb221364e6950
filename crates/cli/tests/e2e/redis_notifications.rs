//! Keyspace notifications and the settings of `CONFIG SET`. The expected events are those of Redis, unless a test says
//! otherwise. `tests/clients/redis/tests/test_same_events.py` compares those of all commands.

use std::collections::BTreeSet;
use std::fs;
use std::time::{Duration, Instant};

use raftmap_client::Operation;
use raftmap_node::users::Token;
use redis::Connection;
use tokio::task::block_in_place;

use crate::redis::{ARGUMENTS, Redis};
use crate::redis_databases::connect;
use crate::redis_pipelines::{send, with_addresses};
use crate::redis_queues::{reply, wait_for};
use crate::support::{TEST_TIMEOUT, World, soon, until};

fn subscribe(mut client: Connection, pattern: &str) -> Connection {
    client.send_packed_command(format!("PSUBSCRIBE {pattern} end\r\n").as_bytes()).unwrap();
    assert_eq!([(); 2].map(|()| reply(&mut client))[1], "[psubscribe end 2]");
    client
}

fn listen(server: &str, pattern: &str) -> Connection {
    subscribe(connect(server, 0), pattern)
}

/// The channel and the payload of the next message. `__keyevent@1__:del` is shortened to `event@1:del`.
fn next(listener: &mut Connection) -> String {
    let message = reply(listener);
    message.trim_end_matches(']').splitn(3, ' ').last().unwrap().replace("__key", "").replace("__:", ":")
}

/// The messages that arrive before the end of some commands.
fn events_of(client: &mut Connection, lines: &str, listener: &mut Connection) -> Vec<String> {
    send(client, &format!("{lines}, PUBLISH end now"));
    std::iter::repeat_with(|| next(listener)).take_while(|event| event != "end now").collect()
}

fn select(client: &mut Connection, flags: &str) {
    assert_eq!(send(client, &format!("CONFIG SET notify-keyspace-events {flags}")), ["OK"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn listeners_at_all_servers_get_the_selected_events_of_all_databases() {
    let world = World::start_with(&ARGUMENTS).await;
    with_addresses(&world, |servers| {
        let mut listeners = [0, 1, 2].map(|nth| listen(&servers[nth], "__key*"));
        select(&mut connect(&servers[2], 0), "Egxhl");
        let lines = "HSET map a 1, RPUSH queue 1, SELECT 1, SET s1 1, DEL s1, SET s2 1 PX 200";
        send(&mut connect(&servers[1], 0), lines);
        for listener in &mut listeners {
            assert_eq!(
                [(); 5].map(|()| next(listener)).join(", "),
                "event@0:hset map, event@0:rpush queue, event@1:del s1, event@1:expire s2, event@1:expired s2"
            );
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn there_are_no_events_until_a_client_selects_some() {
    let world = World::start_with(&ARGUMENTS).await;
    with_addresses(&world, |servers| {
        let (mut client, mut listener) = (connect(&servers[0], 0), listen(&servers[1], "__keyevent@*"));
        let lines = "SELECT 1, INCR a, SELECT 0, RPUSH l a, DEL l";
        assert_eq!(events_of(&mut client, lines, &mut listener), [""; 0]);
        assert_eq!(send(&mut client, "CONFIG GET notify*"), ["[notify-keyspace-events ]"]);
        select(&mut client, "g$xKE");
        assert_eq!(events_of(&mut client, lines, &mut listener), ["event@1:incrby a", "event@0:del l"]);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_apply_at_once_at_all_servers_and_outlast_a_restart() {
    let mut world = World::start_with(&ARGUMENTS).await;
    with_addresses(&world, |servers| {
        let mut clients = [0, 1, 2].map(|nth| connect(&servers[nth], 0));
        let mut listener = listen(&servers[1], "__key*");
        for nth in 0..12 {
            let (flags, printed, event) =
                [("$K", "$K", "space@0:a set"), ("EA", "AE", "event@0:set a")][nth % 2];
            select(&mut clients[nth % 3], flags);
            assert_eq!(events_of(&mut clients[(nth + 1) % 3], "SET a 1", &mut listener), [event]);
            let read = send(&mut clients[(nth + 2) % 3], "CONFIG GET notify-keyspace-events");
            assert_eq!(read, [format!("[notify-keyspace-events {printed}]")]);
        }
        let lines = "CONFIG SET notify-keyspace-events Em, CONFIG SET maxmemory 1 appendonly no, SET a 1";
        assert_eq!(send(&mut clients[1], lines), ["ERR", "ERR", "OK"]);
        assert_eq!(send(&mut clients[1], "CONFIG SET maxmemory 1kb"), ["OK"]);
        servers.iter().for_each(|server| wait_for(server, "SET a 1", "OOM"));
    })
    .await;
    world.kill_all().unwrap();
    world.form().await;
    with_addresses(&world, |servers| {
        for server in &servers {
            let replies = send(&mut connect(server, 0), "CONFIG GET maxmemory notify*, SET a 1");
            assert_eq!(replies, ["[maxmemory 1024 notify-keyspace-events AE]", "OOM"]);
        }
        assert_eq!(send(&mut connect(&servers[2], 0), "CONFIG SET maxmemory 0, SET a 1"), ["OK", "OK"]);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn conflicting_writes_are_announced_once_and_failed_ones_never() {
    let world = World::start_with(&ARGUMENTS).await;
    with_addresses(&world, |servers| {
        let (mut client, mut listener) = (connect(&servers[0], 4), listen(&servers[1], "__keyspace@4__:*"));
        select(&mut client, "KA");
        std::thread::scope(|scope| {
            for mut writer in servers.iter().map(|server| connect(server, 4)) {
                scope.spawn(move || (0..50).for_each(|_| _ = send(&mut writer, "INCR n, RPUSH l a")));
            }
        });
        let events = events_of(&mut client, "PING", &mut listener);
        let count = |name: &str| events.iter().filter(|event| *event == name).count();
        assert_eq!([count("space@4:n incrby"), count("space@4:l rpush"), events.len()], [150, 150, 300]);
        assert_eq!(send(&mut client, "GET n, LLEN l, WATCH n"), ["150", "150", "OK"]);
        send(&mut connect(&servers[2], 4), "DEL n");
        let lines = "MULTI, SET a 1, EXEC, INCR l";
        assert_eq!(events_of(&mut client, lines, &mut listener), ["space@4:n del"]);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn other_ports_cause_events_and_see_none() {
    let world = World::start_with(&ARGUMENTS).await;
    let server = Redis::address_of(&world, world.ids()[0]).unwrap();
    let (mut client, mut listener) =
        block_in_place(|| (connect(&server, 0), listen(&server, "__keyevent@*")));
    block_in_place(|| select(&mut client, "EA"));
    let own = world.client_among(&world.ids()).await;
    for (map, database) in [(own.clone(), 0), (own.map("redis-9"), 9)] {
        map.put("a", "1").await.unwrap();
        map.txn().then(Operation::extend("a", Duration::from_secs(9000))).await.unwrap();
        map.delete("a").await.unwrap();
        let expected = ["set", "expire", "del"].map(|event| format!("event@{database}:{event} a"));
        assert_eq!(block_in_place(|| events_of(&mut client, "PING", &mut listener)), expected);
    }
    let mut watch = own.watch().messages().await.unwrap();
    block_in_place(|| send(&mut client, "SELECT 9, SET a 1, PUBLISH news a"));
    let first = loop {
        if let Some(change) =
            soon("changes", watch.next_changes()).await.unwrap().unwrap().changes.into_iter().next()
        {
            break change;
        }
    };
    assert_eq!(first.key, "news");
}

/// So many keys expire together that their rows are still there when they are set again.
#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_is_replaced_right_after_its_expiry_has_expired() {
    const KEYS: usize = 5000;
    let world = World::start_with(&ARGUMENTS).await;
    with_addresses(&world, |servers| {
        let (mut client, mut listener) = (connect(&servers[0], 2), listen(&servers[1], "__keyevent@2__:*"));
        select(&mut client, "Ex");
        let for_all = |call: &str| format!("EVAL for\tn=1,{KEYS}\tdo\tredis.call({call})end 0");
        send(&mut client, &for_all("'set',n,1,'px',300"));
        let mut expired = BTreeSet::from([next(&mut listener)]);
        let pairs: String = (1..=KEYS).map(|key| format!(" {key} 2")).collect();
        let events = events_of(&mut client, &format!("MSET{pairs}"), &mut listener);
        assert_eq!(events.len(), KEYS - 1);
        expired.extend(events);
        assert_eq!(expired, (1..=KEYS).map(|key| format!("event@2:expired {key}")).collect());
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_write_has_all_its_events_in_order() {
    const KEYS: usize = 30_000;
    let world = World::start_with(&[&ARGUMENTS[..], &["--watch-mib", "1"]].concat()).await;
    with_addresses(&world, |servers| {
        let (mut client, mut listener) = (connect(&servers[1], 6), listen(&servers[2], "__keyevent@6__:*"));
        select(&mut client, "EA");
        for (command, value, event) in [("MSET", " value", "set"), ("DEL", "", "del")] {
            let words: String = (0..KEYS).map(|key| format!(" {key}{value}")).collect();
            let events = events_of(&mut client, &format!("{command}{words}"), &mut listener);
            assert!(events.into_iter().eq((0..KEYS).map(|key| format!("event@6:{event} {key}"))));
        }
    })
    .await;
}

/// An event has a copy of its key, so long keys show whether the log has events.
#[tokio::test(flavor = "multi_thread")]
async fn the_log_has_events_only_while_their_database_has_subscribers() {
    let world = World::start_with(&ARGUMENTS).await;
    let leader = world.leader().await.unwrap();
    let [server, other] =
        [leader, world.others(&[leader])[0]].map(|id| Redis::address_of(&world, id).unwrap());
    let mut client = block_in_place(|| connect(&server, 1));
    let pairs: String = (0..100).map(|key| format!(" {key:01000} 1")).collect();
    let mut copies_of_keys = async || {
        let before = world.metric(leader, "raftmap_log_bytes").await.unwrap();
        block_in_place(|| send(&mut client, &format!("CONFIG SET notify-keyspace-events KEA, MSET{pairs}")));
        let grown = async || {
            Some(world.metric(leader, "raftmap_log_bytes").await? - before).filter(|it| *it > 90_000)
        };
        until("the size of the log", grown).await / 100_000
    };
    let _elsewhere = block_in_place(|| listen(&other, "__keyspace@2__:*"));
    assert_eq!(copies_of_keys().await, 1);
    let listener = block_in_place(|| listen(&other, "__keyspace@1__:*"));
    assert_eq!(copies_of_keys().await, 2);
    drop(listener);
    until("writes without events", async || (copies_of_keys().await == 1).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscriber_gets_the_events_of_a_server_that_only_reaches_the_leader() {
    let (mut world, network) = World::create_with_network().await;
    world.start_changed(&world.ids(), |_, command| _ = command.args(ARGUMENTS)).await;
    let leader = world.agree(&world.ids()).await;
    let followers = world.others(&[leader]);
    let [here, there] = [0, 1].map(|nth| Redis::address_of(&world, followers[nth]).unwrap());
    block_in_place(|| {
        let (mut client, mut listener) = (connect(&there, 0), listen(&here, "__keyevent@0__:*"));
        select(&mut client, "Eh");
        // Only then does a count of 0 show that the server has noticed the partition.
        wait_for(&there, "PUBSUB NUMPAT", "2");
        network.mute(followers[0], followers[1]);
        network.mute(followers[1], followers[0]);
        wait_for(&there, "PUBSUB NUMPAT", "0");
        assert_eq!(events_of(&mut client, "HSET a b c", &mut listener), ["event@0:hset a"]);
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_gets_only_the_events_of_databases_whose_keys_it_may_all_read() {
    let (mut world, token) = (World::create_with(1, |_| {}).await, Token::generate("shop").unwrap());
    let role =
        "[roles.r]\nread = ['end']\nmaps.redis-1 = { read = [''], write = [''] }\nmaps.redis-2.read = ['a']";
    let users = format!("users.shop = {{ roles = ['r'], tokens = ['{}'] }}\n{role}", token.hash());
    fs::write(world.path("users"), users).unwrap();
    fs::write(world.path("password"), "hunter2").unwrap();
    let flags = "--redis-listen=127.0.0.1:0 --redis-plaintext --redis-password-file=password --users=users";
    let folder = world.path("");
    world
        .start_changed(&world.ids(), |_, command| _ = command.args(flags.split(' ')).current_dir(&folder))
        .await;
    let server = Redis::address_of(&world, world.ids()[0]).unwrap();
    block_in_place(|| {
        let of_admin = format!(":hunter2@{server}");
        wait_for(&of_admin, "SADD started yes", "0");
        let mut admin = connect(&of_admin, 0);
        let mut shop = connect(&format!("shop:{}@{server}", token.secret_text()), 0);
        select(&mut admin, "KA");
        let lines = "CONFIG SET notify-keyspace-events E, SUBSCRIBE __keyevent@0__:set, PSUBSCRIBE __keyspace@2__:*, \
                     PSUBSCRIBE *";
        assert_eq!(send(&mut shop, lines), ["NOPERM"; 4]);
        let mut listener = subscribe(shop, "__keyspace@*__:*");
        let lines = "SET a 1, PUBLISH __keyspace@1__:b forged, SELECT 1, SET a 1, SELECT 2, SET a 1";
        assert_eq!(events_of(&mut admin, lines, &mut listener), ["space@1:a set"]);
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn the_event_of_an_expired_field_does_not_wait_for_the_next_second() {
    let world = World::start_with(&ARGUMENTS).await;
    with_addresses(&world, |servers| {
        let (mut listener, mut client) =
            (listen(&servers[1], "__keyevent@0__:hexpired"), connect(&servers[1], 0));
        select(&mut client, "Eh");
        // Each round begins right after a check. A busy machine may delay many rounds, but not all.
        let (began, mut quick_rounds) = (Instant::now(), 0);
        while quick_rounds < 3 {
            assert!(began.elapsed() < TEST_TIMEOUT, "the events are late");
            let round = Instant::now();
            send(&mut client, "HSETEX session PX 50 FIELDS 1 f v");
            assert_eq!(next(&mut listener), "event@0:hexpired session");
            quick_rounds += usize::from(round.elapsed() < Duration::from_millis(500));
        }
    })
    .await;
}
