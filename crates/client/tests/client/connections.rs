//! How many connections a client uses.

use raftmap_client::{Client, Security};

use crate::server::{Act, Incoming};
use crate::{LONG, SHORT, TestCluster, eventually};

fn hold_watches(incoming: &Incoming) -> Act {
    if matches!(incoming, Incoming::Watch) { Act::Hold } else { Act::Apply }
}

#[tokio::test]
async fn calls_scans_and_watches_share_a_connection() {
    let cluster = TestCluster::start(1).await;
    let server = &cluster.servers[0];
    server.script(hold_watches);
    let client = cluster.client().await;
    let mut open = Vec::new();
    for _ in 0..100 {
        open.push(client.watch().await.unwrap());
    }
    client.put("small", "v").await.unwrap();
    client.put("large", vec![0; 1 << 20]).await.unwrap();
    let _scan = client.scan().await.unwrap();
    assert_eq!(server.connections(), 1);
}

#[tokio::test]
async fn an_idle_client_closes_its_connections_and_opens_them_again() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.builder().idle_timeout(SHORT / 5).connect().await.unwrap();
    let connections = || cluster.servers.iter().map(|server| server.connections()).sum::<usize>();
    for _ in 0..3 {
        client.put("k", "v").await.unwrap();
        eventually("a client without connections", || connections() == 0).await;
    }
    assert_eq!(cluster.puts("k"), 3);
    assert_eq!(cluster.world().sessions_opened, 1, "the session must be reused");
}

#[tokio::test]
async fn a_watch_keeps_its_connection_which_later_calls_share() {
    let cluster = TestCluster::start(1).await;
    let server = &cluster.servers[0];
    server.script(hold_watches);
    let connecting = Client::builder([server.address()], Security::Insecure).timeout(LONG);
    let client = connecting.idle_timeout(SHORT / 5).connect().await.unwrap();
    client.put("k", "1").await.unwrap();
    let _watching = client.watch().await.unwrap();
    // The shared stream ends, since no call uses it. The connection stays.
    let streams = server.streams();
    eventually("the end of the shared stream", || server.open_streams() == 0).await;
    client.put("k", "2").await.unwrap();
    assert_eq!((server.streams(), server.connections()), (streams + 1, 1));
}
