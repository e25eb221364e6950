//! A cluster for one test.

use std::fs;
use std::ops::{Deref, DerefMut};
use std::path::PathBuf;
use std::process::Command;
use std::thread::panicking;

use raftmap_client::{Client, MemberStatus};
use raftmap_local_cluster::{CLIENT, LocalCluster, LocalPlan, Network};
use raftmap_raft::NodeId;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::load::{Ledger, must_put};
use super::wait::{TEST_TIMEOUT, until};

/// How much of each server's log a failed test prints.
const PRINTED_LINES: usize = 40;

/// With this timeout, a busy machine does not change the leader. The first election does not wait for it.
pub(crate) const STEADY_LEADER: [&str; 2] = ["--election-timeout-ms", "10000"];

/// The maximum number of concurrent clusters. More of them would be too slow.
static TURNS: Semaphore = Semaphore::const_new(8);

/// Three servers and their folder. Drop kills the servers and removes the folder.
///
/// Their leader is [steady](STEADY_LEADER). A test that waits for an election, or for a leader to step down, uses a
/// function that is `for_failover`.
pub(crate) struct World {
    cluster: LocalCluster,
    folder: TempDir,
    _turn: SemaphorePermit<'static>,
}

impl Deref for World {
    type Target = LocalCluster;

    fn deref(&self) -> &LocalCluster {
        &self.cluster
    }
}

impl DerefMut for World {
    fn deref_mut(&mut self) -> &mut LocalCluster {
        &mut self.cluster
    }
}

impl Drop for World {
    fn drop(&mut self) {
        if panicking() {
            for id in self.cluster.ids() {
                let text = self.cluster.log_text(id);
                let lines: Vec<&str> = text.lines().collect();
                let last = &lines[lines.len().saturating_sub(PRINTED_LINES)..];
                eprintln!("--- server {id} ---\n{}", last.join("\n"));
            }
        }
    }
}

impl World {
    /// Three servers that are ready.
    pub(crate) async fn start() -> Self {
        Self::start_with(&[]).await
    }

    /// Three servers with these additional arguments that are ready.
    pub(crate) async fn start_with(arguments: &[&str]) -> Self {
        let arguments = arguments.iter().map(Into::into);
        let mut world = Self::create(|plan| plan.serve_arguments.extend(arguments)).await;
        world.form().await;
        world
    }

    /// Like [`Self::start_with`], with the program's own election timeout.
    pub(crate) async fn start_for_failover(arguments: &[&str]) -> Self {
        let arguments = arguments.iter().map(Into::into);
        let mut world = Self::create_for_failover(3, |plan| plan.serve_arguments.extend(arguments)).await;
        world.form().await;
        world
    }

    /// Three servers for failover that are ready, and whose network the test controls.
    pub(crate) async fn start_with_network() -> (Self, Network) {
        let (mut world, network) = Self::create_with_network().await;
        world.form().await;
        (world, network)
    }

    /// The same servers before their start.
    pub(crate) async fn create_with_network() -> (Self, Network) {
        let mut network = None;
        let world =
            Self::create_for_failover(3, |plan| network = Some(Network::between(plan).unwrap())).await;
        (world, network.expect("the closure was called"))
    }

    /// Starts the servers of a new cluster, and waits until all are ready. That is later than the first election: the
    /// leader must also raise the feature level.
    pub(crate) async fn form(&mut self) {
        self.start_all().await.unwrap();
        for id in self.ids() {
            self.status_when(id, "ready", |status| status.problem.is_empty()).await;
        }
    }

    /// Three servers that have not been started. Waits until this test may use a cluster.
    pub(crate) async fn create(change: impl FnOnce(&mut LocalPlan)) -> Self {
        Self::create_with(3, change).await
    }

    /// This many servers that have not been started. Waits until this test may use a cluster.
    pub(crate) async fn create_with(servers: u8, change: impl FnOnce(&mut LocalPlan)) -> Self {
        Self::create_for_failover(servers, |plan| {
            change(plan);
            if !plan.serve_arguments.contains(&STEADY_LEADER[0].into()) {
                plan.serve_arguments.extend(STEADY_LEADER.map(Into::into));
            }
        })
        .await
    }

    /// Like [`Self::create_with`], with the program's own election timeout.
    pub(crate) async fn create_for_failover(servers: u8, change: impl FnOnce(&mut LocalPlan)) -> Self {
        let turn = TURNS.acquire().await.unwrap();
        // The system's folder for temporary files is often in memory, not on a disk.
        let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let mut plan = LocalPlan::new(env!("CARGO_BIN_EXE_raftmap"), folder.path(), servers).unwrap();
        change(&mut plan);
        Self { cluster: plan.create().unwrap(), folder, _turn: turn }
    }

    /// A file in the folder of this test.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Starts servers with a modified command, and waits until all of them accept requests.
    pub(crate) async fn start_changed(&mut self, ids: &[NodeId], change: impl Fn(NodeId, &mut Command)) {
        for id in ids {
            self.spawn(*id, |command| change(*id, command)).unwrap();
        }
        for id in ids {
            self.wait_ready(*id).await.unwrap();
        }
    }

    /// All servers except these.
    pub(crate) fn others(&self, excluded: &[NodeId]) -> Vec<NodeId> {
        self.ids().into_iter().filter(|id| !excluded.contains(id)).collect()
    }

    /// The endpoint of a server.
    pub(crate) fn client_address(&self, id: NodeId) -> String {
        let member = self.plan().members.iter().find(|member| member.id == id).unwrap();
        member.client_listen.to_string()
    }

    /// A client that only uses these servers.
    pub(crate) async fn client_among(&self, ids: &[NodeId]) -> Client {
        let addresses: Vec<String> = ids.iter().map(|id| self.client_address(*id)).collect();
        let builder = Client::builder(addresses, self.tls(CLIENT).unwrap());
        builder.discover(false).timeout(TEST_TIMEOUT).connect().await.unwrap()
    }

    /// A client with an open session and open connections, whose next write adds only its own entry to the log.
    pub(crate) async fn warm_client_among(&self, ids: &[NodeId]) -> Client {
        let client = self.client_among(ids).await;
        must_put(&client, "warm", "the session is open").await;
        for _ in ids {
            client.get("warm").stale().await.unwrap();
        }
        client
    }

    /// The status of a server, once it responds and `condition` returns true.
    pub(crate) async fn status_when(
        &self,
        id: NodeId,
        what: &str,
        condition: impl Fn(&MemberStatus) -> bool,
    ) -> MemberStatus {
        let what = format!("server {id} to be {what}");
        until(&what, async || self.status(id).await.filter(|status| condition(status))).await
    }

    /// A server's memory, without mapped files.
    pub(crate) fn memory_mib(&mut self, id: NodeId) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid(id).unwrap())).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
        line.trim().strip_suffix(" kB").unwrap().parse::<u64>().unwrap() >> 10
    }

    /// The page of a server's metrics.
    pub(crate) async fn metrics(&self, id: NodeId) -> String {
        let member = self.plan().members.iter().find(|member| member.id == id).unwrap();
        let mut socket = TcpStream::connect(member.metrics_listen).await.unwrap();
        socket.write_all(b"GET /metrics HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n").await.unwrap();
        let mut text = String::new();
        socket.read_to_string(&mut text).await.unwrap();
        assert!(text.contains("raftmap_"), "{text}");
        text
    }

    /// A metric without labels, once it has a value.
    pub(crate) async fn metric(&self, id: NodeId, name: &str) -> Option<u64> {
        self.metrics(id)
            .await
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
    }

    /// The current end of a server's log output, for [`Self::log_since`].
    pub(crate) fn log_mark(&self, id: NodeId) -> usize {
        self.log_text(id).len()
    }

    /// The log output of a server since a mark.
    pub(crate) fn log_since(&self, id: NodeId, mark: usize) -> String {
        self.log_text(id).split_off(mark)
    }

    /// Waits for a log line that contains `text` after `mark`, and returns it.
    pub(crate) async fn wait_for_log(&self, id: NodeId, mark: usize, text: &str) -> String {
        let what = format!("server {id} to log {text:?}");
        until(&what, async || {
            let log = self.log_since(id, mark);
            log.lines().find(|line| line.contains(text)).map(str::to_owned)
        })
        .await
    }

    /// Waits until these servers have the same term, leader, applied index and state, and none is damaged. Returns the
    /// leader.
    pub(crate) async fn agree(&self, ids: &[NodeId]) -> NodeId {
        self.cluster.agree(ids).await.unwrap_or_else(|error| panic!("{error}")).leader
    }

    /// Waits until all servers agree, and checks the record of writes at each of them.
    pub(crate) async fn verify(&self, ledger: &Ledger) {
        self.agree(&self.ids()).await;
        for id in self.ids() {
            let client = self.client_among(&[id]).await;
            ledger.compare(&client, true).await.unwrap_or_else(|wrong| panic!("at server {id}: {wrong}"));
        }
        let client = self.client_among(&self.ids()).await;
        ledger.compare(&client, false).await.unwrap_or_else(|wrong| panic!("{wrong}"));
    }

    /// The data directory of a server's Raft group.
    pub(crate) fn group_dir(&self, id: NodeId) -> PathBuf {
        self.data_dir(id).join("group-1")
    }

    /// Removes all data of a server.
    pub(crate) fn wipe(&self, id: NodeId) {
        let data = self.data_dir(id);
        fs::remove_dir_all(&data).unwrap();
        let plan = self.plan();
        raftmap_node::node::init(&data, &plan.cluster, id, plan.founding_members()).unwrap();
    }
}
