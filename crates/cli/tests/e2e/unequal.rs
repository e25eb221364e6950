//! Clusters in which some servers have a smaller disk, or one that hangs.

use std::process::Command;

use raftmap_client::{Client, Code};
use raftmap_raft::NodeId;
use raftmap_torture::{Shim, SystemFault};

use crate::full_disks::Disk;
use crate::support::load::{must_get, must_put};
use crate::support::{World, until};

const LARGE: NodeId = NodeId(1);
const SMALL: [NodeId; 2] = [NodeId(2), NodeId(3)];

/// A cluster in which some servers have disks of this size. The first one leads. Drop the disks last.
async fn with_small_disks(small: &[NodeId], mib: u64, arguments: &[&str]) -> (Vec<Disk>, World) {
    let mut disks = Vec::new();
    let mut world = World::create(|plan| {
        for id in small {
            let folder = plan.folder.join(format!("server-{id}"));
            std::fs::create_dir(&folder).unwrap();
            disks.push(Disk::mount(&folder, mib));
        }
        plan.serve_arguments.extend(arguments.iter().map(Into::into));
    })
    .await;
    world.form().await;
    while let leader = world.leader().await.unwrap()
        && leader != LARGE
    {
        world.stop(leader).await.unwrap();
        world.start(leader).await.unwrap();
    }
    (disks, world)
}

/// Writes one MiB.
async fn put_mib(client: &Client, number: usize) -> Result<(), raftmap_client::Error> {
    let entries = (0..4).map(|part| (format!("{number}/{part}"), vec![7; 256 << 10]));
    client.put_many(entries).await.map(drop)
}

async fn delete_mib(client: &Client, numbers: std::ops::Range<usize>) {
    let keys = numbers.flat_map(|number| (0..4).map(move |part| format!("{number}/{part}")));
    client.delete_many(keys).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn a_leader_with_room_refuses_puts_before_its_followers_are_full() {
    let (_disks, mut world) = with_small_disks(&SMALL, 300, &["--space-reserve-mib", "128"]).await;
    let client = world.client_among(&[LARGE]).await;
    let mut written = 0;
    let refusal = loop {
        match put_mib(&client, written).await {
            Ok(()) => written += 1,
            Err(error) => break error,
        }
    };
    assert_eq!(refusal.cause().code, Some(Code::DISK_FULL), "{refusal}");
    assert!(client.get("0/0").await.unwrap().is_some());
    delete_mib(&client, 0..written).await;
    until("puts to work again", async || put_mib(&client, 0).await.ok()).await;
    assert!(SMALL.into_iter().all(|id| world.is_running(id)));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn a_server_whose_disk_is_over_half_full_catches_up_by_a_snapshot() {
    let away = SMALL[1];
    let arguments = ["--space-reserve-mib", "32", "--log-mib", "8", "--log-max-mib", "8"];
    let (_disks, mut world) = with_small_disks(&[away], 420, &arguments).await;
    let client = world.client_among(&[LARGE]).await;
    for number in 0..200 {
        put_mib(&client, number).await.unwrap();
    }
    world.agree(&world.ids()).await;
    world.stop(away).await.unwrap();
    for number in 200..240 {
        put_mib(&client, number).await.unwrap();
    }
    let mark = world.log_mark(away);
    world.start(away).await.unwrap();
    world.wait_for_log(away, mark, "a snapshot does not fit beside").await;
    world.agree(&world.ids()).await;
    world.stop(away).await.unwrap();
    world.start(away).await.unwrap();
    assert!(world.client_among(&[away]).await.get("239/3").stale().await.unwrap().is_some());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: a real timeout"]
async fn a_leader_whose_reads_hang_gives_way_and_says_so() {
    let mut world = World::create_for_failover(3, |_| {}).await;
    let shim = Shim::build(&world.path("faults")).expect("`cc` compiles the shim");
    let preload = |id: NodeId, command: &mut Command| shim.preload(&id.to_string(), command).unwrap();
    world.start_changed(&world.ids(), preload).await;
    let stuck = world.agree(&world.ids()).await;
    shim.inject(&stuck.to_string(), SystemFault::HangingReads).unwrap();
    world.wait_for_log(stuck, 0, "this server is stuck, and not ready: reads from its disk hang").await;
    let others = world.others(&[stuck]);
    until("another leader", async || (world.leader().await.ok()? != stuck).then_some(())).await;
    must_put(&world.client_among(&others).await, "k", "v").await;
    shim.clear(&stuck.to_string()).unwrap();
    world.wait_for_log(stuck, 0, "this server is no longer stuck").await;
    assert_eq!(must_get(&world.client_among(&[stuck]).await, "k").await.as_deref(), Some("v"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: a real timeout"]
async fn space_returns_soon_although_the_disk_was_slow_during_the_last_cleaning() {
    let (mut world, only) = (World::create_with(1, |_| {}).await, NodeId(1));
    world.form().await;
    let client = world.client().await.unwrap();
    let keys = |batch: usize| (0..1000).map(move |number| format!("page:{batch}/{number}"));
    for batch in 0..10 {
        client.put_many(keys(batch).map(|key| (key, vec![7; 2000]))).await.unwrap();
    }
    world.stop(only).await.unwrap();
    let shim = Shim::build(&world.path("faults")).expect("`cc` compiles the shim");
    let preload = |_, command: &mut Command| {
        shim.preload("only", command).unwrap();
        shim.inject("only", SystemFault::SlowReads(20)).unwrap();
    };
    world.start_changed(&[only], preload).await;
    let value_bytes = async || world.metric(only, "raftmap_value_bytes").await;
    until("a pass of the cleaner", async || value_bytes().await.filter(|bytes| *bytes > 16 << 20)).await;
    shim.clear("only").unwrap();
    for batch in 0..10 {
        client.delete_many(keys(batch)).await.unwrap();
    }
    let files = world.data_dir(only).join("state-0/map-values");
    let has_none = async || std::fs::read_dir(&files).unwrap().next().is_none().then_some(());
    until("the value files to be deleted", has_none).await;
}
