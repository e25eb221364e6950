//! The formation of new clusters, while servers lose their disks.

use std::time::Duration;

use raftmap_client::Client;
use raftmap_raft::NodeId;
use tokio::process::Command;

use crate::members::{add, operator};
use crate::support::load::must_put;
use crate::support::{World, until};

/// The timeout of a request that must fail.
const SHORT: Duration = Duration::from_secs(2);

/// A read fails or returns the value. No server may present an empty map.
async fn assert_not_missing(client: &Client, key: &str) {
    for read in [
        client.get(key.to_owned()).timeout(SHORT).await,
        client.get(key.to_owned()).stale().timeout(SHORT).await,
    ] {
        assert!(!matches!(read, Ok(None)), "the servers with empty disks serve an empty map");
    }
}

/// Waits until a server exits because its disk was replaced, and returns its last log line.
async fn expect_exit(world: &mut World, id: NodeId, mark: usize) -> String {
    assert_eq!(world.wait_exit(id).await.unwrap().code(), Some(5));
    let log = world.log_since(id, mark);
    let last = log.lines().last().unwrap().to_owned();
    assert!(last.contains("has another data directory than before"), "{log}");
    last
}

#[tokio::test(flavor = "multi_thread")]
async fn servers_with_wiped_disks_never_form_a_majority() {
    let mut world = World::start_for_failover(&[]).await;
    let client = world.client().await.unwrap();
    must_put(&client, "k", "v").await;
    world.agree(&world.ids()).await;
    let [first, second, last] = world.ids().try_into().unwrap();
    for id in [first, second] {
        let mark = world.log_mark(id);
        world.stop(id).await.unwrap();
        world.wipe(id);
        world.spawn(id, |_| {}).unwrap();
        let log = expect_exit(&mut world, id, mark).await;
        assert!(log.contains(&format!("raftmap member replace {id} 4=127.0.0.1:")), "{log}");
        assert_not_missing(&client, "k").await;
    }
    // In the opposite order, the server with the data starts last.
    world.stop(last).await.unwrap();
    let marks = [first, second].map(|id| (id, world.log_mark(id)));
    for id in [first, second] {
        world.spawn(id, |_| {}).unwrap();
    }
    for (id, mark) in marks {
        // If only one server is missing, the two empty ones are connected to each other.
        let line = world.wait_for_log(id, mark, &format!("server {last} is missing")).await;
        assert!(line.contains("does not vote until all initial members"), "{line}");
    }
    assert_not_missing(&client, "k").await;
    world.start(last).await.unwrap();
    for (id, mark) in marks {
        expect_exit(&mut world, id, mark).await;
    }
    assert_not_missing(&client, "k").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_added_server_keeps_its_data_if_the_initial_members_form_a_second_cluster() {
    let mut world = World::start_for_failover(&[]).await;
    let (initial, operator) = (world.ids(), operator(&world).await);
    // With a list that has the added server, they would wait for it.
    let first_list = world.plan().founding_members();
    let added = add(&mut world, &operator, None).await;
    must_put(&world.client().await.unwrap(), "k", "v").await;
    world.agree(&world.ids()).await;
    world.stop(added).await.unwrap();
    world.kill_all().unwrap();
    let marks: Vec<_> = initial.iter().map(|id| (*id, world.log_mark(*id))).collect();
    for id in &initial {
        let data = world.data_dir(*id);
        std::fs::remove_dir_all(&data).unwrap();
        raftmap_node::node::init(&data, &world.plan().cluster, *id, first_list.clone()).unwrap();
    }
    world.start_changed(&initial, |_, _| {}).await;
    must_put(&world.warm_client_among(&initial).await, "k", "of the empty cluster").await;

    world.start(added).await.unwrap();
    for (id, mark) in marks {
        world.wait_for_log(id, mark, "there are two clusters").await;
    }
    let client = world.client_among(&[added]).await;
    let kept = until("a stale read", async || client.get("k").stale().timeout(SHORT).await.ok()).await;
    assert_eq!(kept.unwrap().value, "v");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: a real timeout"]
async fn a_new_cluster_needs_all_initial_members_once() {
    let mut world = World::create_for_failover(3, |_| {}).await;
    let [first, second, last] = world.ids().try_into().unwrap();
    for id in [first, second] {
        world.start(id).await.unwrap();
    }
    let missing = format!("server {last} is missing");
    for id in [first, second] {
        let status =
            world.status_when(id, "waiting for one server", |status| status.problem.contains(&missing)).await;
        assert!(status.is_new && !status.damaged && status.term == 0, "{status:?}");
    }
    let rule = "a new cluster needs all its initial members";
    for line in ["get k", "put k v", "status"] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_raftmap"));
        command.env("RAFTMAP_ENDPOINTS", world.endpoints().join(",")).env("RAFTMAP_CERTS", world.certs_dir());
        command.args(line.split(' ')).args(["--timeout-ms", "1000"]);
        let error = until(line, async || {
            let error = String::from_utf8(command.output().await.unwrap().stderr).unwrap();
            error.contains(rule).then_some(error)
        });
        let error = error.await;
        assert!(!error.contains("a majority must") && !error.contains("no majority"), "{line}: {error}");
    }
    // Programs get the reason from the server.
    let client = world.client_among(&[first, second]).await;
    until("the server to name the rule", async || {
        let error = client.put("k", "v").timeout(2 * SHORT).await.unwrap_err().to_string();
        error.contains(&format!("{rule} once: 2 of 3 servers are connected")).then_some(())
    })
    .await;
    world.start(last).await.unwrap();
    let leader = world.leader().await.unwrap();
    let client = world.client().await.unwrap();
    must_put(&client, "k", "v").await;
    // From now on, a majority is enough, even after all servers were down.
    world.kill_all().unwrap();
    for id in world.others(&[leader]) {
        world.start(id).await.unwrap();
    }
    must_put(&client, "k", "w").await;
    until("no server to be new", async || {
        let statuses = futures::future::join_all(world.ids().into_iter().map(|id| world.status(id))).await;
        statuses.into_iter().flatten().all(|status| !status.is_new).then_some(())
    })
    .await;
}
