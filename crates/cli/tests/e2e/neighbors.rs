//! No client harms the others, on any port: by cancelling, by stalling, or by reaching a limit.

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use raftmap_etcd_stubs::etcdserverpb::StatusRequest;
use raftmap_raft::NodeId;
use raftmap_torture::neighbors::{
    ALL_PORTS, Client, Grpc, LARGE_BYTES, Large, Port, Target, flood, peak_memory_mib,
};

use crate::support::{World, soon, until};

const SERVER: NodeId = NodeId(1);

async fn one_server(arguments: &[&str]) -> (World, [Target; 3]) {
    let arguments = ALL_PORTS.iter().chain(arguments).map(Into::into);
    let mut world = World::create_with(1, |plan| plan.serve_arguments.extend(arguments)).await;
    world.form().await;
    let targets = Target::all(&world, SERVER).unwrap();
    (world, targets)
}

/// A size for the tests that are slow in a debug build; `TEST_FULL_SIZE` selects the second one.
fn size(usual: usize, full: usize) -> usize {
    if std::env::var_os("TEST_FULL_SIZE").is_some() { full } else { usual }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs idle cores: a flood"]
async fn cancelled_and_many_small_requests_leave_the_connection_and_its_watch() {
    let (mut world, targets) = one_server(&[]).await;
    let value = Bytes::from(vec![b'v'; 1000]);
    for target in &targets {
        let mut client = Client::connect(target).await.unwrap();
        let mut events = client.watch("key").await.unwrap();
        for _ in 0..3 {
            world.pause(SERVER).unwrap();
            soon("the cancellation", client.cancel_gets("key", 1000)).await.unwrap();
            world.resume(SERVER).unwrap();
            soon("a put", client.put("key", &value)).await.unwrap();
            soon("its event", events.next_of(value.len())).await.unwrap();
        }
        soon("many requests", client.send_many(50_000)).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: a flood"]
async fn a_flood_of_resets_closes_its_connection() {
    let (_world, [client, etcd, _]) = one_server(&[]).await;
    for target in [client, etcd] {
        assert_eq!(flood(&target, 50_000).await, Ok(true), "{:?}", target.port);
    }
}

/// Stalled clients ask for more than the pool has. Another one is then served, and one of them gets the error `told`.
async fn stalled_clients_give_way(port: Port, large: Large, count: usize, told: &str) {
    let (world, targets) = one_server(&[]).await;
    let target = targets.iter().find(|target| target.port == port).unwrap();
    let mut healthy = Client::connect(target).await.unwrap();
    healthy.put_large_values().await.unwrap();
    let mut stalled = Vec::new();
    let have_given_way = async || world.metric(SERVER, "raftmap_front_stalled_total").await > Some(0);
    until("a stalled client to give way", async || {
        for _ in 0..if stalled.is_empty() { count } else { 1 } {
            stalled.extend(Client::connect(target).await.unwrap().start_large(large).await);
        }
        have_given_way().await.then_some(())
    })
    .await;
    until("a large response", async || {
        healthy.start_large(large).await.ok()?.next_of(LARGE_BYTES).await.ok()
    })
    .await;
    let errors = stream::iter(stalled).map(async |mut unread| unread.next_of(LARGE_BYTES).await.err());
    let mut errors = errors.buffer_unordered(usize::MAX);
    soon(told, async { while !errors.next().await.unwrap().is_some_and(|error| error.contains(told)) {} })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: a flood"]
async fn stalled_clients_of_the_client_port_give_way() {
    for (large, count) in [(Large::Get, 170), (Large::Watch, 70), (Large::List, 64), (Large::Pipeline, 22)] {
        stalled_clients_give_way(Port::Client, large, count, "status 8: the client was stalled").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: a flood"]
async fn stalled_etcd_clients_give_way() {
    for (large, count) in [(Large::Get, 170), (Large::Watch, 70), (Large::List, 64), (Large::Pipeline, 64)] {
        stalled_clients_give_way(Port::Etcd, large, count, "status 14: etcdserver: request timed out").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: large sizes"]
async fn stalled_redis_clients_give_way() {
    stalled_clients_give_way(Port::Redis, Large::Pipeline, 12, "").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: large sizes"]
async fn stalled_subscribers_give_way_before_their_own_limit() {
    let (world, [_, _, redis]) = one_server(&[]).await;
    let mut healthy = Client::connect(&redis).await.unwrap();
    let mut stalled = Vec::new();
    for _ in 0..20 {
        stalled.push(healthy.watch("news").await.unwrap());
    }
    let (mut events, value) = (healthy.watch("news").await.unwrap(), vec![b'v'; LARGE_BYTES].into());
    for _ in 0..25 {
        healthy.put("news", &value).await.unwrap();
        soon("the message", events.next_of(LARGE_BYTES)).await.unwrap();
    }
    world.wait_for_log(SERVER, 0, "it is stalled, and others need its memory").await;
    healthy.put("news", &value).await.unwrap();
    soon("the message", events.next_of(LARGE_BYTES)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn at_the_limit_of_connections_clients_may_retry_and_probes_are_served() {
    let (world, targets) =
        one_server(&["--connections-max", "4", "--connections-per-address-max", "4"]).await;
    let refusals = [
        "status 8: this server has too many",
        "status 14: there is no connection available",
        "ERR max number of clients",
    ];
    // More than may wait for their refusal.
    let mut idle = Vec::new();
    for (target, refusal) in targets.iter().zip(refusals) {
        for _ in 0..100 {
            idle.push(soon("a connection", target.dial()).await.unwrap());
        }
        let error = Client::connect(target).await.unwrap().get("key", 1).await.unwrap_err();
        assert!(error.starts_with(refusal), "{error}");
    }
    let [client, etcd, _] = &targets;
    let health = "grpc.health.v1.Health/Check";
    for (target, path) in [
        (client, health),
        (etcd, health),
        (client, "raftmap.v1.Cluster/Status"),
        (etcd, "etcdserverpb.Maintenance/Status"),
    ] {
        // All these requests are empty.
        let mut call =
            Grpc::connect(target).await.unwrap().start(path, &StatusRequest::default()).await.unwrap();
        assert!(soon(path, call.next()).await.is_ok_and(|response| !response.is_empty()), "{path}");
    }
    assert!(world.metric(SERVER, "raftmap_front_connections_refused_total").await > Some(200));
}

#[tokio::test(flavor = "multi_thread")]
async fn at_the_limit_of_watches_clients_are_told_to_try_elsewhere() {
    let (_world, [client, etcd, _]) = one_server(&["--watches-max", "1"]).await;
    for (target, status) in [(client, "status 8"), (etcd, "status 14")] {
        let client = Client::connect(&target).await.unwrap();
        let first = client.watch("key").await.unwrap();
        let error = soon("a refusal", client.watch("key")).await.err().unwrap();
        assert!(error.starts_with(status) && error.contains("limit of concurrent watches"), "{error}");
        drop(first);
        until("room for a watch", async || client.watch("key").await.ok()).await;
    }
}

/// With `--nocapture`, this prints the figures of docs/limits.md.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs idle cores: a flood"]
async fn thousands_of_connections_and_watches_need_no_setting() {
    let files = rustix::process::getrlimit(rustix::process::Resource::Nofile);
    rustix::process::setrlimit(
        rustix::process::Resource::Nofile,
        rustix::process::Rlimit { current: files.maximum, ..files },
    )
    .unwrap();
    for nth in 0..3 {
        let (mut world, targets) = one_server(&[]).await;
        let (target, pid) = (&targets[nth], world.pid(SERVER).unwrap());
        let connect = async |_| {
            let mut client = Client::connect(target).await?;
            client.get("key", 1).await.map(|_| client)
        };
        let (count, idle_mib) = (size(1_100, 10_000), peak_memory_mib(pid).unwrap());
        let clients: Vec<Client> = soon(
            "the connections",
            stream::iter(0..count).map(connect).buffer_unordered(1_100).try_collect(),
        )
        .await
        .unwrap();
        let connected_mib = peak_memory_mib(pid).unwrap();
        println!("{:?} port: {count} connections take {} MiB", target.port, connected_mib - idle_mib);
        if target.port == Port::Redis {
            continue;
        }
        let watch = async |nth: usize| clients[nth % 100].watch(&format!("key/{nth}")).await;
        let count = size(17_000, 200_000);
        let mut watches: Vec<_> = stream::iter(0..count)
            .map(|nth| soon("a watch", watch(nth)))
            .buffered(500)
            .try_collect()
            .await
            .unwrap();
        let value = Bytes::from(vec![b'v'; 1000]);
        Client::connect(target).await.unwrap().put(&format!("key/{}", count - 1), &value).await.unwrap();
        soon("an event", watches[count - 1].next_of(value.len())).await.unwrap();
        let watched_mib = peak_memory_mib(pid).unwrap() - connected_mib;
        println!("{:?} port: {count} watches, each on its own stream, take {watched_mib} MiB", target.port);
    }
}
