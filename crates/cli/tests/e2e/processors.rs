//! Servers for different processors in one cluster. `tests/platforms/arm` provides the other program.

use std::process::Command;
use std::{env, fs};

use raftmap_local_cluster::LocalPlan;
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

    /// Kills and restarts leaders, until the leader is foreign or not.
    async fn elect(&mut self, is_foreign: bool, load: &Load) -> NodeId {
        for _ in 0..60 {
            let leader = self.leader().await.unwrap();
            if (leader == FOREIGN) == is_foreign {
                return leader;
            }
            self.kill_under_load(leader, load).await;
        }
        panic!("the wanted server never leads");
    }

    async fn kill_under_load(&mut self, id: NodeId, load: &Load) {
        self.kill(id).unwrap();
        load.more(100).await;
        self.start_mixed(&[id]).await;
        load.more(100).await;
    }

    /// Restarts a follower without its state, and waits until it has the state of `leader`.
    async fn copy_state(&mut self, leader: NodeId, to: NodeId) {
        self.kill(to).unwrap();
        for entry in fs::read_dir(self.data_dir(to)).unwrap().map(Result::unwrap) {
            if entry.file_name().to_string_lossy().starts_with("state-") && entry.path().is_dir() {
                fs::remove_dir_all(entry.path()).unwrap();
            }
        }
        let marks = [leader, to].map(|id| self.log_mark(id));
        self.start_mixed(&[to]).await;
        self.wait_for_log(leader, marks[0], "snapshot sent").await;
        self.wait_for_log(to, marks[1], "this server votes again").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a long run: tests/platforms/arm"]
async fn they_have_equal_contents_after_kills_and_snapshots_in_both_directions() {
    let short_log = |plan: &mut LocalPlan| plan.serve_arguments.extend(["--log-mib".into(), "1".into()]);
    let mut world = World::create_for_failover(3, short_log).await;
    let all = world.ids();
    world.start_mixed(&all).await;
    // These go into value files, and push the first entries out of the log.
    let client = world.client().await.unwrap();
    for number in 0..96 {
        must_put(&client, &format!("large/{number}"), &format!("{number} ").repeat(32 << 10)).await;
    }
    for id in &all {
        world.status_when(*id, "compacted", |status| status.log_base_index > 0).await;
    }
    let load = Load::start(&world, 4).await;
    for id in &all {
        world.kill_under_load(*id, &load).await;
    }
    world.elect(true, &load).await;
    world.copy_state(FOREIGN, world.others(&[FOREIGN])[0]).await;
    let native = world.elect(false, &load).await;
    world.copy_state(native, FOREIGN).await;
    // This also compares the digests of all rows.
    world.verify(&load.stop().await).await;
}
