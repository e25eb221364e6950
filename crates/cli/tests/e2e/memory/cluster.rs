//! Servers without TLS, each in a control group with a memory limit.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use raftmap_raft::NodeId;

use super::requests::{Ports, command};
use crate::support::{World, until};

/// A control group without swap. Drop removes it.
struct Group(PathBuf);

impl Group {
    /// Creates a child of this process's group, or of the folder in `RAFTMAP_TEST_CGROUP`.
    fn create(mib: usize) -> Self {
        let groups = fs::read_to_string("/proc/self/cgroup").unwrap();
        let own = |mark| groups.lines().find_map(|line| Some(line.split_once(mark)?.1));
        let (parent, limit, swap) = match own(":memory:") {
            Some(own) => {
                (format!("/sys/fs/cgroup/memory{own}"), "memory.limit_in_bytes", "memory.swappiness")
            }
            None => (format!("/sys/fs/cgroup{}", own("0::").unwrap()), "memory.max", "memory.swap.max"),
        };
        let parent = std::env::var("RAFTMAP_TEST_CGROUP").unwrap_or(parent);
        let group = Self(format!("{parent}/raftmap-test-{}", fastrand::u64(..)).into());
        fs::create_dir(&group.0).expect("creating a control group needs root");
        fs::write(group.0.join(limit), (mib << 20).to_string())
            .expect("set RAFTMAP_TEST_CGROUP to a group with `memory` in its cgroup.subtree_control");
        // A kernel without swap lacks this file.
        if group.0.join(swap).exists() {
            fs::write(group.0.join(swap), "0").unwrap();
        }
        group
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        fs::remove_dir(&self.0).unwrap_or_else(|error| eprintln!("{}: {error}", self.0.display()));
    }
}

pub(super) struct Cluster {
    /// First, so that the groups are empty when they are dropped.
    pub(super) world: World,
    groups: Vec<Group>,
}

impl Cluster {
    /// Starts a server for each limit. `RAFTMAP_BIN` selects another program than that of this build.
    pub(super) async fn start(limits_mib: &[usize]) -> Self {
        let world = World::create_with(limits_mib.len().try_into().unwrap(), |_| {}).await;
        let mut cluster = Self { world, groups: limits_mib.iter().copied().map(Group::create).collect() };
        cluster.start_servers(&cluster.world.ids()).await;
        cluster
    }

    pub(super) async fn start_servers(&mut self, ids: &[NodeId]) {
        for (member, group) in self.world.plan().members.clone().iter().zip(&self.groups) {
            if !ids.contains(&member.id) {
                continue;
            }
            let program = std::env::var_os("RAFTMAP_BIN").unwrap_or(self.world.plan().program.clone().into());
            let in_group = |command: &mut Command| {
                let mut arguments = Vec::from_iter(command.get_args().map(ToOwned::to_owned));
                let certs = arguments.iter().position(|argument| argument == "--certs").unwrap();
                arguments.drain(certs..certs + 2);
                *command = Command::new("sh");
                command.args(["-c", r#"echo $$ >"$0/cgroup.procs" && exec "$@""#]).arg(&group.0).arg(program);
                command.args(arguments).args([
                    "--insecure",
                    "--redis-listen=127.0.0.1:0",
                    "--etcd-listen=127.0.0.1:0",
                ]);
            };
            self.world.spawn(member.id, in_group).unwrap();
        }
        for id in ids {
            self.world.wait_ready(*id).await.unwrap();
        }
        self.check("a start").await;
    }

    pub(super) fn ports(&self, id: NodeId) -> Ports {
        let ready = fs::read(self.world.path(&format!("server-{id}/ready"))).unwrap();
        let ready: serde_json::Value = serde_json::from_slice(&ready).unwrap();
        let [redis, etcd] = ["redis", "etcd"].map(|port| ready[port].as_str().unwrap().to_owned());
        Ports { is_slow: false, client: self.world.client_address(id), redis, etcd }
    }

    pub(super) async fn leader(&self) -> NodeId {
        until("a leader", async || {
            for id in self.world.ids() {
                if self.world.metric(id, "raftmap_is_leader").await == Some(1) {
                    return Some(id);
                }
            }
            None
        })
        .await
    }

    /// Waits until each server has applied all writes. Prints its peak memory since the last call.
    pub(super) async fn check(&mut self, after: &str) {
        let mut peaks_mib = Vec::new();
        for id in self.world.ids() {
            until(&format!("server {id} to serve after {after}"), async || {
                assert!(self.world.is_running(id), "server {id} was killed by {after}");
                self.ports(id).ask(&command("LPUSHX absent item")).ok().filter(|reply| reply == ":0")
            })
            .await;
            let process = PathBuf::from(format!("/proc/{}", self.world.pid(id).unwrap()));
            let status = fs::read_to_string(process.join("status")).unwrap();
            let kib = status.split_once("VmHWM:").unwrap().1.split_whitespace().next().unwrap();
            peaks_mib.push(kib.parse::<usize>().unwrap() >> 10);
            fs::write(process.join("clear_refs"), "5").unwrap();
        }
        println!("{peaks_mib:4?} MiB: {after}");
    }

    /// Shuts a server down and starts it again. Then another one leads, and its values are only on disk.
    pub(super) async fn restart(&mut self, id: NodeId) {
        assert!(self.world.stop(id).await.unwrap().success());
        self.start_servers(&[id]).await;
    }

    /// Makes all servers apply the end of their logs again.
    pub(super) async fn crash(&mut self) {
        self.world.kill_all().unwrap();
        self.start_servers(&self.world.ids()).await;
    }
}
