//! Updates that share a write, set an expiry, or meet fields that their type does not know.

use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use raftmap_client::typed::Ttl;
use raftmap_client::{Map, MapError};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::typed::{HOUR, start};
use crate::wait::soon;

#[tokio::test(flavor = "multi_thread")]
async fn waiting_updates_share_their_writes_and_each_has_its_own_result() {
    let (_node, embedded, remote) = start().await;
    for (key, client) in [("embedded", embedded), ("remote", remote)] {
        let visits: Map<String, u64> = client.typed("");
        let before = client.put(key, "0").await.unwrap().revision;
        let counts = join_all((0..500).map(|_| visits.update(key, |count| count.unwrap() + 1))).await;
        assert_eq!(counts.into_iter().map(Result::unwrap).collect::<Vec<_>>(), Vec::from_iter(1..=500));
        let writes = client.get(key).await.unwrap().unwrap().revision - before;
        assert!(writes <= 100, "{writes} writes");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_that_fails_does_so_alone() {
    let (_node, _, client) = start().await;
    let (texts, numbers) = (client.typed::<u8, String>(""), client.typed::<u8, u32>(""));
    texts.insert(1, &String::new()).await.unwrap();
    let append = |text: String| texts.update(1, move |old| old.unwrap() + &text).map(|it| it.is_ok());
    let panics = std::panic::AssertUnwindSafe(texts.update(1, |_| panic!("a bug"))).catch_unwind();
    let results = tokio::join!(
        append("a".into()),
        numbers.update(1, |_| 0).map(|it| it.is_ok()),
        panics.map(|it| it.is_ok()),
        append("too large".repeat(200_000)),
        append("b".into()),
    );
    assert_eq!(results, (true, false, false, false, true));
    let mut stored: Vec<_> = texts.get(1).await.unwrap().unwrap().chars().collect();
    stored.sort_unstable();
    assert_eq!(stored, ['a', 'b']);
}

/// The first update reads and commits for the others.
#[tokio::test(flavor = "multi_thread")]
async fn an_update_that_is_cancelled_at_any_step_costs_the_others_nothing() {
    let (_node, _, client) = start().await;
    let counts: Map<u8, u32> = client.typed("");
    for polls in 1..12 {
        let mut first = Box::pin(counts.update(polls, |count| count.unwrap_or(0) + 100));
        let mut left = polls;
        let cancelled = std::future::poll_fn(move |cx| {
            left -= 1;
            if first.poll_unpin(cx).is_ready() || left == 0 {
                std::task::Poll::Ready(())
            } else {
                std::task::Poll::Pending
            }
        });
        let others = join_all((0..3).map(|_| counts.update(polls, |count| count.unwrap_or(0) + 1)));
        let ((), others) = soon("the updates", async { tokio::join!(biased; cancelled, others) }).await;
        assert!(others.iter().all(Result::is_ok), "{others:?}");
        assert!(matches!(counts.get(polls).await.unwrap(), Some(3 | 103)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_write_can_set_an_expiry() {
    let (_node, embedded, remote) = start().await;
    for (name, client) in [("embedded", embedded), ("remote", remote)] {
        let map: Map<u8, u32> = client.typed(name);
        map.update_with_ttl(1, HOUR, |_| 1).await.unwrap();
        assert!(map.try_insert_with_ttl(2, &1, HOUR).await.unwrap());
        assert!(!map.try_insert(2, &2).await.unwrap() && map.try_insert(4, &2).await.unwrap());
        map.transact_with_ttl([3, 4], HOUR, |map| Ok::<_, MapError>(map.insert(3, 1))).await.unwrap();
        for key in 1..=3 {
            let ttl = map.ttl(key).await.unwrap();
            let about_an_hour = HOUR - Duration::from_secs(120)..=HOUR + Duration::from_secs(1);
            assert!(matches!(ttl, Ttl::Left(left) if about_an_hour.contains(&left)), "{key}: {ttl:?}");
        }
        assert_eq!((map.ttl(4).await.unwrap(), map.ttl(5).await.unwrap()), (Ttl::Unlimited, Ttl::Absent));
        assert_eq!(map.get_many([5, 2, 4]).await.unwrap(), [None, Some(1), Some(2)]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_type_keeps_the_fields_of_a_newer_one_or_refuses() {
    #[derive(Serialize, Deserialize, Debug)]
    struct User {
        visits: u32,
        friends: Vec<User>,
    }
    let (_node, client, _) = start().await;
    let (old, new) = (client.typed::<u8, User>(""), client.typed::<u8, Value>(""));
    let shared: Value = serde_json::from_str(include_str!("../../../../tests/typed/everyday.json")).unwrap();
    let stored = |case: &Value| serde_json::from_str::<Value>(case["stored"].as_str().unwrap()).unwrap();
    let everyday: Vec<_> = shared["values"].as_array().unwrap().iter().map(stored).collect();
    let user = |visits| json!({"visits": visits, "new": everyday, "friends": [{"visits": 0, "friends": [], "email": "b"}]});
    let visit = |user: Option<User>| user.map(|user| User { visits: user.visits + 1, ..user }).unwrap();
    new.insert(1, &user(0)).await.unwrap();
    old.update(1, visit).await.unwrap();
    let visit_in_draft = |users: &mut std::collections::BTreeMap<u8, User>| {
        users.get_mut(&1).unwrap().visits += 1;
        Ok::<_, MapError>(())
    };
    old.transact([1], visit_in_draft).await.unwrap();
    client.transaction(async |tx| tx.insert(&old, 1, &visit(tx.get(&old, 1).await?))).await.unwrap();
    let change_friend = |user: Option<User>| {
        let mut user = user.unwrap();
        user.friends[0].visits += 1;
        user
    };
    let error = old.update(1, change_friend).await.unwrap_err();
    assert!(error.to_string().contains("friends[0].email") && !error.maybe_applied(), "{error}");
    assert_eq!(new.get(1).await.unwrap(), Some(user(3)));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_can_be_spawned_with_a_closure_that_is_not_sync() {
    let (_node, client, _) = start().await;
    let (counts, step) = (client.typed::<String, u32>("counts"), std::cell::Cell::new(2));
    let update = async move { counts.update("a", move |count| count.unwrap_or(0) + step.get()).await };
    assert_eq!(tokio::spawn(update).await.unwrap().unwrap(), 2);
}

#[tokio::test]
async fn a_lock_is_released_even_if_its_release_is_cancelled() {
    let (_node, _, client) = start().await;
    let lock = || client.lock("lock").ttl(Duration::from_secs(3600)).acquire();
    assert!(lock().await.unwrap().release().now_or_never().is_none());
    soon("the lock", lock()).await.unwrap();
}
