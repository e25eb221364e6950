//! Disks that report errors: a preloaded library makes system calls of the real server fail.

use std::process::Command;
use std::time::Duration;

use raftmap_raft::NodeId;
use raftmap_torture::{Shim, SystemFault};

use crate::support::load::{must_get, must_put};
use crate::support::{Load, World};

/// Each fault, and a part of the server's last log line.
const FAULTS: [(SystemFault, &str); 4] = [
    (SystemFault::Sync, "Input/output error"),
    (SystemFault::Write, "Input/output error"),
    (SystemFault::Full, "No space left on device"),
    (SystemFault::Short, "short write"),
];

/// How long to wait for a write that must not be acknowledged.
const SHORT: Duration = Duration::from_secs(2);

/// Servers with the preloaded library.
struct Faulty {
    world: World,
    shim: Shim,
}

impl Faulty {
    async fn start() -> Self {
        // Long enough that a leader without followers still writes to its disk.
        let slow_elections = ["--election-timeout-ms", "2000"].map(Into::into);
        let world = World::create(|plan| plan.serve_arguments.extend(slow_elections)).await;
        let shim = Shim::build(&world.path("faults")).expect("`cc` compiles the shim");
        let mut faulty = Self { world, shim };
        faulty.start_servers(&faulty.world.ids()).await;
        faulty.world.leader().await.unwrap();
        faulty
    }

    async fn start_servers(&mut self, ids: &[NodeId]) {
        let shim = self.shim.clone();
        let change = |id: NodeId, command: &mut Command| shim.preload(&id.to_string(), command).unwrap();
        self.world.start_changed(ids, change).await;
    }

    fn fail(&self, id: NodeId, fault: SystemFault) {
        self.shim.inject(&id.to_string(), fault).unwrap();
    }

    /// Waits until a server exits because of its disk, checks the reason, and ends the fault.
    async fn expect_exit(&mut self, id: NodeId, fault: SystemFault, message: &str) {
        let status = self.world.wait_exit(id).await.unwrap();
        assert_eq!(status.code(), Some(5), "{fault:?}: {status}");
        let text = self.world.log_text(id);
        let last = text.trim_end().lines().next_back().unwrap_or_default();
        assert!(
            last.contains("the log failed") && last.contains(message),
            "{fault:?}: the last line is {last:?}"
        );
        self.shim.clear(&id.to_string()).unwrap();
    }
}

/// Scenarios 21 and 48: the leader's disk fails under load.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_with_a_failed_disk_exits_and_no_acknowledged_write_is_lost() {
    let mut faulty = Faulty::start().await;
    let load = Load::start(&faulty.world, 4).await;
    for (fault, message) in FAULTS {
        load.more(100).await;
        let leader = faulty.world.leader().await.unwrap();
        faulty.fail(leader, fault);
        faulty.expect_exit(leader, fault, message).await;
        load.more(50).await;
        faulty.start_servers(&[leader]).await;
    }
    faulty.world.verify(&load.stop().await).await;
}

/// Scenarios 21 and 48: a write that only the leader has received is not acknowledged if its disk fails.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: many rounds"]
async fn a_write_that_only_a_leader_with_a_failed_disk_held_is_not_acknowledged() {
    let mut faulty = Faulty::start().await;
    for (fault, message) in FAULTS {
        let leader = faulty.world.leader().await.unwrap();
        let at_leader = faulty.world.client_among(&[leader]).await;
        must_put(&at_leader, "k", "acknowledged").await;
        for follower in faulty.world.others(&[leader]) {
            faulty.world.pause(follower).unwrap();
        }
        faulty.fail(leader, fault);
        let put = at_leader.put("alone", format!("{fault:?}")).timeout(SHORT).await;
        put.expect_err("a write that only the leader holds was acknowledged");
        faulty.expect_exit(leader, fault, message).await;
        for follower in faulty.world.others(&[leader]) {
            faulty.world.resume(follower).unwrap();
        }
        faulty.start_servers(&[leader]).await;
        faulty.world.agree(&faulty.world.ids()).await;
    }
}

/// Scenarios 21 and 48: a follower acknowledges only what is on its disk.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: many rounds"]
async fn a_write_that_a_follower_could_not_persist_is_not_acknowledged() {
    let mut faulty = Faulty::start().await;
    for (fault, message) in FAULTS {
        let leader = faulty.world.agree(&faulty.world.ids()).await;
        let [failing, absent] = faulty.world.others(&[leader]).try_into().unwrap();
        let at_leader = faulty.world.client_among(&[leader]).await;
        faulty.world.kill(absent).unwrap();
        must_put(&at_leader, "k", "acknowledged").await;
        faulty.fail(failing, fault);
        let put = at_leader.put("k", format!("{fault:?}")).timeout(SHORT).await;
        put.expect_err("a write that is durable on only one of three servers was acknowledged");
        faulty.expect_exit(failing, fault, message).await;
        faulty.start_servers(&[failing, absent]).await;
        faulty.world.agree(&faulty.world.ids()).await;
        let value = must_get(&at_leader, "k").await.expect("it was put");
        assert!(value == "acknowledged" || value == format!("{fault:?}"), "{value}");
    }
}
