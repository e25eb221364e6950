//! Servers that are killed with SIGKILL at arbitrary moments.

use std::process::Command;
use std::time::Duration;

use raftmap_client::{Code, Error};

use crate::support::load::{must_get, must_put};
use crate::support::{Load, TEST_TIMEOUT, World, until};

/// The timeout of a request to a server that may never respond.
const SHORT: Duration = Duration::from_secs(1);

#[tokio::test(flavor = "multi_thread")]
async fn killing_any_one_server_loses_nothing() {
    let mut world = World::start_for_failover(&[]).await;
    let load = Load::start(&world, 4).await;
    let leader = world.leader().await.unwrap();
    let followers = world.others(&[leader]);
    for id in [followers[0], leader, followers[1]] {
        load.more(100).await;
        world.kill(id).unwrap();
        load.more(200).await;
        world.start(id).await.unwrap();
    }
    world.verify(&load.stop().await).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: many rounds"]
async fn writes_acknowledged_just_before_the_leader_is_killed_are_never_lost() {
    let mut world = World::create(|plan| {
        // Elections take most of the time of this test.
        plan.serve_arguments =
            ["--election-timeout-ms", "250", "--heartbeat-ms", "50"].map(Into::into).to_vec();
    })
    .await;
    world.start_all().await.unwrap();
    let client = world.client().await.unwrap();
    let load = Load::start(&world, 4).await;
    for round in 0..50 {
        load.more(10).await;
        let leader = world.leader().await.unwrap();
        let key = format!("last/{round}");
        let revision = must_put(&client, &key, "acknowledged").await;
        world.kill(leader).unwrap();
        let entry = client.get(key.clone()).timeout(TEST_TIMEOUT).await.unwrap();
        let entry = entry.unwrap_or_else(|| panic!("{key} was acknowledged at {revision}, and lost"));
        assert_eq!(entry.revision, revision, "{key}");
        world.start(leader).await.unwrap();
    }
    world.verify(&load.stop().await).await;
}

/// Scenario 9. One of the remaining servers lacks acknowledged entries. It starts elections much
/// earlier than the other one, but must not win.
#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_missed_writes_is_not_elected_by_one_that_has_them() {
    let (mut world, network) = World::start_with_network().await;
    for round in 0..2 {
        let leader = world.agree(&world.ids()).await;
        let [up_to_date, behind] = world.others(&[leader]).try_into().unwrap();
        let mark = world.log_mark(behind);
        network.isolate(behind);
        let client = world.client_among(&[leader, up_to_date]).await;
        must_put(&client, &format!("missed/{round}"), "acknowledged").await;
        world.wait_for_log(behind, mark, "starting a pre-vote").await;
        world.kill(leader).unwrap();
        world.kill(up_to_date).unwrap();
        // Messages in flight are lost with the leader.
        network.cut(behind);
        network.heal();
        let slow_elections = |_, command: &mut Command| _ = command.args(["--election-timeout-ms", "3000"]);
        world.start_changed(&[up_to_date], slow_elections).await;
        let client = world.client_among(&[up_to_date, behind]).await;
        let found = must_get(&client, &format!("missed/{round}")).await;
        assert_eq!(found.as_deref(), Some("acknowledged"));
        world.start(leader).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_majority_requests_fail_with_a_clear_error() {
    let mut world = World::start_for_failover(&[]).await;
    let leader = world.leader().await.unwrap();
    let followers = world.others(&[leader]);
    let client = world.client_among(&[leader]).await;

    world.kill(followers[0]).unwrap();
    must_put(&client, "k", "two are enough").await;
    assert_eq!(must_get(&client, "k").await.as_deref(), Some("two are enough"));

    world.kill(followers[1]).unwrap();
    let mut refused = Vec::new();
    let mut number = 0;
    until("a write to end with NO_QUORUM", async || {
        number += 1;
        let key = format!("alone/{number}");
        let error =
            client.put(key.clone(), "").timeout(SHORT).await.expect_err("a minority acknowledged a write");
        if let Error::NotApplied(cause) = &error {
            refused.push(key);
            return (cause.code == Some(Code::NO_QUORUM)).then_some(());
        }
        None
    })
    .await;
    let read = client.get("k").timeout(SHORT).await.expect_err("a minority confirmed a read");
    assert_eq!(read.cause().code, Some(Code::NO_QUORUM), "{read}");
    assert!(read.to_string().contains("1 of 3 servers are connected, 2 are needed"), "{read}");
    let stale = client.get("k").stale().await.unwrap().expect("it was put");
    assert_eq!(stale.value, "two are enough");

    // The command prints the reason for each server.
    let mut put = Command::new(env!("CARGO_BIN_EXE_raftmap"));
    put.args([
        "put",
        "alone/reason",
        "x",
        "--timeout-ms",
        "5000",
        "--endpoints",
        &world.endpoints().join(","),
    ]);
    let ended = put.arg("--certs").arg(world.certs_dir()).output().unwrap();
    let error = String::from_utf8_lossy(&ended.stderr).into_owned();
    assert!(matches!(ended.status.code(), Some(1 | 3)), "{error}");
    assert!(error.contains(&format!("server {leader} at ")) && error.contains(": responds, "), "{error}");
    for gone in &followers {
        let line =
            error.lines().find(|line| line.contains(&format!("server {gone} at "))).unwrap_or_default();
        assert!(line.contains(&format!("server {leader} has not reached it for ")), "{error}");
        assert!(line.contains("refused"), "{error}");
    }

    world.start(followers[0]).await.unwrap();
    must_put(&client, "k", "two again").await;
    assert_eq!(must_get(&client, "k").await.as_deref(), Some("two again"));
    for key in refused {
        assert_eq!(must_get(&client, &key).await, None, "{key} was certainly not applied");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_acknowledged_write_is_lost_when_all_servers_are_killed() {
    let mut world = World::start_for_failover(&[]).await;
    let load = Load::start(&world, 8).await;
    for _ in 0..8 {
        load.more(150).await;
        world.kill_all().unwrap();
        world.start_all().await.unwrap();
    }
    load.more(1).await;
    world.verify(&load.stop().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_returns_alone_from_a_crash_serves_what_it_had_served() {
    let mut world = World::start().await;
    let (client, first) = (world.client().await.unwrap(), world.ids()[0]);
    must_put(&client, "deleted", "v").await;
    client.delete("deleted").await.unwrap();
    let revision = must_put(&client, "kept", "v").await;
    let record = world.group_dir(first).join("applied");
    let recorded = || Some(u64::from_le_bytes(*std::fs::read(&record).ok()?.get(4..)?.first_chunk()?));
    until("the record of what is applied", async || recorded().filter(|index| *index >= revision)).await;
    let alone = world.client_among(&[first]).await;
    world.kill_all().unwrap();
    world.spawn(first, |_| {}).unwrap();
    let kept = until("a stale read", async || alone.get("kept").stale().await.ok()).await;
    assert_eq!(kept.map(|entry| entry.revision), Some(revision));
    assert!(alone.get("deleted").stale().await.unwrap().is_none());
}
