//! Updates, transactions and loops of typed maps, while leaders are killed.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures::TryStreamExt;
use futures::future::join_all;
use raftmap_client::typed::Transaction;
use raftmap_client::{Client, Code, Map, MapError};
use raftmap_local_cluster::CLIENT;
use tokio::sync::Mutex;

use crate::support::{TEST_TIMEOUT, World, until};

const CALLERS: usize = 64;
const PURSES: usize = 8;
const KILLS: u64 = 2;

/// Each test of so many callers can keep two cores busy, so several at once would starve each other's callers.
static CROWD: Mutex<()> = Mutex::const_new(());

async fn client(world: &World, timeout: Duration) -> Client {
    let builder = Client::builder(world.endpoints(), world.tls(CLIENT).unwrap()).timeout(timeout);
    until("a connection", async || builder.clone().connect().await.ok()).await
}

/// Waits for a round of every caller before each kill, and after the last one.
async fn kill_leaders(world: &mut World, rounds: &[AtomicU64; CALLERS], is_over: &AtomicBool) {
    let counts = || rounds.each_ref().map(|count| count.load(Ordering::Relaxed));
    for kill in 0..=KILLS {
        let before = counts();
        let all_advanced = async || counts().iter().zip(before).all(|(now, then)| *now > then).then_some(());
        until("a round of every caller", all_advanced).await;
        if kill < KILLS {
            let leader = world.leader().await.unwrap();
            world.kill(leader).unwrap();
            world.start(leader).await.unwrap();
        }
    }
    is_over.store(true, Ordering::Relaxed);
}

/// Each caller counts and moves amounts until the test ends. Every one of them must succeed between any two kills.
async fn sums_are_exact_and_nobody_starves(clients: usize) {
    let _crowd = CROWD.lock().await;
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
    tokio::join!(join_all((0..CALLERS).map(call)), kill_leaders(&mut world, &rounds, &is_over));

    let mut expected = [0; PURSES + 1];
    for (caller, count) in rounds.iter().map(|count| count.load(Ordering::Relaxed).cast_signed()).enumerate()
    {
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

/// Each caller orders one of two items until the test ends. Every one of them must succeed between any two kills.
async fn stock_plus_orders_is_exact_and_nobody_starves(clients: usize) {
    const STOCK: u64 = 1_000_000;
    let _crowd = CROWD.lock().await;
    let mut world = World::start_for_failover(&[]).await;
    let clients = join_all((0..clients).map(|_| client(&world, TEST_TIMEOUT))).await;
    let maps_of = |client: &Client| -> (Map<usize, usize>, Map<usize, u64>, Map<String, usize>) {
        (client.typed("carts"), client.typed("stock"), client.typed("orders"))
    };
    let (carts, stock, orders) = maps_of(&clients[0]);
    let fill = async |tx: Transaction| {
        (0..CALLERS).try_for_each(|caller| tx.insert(&carts, caller, &(caller % 2)))?;
        (0..2).try_for_each(|item| tx.insert(&stock, item, &STOCK))
    };
    until("the feature level", async || clients[0].transaction(fill).await.ok()).await;
    let (placed, is_over) = ([const { AtomicU64::new(0) }; CALLERS], AtomicBool::new(false));
    let call = async |caller: usize| {
        let client = &clients[caller % clients.len()];
        let (carts, stock, orders) = maps_of(client);
        while !is_over.load(Ordering::Relaxed) {
            let number = format!("{caller}/{}", placed[caller].load(Ordering::Relaxed));
            let place = client.transaction(async |tx| {
                let item = tx.get(&carts, caller).await?.unwrap();
                tx.insert(&stock, item, &(tx.get(&stock, item).await?.unwrap() - 1))?;
                tx.insert(&orders, &number, &item)
            });
            place.await.unwrap();
            placed[caller].fetch_add(1, Ordering::Relaxed);
        }
    };
    tokio::join!(join_all((0..CALLERS).map(call)), kill_leaders(&mut world, &placed, &is_over));

    let items: Vec<_> = orders.iter().map_ok(|(_, item)| item).try_collect().await.unwrap();
    assert_eq!(items.len() as u64, placed.iter().map(|count| count.load(Ordering::Relaxed)).sum::<u64>());
    for item in 0..2 {
        let ordered = items.iter().filter(|it| **it == item).count() as u64;
        assert_eq!(stock.get(item).await.unwrap(), Some(STOCK - ordered));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn callers_that_share_a_client_order_exactly() {
    stock_plus_orders_is_exact_and_nobody_starves(1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn callers_with_clients_of_their_own_order_exactly() {
    stock_plus_orders_is_exact_and_nobody_starves(CALLERS).await;
}

/// All callers want hours that overlap with those of others, day after day. Each must get an answer between any two kills.
#[tokio::test(flavor = "multi_thread")]
async fn no_two_bookings_overlap_and_nobody_starves() {
    let _crowd = CROWD.lock().await;
    let mut world = World::start_for_failover(&[]).await;
    let clients = join_all((0..8).map(|_| client(&world, TEST_TIMEOUT))).await;
    let bookings_of = |client: &Client| client.typed::<(u64, usize), usize>("bookings");
    let bookings = bookings_of(&clients[0]);
    until("the feature level", async || {
        clients[0].transaction(async |tx| tx.len(&bookings).await).await.ok()
    })
    .await;
    let (days, is_over) = ([const { AtomicU64::new(0) }; CALLERS], AtomicBool::new(false));
    let call = async |caller: usize| {
        let client = &clients[caller % clients.len()];
        let (bookings, begins, ends) = (bookings_of(client), 10 * caller, 10 * caller + 25);
        let mut booked = Vec::new();
        while !is_over.load(Ordering::Relaxed) {
            let day = days[caller].load(Ordering::Relaxed);
            let book = client.transaction(async |tx| {
                let mut earlier =
                    tx.scan(&bookings).prefix((day,)).end((day, ends)).reverse().limit(1).iter();
                if earlier.try_next().await?.is_some_and(|(_, until)| until > begins) {
                    return Ok(None);
                }
                tx.insert(&bookings, (day, begins), &ends).map(|()| Some(((day, begins), ends)))
            });
            booked.extend(book.await.unwrap());
            days[caller].fetch_add(1, Ordering::Relaxed);
        }
        booked
    };
    let (booked, ()) =
        tokio::join!(join_all((0..CALLERS).map(call)), kill_leaders(&mut world, &days, &is_over));

    let mut booked = booked.concat();
    booked.sort_unstable();
    assert_eq!(bookings.iter().try_collect::<Vec<_>>().await.unwrap(), booked);
    assert!(booked.len() > CALLERS / 5);
    for [((day, _), ends), (next, _)] in booked.array_windows() {
        assert!((*day, *ends) <= *next, "{next:?} begins before {ends}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_loop_that_resumes_survives_its_server() {
    let mut world = World::start_for_failover(&[]).await;
    let client = client(&world, TEST_TIMEOUT).await;
    let map: Map<u32, String> = client.typed("");
    let value = "v".repeat(16 << 10);
    futures::future::try_join_all((0..300).map(|key| map.insert(key, &value))).await.unwrap();
    let mut loops = [map.iter(), map.scan().resume().iter(), map.scan().reverse().limit(250).resume().iter()];
    for entries in &mut loops {
        entries.try_next().await.unwrap();
    }
    // All, since a loop runs at the server that led when it began.
    for id in world.ids() {
        world.kill(id).unwrap();
    }
    world.start_all().await.unwrap();
    let [plain, forward, reverse] =
        loops.map(|entries| entries.map_ok(|(key, _)| key).try_collect::<Vec<_>>());
    assert!(!plain.await.unwrap_err().maybe_applied());
    assert_eq!(forward.await.unwrap(), Vec::from_iter(1..300));
    assert_eq!(reverse.await.unwrap(), Vec::from_iter((50..299).rev()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_stops_does_not_wait_for_a_slow_loop() {
    let mut world = World::create_with(1, |_| {}).await;
    world.start_all().await.unwrap();
    let map: Map<u32, String> = client(&world, TEST_TIMEOUT).await.typed("");
    for key in 0..3 {
        map.insert(key, &"v".repeat(16 << 10)).await.unwrap();
    }
    let mut entries = map.iter();
    entries.try_next().await.unwrap();
    let id = world.ids()[0];
    assert!(world.stop(id).await.unwrap().success());
    let MapError::Call(error) = entries.try_next().await.unwrap_err() else { panic!("a wrong type") };
    assert_eq!(error.cause().code, Some(Code::SHUTTING_DOWN), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_timeout_of_an_update_includes_its_wait() {
    let mut world = World::start().await;
    let counts: Map<String, u32> = client(&world, Duration::from_secs(1)).await.typed("");
    until("a session", async || counts.insert("k", &0).await.ok()).await;
    world.ids().into_iter().for_each(|id| world.pause(id).unwrap());
    // One after the other, they would take much longer than a test may.
    let updates = join_all((0..1000).map(|_| counts.update("k", |_| 1)));
    let results = tokio::time::timeout(TEST_TIMEOUT, updates).await.unwrap();
    assert!(results.iter().all(|result| result.as_ref().is_err_and(|error| !error.maybe_applied())));
}
