//! Transactions over several maps, on one embedded node.

use std::error::Error;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use futures::{StreamExt, TryStreamExt};
use raftmap_client::typed::Ttl;
use raftmap_client::{Client, Code, Map, MapError, outside_transaction};

use crate::typed::{HOUR, all, start};
use crate::wait::soon;

type Failure = Box<dyn Error + Send + Sync>;

fn maps(client: &Client) -> [Map<String, i64>; 2] {
    [client.typed("left"), client.typed("right")]
}

#[tokio::test(flavor = "multi_thread")]
async fn an_order_is_stored_with_its_stock_at_one_revision() {
    let (_node, embedded, remote) = start().await;
    for (number, client) in [(1, embedded), (2, remote)] {
        let (carts, stock) = (client.typed::<String, String>("carts"), client.typed::<String, u32>("stock"));
        let orders = client.typed::<u64, String>("orders");
        carts.insert("ann", &"tea".to_owned()).await.unwrap();
        stock.insert("tea", &1).await.unwrap();
        let mut watches = Vec::new();
        for map in ["carts", "stock", "orders"] {
            let mut watch = client.map(map).watch().await.unwrap();
            watch.next_changes().await.unwrap();
            watches.push(watch);
        }
        // In a task, which requires that the call is `Send`.
        let placed = tokio::spawn(async move {
            let place = async |tx: raftmap_client::typed::Transaction| {
                let item = tx.get(&carts, "ann").await?.ok_or("no cart")?;
                let left =
                    tx.get(&stock, &item).await?.and_then(|count| count.checked_sub(1)).ok_or("sold out")?;
                tx.insert(&stock, &item, &left)?;
                tx.insert(&orders, number, &item)?;
                tx.remove(&carts, "ann")?;
                Ok::<_, Failure>((tx.get(&stock, &item).await?, tx.get(&carts, "ann").await?))
            };
            assert_eq!(client.transaction(place).await.unwrap(), (Some(0), None), "it sees its own writes");
            assert_eq!(client.transaction(place).await.unwrap_err().to_string(), "no cart");
            all(orders.keys()).await
        });
        assert_eq!(placed.await.unwrap(), Vec::from_iter(1..=number));
        let mut revisions = Vec::new();
        for watch in &mut watches {
            let changes = loop {
                match soon("a change", watch.next_changes()).await.unwrap().unwrap().changes {
                    changes if changes.is_empty() => {}
                    changes => break changes,
                }
            };
            revisions.extend(changes.iter().map(|change| change.revision));
        }
        assert_eq!(revisions, [revisions[0]; 3]);
    }
}

/// Another client changes both maps between the two reads.
#[tokio::test(flavor = "multi_thread")]
async fn a_closure_never_sees_a_mix_of_two_states() {
    let (_node, client, other) = start().await;
    let ([left, right], [their_left, their_right]) = (maps(&client), maps(&other));
    for change in ["moved", "removed", "dropped"] {
        left.insert("k", &1).await.unwrap();
        right.insert("k", &1).await.unwrap();
        let runs = AtomicU32::new(0);
        let both = client.transaction(async |tx| {
            let first = tx.get(&left, "k").await?;
            if runs.fetch_add(1, Ordering::Relaxed) == 0 {
                let theirs = other.transaction(async |tx| match change {
                    "moved" => tx.insert(&their_left, "k", &2).and(tx.insert(&their_right, "k", &2)),
                    "removed" => tx.remove(&their_left, "k").and(tx.remove(&their_right, "k")),
                    _ => {
                        outside_transaction(async { their_left.clear().await.and(their_right.clear().await) })
                            .await
                    }
                });
                theirs.await?;
            }
            // Even a closure that ignores the conflict runs again.
            let Ok(second) = tx.get(&right, "k").await else { return Ok::<_, MapError>(None) };
            assert_eq!(first, second, "{change}");
            Ok(Some(second))
        });
        assert_eq!(both.await.unwrap(), Some((change == "moved").then_some(2)));
        assert_eq!(runs.into_inner(), 2);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_depends_on_keys_that_were_absent_or_only_read() {
    let (_node, client, other) = start().await;
    let ([left, right], [their_left, _]) = (maps(&client), maps(&other));
    let copy = client.transaction(async |tx| {
        let read = tx.get_many(&left, ["absent", "k"]).await?;
        if read[0].is_none() {
            their_left.insert("absent", &7).await?;
        }
        tx.insert(&right, "copy", &read[0].unwrap_or(0))
    });
    copy.await.unwrap();
    assert_eq!(right.get_many(["copy", "other"]).await.unwrap(), [Some(7), None]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_closure_is_not_starved_by_a_fast_client() {
    let (_node, client, other) = start().await;
    let ([left, right], [theirs, _]) = (maps(&client), maps(&other));
    let (is_over, runs) = (AtomicBool::new(false), AtomicU32::new(0));
    let fast = async {
        let mut added = 0;
        while !is_over.load(Ordering::Relaxed) {
            theirs.update("k", |count| count.unwrap_or(0) + 1).await.unwrap();
            added += 1;
        }
        added
    };
    let slow = async {
        let slow = client.transaction(async |tx| {
            runs.fetch_add(1, Ordering::Relaxed);
            let count = tx.get(&left, "k").await?.unwrap_or(0);
            tokio::time::sleep(Duration::from_millis(300)).await;
            tx.insert(&left, "k", &(count + 1000)).and(tx.insert(&right, "k", &1))
        });
        let result = slow.await;
        is_over.store(true, Ordering::Relaxed);
        result.unwrap();
    };
    let (added, ()) = tokio::join!(fast, slow);
    assert_eq!(left.get("k").await.unwrap(), Some(added + 1000));
    assert!(runs.into_inner() <= 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_keeps_its_expiry_only_if_it_was_read() {
    let (_node, client, _) = start().await;
    let [map, _] = maps(&client);
    let keys = ["read", "unread", "set", "expired", "recreated"];
    for key in keys {
        map.insert_with_ttl(key, &0, HOUR).await.unwrap();
    }
    let change = client.transaction(async |tx| {
        tx.get_many(&map, ["read", "recreated"]).await?;
        tx.remove(&map, "recreated")?;
        ["read", "unread", "recreated"].into_iter().try_for_each(|key| tx.insert(&map, key, &1))?;
        tx.insert_with_ttl(&map, "set", &1, 5 * HOUR)?;
        Ok::<_, MapError>([
            tx.expire(&map, "expired", 3 * HOUR).await?,
            tx.expire(&map, "absent", HOUR).await?,
        ])
    });
    assert_eq!(change.await.unwrap(), [true, false]);
    let hours = futures::stream::iter(keys).then(|key| map.ttl(key)).map_ok(|ttl| match ttl {
        Ttl::Left(left) => Some((left + HOUR / 2).as_secs() / HOUR.as_secs()),
        Ttl::Unlimited | Ttl::Absent => None,
    });
    assert_eq!(hours.try_collect::<Vec<_>>().await.unwrap(), [Some(1), None, Some(5), Some(3), None]);
}

#[tokio::test(flavor = "multi_thread")]
async fn misuse_is_refused_and_writes_nothing() {
    let (_node, client, other) = start().await;
    let ([left, _], [theirs, _], etcd) = (maps(&client), maps(&other), client.typed::<String, i64>("etcd"));
    for (map, part) in [(&theirs, "another client"), (&etcd, "etcd client")] {
        let error =
            client.transaction(async |tx| tx.insert(&left, "k", &1).and(tx.insert(map, "k", &1))).await;
        let Err(MapError::Call(error)) = error else { panic!("{error:?}") };
        assert!(error.cause().code == Some(Code::INVALID) && error.to_string().contains(part), "{error}");
    }
    let escaped = client.transaction(async |tx| Ok::<_, MapError>(tx)).await.unwrap();
    assert!(escaped.insert(&left, "k", &1).unwrap_err().to_string().contains("has ended"));
    assert!(left.is_empty().await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_can_be_as_large_as_any_request() {
    let (_node, _, client) = start().await;
    let (maps, value) = (["a", "b", "c"].map(|name| client.typed::<u8, String>(name)), "v".repeat(1_000_000));
    let write = |count: u8| {
        let (maps, value) = (&maps, &value);
        client.transaction(move |tx| async move {
            (0..count).try_for_each(|key| tx.insert(&maps[usize::from(key) % 3], key, value))
        })
    };
    write(4).await.unwrap();
    assert!(
        matches!(write(5).await, Err(MapError::Call(error)) if error.cause().code == Some(Code::TOO_LARGE))
    );
    assert_eq!((all(maps[0].keys()).await, all(maps[1].keys()).await), (vec![0, 3], vec![1]));
}
