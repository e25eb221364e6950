//! Servers that are older than 0.5.0.

use raftmap_client::Code;

use crate::TestCluster;

/// Lets a server report this version for itself, and this leader.
fn set_version(cluster: &TestCluster, server: usize, version: &str, leader: Option<usize>) {
    let mut members = cluster.members(1, leader);
    members.members[server].version = version.to_owned();
    cluster.servers[server].set_members(members);
}

#[tokio::test]
async fn an_old_cluster_is_refused_at_once() {
    let cluster = TestCluster::start(1).await;
    set_version(&cluster, 0, "0.4.0", Some(0));
    let client = cluster.client().await;
    let errors = [
        client.put("k", "v").await.err(),
        client.get("k").await.err(),
        client.scan().await.err(),
        client.scan().count().await.err(),
        client.watch().await.err(),
    ];
    for error in errors {
        let error = error.unwrap();
        assert_eq!(error.cause().reason, "the server runs raftmap 0.4.0: upgrade it to 0.5.0 or later");
        assert_eq!((error.cause().code, error.maybe_applied()), (Some(Code::UNSUPPORTED), false));
    }
    assert!(cluster.servers[0].received().is_empty());
}

#[tokio::test]
async fn an_old_cluster_reports_its_status_and_sends_a_backup() {
    let cluster = TestCluster::start(1).await;
    set_version(&cluster, 0, "0.1.0", Some(0));
    let client = cluster.client().await;
    assert_eq!(client.cluster_members().await.unwrap().members[0].version, "0.1.0");
    assert_eq!(client.cluster_status().await.unwrap().responded_by, 1);
    let mut backup = client.backup().await.unwrap();
    assert_eq!(backup.next_part().await.unwrap().unwrap(), "file");
}

#[tokio::test]
async fn new_servers_are_used_beside_an_old_member_and_a_stopped_one() {
    let cluster = TestCluster::start(5).await;
    for (server, version) in ["0.5.0", "0.10.0", "1.0.0"].into_iter().enumerate() {
        set_version(&cluster, server, version, Some(0));
    }
    // The others refuse the old member, so it knows no leader.
    set_version(&cluster, 3, "0.4.0", None);
    cluster.servers[4].stop().await;
    let client = cluster.client().await;
    client.put("k", "v").await.unwrap();
    for _ in 0..10 {
        assert_eq!(client.get("k").stale().await.unwrap().unwrap().value, "v");
    }
    let were_used: Vec<_> = cluster.servers.iter().map(|server| !server.received().is_empty()).collect();
    assert_eq!(were_used, [true, true, true, false, false]);
}
