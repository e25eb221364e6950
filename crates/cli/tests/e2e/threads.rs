//! Servers that divide their work between more or fewer threads.

use std::fs;

use crate::support::{Load, World};

/// The names of the threads of a process.
fn threads(pid: u32) -> Vec<String> {
    let tasks = fs::read_dir(format!("/proc/{pid}/task")).unwrap();
    // A thread may end meanwhile.
    let names = tasks.filter_map(|task| fs::read_to_string(task.ok()?.path().join("comm")).ok());
    names.map(|name| name.trim().to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: many rounds"]
async fn servers_with_any_number_of_cores_work_together_and_lose_nothing() {
    let mut world = World::create_for_failover(3, |_| {}).await;
    let ids = world.ids();
    let cores = |id| if id == ids[0] { "3" } else { "4" };
    let set_cores = |id, command: &mut std::process::Command| {
        command.args(["--cores", cores(id)]);
    };
    world.start_changed(&ids, set_cores).await;
    // With many clients, batches are too large for the replica's thread to apply.
    let load = Load::start(&world, 32).await;
    for id in ids.clone() {
        load.more(500).await;
        let threads = threads(world.pid(id).unwrap());
        assert_eq!(threads.iter().any(|name| name == "raftmap-replica"), cores(id) == "4", "{threads:?}");
        let status = world.stop(id).await.unwrap();
        assert!(status.success(), "{status}");
        load.more(500).await;
        world.start_changed(&[id], set_cores).await;
    }
    world.verify(&load.stop().await).await;
}
