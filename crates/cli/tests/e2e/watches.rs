//! Watches, waiting transactions and locks, while servers stop and start.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use raftmap_client::{ChangeKind, Changes, Client, Expected, Operation, Watching};
use raftmap_state::LEVEL;

use crate::support::load::must_put;
use crate::support::{TEST_TIMEOUT, World, until};

/// The copy of the map that a watcher maintains.
#[derive(Default)]
struct Mirror(BTreeMap<Bytes, Bytes>);

impl Mirror {
    fn apply(&mut self, changes: Changes) {
        if changes.reset {
            self.0.clear();
        }
        for change in changes.changes {
            match change.entry {
                Some(entry) => drop(self.0.insert(change.key, entry.value)),
                None => drop(self.0.remove(&change.key)),
            }
        }
    }

    /// Waits until the watcher has received a revision.
    async fn reach(&mut self, watching: &mut Watching, revision: u64) {
        tokio::time::timeout(TEST_TIMEOUT, async {
            while watching.revision() < revision {
                self.apply(watching.next_changes().await.unwrap().unwrap());
            }
        })
        .await
        .unwrap_or_else(|_| panic!("no change of revision {revision}"));
    }
}

async fn scan(client: &Client) -> BTreeMap<Bytes, Bytes> {
    let mut pages = client.scan().prefix("watched/").timeout(TEST_TIMEOUT).await.unwrap();
    let mut all = BTreeMap::new();
    while let Some(page) = pages.next_page().await.unwrap() {
        all.extend(page.entries.into_iter().map(|entry| (entry.key, entry.value)));
    }
    all
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watcher_misses_nothing_when_servers_are_killed() {
    let mut world = World::start_for_failover(&[]).await;
    let client = world.client().await.unwrap();
    must_put(&client, "watched/0", "before").await;
    let mut watching = client.watch().prefix("watched/").await.unwrap();
    let mut mirror = Mirror::default();
    for (round, id) in world.ids().into_iter().chain(world.ids()).enumerate() {
        world.kill(id).unwrap();
        for number in 0..20 {
            must_put(&client, &format!("watched/{}", number % 7), &format!("{round}.{number}")).await;
        }
        let deleted = client.delete("watched/3").timeout(TEST_TIMEOUT).await.unwrap();
        mirror.reach(&mut watching, deleted.revision).await;
        assert_eq!(mirror.0, scan(&client).await, "while server {id} was dead");
        world.start(id).await.unwrap();
    }
    // No server has earlier changes any more.
    world.kill_all().unwrap();
    world.start_all().await.unwrap();
    let last = must_put(&client, "watched/last", "1").await;
    mirror.reach(&mut watching, last).await;
    assert_eq!(mirror.0, scan(&client).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_server_has_the_changes_that_it_applies_again() {
    let mut world = World::start_for_failover(&[]).await;
    let client = world.client().await.unwrap();
    let id = world.ids()[0];
    world
        .status_when(id, "at the newest feature level", |status| status.feature_level == u32::from(LEVEL))
        .await;
    // A server persists its state once for each member, soon after the start, and applies later entries again after a
    // restart.
    let mut resets = 0;
    loop {
        let seen = must_put(&client, "a", "1").await;
        must_put(&client, "b", "1").await;
        world.kill(id).unwrap();
        world.start(id).await.unwrap();
        let mut watching = world.client_among(&[id]).await.watch().after(seen).await.unwrap();
        let next = tokio::time::timeout(TEST_TIMEOUT, watching.next_changes()).await.unwrap();
        let changes = next.unwrap().unwrap();
        if !changes.reset {
            let keys: Vec<_> = changes.changes.iter().map(|change| &change.key[..]).collect();
            assert_eq!(keys, [b"b"]);
            return;
        }
        resets += 1;
        assert!(resets <= world.ids().len(), "the watch was reset after every restart");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_reach_watchers_at_every_server_and_are_not_stored() {
    let world = World::start().await;
    let client = world.client().await.unwrap();
    must_put(&client, "jobs", "0").await;
    let mut all = Vec::new();
    for id in world.ids() {
        all.push(world.client_among(&[id]).await.watch().key("jobs").messages().await.unwrap());
    }
    for watching in &mut all {
        assert!(watching.next_changes().await.unwrap().unwrap().reset);
    }
    let publish = Operation::publish("jobs", "hurry");
    let sent =
        client.txn().then(publish).then(Operation::put("jobs", "1")).timeout(TEST_TIMEOUT).await.unwrap();
    for watching in &mut all {
        let next = tokio::time::timeout(TEST_TIMEOUT, watching.next_changes()).await.unwrap();
        let changes = next.unwrap().unwrap().changes;
        let received: Vec<_> =
            changes.iter().map(|it| (it.kind, &it.entry.as_ref().unwrap().value[..])).collect();
        assert_eq!(received, [(ChangeKind::Put, &b"1"[..]), (ChangeKind::Published, b"hurry")]);
        assert_eq!(changes[1].revision, sent.revision);
    }
    assert_eq!(client.get("jobs").await.unwrap().unwrap().value, "1");
}

/// There are more changes than fit into one message, and more follow.
#[tokio::test(flavor = "multi_thread")]
async fn a_watcher_that_reads_slowly_misses_nothing() {
    const WRITERS: usize = 8;
    let world = World::start().await;
    let client = world.client().await.unwrap();
    let mut watching = client.watch().prefix("watched/").await.unwrap();
    let mut writers = tokio::task::JoinSet::new();
    for writer in 0..WRITERS {
        let client = client.clone();
        writers.spawn(async move {
            for number in 0..50 {
                must_put(&client, &format!("watched/{writer}/{number}"), &"x".repeat(60_000)).await;
            }
        });
    }
    let mut mirror = Mirror::default();
    while writers.try_join_next().is_none() {
        mirror.apply(watching.next_changes().await.unwrap().unwrap());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    writers.join_all().await;
    let last = must_put(&client, "watched/last", "1").await;
    mirror.reach(&mut watching, last).await;
    assert!(mirror.0 == scan(&client).await, "the mirror differs and has {} keys", mirror.0.len());
}

/// Less than the 20 s after which a client repeats its request, so a faster response shows that the wait was woken.
const WOKEN_WITHIN: Duration = Duration::from_secs(15);

#[tokio::test(flavor = "multi_thread")]
async fn waiting_for_a_key_ends_when_it_changes() {
    let world = World::start().await;
    let client = world.client().await.unwrap();
    let take = || client.txn().when("job", Expected::Present).then(Operation::delete("job"));
    let began = Instant::now();
    let waits = take().wait(TEST_TIMEOUT).into_future();
    let (taken, _) = tokio::join!(waits, must_put(&client, "job", "1"));
    assert!(taken.unwrap().succeeded);
    assert!(began.elapsed() < WOKEN_WITHIN, "the waiting transaction was not woken");
    assert!(!take().wait(Duration::from_millis(300)).await.unwrap().succeeded);
    // Expired keys are removed, too.
    client.put("lease", "1").ttl(Duration::from_millis(500)).await.unwrap();
    let began = Instant::now();
    let free = client.txn().when("lease", Expected::Absent).then(Operation::put("lease", "2"));
    assert!(free.wait(TEST_TIMEOUT).await.unwrap().succeeded);
    assert!(began.elapsed() < WOKEN_WITHIN, "the waiting transaction was not woken");
}

/// Each lock holder reads a number, waits, and writes the next one. The result is correct only if no other program does
/// so at the same time.
#[tokio::test(flavor = "multi_thread")]
async fn a_lock_has_one_holder_at_a_time_when_the_leader_is_killed() {
    const HOLDERS: u32 = 12;
    let mut world = World::start_for_failover(&[]).await;
    let client = world.client().await.unwrap();
    must_put(&client, "number", "0").await;
    let mut holders = tokio::task::JoinSet::new();
    for _ in 0..HOLDERS {
        // Each has its own client, like separate programs.
        let client = world.client().await.unwrap();
        holders.spawn(async move {
            loop {
                let lock = client.lock("lock").ttl(Duration::from_secs(3)).wait(TEST_TIMEOUT).acquire().await;
                let Ok(lock) = lock else { continue };
                let Ok(Some(entry)) = client.get("number").timeout(TEST_TIMEOUT).await else { continue };
                let number: u32 = std::str::from_utf8(&entry.value).unwrap().parse().unwrap();
                tokio::time::sleep(Duration::from_millis(20)).await;
                let next = Operation::put("number", (number + 1).to_string());
                let token = lock.token();
                match lock.txn().then(next).timeout(TEST_TIMEOUT).await {
                    Ok(response) if response.succeeded => return (token, number),
                    _ => {}
                }
            }
        });
    }
    let leader = world.leader().await.unwrap();
    world.kill(leader).unwrap();
    let mut turns = tokio::time::timeout(3 * TEST_TIMEOUT, holders.join_all()).await.unwrap();
    turns.sort_unstable();
    let numbers: Vec<u32> = turns.iter().map(|(_, number)| *number).collect();
    assert_eq!(numbers, (0..HOLDERS).collect::<Vec<_>>(), "tokens rise with each holder");
}

async fn until_waiting(world: &World, transactions: usize) {
    let leader = world.leader().await.unwrap();
    until("the transactions to wait", async || {
        (world.metric(leader, "raftmap_transactions_waiting").await? >= transactions as u64).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: a real timeout"]
async fn a_lock_can_be_held_and_awaited_for_longer_than_its_ttl() {
    const TTL: Duration = Duration::from_secs(6);
    let world = World::start().await;
    let client = world.client().await.unwrap();
    let lock = || client.lock("lock").ttl(TTL).wait(TEST_TIMEOUT).acquire();
    let first = lock().await.unwrap();
    let release = async {
        assert!(tokio::time::timeout(2 * TTL, first.lost()).await.is_err(), "the lock must be renewed");
        first.release().await.unwrap();
    };
    let (next, ()) = tokio::join!(lock(), release);
    assert!(!next.expect("the lock was released").is_lost());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_client_gets_the_lock_when_it_is_released() {
    let world = World::start().await;
    let client = world.client().await.unwrap();
    let lock = || client.lock("lock").ttl(10 * TEST_TIMEOUT).wait(TEST_TIMEOUT).acquire();
    let first = lock().await.unwrap();
    let release = async {
        until_waiting(&world, 1).await;
        first.release().await.unwrap();
    };
    let (next, ()) = tokio::join!(lock(), release);
    assert!(!next.expect("the lock was released").is_lost());
}

/// A server handles at most 256 concurrent requests on each connection.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: large sizes"]
async fn a_thousand_waiting_calls_do_not_block_others() {
    const EACH: usize = 500;
    let world = World::start().await;
    let client = world.client().await.unwrap();
    let watch = |_| client.watch().prefix("job").timeout(TEST_TIMEOUT).into_future();
    let mut watching = futures::future::try_join_all((0..EACH).map(watch)).await.unwrap();
    let mut waiting = tokio::task::JoinSet::new();
    for _ in 0..EACH {
        let client = client.clone();
        let read = Operation::get("job");
        waiting.spawn(async move {
            client.txn().when("job", Expected::Present).then(read).wait(TEST_TIMEOUT).await
        });
    }
    until_waiting(&world, EACH).await;
    let last = must_put(&client, "job", "1").await;
    for response in waiting.join_all().await {
        assert!(response.unwrap().succeeded);
    }
    for watching in &mut watching {
        Mirror::default().reach(watching, last).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_cannot_renew_its_lock_is_notified() {
    let mut world = World::create_with(1, |_| {}).await;
    world.form().await;
    let client = world.client().await.unwrap();
    let lock = client.lock("lock").ttl(Duration::from_secs(6)).acquire().await.unwrap();
    let expiry = async || client.get("lock").await.unwrap().expect("the lock is held").expires_at_ms;
    let first = expiry().await;
    until("a renewal", async || (expiry().await > first).then_some(())).await;
    assert!(!lock.is_lost(), "the lock must be renewed while the server runs");
    world.kill_all().unwrap();
    tokio::time::timeout(TEST_TIMEOUT, lock.lost()).await.expect("the lock expires");
    assert!(lock.is_lost());
    world.start_all().await.unwrap();
    let next = client.lock("lock").wait(TEST_TIMEOUT).acquire().await.unwrap();
    assert!(next.token() > lock.token());
    assert!(
        !lock.txn().then(Operation::put("guarded", "late")).timeout(TEST_TIMEOUT).await.unwrap().succeeded
    );
}
