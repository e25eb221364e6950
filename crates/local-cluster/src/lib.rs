//! A cluster of processes on this machine: for the demo, for benchmarks and for tests.
//!
//! ```text
//! FOLDER/certs/                the CA, and the certificates of the servers, of `client` and of `operator`
//! FOLDER/server-N/data/        the data directory of server N
//! FOLDER/server-N/server.log   its log, of all its starts
//! FOLDER/server-N/ready        written by the server when it accepts requests
//! ```
//!
//! ```no_run
//! use raftmap_local_cluster::LocalPlan;
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let plan = LocalPlan::new("target/release/raftmap", "/tmp/three", 3)?;
//! let mut cluster = plan.create()?;
//! cluster.start_all().await?;
//! let client = cluster.client().await?;
//! client.put("greeting", "hello").await?;
//! let leader = cluster.leader().await?;
//! cluster.kill(leader)?;
//! assert!(client.get("greeting").await?.is_some());
//! cluster.start(leader).await?;
//! # Ok(()) }
//! ```

mod agreement;
mod create;
mod error;
mod members;
mod network;
mod plan;
mod process;
mod sizes;

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::PathBuf;
use std::process::{Command, ExitStatus};
use std::time::Duration;

use raftmap_client::{Client, Tls};
use raftmap_raft::NodeId;
use rustix::process::Signal;
use tokio::time::{Instant, sleep};

use self::error::EVENT_TIMEOUT;
use self::plan::server_folder;
use self::process::{ServerProcess, without_settings};
use raftmap_node::survey;

pub use self::agreement::Agreement;
pub use self::error::LocalClusterError;
pub use self::network::{Link, Network, Proxy};
pub use self::plan::{LocalMember, LocalPlan};
pub use self::sizes::bytes_below;

/// Name of the client's certificate.
pub const CLIENT: &str = "client";

/// Name of the operator's certificate.
pub const OPERATOR: &str = "operator";

/// Time limit for each status request that looks for the leader.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(1);

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Asking servers for their status costs handshakes, which must leave the cores to what the caller waits for.
async fn pause_after_survey(began: Instant) {
    sleep((3 * began.elapsed()).clamp(POLL_INTERVAL, 10 * POLL_INTERVAL)).await;
}

/// A local cluster, whose servers can be started and stopped individually. All of them are killed on drop. The folder
/// is kept.
#[derive(Debug)]
pub struct LocalCluster {
    plan: LocalPlan,
    /// The process of each member that was started.
    processes: BTreeMap<NodeId, ServerProcess>,
    /// The highest ID assigned so far.
    last_id: NodeId,
}

impl LocalCluster {
    /// No server is running yet.
    fn new(plan: LocalPlan) -> Self {
        let last_id = plan.members.iter().map(|member| member.id).max().unwrap_or_default();
        Self { plan, processes: BTreeMap::new(), last_id }
    }

    /// The plan from which the cluster was created.
    pub fn plan(&self) -> &LocalPlan {
        &self.plan
    }

    /// The IDs of all servers.
    pub fn ids(&self) -> Vec<NodeId> {
        self.plan.members.iter().map(|member| member.id).collect()
    }

    /// The folder with the certificates.
    pub fn certs_dir(&self) -> PathBuf {
        self.plan.folder.join("certs")
    }

    /// A server's data directory.
    pub fn data_dir(&self, id: NodeId) -> PathBuf {
        server_folder(&self.plan.folder, id).join("data")
    }

    /// The log file of a server.
    pub fn log_path(&self, id: NodeId) -> PathBuf {
        server_folder(&self.plan.folder, id).join("server.log")
    }

    /// The log of a server, since its first start.
    pub fn log_text(&self, id: NodeId) -> String {
        let text = fs::read(self.log_path(id)).unwrap_or_default();
        String::from_utf8_lossy(&text).into_owned()
    }

    /// The client addresses of all servers.
    pub fn endpoints(&self) -> Vec<String> {
        self.plan.members.iter().map(|member| member.client_address.clone()).collect()
    }

    /// The TLS credentials of `name`: [`CLIENT`], [`OPERATOR`] or `node-N`.
    ///
    /// # Errors
    /// Fails if a file cannot be read.
    pub fn tls(&self, name: &str) -> Result<Tls, LocalClusterError> {
        let read = |name: String| {
            let path = self.certs_dir().join(name);
            fs::read(&path).map_err(LocalClusterError::io("read", &path))
        };
        Ok(Tls::new(read("ca.pem".to_owned())?, read(format!("{name}.pem"))?, read(format!("{name}.key"))?))
    }

    /// Connects to all servers.
    ///
    /// # Errors
    /// Fails if no server responds.
    pub async fn client(&self) -> Result<Client, LocalClusterError> {
        Ok(Client::connect(self.endpoints(), self.tls(CLIENT)?).await?)
    }

    /// Connects to a single server, whether or not it is the leader.
    ///
    /// # Errors
    /// Fails if it does not respond.
    pub async fn client_of(&self, id: NodeId) -> Result<Client, LocalClusterError> {
        let address = self.member(id)?.client_listen.to_string();
        Ok(Client::builder([address], self.tls(CLIENT)?).discover(false).connect().await?)
    }

    /// Starts all stopped servers, and waits until they accept requests.
    ///
    /// # Errors
    /// Fails if one of them does not start.
    pub async fn start_all(&mut self) -> Result<(), LocalClusterError> {
        let ids: Vec<NodeId> = self.ids().into_iter().filter(|id| !self.is_running(*id)).collect();
        for id in &ids {
            self.spawn(*id, |_| {})?;
        }
        for id in ids {
            self.wait_ready(id).await?;
        }
        Ok(())
    }

    /// Starts a server, and waits until it accepts requests. It may not know the leader yet.
    ///
    /// # Errors
    /// Fails if it is running, or does not start.
    pub async fn start(&mut self, id: NodeId) -> Result<(), LocalClusterError> {
        self.spawn(id, |_| {})?;
        self.wait_ready(id).await
    }

    /// Starts a server without waiting for it. `change` can modify the command, for example its arguments or
    /// environment.
    ///
    /// # Errors
    /// Fails if it is running, or if the program does not exist.
    pub fn spawn(&mut self, id: NodeId, change: impl FnOnce(&mut Command)) -> Result<(), LocalClusterError> {
        let mut command = self.serve_command(id)?;
        if self.is_running(id) {
            return Err(LocalClusterError::Running(id));
        }
        let ready = self.ready_path(id);
        match fs::remove_file(&ready) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(LocalClusterError::io("remove", &ready)(error));
            }
            _ => {}
        }
        change(&mut command);
        self.processes.insert(id, ServerProcess::spawn(id, command, &self.log_path(id))?);
        Ok(())
    }

    /// Waits until a server accepts requests.
    ///
    /// # Errors
    /// Fails if it is not running, exits, or is not ready after a minute.
    pub async fn wait_ready(&mut self, id: NodeId) -> Result<(), LocalClusterError> {
        let ready = self.ready_path(id);
        self.process(id)?.wait_ready(&ready).await
    }

    /// Waits until a server exits by itself, and returns its exit status.
    ///
    /// # Errors
    /// Fails if it is not running, or has not exited after a minute.
    pub async fn wait_exit(&mut self, id: NodeId) -> Result<ExitStatus, LocalClusterError> {
        let status = self.process(id)?.wait_exit().await?;
        self.processes.remove(&id);
        Ok(status)
    }

    /// Shuts a server down (SIGTERM), waits until it has exited, and returns its exit status.
    ///
    /// # Errors
    /// Fails if it is not running, or has not exited after a minute.
    pub async fn stop(&mut self, id: NodeId) -> Result<ExitStatus, LocalClusterError> {
        self.terminate(id)?;
        self.wait_exit(id).await
    }

    /// Shuts down all running servers, and waits until they have exited.
    ///
    /// # Errors
    /// Fails if one of them has not exited after a minute.
    pub async fn stop_all(&mut self) -> Result<(), LocalClusterError> {
        let ids: Vec<NodeId> = self.ids().into_iter().filter(|id| self.is_running(*id)).collect();
        for id in &ids {
            self.terminate(*id)?;
        }
        for id in ids {
            self.wait_exit(id).await?;
        }
        Ok(())
    }

    /// Sends SIGTERM. Resumes the disk first, because the server could not shut down otherwise.
    fn terminate(&mut self, id: NodeId) -> Result<(), LocalClusterError> {
        let process = self.process(id)?;
        process.resume_disk();
        process.signal(Signal::TERM)
    }

    /// Kills a server (SIGKILL), and waits until it has exited.
    ///
    /// # Errors
    /// Fails if it is not running.
    pub fn kill(&mut self, id: NodeId) -> Result<(), LocalClusterError> {
        self.process(id)?.kill()?;
        self.processes.remove(&id);
        Ok(())
    }

    /// Kills all servers at once.
    ///
    /// # Errors
    /// Fails if the operating system refuses.
    pub fn kill_all(&mut self) -> Result<(), LocalClusterError> {
        for process in self.processes.values() {
            process.signal(Signal::KILL)?;
        }
        self.processes.clear();
        Ok(())
    }

    /// Pauses a server (SIGSTOP). Its connections stay open.
    ///
    /// # Errors
    /// Fails if it is not running.
    pub fn pause(&mut self, id: NodeId) -> Result<(), LocalClusterError> {
        self.process(id)?.pause()
    }

    /// Stalls a server's disk: stops the thread that writes its log, as if a write never ended. Everything else
    /// continues.
    ///
    /// # Errors
    /// Fails if it is not running, or if the system does not allow a process to stop a thread of its child.
    pub fn stall_disk(&mut self, id: NodeId) -> Result<(), LocalClusterError> {
        self.process(id)?.stall_disk()
    }

    /// Resumes a server that was paused (SIGCONT), or whose disk was stalled.
    ///
    /// # Errors
    /// Fails if it is not running.
    pub fn resume(&mut self, id: NodeId) -> Result<(), LocalClusterError> {
        let process = self.process(id)?;
        process.resume_disk();
        process.signal(Signal::CONT)
    }

    /// Whether a server is running. A paused one is.
    pub fn is_running(&mut self, id: NodeId) -> bool {
        self.process(id).is_ok_and(ServerProcess::is_running)
    }

    /// A server's process ID.
    ///
    /// # Errors
    /// Fails if it is not running.
    pub fn pid(&mut self, id: NodeId) -> Result<u32, LocalClusterError> {
        Ok(self.process(id)?.pid())
    }

    /// Waits for a leader and returns it. If several servers claim to lead, the one with the latest term.
    ///
    /// # Errors
    /// Fails if there is none within a minute.
    pub async fn leader(&self) -> Result<NodeId, LocalClusterError> {
        let deadline = Instant::now() + EVENT_TIMEOUT;
        let tls = self.tls(CLIENT)?;
        let started = self.plan.members.iter().filter(|member| self.processes.contains_key(&member.id));
        let endpoints: Vec<String> = started.map(|member| member.client_listen.to_string()).collect();
        while Instant::now() < deadline {
            let began = Instant::now();
            let view = survey::ask(&endpoints, &tls.clone().into(), SURVEY_TIMEOUT).await;
            if let Some(leader) = view.leader {
                return Ok(leader);
            }
            pause_after_survey(began).await;
        }
        Err(LocalClusterError::NoLeader)
    }

    fn serve_command(&self, id: NodeId) -> Result<Command, LocalClusterError> {
        let member = self.member(id)?;
        let mut command = without_settings(&self.plan.program);
        command.args(["serve", "--stop-with-stdin"]);
        command.arg("--data").arg(self.data_dir(id));
        command.arg("--certs").arg(self.certs_dir());
        command.arg("--ready-file").arg(self.ready_path(id));
        command.arg("--peer-listen").arg(member.peer_listen.to_string());
        command.arg("--client-listen").arg(member.client_listen.to_string());
        command.arg("--metrics-listen").arg(member.metrics_listen.to_string());
        command.args(&self.plan.serve_arguments);
        Ok(command)
    }

    fn ready_path(&self, id: NodeId) -> PathBuf {
        server_folder(&self.plan.folder, id).join("ready")
    }

    fn member(&self, id: NodeId) -> Result<&LocalMember, LocalClusterError> {
        self.plan.members.iter().find(|member| member.id == id).ok_or(LocalClusterError::NotRunning(id))
    }

    fn process(&mut self, id: NodeId) -> Result<&mut ServerProcess, LocalClusterError> {
        self.processes.get_mut(&id).ok_or(LocalClusterError::NotRunning(id))
    }
}
