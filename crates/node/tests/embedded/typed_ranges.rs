//! Ranges and additions in the transactions of typed maps, on one embedded node.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use futures::TryStreamExt;
use futures::future::{join, try_join_all};
use raftmap_client::typed::{Transaction, Ttl};
use raftmap_client::{Client, Map, MapError};

use crate::typed::{HOUR, all, start};
use crate::wait::soon;

async fn filled(client: &Client, name: &str, keys: impl IntoIterator<Item = u32>) -> Map<u32, i64> {
    let entries = keys.into_iter().map(|key| (format!("{key:020}"), key.to_string()));
    client.map(name).put_many(entries).await.unwrap();
    client.typed(name)
}

/// How often a transaction runs if `other` sets `key` after its first `read`.
async fn runs(
    client: &Client,
    other: &Map<u32, i64>,
    key: u32,
    read: impl AsyncFn(&Transaction) -> Result<(), MapError>,
) -> u32 {
    let (runs, log) = (&AtomicU32::new(0), &client.typed::<u32, i64>("log"));
    let body = async |tx: Transaction| {
        read(&tx).await?;
        if runs.fetch_add(1, Ordering::Relaxed) == 0 {
            other.insert(key, &0).await?;
        }
        tx.add(log, 0, 1)
    };
    client.transaction(body).await.unwrap();
    runs.load(Ordering::Relaxed)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_shows_the_writes_of_its_transaction() {
    let (_node, embedded, remote) = start().await;
    for (name, client) in [("embedded", embedded), ("remote", remote)] {
        let map = &filled(&client, name, (0..1000).map(|nth| 2 * nth)).await;
        let body = async |tx: Transaction| {
            tx.remove(map, 0)?;
            tx.insert(map, 3, &-3)?;
            tx.add(map, 4, 10)?;
            tx.add(map, 5000, 7)?;
            assert_eq!(all(tx.scan(map).limit(3).iter()).await, [(2, 2), (3, -3), (4, 14)]);
            assert_eq!(all(tx.scan(map).reverse().limit(2).keys()).await, [5000, 1998]);
            assert_eq!((tx.len(map).await?, tx.scan(map).range(10..20).count().await?), (1001, 5));
            tx.iter(map).try_collect::<Vec<_>>().await
        };
        assert_eq!(client.transaction(body).await.unwrap(), all(map.iter()).await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_depends_on_the_part_that_was_read_and_on_nothing_else() {
    let (_node, embedded, remote) = start().await;
    for (key, expected) in
        [(5, [2, 1, 2]), (10, [2, 1, 1]), (15, [1, 1, 2]), (25, [1, 2, 2]), (45, [1, 1, 1])]
    {
        let mut found = Vec::new();
        for kind in 0..3 {
            let name = format!("{key}-{kind}");
            let (map, other) = (&filled(&remote, &name, [10, 20, 30]).await, embedded.typed(&name));
            let read = async |tx: &Transaction| match kind {
                0 => tx.scan(map).limit(1).iter().try_next().await.map(drop),
                1 => tx.scan(map).range(..40).reverse().limit(2).keys().try_next().await.map(drop),
                _ => tx.scan(map).range(..40).count().await.map(drop),
            };
            found.push(runs(&remote, &other, key, read).await);
        }
        assert_eq!(found, expected, "key {key}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_closure_never_sees_ranges_of_two_states() {
    let (_node, client, other) = start().await;
    let (open, done) = (&filled(&client, "open", [1, 2]).await, &filled(&client, "done", [3]).await);
    let has_moved = &AtomicBool::new(false);
    let body = async |tx: Transaction| {
        let open_keys = tx.keys(open).try_collect::<Vec<_>>().await?;
        if !has_moved.swap(true, Ordering::Relaxed) {
            other.typed::<u32, i64>("open").remove(1).await?;
            other.typed::<u32, i64>("done").insert(1, &1).await?;
        }
        assert_eq!(open_keys.len() + tx.keys(done).try_collect::<Vec<_>>().await?.len(), 3);
        Ok::<_, MapError>(open_keys)
    };
    assert_eq!(client.transaction(body).await.unwrap(), [2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listed_key_keeps_its_expiry_when_it_is_set() {
    let (_node, client, _) = start().await;
    let map = &client.typed::<u32, i64>("map");
    map.insert_with_ttl(1, &1, HOUR).await.unwrap();
    let body = async |tx: Transaction| {
        let (key, value) = tx.iter(map).try_next().await?.unwrap();
        tx.insert(map, key, &(value + 1))
    };
    client.transaction(body).await.unwrap();
    assert!(matches!((map.get(1).await, map.ttl(1).await), (Ok(Some(2)), Ok(Ttl::Left(_)))));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_transaction_commits_beside_a_steady_writer_of_its_range() {
    let (_node, client, other) = start().await;
    let (map, is_done) = (&filled(&client, "map", [0]).await, &AtomicBool::new(false));
    let write = async {
        for key in (1..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
            other.typed::<u32, i64>("map").insert(key, &0).await.unwrap();
        }
    };
    let body = async |tx: Transaction| {
        let count = tx.len(map).await?;
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        tx.insert(map, 0, &i64::try_from(count).unwrap())
    };
    let commit = async {
        let committed = client.transaction(body).await;
        is_done.store(true, Ordering::Relaxed);
        committed
    };
    soon("the commit", join(write, commit)).await.1.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn additions_cause_no_conflicts_and_refuse_what_is_no_number() {
    let (_node, _, client) = start().await;
    let (stock, runs) = (&client.typed::<u32, i64>("stock"), &AtomicU32::new(0));
    let order = async |tx: Transaction| {
        runs.fetch_add(1, Ordering::Relaxed);
        tx.add(stock, 1, -2)?;
        tx.add(stock, 1, 1)
    };
    try_join_all((0..400).map(|_| client.transaction(order))).await.unwrap();
    assert_eq!((stock.get(1).await.unwrap(), runs.load(Ordering::Relaxed)), (Some(-400), 400));

    client.typed::<u32, String>("stock").insert(2, &"many".to_owned()).await.unwrap();
    let wrong = async |tx: Transaction| {
        tx.insert(stock, 3, &0)?;
        tx.add(stock, 2, 1)
    };
    let error = client.transaction(wrong).await.unwrap_err();
    assert!(!error.maybe_applied() && error.to_string().contains("number"), "{error}");
    assert_eq!(stock.get(3).await.unwrap(), None);
}
