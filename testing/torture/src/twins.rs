//! Starts copies of one or all servers beside their originals, and writes to them. The originals must not notice.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};
use std::{fs, io};

use fastrand::Rng;
use raftmap_client::Client;
use raftmap_local_cluster::{CLIENT, LocalCluster};
use raftmap_node::free_loopback_addresses;
use raftmap_raft::NodeId;
use tokio::process::{Child, Command};
use tokio::time::sleep;

use crate::error::{Failure, machine_error};

const TIMEOUT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(50);
const KEY: &str = "written-at-a-twin";
/// Folders beside the data directory of each server. The proxies know a process by that path.
const IMAGE: &str = "image";
const TWIN: &str = "twin";

/// Which members have new addresses in the command line of a twin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Moved {
    Nobody,
    Itself,
    All,
}

struct Twin {
    id: NodeId,
    command: Command,
    process: Child,
    log: PathBuf,
    client_address: String,
}

/// The twins of a round, and the copies that are kept for later ones.
#[derive(Default)]
pub(crate) struct Twins {
    /// The members when the copies were made.
    copied: Vec<NodeId>,
    started: Vec<Twin>,
}

impl Twins {
    /// Starts twins of `ids` in a healthy cluster, and waits until each has found its place. They stay during the
    /// other faults of the round. Returns a description.
    pub(crate) async fn start(
        &mut self,
        cluster: &mut LocalCluster,
        ids: &[NodeId],
        seed: u64,
    ) -> Result<String, Failure> {
        let mut rng = Rng::with_seed(seed);
        let is_old = self.copied == cluster.ids() && rng.bool();
        if !is_old {
            self.copy_all(cluster).await?;
        }
        let (moved, is_snapshot) = ([Moved::Nobody, Moved::Itself, Moved::All][rng.usize(..3)], rng.bool());
        let free =
            free_loopback_addresses(2 * self.copied.len()).map_err(machine_error("find free ports"))?;
        let places: Vec<_> =
            self.copied.iter().zip(free.chunks(2)).map(|(id, at)| (*id, at[0], at[1])).collect();
        for (id, peer, client) in places.iter().filter(|(id, ..)| ids.contains(id)) {
            let data = cluster.data_dir(*id).with_file_name(TWIN);
            copy(&data.with_file_name(IMAGE), &data).await?;
            if is_snapshot {
                // Like the snapshot of a volume, it does not know that it is a copy.
                let _not_recorded_yet = fs::remove_file(data.join("origin"));
            }
            let listed = places
                .iter()
                .filter(|(other, ..)| moved == Moved::All || (moved == Moved::Itself && other == id));
            let (mut command, log) = (Command::new(&cluster.plan().program), data.with_extension("log"));
            command
                .args(["serve", "--stop-with-stdin", "--data"])
                .arg(&data)
                .arg("--certs")
                .arg(cluster.certs_dir());
            command.args([format!("--peer-listen={peer}"), format!("--client-listen={client}")]);
            command.args(listed.map(|(id, peer, client)| format!("--member={id}={peer},{client}")));
            command.stderr(fs::File::create(&log).map_err(machine_error("create a log"))?);
            let process = command
                .stdin(Stdio::piped())
                .kill_on_drop(true)
                .spawn()
                .map_err(machine_error("start a twin"))?;
            self.started.push(Twin { id: *id, command, process, log, client_address: client.to_string() });
        }
        let is_separate = moved == Moved::All || self.copied.len() == 1;
        let is_whole = is_separate && ids.len() == self.copied.len();
        for twin in &mut self.started {
            twin.settle(cluster, is_separate, is_whole).await?;
        }
        let (age, kind) =
            (if is_old { "old" } else { "new" }, if is_snapshot { "snapshots" } else { "copies" });
        Ok(format!(
            "twins of {:?} on {age} {kind}, moved: {moved:?}",
            ids.iter().map(|id| id.0).collect::<Vec<_>>()
        ))
    }

    /// Copies all data directories at one moment.
    async fn copy_all(&mut self, cluster: &mut LocalCluster) -> Result<(), Failure> {
        self.copied = cluster.ids();
        self.copied.iter().try_for_each(|id| cluster.pause(*id))?;
        // A thread finishes its system call first.
        sleep(PAUSE).await;
        for data in self.copied.iter().map(|id| cluster.data_dir(*id)) {
            copy(&data, &data.with_file_name(IMAGE)).await?;
        }
        Ok(self.copied.iter().try_for_each(|id| cluster.resume(*id))?)
    }

    /// Starts the twins that have exited, as a supervisor does. Their originals may be down by now.
    pub(crate) fn restart(&mut self) -> Result<(), Failure> {
        for twin in &mut self.started {
            if twin.has_exited()? {
                twin.process = twin.command.spawn().map_err(machine_error("start a twin"))?;
            }
        }
        Ok(())
    }

    /// Ends the twins, and checks that the cluster has neither their writes nor their addresses.
    pub(crate) async fn finish(&mut self, client: &Client) -> Result<(), Failure> {
        let failed = |error: raftmap_client::Error| Failure::Client(error.to_string());
        for mut twin in self.started.drain(..) {
            let _exited = twin.process.kill().await;
            let members = client.cluster_members().await.map_err(failed)?.members;
            if members.iter().any(|member| member.client_address == twin.client_address) {
                return Err(twin.failure("is listed as a member"));
            }
            if client.get(KEY).await.map_err(failed)?.is_some() {
                return Err(twin.failure("has written to the cluster"));
            }
        }
        Ok(())
    }
}

impl Twin {
    /// Writes to it until it exits as a twin. A separate one has to run, and a whole cluster of them has to serve.
    async fn settle(
        &mut self,
        cluster: &LocalCluster,
        is_separate: bool,
        is_whole: bool,
    ) -> Result<(), Failure> {
        let builder = Client::builder([&self.client_address], cluster.tls(CLIENT)?);
        let (builder, began) = (builder.discover(is_separate).timeout(20 * PAUSE), Instant::now());
        while !self.has_exited()? {
            if let Ok(client) = builder.clone().connect().await {
                match client.put(KEY, "").await {
                    Ok(_) if is_separate => return Ok(()),
                    Ok(_) => return Err(self.failure("has taken a write")),
                    Err(_) if is_separate && !is_whole => return Ok(()),
                    Err(_) => {}
                }
            }
            if began.elapsed() > TIMEOUT {
                return Err(self.failure("neither serves nor exits"));
            }
            sleep(PAUSE).await;
        }
        let is_refused = fs::read_to_string(&self.log).is_ok_and(|log| log.contains("is already running"));
        if is_refused && !is_separate { Ok(()) } else { Err(self.failure("has exited unexpectedly")) }
    }

    fn has_exited(&mut self) -> Result<bool, Failure> {
        Ok(self.process.try_wait().map_err(machine_error("wait for a twin"))?.is_some())
    }

    fn failure(&self, what: &str) -> Failure {
        Failure::Twin(format!("{} {what}; its log is {}", self.id, self.log.display()))
    }
}

async fn copy(from: &Path, to: &Path) -> Result<(), Failure> {
    let _missing = fs::remove_dir_all(to);
    let status = Command::new("cp").arg("-a").args([from, to]).status().await;
    let copied = status.and_then(|status| {
        status.success().then_some(()).ok_or_else(|| io::Error::other(status.to_string()))
    });
    copied.map_err(machine_error("copy a data directory"))
}
