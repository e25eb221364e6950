//! Servers for different processors in one cluster. `tests/platforms/arm` provides the other program.

use std::process::Command;
use std::{env, fs};

use raftmap_raft::NodeId;

use crate::support::load::must_put;
use crate::support::{Load, World};

const FOREIGN: NodeId = NodeId(1);

impl World {
    async fn start_mixed(&mut self, ids: &[NodeId]) {
        self.start_changed(ids, |id, command| {
            if id == FOREIGN {
                let mut foreign =
                    Command::new(env::var_os("RAFTMAP_FOREIGN_BINARY").expect("the script sets it"));
                foreign.args(command.get_args());
                *command = foreign;
            }
        })
        .await;
    }

    /// Starts a stopped server without its state, and waits until it has a copy from one of the `running` ones.
    async fn copy_state_to(&mut self, id: NodeId, running: &[NodeId]) {
        for entry in fs::read_dir(self.data_dir(id)).unwrap().map(Result::unwrap) {
            if entry.file_name().to_string_lossy().starts_with("state-") && entry.path().is_dir() {
                fs::remove_dir_all(entry.path()).unwrap();
            }
        }
        let mark = self.log_mark(id);
        self.start_mixed(&[id]).await;
        self.wait_for_log(id, mark, "requesting a snapshot").await;
        self.status_when(id, "repaired", |status| !status.state_lost && status.applied_index > 0).await;
        self.agree(running).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a long run: tests/platforms/arm"]
async fn they_have_equal_contents_after_kills_and_snapshots_in_both_directions() {
    let mut world =
        World::create_for_failover(3, |plan| plan.serve_arguments.extend(["--log-mib".into(), "1".into()]))
            .await;
    let (all, [native, third]) = (world.ids(), world.others(&[FOREIGN]).try_into().unwrap());
    world.start_mixed(&all).await;
    let load = Load::start(&world, 4).await;
    // The foreign server is killed as a leader, and then each server once.
    let mut victims = all.iter().copied();
    let mut has_led = false;
    for round in 0.. {
        assert!(round < 60, "the foreign server never leads");
        load.more(100).await;
        let Some(victim) = (if has_led { victims.next() } else { Some(world.leader().await.unwrap()) })
        else {
            break;
        };
        has_led |= victim == FOREIGN;
        world.kill(victim).unwrap();
        load.more(100).await;
        world.start_mixed(&[victim]).await;
    }
    let ledger = load.stop().await;

    // These go into value files, and push all earlier entries out of the log.
    let client = world.client().await.unwrap();
    for number in 0..96 {
        must_put(&client, &format!("large/{number}"), &format!("{number} ").repeat(32 << 10)).await;
    }
    for id in &all {
        world.status_when(*id, "compacted", |status| status.log_base_index > 0).await;
    }
    world.kill(FOREIGN).unwrap();
    world.copy_state_to(FOREIGN, &all).await;
    // Now only the foreign server can send a state.
    world.kill(third).unwrap();
    world.kill(native).unwrap();
    world.copy_state_to(native, &[FOREIGN, native]).await;
    world.start_mixed(&[third]).await;
    // This compares the digests of all rows, too.
    world.verify(&ledger).await;
}
