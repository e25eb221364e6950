//! The client port shows a small hash as one value, even if it is stored in rows.

use bytes::Bytes;
use raftmap_client::{Changes, Expected, Operation, Watching};
use redis::Commands;

use crate::redis::ARGUMENTS;
use crate::redis_databases::connect;
use crate::redis_pipelines::with_addresses;
use crate::support::{TEST_TIMEOUT, World};

/// The longest value of the field `data` in a small hash.
const LONGEST: u32 = (8 << 10) - 12;

fn whole(bytes: u32) -> Bytes {
    let data = vec![b'j'; bytes as usize];
    [&b"\0raftmap hash 1\0\x04\0\0\0data"[..], &bytes.to_le_bytes()[..], &data[..]].concat().into()
}

async fn set(world: &World, key: &'static str, bytes: u32) {
    with_addresses(world, move |servers| {
        let _: usize = connect(&servers[0], 0).hset(key, "data", "j".repeat(bytes as usize)).unwrap();
    })
    .await;
}

async fn next(watching: &mut Watching) -> (bool, Vec<Bytes>) {
    let next = tokio::time::timeout(TEST_TIMEOUT, watching.next_changes()).await.unwrap();
    let Changes { reset, changes, .. } = next.unwrap().unwrap();
    (reset, changes.into_iter().map(|change| change.entry.unwrap().value).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_return_and_compare_the_fields_of_a_small_hash() {
    let world = World::start_with(&ARGUMENTS).await;
    let client = world.client_among(&world.ids()).await;
    for key in ["a", "b", "c", "d"] {
        set(&world, key, LONGEST).await;
    }
    let txn = client.txn().when("a", Expected::Value(whole(LONGEST)));
    let txn = txn.then(Operation::get("a")).then(Operation::extend("a", TEST_TIMEOUT));
    let answer = txn.then(Operation::put("a", "")).then(Operation::delete("b")).await.unwrap();
    let values: Vec<_> =
        answer.results.into_iter().map(|result| result.entry.or(result.previous).unwrap().value).collect();
    assert!(values == vec![whole(LONGEST); 4]);
    assert!(client.put("c", "").return_previous().await.unwrap().previous.unwrap().value == whole(LONGEST));
    assert!(client.delete("d").return_previous().await.unwrap().previous.unwrap().value == whole(LONGEST));

    set(&world, "e", LONGEST + 1).await;
    let txn = || client.txn().when("e", Expected::Value(whole(1000))).then(Operation::get("e"));
    let answer = txn().otherwise(Operation::get("e")).await.unwrap();
    assert!(!answer.succeeded);
    assert!(answer.results[0].entry.as_ref().unwrap().value.starts_with(b"\0raftmap hash 2\0"));

    let waiting = tokio::time::timeout(TEST_TIMEOUT, txn().wait(TEST_TIMEOUT * 2));
    let (answer, ()) = tokio::join!(waiting, async {
        set(&world, "e", 999).await;
        set(&world, "e", 1000).await;
    });
    assert!(answer.unwrap().unwrap().succeeded);
}

#[tokio::test(flavor = "multi_thread")]
async fn watches_return_the_fields_of_a_small_hash() {
    let world = World::start_with(&ARGUMENTS).await;
    let client = world.client_among(&world.ids()[..1]).await;
    let start = client.txn().then(Operation::put("start", "")).await.unwrap().revision;
    let mut live = client.watch().key("watched").await.unwrap();
    assert_eq!(next(&mut live).await, (true, vec![]));
    for bytes in [600, 601] {
        set(&world, "twice", bytes).await;
        set(&world, "watched", bytes).await;
        assert_eq!(next(&mut live).await, (false, vec![whole(bytes)]));
    }
    set(&world, "once", 600).await;

    for (key, expected) in [
        ("watched", (false, vec![whole(600), whole(601)])),
        ("once", (false, vec![whole(600)])),
        // Nobody watched it, so its first value was not kept.
        ("twice", (true, vec![whole(601)])),
    ] {
        let mut resumed = client.watch().key(key).after(start).await.unwrap();
        assert_eq!(next(&mut resumed).await, expected, "{key}");
    }
}
