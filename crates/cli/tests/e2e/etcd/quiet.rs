//! The disk space of a cluster whose writes come one at a time, so that each takes a whole block of the log.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

use raftmap_etcd_stubs::etcdserverpb::LeaseKeepAliveRequest;
use raftmap_raft::NodeId;

use super::ARGUMENTS;
use super::client::{Etcd, one_server, post};
use crate::support::load::{must_get, must_put};
use crate::support::segments::{BLOCK_BYTES, blocks, last_batch};
use crate::support::{World, soon, until};

const ONLY: NodeId = NodeId(1);

/// As `du` counts them.
fn disk_bytes(path: &Path) -> u64 {
    let inside = fs::read_dir(path).into_iter().flatten().flatten().map(|entry| disk_bytes(&entry.path()));
    fs::metadata(path).map_or(0, |found| found.blocks() * 512) + inside.sum::<u64>()
}

async fn log_bytes(world: &World, id: NodeId) -> u64 {
    world.status_when(id, "responding", |_| true).await.log_bytes
}

/// Puts one of a hundred keys and renews a lease, in turn. Checks that no data directory ever exceeds `disk_mib`, and that
/// a start after a crash reads no more. Returns the longest time that such a start took, until its first write.
async fn stay_quiet(world: &mut World, writes: u32, disk_mib: u64) -> Duration {
    let leader = world.agree(&world.ids()).await;
    let (client, etcd) = (world.client().await.unwrap(), Etcd::connect(world, leader).await);
    let (id, mut renewals) = (etcd.grant(3600).await, etcd.leases().lease_keep_alive().await.unwrap());
    let (mut peak, value) = (0, "v".repeat(128));
    for nth in 0..writes / 2 {
        must_put(&client, &format!("key-{}", nth % 100), &value).await;
        renewals.send(LeaseKeepAliveRequest { id }).await.unwrap();
        assert_eq!(
            soon("a renewal", renewals.message()).await.unwrap().unwrap().to_owned_message().ttl,
            3600
        );
        if nth % 100 == 0 {
            // The test's client has a deadline for a whole stream.
            renewals = etcd.leases().lease_keep_alive().await.unwrap();
            peak = world.ids().into_iter().map(|id| disk_bytes(&world.data_dir(id))).fold(peak, u64::max);
            assert!(peak <= disk_mib << 20, "{} MiB after {} writes", peak >> 20, 2 * nth);
        }
    }
    let mut longest = Duration::ZERO;
    for id in world.ids() {
        world.kill(id).unwrap();
        let began = Instant::now();
        world.start(id).await.unwrap();
        let client = world.client_of(id).await.unwrap();
        must_put(&client, "started", "").await;
        longest = longest.max(began.elapsed());
        assert_eq!(must_get(&client, "key-99").await.as_ref(), Some(&value));
        let io = fs::read_to_string(format!("/proc/{}/io", world.pid(id).unwrap())).unwrap();
        let read: u64 = io.lines().find_map(|line| line.strip_prefix("rchar: ")).unwrap().parse().unwrap();
        assert!(read <= disk_mib << 20, "a start has read {} MiB", read >> 20);
    }
    println!("{writes} writes: at most {} MiB on disk, and {longest:.2?} for a start", peak >> 20);
    longest
}

/// With the figures of docs/limits.md.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "a long run"]
async fn a_quiet_week_needs_the_planned_space_and_time_to_start() {
    let mut world = World::start_for_failover(&ARGUMENTS).await;
    let start = stay_quiet(&mut world, 1_000_000, 128).await;
    assert!(start < Duration::from_secs(2), "{start:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: many rounds"]
async fn a_quiet_hour_needs_the_planned_space() {
    let (mut world, _) = one_server(&["--log-mib", "4"]).await;
    stay_quiet(&mut world, 9_000, 32).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_servers_count_blocks_and_marks_also_after_a_restart() {
    let mut world = World::start().await;
    let (leader, client) = (world.agree(&world.ids()).await, world.client().await.unwrap());
    let written = |world: &World, id| blocks(&world.group_dir(id));
    let follower = world.others(&[leader])[0];
    for _ in 0..5 {
        must_put(&client, "key", "").await;
        until("a mark", async || last_batch(&written(&world, follower)).1).await;
    }
    world.kill(follower).unwrap();
    world.start(follower).await.unwrap();
    for id in world.ids() {
        until("the true size, but for the last mark", async || {
            let bytes = (written(&world, id).len() * BLOCK_BYTES) as u64;
            (log_bytes(&world, id).await.abs_diff(bytes) < 2 * BLOCK_BYTES as u64).then_some(())
        })
        .await;
    }
}

/// As after an upgrade from a release that let the log grow.
#[tokio::test(flavor = "multi_thread")]
async fn a_log_that_is_too_large_at_the_start_shrinks_without_writes() {
    let (mut world, _) = one_server(&[]).await;
    let (client, value) = (world.client().await.unwrap(), "v".repeat(200_000));
    for _ in 0..100 {
        must_put(&client, "key", &value).await;
    }
    world.kill(ONLY).unwrap();
    let first = world.group_dir(ONLY).join("segment-000000000001");
    assert!(first.exists());
    world.start_changed(&[ONLY], |_, command| _ = command.args(["--log-mib", "1"])).await;
    world.status_when(ONLY, "with a short log", |status| status.log_bytes <= 1 << 20).await;
    until("a segment is freed", async || (!first.exists()).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn shown_sizes_include_what_is_only_in_the_log() {
    let (world, etcd) = one_server(&[]).await;
    let mut stored = 0;
    // Large values go to files of their own.
    for bytes in [100, 20_000] {
        for nth in 0..50 {
            etcd.put(&format!("{bytes}/{nth}"), &"v".repeat(bytes)).await;
        }
        stored += 50 * bytes;
        let status = post(&etcd, "/v3/maintenance/status", "{}").await.1;
        let size: usize = status["dbSize"].as_str().unwrap().parse().unwrap();
        assert!((stored..stored + 20_000).contains(&size), "{size} for {stored} bytes");
    }
    let client = world.client().await.unwrap();
    until("the size of the directory", async || {
        let shown = client.summary().await.unwrap().bytes;
        (shown == disk_bytes(&world.data_dir(ONLY))).then_some(())
    })
    .await;
}
