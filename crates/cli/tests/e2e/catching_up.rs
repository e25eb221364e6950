//! Servers that are new, or were offline, while clients write.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use raftmap_client::{Client, MemberStatus};
use raftmap_raft::NodeId;
use raftmap_torture::neighbors::peak_memory_mib;
use tokio::task::JoinHandle;

use crate::support::load::must_put;
use crate::support::{TEST_TIMEOUT, World};

/// Constant compactions, and snapshot transfers that take seconds.
const SHORT_LOG_SLOW_SNAPSHOTS: &[&str] = &["--log-mib", "1", "--snapshot-mib-per-second", "1"];

const SNAPSHOT_REQUESTED: &str = "requesting a snapshot";

/// Writes values of 256 KiB under a few keys with this prefix.
async fn write(client: &Client, name: &str, numbers: std::ops::Range<usize>, keys: usize) {
    for number in numbers {
        let value = format!("{number} {}", "x".repeat(256 << 10));
        must_put(client, &format!("{name}/{}", number % keys), &value).await;
    }
}

/// Writes until the returned flag is set. The task returns the number of writes.
fn keep_writing(client: Client) -> (Arc<AtomicBool>, JoinHandle<usize>) {
    let stop = Arc::new(AtomicBool::new(false));
    let stopped = Arc::clone(&stop);
    let writing = tokio::spawn(async move {
        let mut number = 0;
        while !stopped.load(Ordering::Relaxed) {
            write(&client, "on", number..number + 1, 4).await;
            number += 1;
        }
        number
    });
    (stop, writing)
}

/// How often a server has requested a snapshot since a mark in its log.
fn snapshot_requests(world: &World, id: NodeId, mark: usize) -> usize {
    world.log_since(id, mark).matches(SNAPSHOT_REQUESTED).count()
}

#[cfg(all(target_os = "linux", not(feature = "portable")))]
#[tokio::test(flavor = "multi_thread")]
async fn a_server_has_no_huge_pages() {
    let mut world = World::create_with(1, |_| {}).await;
    let id = world.ids()[0];
    world.start_changed(&[id], |_, _| {}).await;
    let status = std::fs::read_to_string(format!("/proc/{}/status", world.pid(id).unwrap())).unwrap();
    assert!(status.contains("THP_enabled:\t0"), "{status}");
}

/// It receives entries faster than it applies them.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: large sizes"]
async fn a_server_catches_up_in_about_as_much_memory_as_the_others_use() {
    // With much memory, a server keeps what it frees for a second, so the peak would depend on the speed of the machine.
    let exact = |_, command: &mut std::process::Command| {
        command.args(["--log-mib", "2048"]).env("MIMALLOC_PURGE_DELAY", "0");
    };
    let mut world = World::create(|_| {}).await;
    world.start_changed(&world.ids(), exact).await;
    for id in world.ids() {
        world.status_when(id, "ready", |status| status.problem.is_empty()).await;
    }
    let leader = world.agree(&world.ids()).await;
    let [away, other] = world.others(&[leader])[..] else { panic!("three servers") };
    world.stop(away).await.unwrap();
    let client = world.client_among(&[leader]).await;
    for mib in 0..300 {
        let entries = (0..256).map(|nth| (format!("{nth}/{}", mib % 50), vec![7; 4096]));
        client.put_many(entries).timeout(TEST_TIMEOUT).await.unwrap();
    }
    let mark = world.log_mark(away);
    world.start_changed(&[away], exact).await;
    for index in (50..=300).step_by(50) {
        world.status_when(away, "further", |status| status.applied_index >= index).await;
    }
    world.agree(&world.ids()).await;
    assert_eq!(snapshot_requests(&world, away, mark), 0);
    let peaks = [away, other].map(|id| peak_memory_mib(world.pid(id).unwrap()).unwrap());
    assert!(peaks[0] < peaks[1] + 100, "{peaks:?} MiB");
}

/// The leaders keep the log for the server, even after a change of leader, and compact it soon afterwards.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: large sizes"]
async fn a_server_that_restarts_while_clients_write_needs_no_snapshot() {
    let mut world = World::start_for_failover(SHORT_LOG_SLOW_SNAPSHOTS).await;
    let client = world.client().await.unwrap();
    let leader = world.agree(&world.ids()).await;
    let [offline, other] = world.others(&[leader])[..] else { unreachable!() };
    for leader_stops in [false, true] {
        world.stop(offline).await.unwrap();
        write(&client, "meanwhile", 0..48, 4).await;
        let keeps = |status: &MemberStatus| status.log_kept_for.contains(&offline.0);
        let kept = world.status_when(leader, "keeping its log", keeps).await;
        assert!(kept.log_bytes > 8 << 20, "{kept:?}");
        let mark = world.log_mark(offline);
        world.spawn(offline, |_| {}).unwrap();
        if leader_stops {
            world.stop(leader).await.unwrap();
            world.agree(&[offline, other]).await;
        } else {
            world.agree(&world.ids()).await;
        }
        assert_eq!(snapshot_requests(&world, offline, mark), 0, "{}", world.log_since(offline, mark));
    }
    world.start(leader).await.unwrap();
    world.agree(&world.ids()).await;
    world.status_when(other, "back to a short log", |status| status.log_bytes < 4 << 20).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: large sizes"]
async fn a_new_server_copies_the_data_once_while_clients_write() {
    let mut world = World::start_with(SHORT_LOG_SLOW_SNAPSHOTS).await;
    let client = world.client().await.unwrap();
    write(&client, "before", 0..32, 32).await;
    let operator = Client::builder(world.endpoints(), world.tls("operator").unwrap());
    let operator = operator.timeout(TEST_TIMEOUT).connect().await.unwrap();
    let (stop, writing) = keep_writing(client);
    let dead = world.others(&[world.leader().await.unwrap()])[0];
    world.kill(dead).unwrap();
    let id = world.join().unwrap();
    world.start(id).await.unwrap();
    operator.add_member(world.addresses(id).unwrap(), Some(dead.0)).await.unwrap();
    let copies = world.status_when(id, "copying", |status| status.copied_bytes > 2 << 20).await;
    assert!(copies.copies_from > 0 && copies.copy_bytes > 4 << 20, "{copies:?}");
    world.wait_for_log(id, 0, "installing a snapshot").await;
    stop.store(true, Ordering::Relaxed);
    let written = writing.await.unwrap();
    world.agree(&world.others(&[dead])).await;
    assert_eq!(snapshot_requests(&world, id, 0), 1, "{written} values were written meanwhile");
}

/// If the limit is too low, the server notices that the snapshot is obsolete, and does not install it.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: large sizes"]
async fn an_obsolete_snapshot_transfer_is_canceled() {
    let limited: Vec<_> = SHORT_LOG_SLOW_SNAPSHOTS.iter().copied().chain(["--log-max-mib", "1"]).collect();
    let mut world = World::start_with(&limited).await;
    let client = world.client().await.unwrap();
    let leader = world.agree(&world.ids()).await;
    let offline = world.others(&[leader])[0];
    world.kill(offline).unwrap();
    write(&client, "before", 0..48, 48).await;
    let mark = world.log_mark(offline);
    let (stop, writing) = keep_writing(client);
    world.start(offline).await.unwrap();
    world.wait_for_log(offline, mark, "copying the data again").await;
    assert!(!world.log_since(offline, mark).contains("installing a snapshot"));
    stop.store(true, Ordering::Relaxed);
    writing.await.unwrap();
    world.agree(&world.ids()).await;
}
