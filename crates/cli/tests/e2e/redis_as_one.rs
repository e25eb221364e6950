//! All servers act as one Redis: they know the same scripts, time, copies and names of the primary.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use aws_lc_rs::digest;
use raftmap_raft::NodeId;
use raftmap_torture::{Shim, SystemFault};
use redis::Connection;
use tokio::task::block_in_place;

use crate::members::add;
use crate::redis::{ARGUMENTS, Redis};
use crate::redis_databases::connect;
use crate::redis_pipelines::{send, with_addresses};
use crate::redis_queues::wait_for;
use crate::support::World;

/// A script that returns this number, and its hash.
fn script(number: usize) -> (String, String) {
    let source = format!("return({number})");
    let digest = digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, source.as_bytes());
    (source, digest.as_ref().iter().map(|byte| format!("{byte:02x}")).collect())
}

fn send_to(world: &World, id: NodeId, lines: &str) -> String {
    block_in_place(|| send(&mut connect(&Redis::address_of(world, id).unwrap(), 0), lines).join(" "))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_is_known_and_flushed_at_all_servers_at_once() {
    let world = World::start_with(&ARGUMENTS).await;
    with_addresses(&world, |servers| {
        let mut clients: Vec<Connection> = servers.iter().map(|server| connect(server, 0)).collect();
        for number in 0..60 {
            let (source, hash) = script(number);
            let mut at = |nth: usize, lines: &str| send(&mut clients[(number + nth) % 3], lines).join(" ");
            assert_eq!(at(0, &format!("EVALSHA {hash} 0")), "NOSCRIPT");
            match number % 2 {
                0 => assert_eq!(at(1, &format!("SCRIPT LOAD {source}")), hash),
                _ => assert_eq!(at(1, &format!("EVAL {source} 0")), number.to_string()),
            }
            let calls = format!("EVALSHA {hash} 0, MULTI, EVALSHA_RO {} 0, EXEC", hash.to_uppercase());
            assert_eq!(at(2, &calls), format!("{number} OK QUEUED [{number}]"));
            assert_eq!(at(0, &format!("SCRIPT EXISTS {hash} none")), "[1 0]");
            assert_eq!(at(number / 3, "SCRIPT FLUSH"), "OK");
            for nth in 0..3 {
                assert_eq!(at(nth, &format!("SCRIPT EXISTS {hash}, EVALSHA {hash} 0")), "[0] NOSCRIPT");
            }
            assert_eq!(at(1, &format!("SCRIPT LOAD {source}")), hash);
            assert_eq!(at(2, &format!("EVALSHA {hash} 0")), number.to_string());
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_loads_and_flushes_scripts_in_order() {
    let world = World::start_with(&ARGUMENTS).await;
    let (source, hash) = script(7);
    let lines = format!(
        "MULTI, SCRIPT EXISTS {hash}, SCRIPT LOAD {source}, EVALSHA {hash} 0, SCRIPT FLUSH, SCRIPT EXISTS {hash}, \
         EVAL {source} 0, EXEC"
    );
    assert!(send_to(&world, NodeId(1), &lines).ends_with(&format!("[[0] {hash} 7 OK [0] 7]")));
    assert_eq!(send_to(&world, NodeId(2), &format!("EVALSHA {hash} 0")), "7");
}

#[tokio::test(flavor = "multi_thread")]
async fn scripts_outlast_their_server_and_a_rolling_restart_and_reach_a_new_member() {
    let mut world = World::start_for_failover(&ARGUMENTS).await;
    let ((loaded, one), (evaluated, two)) = (script(1), script(2));
    // These need several messages.
    for number in 0..20 {
        send_to(&world, NodeId(1), &format!("SCRIPT LOAD return({number})--{}", "x".repeat(100_000)));
    }
    send_to(&world, NodeId(1), &format!("SCRIPT LOAD {loaded}, EVAL {evaluated} 0"));
    for id in world.ids() {
        world.kill(id).unwrap();
        world.start(id).await.unwrap();
        world.agree(&world.ids()).await;
    }
    let operator = world.operator().await.unwrap();
    add(&mut world, &operator, None).await;
    for id in world.ids().into_iter().rev() {
        world.status_when(id, "ready", |status| status.problem.is_empty()).await;
        assert_eq!(send_to(&world, id, &format!("EVALSHA {one} 0, EVALSHA {two} 0")), "1 2", "server {id}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_has_missed_a_flush_brings_no_script_back() {
    let mut world = World::start_with(&ARGUMENTS).await;
    let leader = world.leader().await.unwrap();
    let stalled = world.others(&[leader])[0];
    let ((old, old_hash), (new, new_hash)) = (script(1), script(2));
    send_to(&world, stalled, &format!("SCRIPT LOAD {old}"));
    world.pause(stalled).unwrap();
    send_to(&world, leader, &format!("SCRIPT FLUSH, SCRIPT LOAD {new}"));
    world.resume(stalled).unwrap();
    let exists = format!("SCRIPT EXISTS {old_hash} {new_hash}");
    block_in_place(|| wait_for(&Redis::address_of(&world, stalled).unwrap(), &exists, "[0 1]"));
    assert_eq!(send_to(&world, leader, &exists), "[0 1]");
}

#[tokio::test(flavor = "multi_thread")]
async fn time_is_that_of_the_cluster_at_a_server_with_a_wrong_clock() {
    const HOUR_MS: i64 = 3_600_000;
    let mut world = World::create(|plan| plan.serve_arguments.extend(ARGUMENTS.map(Into::into))).await;
    let shim = Shim::build(&world.path("faults")).expect("`cc` compiles the shim");
    world.start_changed(&world.ids(), |id, command| shim.preload(&id.to_string(), command).unwrap()).await;
    let wrong = world.others(&[world.leader().await.unwrap()])[0];
    shim.inject(&wrong.to_string(), SystemFault::Clock(HOUR_MS)).unwrap();
    world.status_when(wrong, "known to have a wrong clock", |status| status.clock_ahead_ms != 0).await;
    let mut client = connect(&Redis::address_of(&world, wrong).unwrap(), 0);
    block_in_place(|| {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
        for code in [
            "return redis.call('TIME')[1]",
            "return redis.call('INFO', 'server'):match('time_usec:(%d+)') / 1e6",
        ] {
            let seconds: u64 = redis::cmd("EVAL").arg((code, 0)).query(&mut client).unwrap();
            assert!(seconds.abs_diff(now) < 600, "{code}: {seconds} instead of {now}");
        }
        let times: Vec<(u64, u32)> =
            (0..1000).map(|_| redis::cmd("TIME").query(&mut client).unwrap()).collect();
        assert!(times[0].0.abs_diff(now) < 600 && times.is_sorted_by(|one, next| one < next), "{times:?}");
        let wait = "local function now() local time = redis.call('TIME') return time[1] + time[2] / 1e6 end \
                    local began = now() repeat until now() > began + 0.05 return 1";
        assert_eq!(redis::cmd("EVAL").arg((wait, 0)).query(&mut client), Ok(1));
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_waits_for_copies_as_the_leader_does() {
    let mut world = World::start_with(&ARGUMENTS).await;
    let leader = world.leader().await.unwrap();
    let [follower, stalled] = world.others(&[leader])[..] else { panic!("there are three servers") };
    for id in [leader, follower] {
        assert_eq!(send_to(&world, id, "SET key 1, WAIT 2 0, SET key 2, WAITAOF 1 2 0"), "OK 2 OK [1 2]");
    }
    world.pause(stalled).unwrap();
    for id in [leader, follower] {
        let began = Instant::now();
        assert_eq!(send_to(&world, id, "SET key 3, WAIT 2 300"), "OK 1");
        assert!(began.elapsed() >= Duration::from_millis(300), "server {id}");
    }
    let address = Redis::address_of(&world, follower).unwrap();
    let mut leaving = connect(&address, 0);
    block_in_place(|| {
        leaving.send_packed_command(b"CLIENT SETNAME leaving\r\nWAIT 2 0\r\n").unwrap();
        leaving.recv_response().unwrap();
        drop(leaving);
        wait_for(&address, "INFO clients", "connected_clients:1\r");
    });
    world.resume(stalled).unwrap();
    assert_eq!(send_to(&world, follower, "WAIT 2 0"), "2");
}

#[tokio::test(flavor = "multi_thread")]
async fn all_servers_know_a_name_of_the_primary_that_one_was_asked_for() {
    let world = World::start_with(&ARGUMENTS).await;
    with_addresses(&world, |servers| {
        send(&mut connect(&servers[1], 0), "SENTINEL GET-MASTER-ADDR-BY-NAME shop");
        servers.iter().for_each(|server| wait_for(server, "SENTINEL MASTERS", "name shop"));
    })
    .await;
}

/// The numbers are those of Redis 8.0.
#[tokio::test(flavor = "multi_thread")]
async fn a_script_has_its_own_random_numbers_and_libraries() {
    let world = World::start_with(&ARGUMENTS).await;
    with_addresses(&world, |servers| {
        let deal = "math.randomseed(ARGV[1]) local last \
                    for card = 1, 52 do redis.call('get', 'deck') last = math.random(1000000) end return last";
        std::thread::scope(|scope| {
            for (seed, expected) in [(1, 150_975), (2, 890_237), (-7, 236_881), (0, 411_714)] {
                let mut client = connect(&servers[0], 0);
                scope.spawn(move || {
                    for _ in 0..100 {
                        assert_eq!(redis::cmd("EVAL").arg((deal, 0, seed)).query(&mut client), Ok(expected));
                    }
                });
            }
        });
        let mut client = connect(&servers[0], 0);
        let draw = "EVAL if(ARGV[1])then(math.randomseed)(1)end;return(math.random(2^30)..'-'..math.random(2^30)) 0";
        let mut drawn = send(&mut client, &format!("{draw} seeded, {draw}, {draw} seeded, {draw}, {draw}"));
        drawn.sort();
        drawn.dedup();
        assert_eq!(drawn.len(), 4, "a seed holds for one run: {drawn:?}");

        for (change, check) in [
            ("string.runs = 1", "string.runs"),
            ("rawset(_G, 'runs', 1)", "rawget(_G, 'runs')"),
            ("table.insert(redis, 1)", "redis[1]"),
            ("getmetatable('').runs = 1", "getmetatable('').runs"),
            ("setmetatable(math, {})", "getmetatable(math)"),
            ("setfenv(1, setmetatable({runs = 1}, {__index = _G}))", "rawget(getfenv(1), 'runs')"),
        ] {
            let code = format!("local is_changed = {check} ~= nil {change} return is_changed");
            let mut twice = redis::pipe();
            twice.cmd("EVAL").arg((&code, 1, "key")).cmd("EVAL").arg((&code, 1, "key"));
            assert_eq!(twice.query(&mut client), Ok((false, false)), "{change}");
        }
    })
    .await;
}
