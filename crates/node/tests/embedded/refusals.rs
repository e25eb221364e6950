//! Calls that would give a wrong result or lose data fail. Each test also has the nearest call that works.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::{join, try_join_all};
use raftmap_client::{Client, Lock, Map, MapError, outside_transaction};
use serde_json::Value;

use crate::typed::{HOUR, all, start};
use crate::wait::{soon, until};

#[track_caller]
fn assert_refused<T>(result: Result<T, impl Into<MapError>>, part: &str) {
    let error = result.map(drop).map_err(Into::into).unwrap_err();
    assert!(!error.maybe_applied() && error.to_string().contains(part), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_beside_the_transaction_is_refused() {
    const ADVICE: &str = "use `tx` in `Client::transaction`, or wrap the call in `outside_transaction";
    let (_node, embedded, remote) = start().await;
    for (name, client, other) in [("embedded", &embedded, &remote), ("remote", &remote, &embedded)] {
        let map = &client.typed::<u8, u8>(name);
        let beside = async || {
            assert_refused(map.insert(1, &1).await, ADVICE);
            assert_refused(map.get(1).await, ADVICE);
            assert_refused(map.len().await, ADVICE);
            assert_refused(map.iter().try_next().await, ADVICE);
            assert_refused(map.mirror().await, ADVICE);
            assert_refused(map.remove(1).await, ADVICE);
            assert_refused(map.scan().range(1..).remove().await, ADVICE);
            assert_refused(map.update(0, |_| 1).await, ADVICE);
            assert_refused(map.transact([0], |_| Ok::<_, MapError>(())).await, ADVICE);
            assert_refused(client.lock("beside").await, ADVICE);
            outside_transaction(map.insert(2, &2)).await?;
            other.typed::<u8, u8>(name).insert(3, &3).await
        };
        let blocking =
            || tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(beside()));
        client.transaction(|_| Box::pin(beside())).await.unwrap();
        let lock = client.lock(name).await.unwrap();
        lock.transaction(|_| Box::pin(beside())).await.unwrap();
        map.transact([0], |_| blocking()).await.unwrap();
        map.update(0, |_| blocking().map_or(1, |()| 0)).await.unwrap();
        assert_eq!(all(map.iter()).await, [(0, 0), (2, 2), (3, 3)]);
    }
}

async fn lost_lock(client: &Client, ttl: Duration) -> Lock {
    let lock = client.lock("lock").ttl(ttl).await.unwrap();
    assert!(ttl < HOUR || !lock.is_lost());
    client.delete("lock").await.unwrap();
    lock
}

#[tokio::test(flavor = "multi_thread")]
async fn a_release_fails_if_the_lock_was_lost_unnoticed() {
    let (_node, embedded, remote) = start().await;
    for client in [&embedded, &remote] {
        assert_refused(lost_lock(client, HOUR).await.release().await, "the lock \"lock\" is lost");
        assert_refused(lost_lock(client, HOUR).await.release_after(HOUR).await, "is lost");

        let lock = lost_lock(client, HOUR).await;
        assert_refused(lock.transaction(async |_| Ok::<_, MapError>(())).await, "is lost");
        lock.release().await.unwrap();
        let lock = lost_lock(client, Duration::from_secs(1)).await;
        soon("the loss", lock.lost()).await;
        lock.release().await.unwrap();
        let lock = lost_lock(client, Duration::from_secs(1)).await;
        until("the loss", async || lock.is_lost().then_some(())).await;
        lock.release().await.unwrap();
        client.lock("lock").ttl(HOUR).await.unwrap().release().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn workers_that_remove_the_same_keys_get_each_once() {
    let (_node, embedded, remote) = start().await;
    embedded.typed::<u8, u8>("jobs").insert_many((0..20).map(|job| (job, job))).await.unwrap();
    let work = async |client: &Client| {
        let (jobs, mut taken) = (client.typed::<u8, u8>("jobs"), Vec::new());
        while let Some(key) = jobs.keys().try_next().await? {
            taken.extend(jobs.remove(key).await?);
        }
        Ok::<_, MapError>(taken)
    };
    let mut taken =
        try_join_all([&embedded, &remote].repeat(4).into_iter().map(work)).await.unwrap().concat();
    taken.sort_unstable();
    assert_eq!(taken, Vec::from_iter(0..20));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_is_removed_as_a_whole_beside_a_busy_writer() {
    let (_node, embedded, remote) = start().await;
    for (name, client, other) in [("embedded", &embedded, &remote), ("remote", &remote, &embedded)] {
        let (cart, is_done) = (&other.typed::<u32, u32>(name), &AtomicBool::new(false));
        cart.insert_many((0..2000).map(|key| (key, 0))).await.unwrap();
        let write = async {
            for nth in (1..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                cart.insert_many([(100_000 - nth, nth), (100_000 + nth, nth), (0, nth)]).await.unwrap();
            }
        };
        let remove = async {
            let removed = client.typed::<u32, u32>(name).scan().range(..200_000).remove().await;
            is_done.store(true, Ordering::Relaxed);
            removed
        };
        assert!(soon("the removal", join(write, remove)).await.1.unwrap() >= 2000);
        let left = all(cart.keys()).await;
        assert!(left.is_empty() || (left[0] == 0 && left.len() % 2 == 1 && left.len() > 1), "{left:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_that_does_not_fit_is_removed_only_with_a_limit() {
    let (_node, embedded, remote) = start().await;
    let many: Map<u32, u8> = embedded.typed("many");
    many.insert_many((0..10_000).map(|key| (key, 0))).await.unwrap();
    many.insert(10_000, &0).await.unwrap();
    for client in [&embedded, &remote] {
        assert_refused(client.typed::<u32, u8>("many").scan().range(0..).remove().await, "pass a `limit`");
    }
    assert_eq!(many.scan().limit(1).remove().await.unwrap(), 1);
    assert_eq!(many.scan().range(0..).remove().await.unwrap(), 10_000);

    let long: Map<String, u8> = remote.typed("long");
    for part in ["a", "b"] {
        long.insert_many((0..600).map(|nth| (format!("{part}{nth:4000}"), 0))).await.unwrap();
    }
    assert_refused(long.scan().range("a"..).remove().await, "pass a `limit`");
    assert_eq!(long.scan().limit(1000).remove().await.unwrap(), 1000);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_of_large_values_of_another_type_is_removed() {
    let (_node, _, client) = start().await;
    for nth in 0..6 {
        client.map("photos").put(format!("photo/{nth}"), vec![0; 1 << 20]).await.unwrap();
    }
    assert_eq!(client.typed::<String, u8>("photos").scan().prefix("photo/").remove().await.unwrap(), 6);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_number_is_not_changed_silently() {
    let (_node, client, _) = start().await;
    let readings: Map<u8, Vec<Option<f64>>> = client.typed("readings");
    assert_refused(readings.insert(1, &vec![Some(f64::NAN)]).await, "no NaN");
    readings.insert(1, &vec![None, Some(0.5)]).await.unwrap();

    let values: Map<String, Value> = client.typed("");
    let append = |value: Option<Value>| {
        let mut value = value.unwrap();
        value["list"].as_array_mut().unwrap().push(1.into());
        value
    };
    client.put("in the list", r#"{"list":[1180591620717411303425]}"#).await.unwrap();
    assert_refused(values.update("in the list", append).await, "round its number 1180591620717411303425");
    client.put("beside", r#"{"id":1180591620717411303425,"list":[9007199254740993]}"#).await.unwrap();
    values.update("beside", append).await.unwrap();
    let stored = client.get("beside").await.unwrap().unwrap().value;
    assert_eq!(stored, r#"{"id":1180591620717411303425,"list":[9007199254740993,1]}"#);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_mirror_of_a_stopped_node_says_so_and_has_no_expired_entry() {
    let ((_folder, node), client, remote) = start().await;
    let sessions: Map<String, u8> = client.typed("sessions");
    sessions.insert("lasting", &1).await.unwrap();
    sessions.insert_with_ttl("short", &1, Duration::from_secs(2)).await.unwrap();
    assert!(client.cluster_time_ms().await.unwrap() > 0);
    let (own, unreachable) =
        (sessions.mirror().await.unwrap(), remote.typed::<String, u8>("sessions").mirror().await.unwrap());
    node.shut_down(Duration::ZERO).await;
    until("the error", async || own.get("lasting").err()).await;
    assert!(own.iter().next().unwrap().is_err());
    until("the expiry", async || unreachable.get("short").unwrap().is_none().then_some(())).await;
    assert_eq!(unreachable.get("lasting").unwrap(), Some(1));
}
