//! Normal operation: graceful shutdown and idle clusters.

use std::fs;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::time::sleep;

use crate::support::{Load, World, until};

/// How long an idle cluster is observed.
const IDLE_TIME: Duration = Duration::from_secs(3);

/// A leader that shuts down transfers leadership first. Clients wait for the next leader, and no call fails.
#[tokio::test(flavor = "multi_thread")]
async fn servers_shut_down_one_after_another_without_a_failed_call() {
    let mut world = World::start_for_failover(&[]).await;
    let load = Load::start(&world, 4).await;
    for _ in 0..2 {
        let leader = world.leader().await.unwrap();
        for id in world.others(&[leader]).into_iter().chain([leader]) {
            load.more(100).await;
            let status = world.stop(id).await.unwrap();
            assert!(status.success(), "server {id} exited with {status}");
            world.start(id).await.unwrap();
        }
    }
    let ledger = load.stop().await;
    ledger.assert_no_failure();
    world.verify(&ledger).await;
}

/// This happens when all servers are stopped at once. The election timeout is as long as a shutdown may take.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_shuts_down_cleanly_when_its_successor_disappears() {
    let mut world = World::start().await;
    let leader = world.agree(&world.ids()).await;
    let followers = world.others(&[leader]);
    followers.iter().for_each(|id| world.pause(*id).unwrap());
    let (mark, pid) = (world.log_mark(leader), world.pid(leader).unwrap());
    kill_process(Pid::from_raw(pid.cast_signed()).unwrap(), Signal::TERM).unwrap();
    world.wait_for_log(leader, mark, "transferring leadership").await;
    followers.iter().for_each(|id| world.kill(*id).unwrap());
    world.wait_exit(leader).await.unwrap();
    let log = world.log_text(leader);
    assert!(log.contains("server: stopped") && !log.contains("TimedOut"), "{log}");
}

/// The resources that a process has used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Usage {
    /// Bytes written to disks.
    written_bytes: u64,
    /// Processor time, in ticks of 10 ms.
    processor_ticks: u64,
}

fn used(pid: u32) -> Usage {
    let io = fs::read_to_string(format!("/proc/{pid}/io")).unwrap();
    let written = io.lines().find_map(|line| line.strip_prefix("write_bytes: ")).unwrap();
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    // The name can contain any character. After it, user and system time are the 14th and 15th field.
    let fields: Vec<&str> = stat.rsplit_once(") ").unwrap().1.split(' ').collect();
    let ticks = |at: usize| fields[at - 3].parse::<u64>().unwrap();
    Usage { written_bytes: written.parse().unwrap(), processor_ticks: ticks(14) + ticks(15) }
}

/// An idle cluster writes nothing to its disks, in spite of heartbeats and reads.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: a real timeout"]
async fn an_idle_cluster_writes_nothing_to_disk() {
    let mut world = World::start().await;
    let load = Load::start(&world, 2).await;
    load.more(200).await;
    load.stop().await;
    world.agree(&world.ids()).await;
    let pids: Vec<u32> = world.ids().into_iter().map(|id| world.pid(id).unwrap()).collect();
    let all = || pids.iter().map(|pid| used(*pid)).collect::<Vec<_>>();
    let busy = until("a period in which no server writes", async || {
        let before = all();
        sleep(IDLE_TIME).await;
        let after = all();
        let silent =
            before.iter().zip(&after).all(|(before, after)| before.written_bytes == after.written_bytes);
        silent.then(|| before.iter().zip(&after).map(|(b, a)| a.processor_ticks - b.processor_ticks).max())
    })
    .await;
    // Only printed, since the machine may be busy with other processes.
    eprintln!("an idle server used at most {} ms of processor time in {IDLE_TIME:?}", 10 * busy.unwrap());
}
