//! A few keys are rewritten until their history fills the disk.

use std::process::Command;

use raftmap_etcd_stubs::etcdserverpb::DeleteRangeRequest;
use raftmap_raft::NodeId;

use super::ARGUMENTS;
use super::client::{Etcd, bytes, end_of, error_of, prefix, put};
use crate::full_disks::Disk;
use crate::support::{World, until};

const ONLY: NodeId = NodeId(1);
const DISK_MIB: u64 = 400;

/// Bind the disk first, so that it is unmounted after the server has stopped.
async fn on_a_small_disk(arguments: &[&str]) -> (Disk, World, Etcd) {
    let mut disk = None;
    let mut world = World::create_with(1, |plan| {
        disk = Some(Disk::mount(&plan.folder, DISK_MIB));
        let arguments = ARGUMENTS.iter().chain(&["--space-reserve-mib", "64"]).chain(arguments);
        plan.serve_arguments.extend(arguments.map(Into::into));
    })
    .await;
    world.form().await;
    let etcd = Etcd::connect(&world, ONLY).await;
    (disk.expect("`create_with` calls the closure"), world, etcd)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn the_oldest_history_makes_room_for_writes() {
    let (_disk, world, etcd) = on_a_small_disk(&[]).await;
    let value = "v".repeat(1 << 20);
    for nth in 0..DISK_MIB {
        until("room", async || etcd.kv().put(put(&format!("job/{}", nth % 3), &value)).await.ok()).await;
    }
    assert!(etcd.range(prefix("job/")).await.kvs.iter().map(|found| &found.value).eq([&value; 3]));
    world.wait_for_log(ONLY, 0, "compacted the oldest history").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn a_history_that_must_be_kept_is_named() {
    let (_disk, world, etcd) = on_a_small_disk(&["--etcd-keep-history"]).await;
    let value = "v".repeat(1 << 20);
    let run = |arguments: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_raftmap"));
        command.env("RAFTMAP_ENDPOINTS", world.endpoints().join(",")).env("RAFTMAP_CERTS", world.certs_dir());
        let output = command.args(arguments).output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    // A flush can make a little room again.
    until("the error and the status to name the history", async || {
        let refused = loop {
            if let refused @ Err(_) = etcd.kv().put(put("job/0", &value)).await {
                break error_of(refused);
            }
        };
        assert_eq!(refused, "etcdserver: mvcc: database space exceeded");
        [run(&["put", "a", "1"]), run(&["status"])]
            .iter()
            .all(|said| said.contains("etcdctl compact"))
            .then_some(())
    })
    .await;
    assert_eq!(world.metric(ONLY, "raftmap_etcd_compacted_revision").await, Some(0));
    etcd.compact(etcd.range(prefix("job/")).await.header.revision).await;
    for _ in 0..50 {
        until("room", async || etcd.kv().put(put("job/0", &value)).await.ok()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn deleting_all_keys_makes_room_for_others() {
    let (_disk, _world, etcd) = on_a_small_disk(&[]).await;
    let value = "v".repeat(1 << 20);
    let mut count = 0;
    while etcd.kv().put(put(&format!("job/{count}"), &value)).await.is_ok() {
        count += 1;
    }
    let all = DeleteRangeRequest { key: bytes("job/"), range_end: end_of("job/"), prev_kv: false };
    assert_eq!(etcd.kv().delete_range(all).await.unwrap().into_owned().deleted, count);
    for nth in 0..count / 2 {
        until("room", async || etcd.kv().put(put(&format!("other/{nth}"), &value)).await.ok()).await;
    }
}
