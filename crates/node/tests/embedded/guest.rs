//! What a service gets from its node besides the map. `careless_host.rs` tests the life cycle.

use std::fs;
use std::num::NonZeroUsize;
use std::time::Duration;

use metrics_exporter_prometheus::PrometheusBuilder;
use raftmap_client::{Client, Map, Security};
use raftmap_node::observe::metrics::BUCKET_SECONDS;
use raftmap_node::testing::TestCluster;
use raftmap_node::{Node, OpenFailure};

use crate::open::{folder, members};
use crate::typed::all;
use crate::wait::{TEST_TIMEOUT, soon, until};

#[tokio::test]
async fn a_second_open_of_a_running_node_blames_this_program() {
    let (folder, (members, _)) = (folder(), members(1));
    let open = |data: &str| Node::open(folder.path().join(data), 1, &members).insecure();
    let node = open("data").await.unwrap();
    let refused = open("data/../data").await.map(drop).unwrap_err();
    assert!(refused.to_string().contains("this program has"), "{refused}");
    node.client().put("bystander", "works").await.unwrap();

    // Another directory needs the same ports.
    drop(node);
    let node = open("other").await.unwrap();
    soon("the end", async { tokio::join!(node.closed(), node.shut_down(TEST_TIMEOUT)) }).await;
}

#[tokio::test]
async fn the_first_of_three_names_the_missing_servers() {
    let (folder, (members, endpoints)) = (folder(), members(3));
    let node = Node::open(folder.path().join("data"), 1, members).insecure().await.unwrap();
    let remote =
        Client::builder(&endpoints[..1], Security::Insecure).discover(false).connect().await.unwrap();
    for client in [node.client(), remote] {
        let error = client.put("greeting", "hello").timeout(Duration::from_secs(1)).await.unwrap_err();
        assert!(error.to_string().contains("no connection to server 2 and server 3"), "{error}");
    }
}

#[tokio::test]
async fn a_node_writes_backups_on_its_schedule() {
    let (folder, (members, _)) = (folder(), members(1));
    let backups = folder.path().join("backups");
    let open = |every| {
        Node::open(folder.path().join("data"), 1, &members).insecure().back_up(
            &backups,
            every,
            NonZeroUsize::MIN,
        )
    };
    assert!(matches!(open(Duration::ZERO).await, Err(OpenFailure::Setting(_))));
    let node = open(Duration::from_secs(1)).await.unwrap();
    node.client().put("greeting", "hello").await.unwrap();
    let is_whole = |file: &fs::DirEntry| file.path().extension().is_some_and(|it| it != "partial");
    until("a backup", async || fs::read_dir(&backups).ok()?.flatten().find(is_whole)).await;
    node.shut_down(TEST_TIMEOUT).await;
}

#[tokio::test]
async fn a_stale_map_needs_no_leader_but_waits_for_the_client_s_own_writes() {
    let cluster = TestCluster::start(3).await.unwrap();
    let leader = until("a leader", async || *cluster.nodes()[0].leader().borrow()).await;
    let (follower, others): (Vec<_>, Vec<_>) =
        cluster.nodes().iter().partition(|node| node.identity().node().0 == leader.0 % 3 + 1);
    let stock: Map<String, u32> = follower[0].client().typed("stock");
    stock.insert("tea", &1).await.unwrap();
    assert_eq!(stock.get("tea").await.unwrap(), Some(1));

    let lag = follower[0].hold_applying();
    stock.insert("tea", &2).await.unwrap();
    let (stale, pause) = (stock.stale(), Duration::from_millis(100));
    assert!(tokio::time::timeout(pause, stale.get("tea")).await.is_err(), "the copy is older than the write");
    let mut keys = stale.keys();
    assert!(tokio::time::timeout(pause, keys.try_next()).await.is_err(), "a loop waits for the write, too");
    drop((keys, lag));
    assert_eq!(stale.get("tea").await.unwrap(), Some(2));

    for node in others {
        node.shut_down(TEST_TIMEOUT).await;
    }
    assert_eq!((stale.get("tea").await.unwrap(), stale.len().await.unwrap()), (Some(2), 1));
    assert_eq!(all(stale.keys()).await, ["tea"]);
}

#[tokio::test]
async fn a_test_cluster_serves_other_clients_until_it_is_dropped() {
    let cluster = TestCluster::start(1).await.unwrap();
    let client = Client::connect(cluster.endpoints(), Security::Insecure).await.unwrap();
    client.put("greeting", "hello").await.unwrap();
    assert!(cluster.client().get("greeting").await.unwrap().is_some());
    let endpoint = cluster.endpoints()[0].clone();
    drop(cluster);
    assert!(std::net::TcpStream::connect(endpoint).is_err());
    assert!(matches!(TestCluster::start(0).await, Err(OpenFailure::Setting(_))));
}

#[tokio::test]
async fn the_host_s_recorder_has_the_series_of_the_alerts_from_the_start() {
    let metrics = PrometheusBuilder::new().set_buckets(BUCKET_SECONDS).unwrap().install_recorder().unwrap();
    let cluster = TestCluster::start(1).await.unwrap();
    cluster.client().put("greeting", "hello").await.unwrap();
    for name in ["raftmap_log_rot_total", "raftmap_quarantines_total", "raftmap_apply_seconds_bucket"] {
        until(name, async || metrics.render().lines().any(|line| line.starts_with(name)).then_some(())).await;
    }
}
