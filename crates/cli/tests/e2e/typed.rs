//! Updates and transactions of the typed map, by many callers while leaders are killed.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures::TryStreamExt;
use futures::future::join_all;
use raftmap::local_cluster::CLIENT;
use raftmap_client::{Client, Map, MapError};

use crate::support::{TEST_TIMEOUT, World, until};

const CALLERS: usize = 64;
const PURSES: usize = 8;
const KILLS: u64 = 2;

async fn client(world: &World, timeout: Duration) -> Client {
    let builder = Client::builder(world.endpoints(), world.tls(CLIENT).unwrap()).timeout(timeout);
    until("a connection", async || builder.clone().connect().await.ok()).await
}

/// Each caller counts and moves amounts until the test ends. Every one of them must succeed between any two kills.
async fn sums_are_exact_and_nobody_starves(clients: usize) {
    let mut world = World::start_for_failover(&[]).await;
    let clients = join_all((0..clients).map(|_| client(&world, TEST_TIMEOUT))).await;
    let maps: Vec<Map<usize, i64>> = clients.iter().map(|client| client.typed("")).collect();
    let (rounds, is_over) = ([const { AtomicU64::new(0) }; CALLERS], AtomicBool::new(false));
    let purses_of = |caller: usize| [caller % PURSES, caller / PURSES];
    let call = async |caller: usize| {
        let (map, [from, to]) = (&maps[caller % maps.len()], purses_of(caller));
        while !is_over.load(Ordering::Relaxed) {
            map.update(PURSES, |count| count.unwrap_or(0) + 1).await.unwrap();
            let transfer = map.transact([from, to], |purses| {
                *purses.entry(from).or_default() -= 3;
                *purses.entry(to).or_default() += 3;
                Ok::<_, MapError>(())
            });
            transfer.await.unwrap();
            rounds[caller].fetch_add(1, Ordering::Relaxed);
        }
    };
    let counts = || rounds.each_ref().map(|count| count.load(Ordering::Relaxed));
    let faults = async {
        for kill in 0..=KILLS {
            let before = counts();
            let all_advanced =
                async || counts().iter().zip(before).all(|(now, then)| *now > then).then_some(());
            until("a round of every caller", all_advanced).await;
            if kill < KILLS {
                let leader = world.leader().await.unwrap();
                world.kill(leader).unwrap();
                world.start(leader).await.unwrap();
            }
        }
        is_over.store(true, Ordering::Relaxed);
    };
    tokio::join!(join_all((0..CALLERS).map(call)), faults);

    let mut expected = [0; PURSES + 1];
    for (caller, count) in counts().map(u64::cast_signed).into_iter().enumerate() {
        let [from, to] = purses_of(caller);
        expected[from] -= 3 * count;
        expected[to] += 3 * count;
        expected[PURSES] += count;
    }
    let stored: Vec<_> = maps[0].iter().map_ok(|(_, value)| value).try_collect().await.unwrap();
    assert_eq!(stored, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn callers_that_share_a_client_count_exactly() {
    sums_are_exact_and_nobody_starves(1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn callers_with_clients_of_their_own_count_exactly() {
    sums_are_exact_and_nobody_starves(CALLERS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_with_an_unknown_outcome_is_not_repeated() {
    let mut world = World::start().await;
    let counts: Map<String, u32> = client(&world, Duration::from_secs(5)).await.typed("");
    until("a session", async || counts.insert("runs", &0).await.ok()).await;
    let (ids, mut runs) = (world.ids(), 0);
    let count = |count: Option<u32>| {
        runs += 1;
        ids.iter().for_each(|id| world.pause(*id).unwrap());
        count.unwrap() + 1
    };
    let error = counts.update("runs", count).await.unwrap_err();
    assert!(error.maybe_applied() && runs == 1, "{error}, after {runs} runs");
}
