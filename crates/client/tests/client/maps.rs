//! Each request carries the name of its map.

use std::time::Duration;

use raftmap_client::{Client, Expected, Map, MapError, Operation};

use crate::TestCluster;
use crate::local::{map_of, start};

/// Makes each call that concerns a map.
async fn make_all_calls(client: &Client) {
    client.put("k", "v").await.unwrap();
    client.put_many([("a", "1"), ("b", "2")]).await.unwrap();
    client.get("k").await.unwrap();
    client.get_many(["a", "b"]).await.unwrap();
    client.delete("k").await.unwrap();
    client.delete_many(["a", "b"]).await.unwrap();
    client.txn().then(Operation::put("k", "v")).await.unwrap();
    let take = client.txn().when("k", Expected::Present).then(Operation::delete("k"));
    take.wait(Duration::from_secs(60)).await.unwrap();
    let _swap = client.compare_and_swap("k", Expected::Absent, "v").await.unwrap();
    let _pages = client.scan().await.unwrap();
    let _watching = client.watch().await.unwrap();
    let _mirror = client.mirror("").await.unwrap();
    let lock = client.lock("lock").await.unwrap();
    assert!(lock.txn().then(Operation::put("k", "v")).await.unwrap().succeeded);
    lock.release().await.unwrap();
    client.lead("leader", "me").await.unwrap().release().await.unwrap();
}

#[tokio::test]
async fn every_request_carries_the_name_of_its_map() {
    let (client, server) = start([]);
    make_all_calls(&client).await;
    let (sessions, default): (Vec<_>, Vec<_>) =
        server.take().into_iter().partition(|(call, _)| *call == "open session");
    assert_eq!(default.iter().filter(|(_, map)| map.is_empty()).count(), default.len());
    assert!(sessions.iter().all(|(_, map)| map.is_empty()), "{sessions:?}");

    let carts = client.map("carts");
    make_all_calls(&carts).await;
    let named: Vec<_> = default.iter().map(|(call, _)| (*call, "carts".to_owned())).collect();
    assert_eq!(server.take(), named, "the same calls, without another session");

    carts.map(String::from("orders")).get("k").await.unwrap();
    carts.map("").get("k").await.unwrap();
    client.get("k").await.unwrap();
    assert_eq!(server.take(), [("get", "orders".to_owned()), ("get", String::new()), ("get", String::new())]);
}

#[tokio::test]
async fn a_transact_without_a_conflict_sends_one_get_and_one_txn() {
    let (client, server) = start([]);
    let purses: Map<String, u32> = client.typed("purses");
    purses.insert("ann", &50).await.unwrap();
    server.take();
    let hand_over = purses.transact(["ann", "bob"], |purses| {
        let amount = purses.remove("ann").unwrap();
        Ok::<_, MapError>(purses.insert("bob".to_owned(), amount))
    });
    assert_eq!(hand_over.await.unwrap(), None);
    assert_eq!(server.take(), [("get", "purses".to_owned()), ("txn", "purses".to_owned())]);
    assert_eq!(purses.get_many(["ann", "bob"]).await.unwrap(), [None, Some(50)]);
}

#[tokio::test]
async fn requests_over_the_network_carry_the_name_of_their_map() {
    let cluster = TestCluster::start(1).await;
    let carts = cluster.client().await.map("carts");
    carts.put("small", "v").await.unwrap();
    carts.put("large", vec![0; 1 << 20]).await.unwrap();
    let received = cluster.servers[0].received();
    let maps: Vec<_> =
        received.iter().map(|received| (received.in_stream, map_of(&received.request))).collect();
    assert_eq!(maps, [(true, ("put", "carts")), (false, ("put", "carts"))]);
    assert_eq!(cluster.world().sessions_opened, 1);
}
