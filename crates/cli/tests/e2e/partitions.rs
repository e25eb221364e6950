//! Network partitions, and paused servers.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use raftmap_client::{Client, Entry, Error};
use raftmap_local_cluster::{CLIENT, Network};
use raftmap_proto::v1::member_status::State;
use raftmap_raft::NodeId;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::support::load::{must_get, must_put};
use crate::support::world::STEADY_LEADER;
use crate::support::{Load, TEST_TIMEOUT, World, soon, until};

/// The timeout of a request to a server that may never respond.
const SHORT: Duration = Duration::from_secs(1);

/// Scenarios 43 and 46.
#[tokio::test(flavor = "multi_thread")]
async fn an_isolated_leader_acknowledges_no_writes_and_serves_no_stale_reads() {
    isolate_leaders(1).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: many rounds"]
async fn leaders_that_are_isolated_in_turn_acknowledge_no_writes_and_serve_no_stale_reads() {
    isolate_leaders(3).await;
}

async fn isolate_leaders(rounds: u32) {
    let (world, network) = World::start_with_network().await;
    let load = Load::start(&world, 2).await;
    for round in 0..rounds {
        load.more(50).await;
        isolate_the_leader(&world, &network, &format!("counter/{round}")).await;
    }
    world.verify(&load.stop().await).await;
}

async fn isolate_the_leader(world: &World, network: &Network, key: &str) {
    let old = world.leader().await.unwrap();
    let at_old = world.warm_client_among(&[old]).await;
    let at_others = world.warm_client_among(&world.others(&[old])).await;
    must_put(&at_others, key, "0").await;
    network.isolate(old);

    let (last_acknowledged, done) = (AtomicU64::new(0), AtomicBool::new(false));
    let read_at_old = async {
        while !done.load(Ordering::Relaxed) {
            let acknowledged = last_acknowledged.load(Ordering::SeqCst);
            if let Ok(entry) = at_old.get(key.to_owned()).timeout(SHORT).await {
                let entry = entry.expect("it was put");
                let value: u64 = std::str::from_utf8(&entry.value).unwrap().parse().unwrap();
                assert!(value >= acknowledged, "{acknowledged} was acknowledged, then {value} was read");
            }
        }
    };
    let write_at_old = async {
        while !done.load(Ordering::Relaxed) {
            let put = at_old.put("alone", "by a leader without peers").timeout(SHORT).await;
            put.expect_err("an isolated leader acknowledged a write");
        }
    };
    let write_at_others = async {
        for value in 1..=100 {
            must_put(&at_others, key, &value.to_string()).await;
            last_acknowledged.store(value, Ordering::SeqCst);
        }
        world.status_when(old, "no leader any more", |status| status.state != State::LEADER).await;
        done.store(true, Ordering::Relaxed);
    };
    tokio::join!(read_at_old, write_at_old, write_at_others);

    let new = world.leader().await.unwrap();
    assert_ne!(new, old);
    network.heal();
    let term = world.status_when(new, "reachable", |_| true).await.term;
    world.status_when(old, "in the others' term", |status| status.term >= term).await;
}

/// Scenarios 42 and 43. The others have a new leader, and the old one is not informed. While it was
/// paused, it could not even measure the time without responses.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: many rounds"]
async fn a_leader_that_resumes_isolated_serves_no_stale_reads() {
    let (mut world, network) = World::start_with_network().await;
    for round in 0..3 {
        let key = format!("asleep/{round}");
        let old = world.agree(&world.ids()).await;
        let at_others = world.warm_client_among(&world.others(&[old])).await;
        let clients = long_timeout_clients(&world, old, &key).await;
        network.isolate(old);
        world.pause(old).unwrap();
        must_put(&at_others, &key, "new").await;
        let reads = queue_reads(clients, &key).await;
        world.resume(old).unwrap();
        world.status_when(old, "no leader any more", |status| status.state != State::LEADER).await;
        network.heal();
        assert_no_stale_read(reads).await;
    }
}

/// Scenarios 15 and 20.
#[tokio::test(flavor = "multi_thread")]
async fn uncommitted_entries_are_replaced_when_their_leader_returns() {
    let (mut world, network) = World::start_with_network().await;
    let client = world.client().await.unwrap();
    for round in 0..3 {
        let (old, at_old, before) = until("a client of a server that still leads", async || {
            let old = world.leader().await.unwrap();
            let at_old = world.warm_client_among(&[old]).await;
            world.agree(&world.ids()).await;
            let status = world.status_when(old, "reachable", |_| true).await;
            (status.state == State::LEADER).then_some((old, at_old, status.last_log_index))
        })
        .await;
        let others = world.others(&[old]);
        network.isolate(old);
        let uncommitted = format!("lonely/{round}");
        let write = async {
            let put = at_old.put(uncommitted.clone(), "never committed").timeout(SHORT).await;
            let error = put.expect_err("an isolated leader acknowledged a write");
            assert!(
                error.maybe_applied(),
                "the write is in the leader's log, so its outcome is unknown: {error}"
            );
        };
        let written = world.status_when(old, "durable", |status| status.last_log_index > before);
        tokio::join!(write, written);

        world.kill(old).unwrap();
        // Messages that it sent before the kill must not arrive later.
        network.cut(old);
        network.heal();
        for number in 0..10 {
            must_put(&client, &format!("others/{round}/{number}"), "committed").await;
        }
        let mark = world.log_mark(old);
        world.start(old).await.unwrap();
        // From its first response on, it returns only committed data.
        let (uncommitted, returned) = (&uncommitted, AtomicBool::new(false));
        let at_old = world.client_among(&[old]).await;
        let read_stale = async {
            while !returned.load(Ordering::Relaxed) {
                let entry = at_old.get(uncommitted.clone()).stale().await.unwrap();
                assert_eq!(entry, None, "an uncommitted write is visible");
            }
        };
        let follow = async {
            world.wait_for_log(old, mark, "replacing uncommitted entries").await;
            world.agree(&world.ids()).await;
            returned.store(true, Ordering::Relaxed);
        };
        tokio::join!(read_stale, follow);
        assert_eq!(must_get(&world.client_among(&others).await, uncommitted).await, None);
        assert_eq!(must_get(&at_old, &format!("others/{round}/9")).await.as_deref(), Some("committed"));
    }
}

/// Scenario 42.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: many rounds"]
async fn a_paused_leader_serves_no_stale_reads_when_it_resumes() {
    let mut world = World::start_for_failover(&[]).await;
    for round in 0..6 {
        let key = format!("paused/{round}");
        let old = world.leader().await.unwrap();
        let others = world.client_among(&world.others(&[old])).await;
        let clients = long_timeout_clients(&world, old, &key).await;
        world.pause(old).unwrap();
        must_put(&others, &key, "new").await;
        let reads = queue_reads(clients, &key).await;
        world.resume(old).unwrap();
        assert_no_stale_read(reads).await;
    }
    world.agree(&world.ids()).await;
}

/// Clients of one server, which wait for its response for as long as necessary. They write "old".
async fn long_timeout_clients(world: &World, id: NodeId, key: &str) -> Vec<Client> {
    let mut clients = Vec::new();
    for _ in 0..8 {
        let builder = Client::builder([world.client_address(id)], world.tls(CLIENT).unwrap());
        let builder = builder.discover(false).timeout(TEST_TIMEOUT).attempt_timeout(TEST_TIMEOUT);
        let client = builder.connect().await.unwrap();
        must_put(&client, key, "old").await;
        clients.push(client);
    }
    clients
}

/// Sends reads to a paused server, which are the first requests that it handles when it resumes.
async fn queue_reads(clients: Vec<Client>, key: &str) -> Vec<JoinHandle<Result<Option<Entry>, Error>>> {
    let read = |client: Client| {
        let key = key.to_owned();
        tokio::spawn(async move { client.get(key).await })
    };
    let reads = clients.into_iter().map(read).collect();
    // Long enough for the requests to reach the server's sockets. If they do not, the test is less strict.
    sleep(Duration::from_millis(100)).await;
    reads
}

async fn assert_no_stale_read(reads: Vec<JoinHandle<Result<Option<Entry>, Error>>>) {
    for read in reads {
        if let Ok(entry) = soon("a read at the old leader", read).await.unwrap() {
            assert_eq!(entry.expect("it was put").value, "new", "a stale read by a leader that was paused");
        }
    }
}

/// A suspended machine does not close its connections. Its clients notice only its silence, and what other servers
/// report.
#[tokio::test(flavor = "multi_thread")]
async fn calls_to_a_paused_leader_continue_at_the_next_one() {
    let mut world = World::start_for_failover(&[]).await;
    let addresses: Vec<_> = world.ids().iter().map(|id| world.client_address(*id)).collect();
    let builder = Client::builder(addresses, world.tls(CLIENT).unwrap());
    // Attempts do not time out during the test.
    let client = builder.timeout(TEST_TIMEOUT * 2).attempt_timeout(TEST_TIMEOUT * 2).connect().await.unwrap();
    must_put(&client, "goes", "on").await;
    let old = world.agree(&world.ids()).await;
    world.pause(old).unwrap();
    soon("a put that the paused leader got", client.put("goes", "elsewhere").into_future()).await.unwrap();
    world.resume(old).unwrap();
    let entry = client.get("goes").await.unwrap().expect("it was put");
    assert_eq!(entry.value, "elsewhere");
}

/// Links are cut in one or both directions or slow, and servers are killed or paused,
/// in random order.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: many rounds"]
async fn no_write_is_lost_and_no_read_is_stale_under_network_faults() {
    let seed = fastrand::u64(..);
    eprintln!("seed {seed}");
    let mut rng = fastrand::Rng::with_seed(seed);
    let (mut world, network) = World::start_with_network().await;
    let load = Load::start(&world, 4).await;
    for _ in 0..10 {
        load.more(50).await;
        let ids = world.ids();
        let id = *rng.choice(&ids).unwrap();
        let other = *rng.choice(&world.others(&[id])).unwrap();
        match rng.u8(0..5) {
            0 => network.isolate(id),
            1 => network.mute(id, other),
            2 => network.slow(id, Duration::from_millis(rng.u64(1..200))),
            3 => network.cut(id),
            _ => {
                world.pause(id).unwrap();
                load.more(50).await;
                world.resume(id).unwrap();
            }
        }
        load.more(100).await;
        if rng.bool() {
            world.kill(id).unwrap();
            load.more(50).await;
            world.start(id).await.unwrap();
        }
        network.heal();
    }
    let ledger = load.stop().await;
    world.verify(&ledger).await;
}

/// Scenario 6: with pre-votes, an isolated server does not increase the term.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: many rounds"]
async fn an_isolated_server_does_not_disturb_the_others() {
    let (mut world, network) = World::create_with_network().await;
    world.start_changed(&world.ids(), |_, command| _ = command.args(STEADY_LEADER)).await;
    let client = world.client().await.unwrap();
    must_put(&client, "k", "before").await;
    let leader = world.agree(&world.ids()).await;
    let isolated = world.others(&[leader])[0];
    // Only this server has a short election timeout.
    world.stop(isolated).await.unwrap();
    world.start(isolated).await.unwrap();
    must_put(&client, "k", "only a connected server has this").await;
    world.agree(&world.ids()).await;
    let term = world.status_when(leader, "reachable", |_| true).await.term;
    for id in world.others(&[isolated]) {
        network.mute(id, isolated);
    }
    world.status_when(isolated, "in a pre-vote", |status| status.state == State::PRE_CANDIDATE).await;
    for _ in 0..200 {
        // Meanwhile, it repeatedly requests pre-votes.
        must_put(&client, "k", "meanwhile").await;
        assert_eq!(world.status_when(isolated, "reachable", |_| true).await.state, State::PRE_CANDIDATE);
    }
    let now = world.status_when(leader, "reachable", |_| true).await;
    assert_eq!((now.term, now.state.as_known()), (term, Some(State::LEADER)), "the leader was disturbed");
    network.heal();
    world.agree(&world.ids()).await;
    assert_eq!(world.status_when(leader, "reachable", |_| true).await.term, term, "the leader was disturbed");
}
