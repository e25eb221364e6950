//! The servers of one round, started as the manual says: with `--members` and host names.
//!
//! ```text
//! FOLDER/host-N/disk/data    the data directory; `disk` is a disk image if the round's faults need one
//! FOLDER/host-N/server.log   the log, of all starts
//! ```

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::Instant;

use raftmap_raft::NodeId;
use rustix::process::{Pid, Signal, kill_process};

use super::host::{COPY, HOSTS, Host, SERVERS, client_ip, peer_ip};
use super::names::host_name;
use super::network::Network;
use super::plan::Plan;
use super::ports::{METRICS_PORT, Ports, address};
use crate::neighbors::Port;
use crate::nemesis::Class;
use crate::shim::Shim;
use crate::volumes::{Volumes, run};

const PEER_PORT: u16 = 7001;

/// Creates the certificates of all rounds. Each server's is valid on every host.
pub(super) fn create_certs(program: &Path, certs: &Path) -> io::Result<()> {
    let names = HOSTS.map(|host| format!("{},{}", host_name(host), client_ip(host))).join(",");
    let mut command = Command::new(program);
    command
        .args(["certs", "--cluster=torture", "--client=client", "--operator=operator", "--out"])
        .arg(certs);
    run(command.args(SERVERS.map(|id| format!("--server={id}={names},127.0.0.1"))))
}

/// What all rounds share.
pub(super) struct Site {
    pub(super) program: PathBuf,
    pub(super) certs: PathBuf,
    pub(super) network: Network,
    pub(super) shim: Shim,
    /// The ports of each host.
    pub(super) ports: Vec<Ports>,
}

/// All servers are killed on drop.
pub(super) struct Cluster<'a> {
    pub(super) site: &'a mut Site,
    pub(super) folder: PathBuf,
    arguments: Vec<String>,
    processes: BTreeMap<Host, Child>,
    volumes: Option<Volumes>,
    /// The server whose disk was copied to [`COPY`].
    copied: Option<Host>,
    /// When servers were killed.
    pub(super) kills: Vec<(Host, Instant)>,
}

fn disk_id(host: Host) -> NodeId {
    NodeId(host.into())
}

impl<'a> Cluster<'a> {
    pub(super) fn create(site: &'a mut Site, folder: &Path, plan: &Plan) -> io::Result<Self> {
        let disks = HOSTS.map(|host| (disk_id(host), folder.join(format!("host-{host}/disk"))));
        disks.iter().try_for_each(|(_, disk)| fs::create_dir_all(disk))?;
        HOSTS.iter().try_for_each(|host| site.shim.clear(&host.to_string()))?;
        let needs_volumes = plan.has(&[Class::Power, Class::DiskCopy, Class::Rollback]);
        let mut arguments = vec![format!("--cores={}", plan.cores)];
        if plan.has_short_logs {
            arguments.extend(["--log-mib=1", "--log-max-mib=1"].map(str::to_owned));
        }
        Ok(Self {
            site,
            folder: folder.to_owned(),
            arguments,
            processes: BTreeMap::new(),
            volumes: needs_volumes.then(|| Volumes::make(folder, &disks)).transpose()?,
            copied: None,
            kills: Vec::new(),
        })
    }

    pub(super) fn ports(&self, host: Host) -> Ports {
        self.site.ports[usize::from(host) - 1].clone()
    }

    pub(super) fn data_dir(&self, host: Host) -> PathBuf {
        self.folder.join(format!("host-{host}/disk/data"))
    }

    fn log_path(&self, host: Host) -> PathBuf {
        self.folder.join(format!("host-{host}/server.log"))
    }

    pub(super) fn log_text(&self, host: Host) -> String {
        String::from_utf8_lossy(&fs::read(self.log_path(host)).unwrap_or_default()).into_owned()
    }

    /// The hosts whose servers were started, and neither killed nor found to have exited.
    pub(super) fn running(&self) -> Vec<Host> {
        self.processes.keys().copied().collect()
    }

    pub(super) fn start(&mut self, host: Host) -> io::Result<()> {
        let id = self.copied.filter(|_| host == COPY).unwrap_or(host);
        let mut command = self.site.network.command_on(host);
        command.arg(&self.site.program).args(["serve", "--stop-with-stdin"]).args(&self.arguments);
        command.arg("--data").arg(self.data_dir(host)).arg("--certs").arg(&self.site.certs);
        for member in SERVERS {
            let at = if member == id { host } else { member };
            command.arg(format!(
                "--members={member}={}:{PEER_PORT},{}",
                host_name(at),
                address(at, Port::Client)
            ));
        }
        command.args([
            format!("--id={id}"),
            format!("--peer-listen={}:{PEER_PORT}", peer_ip(host)),
            format!("--client-listen={}", address(host, Port::Client)),
            format!("--etcd-listen={}", address(host, Port::Etcd)),
            format!("--redis-listen={}", address(host, Port::Redis)),
            format!("--metrics-listen={}:{METRICS_PORT}", client_ip(host)),
        ]);
        clear_settings(&mut command);
        self.site.shim.preload(&host.to_string(), &mut command)?;
        let log = OpenOptions::new().create(true).append(true).open(self.log_path(host))?;
        command.stdin(Stdio::piped()).stdout(log.try_clone()?).stderr(log);
        self.processes.insert(host, command.spawn()?);
        Ok(())
    }

    /// Kills a server, if it is running.
    pub(super) fn kill(&mut self, host: Host) -> io::Result<()> {
        let Some(mut process) = self.processes.remove(&host) else { return Ok(()) };
        self.kills.push((host, Instant::now()));
        process.kill()?;
        process.wait().map(drop)
    }

    /// Sends a signal to a server, if it is running.
    pub(super) fn signal(&self, host: Host, signal: Signal) -> io::Result<()> {
        let Some(process) = self.processes.get(&host) else { return Ok(()) };
        Ok(kill_process(Pid::from_child(process), signal)?)
    }

    /// The hosts whose servers have exited by themselves since the last call.
    pub(super) fn take_exits(&mut self) -> Vec<Host> {
        let exited = self.processes.extract_if(.., |_, process| !matches!(process.try_wait(), Ok(None)));
        exited.map(|(host, _)| host).collect()
    }

    fn volumes(&self) -> io::Result<&Volumes> {
        self.volumes.as_ref().ok_or_else(|| io::Error::other("the round has no disk images"))
    }

    /// Takes a snapshot of each disk, if they are images.
    pub(super) fn take_snapshots(&self) -> io::Result<()> {
        let Some(volumes) = &self.volumes else { return Ok(()) };
        SERVERS.into_iter().try_for_each(|host| volumes.take_snapshot(disk_id(host)))
    }

    /// Discards the unsynced writes of a killed server.
    pub(super) fn cut_power(&self, host: Host) -> io::Result<()> {
        self.volumes()?.cut_power(&[disk_id(host)])
    }

    /// Puts the snapshot of a killed server's disk in its place.
    pub(super) fn roll_back(&self, host: Host) -> io::Result<()> {
        self.volumes()?.restore(disk_id(host), disk_id(host))
    }

    /// Puts the snapshot of a server's disk on the host [`COPY`].
    pub(super) fn copy_disk(&mut self, original: Host) -> io::Result<()> {
        self.copied = Some(original);
        self.volumes()?.restore(disk_id(COPY), disk_id(original))
    }

    /// Runs a command of the program as an operator, who knows the servers on these hosts.
    pub(super) async fn operate(&self, hosts: &[Host], arguments: &[&str]) -> io::Result<Output> {
        let endpoints: Vec<String> = hosts.iter().map(|host| address(*host, Port::Client)).collect();
        let mut command = Command::new(&self.site.program);
        clear_settings(&mut command);
        command.args(arguments).current_dir(&self.folder).stdin(Stdio::null());
        command.env("RAFTMAP_ENDPOINTS", endpoints.join(",")).env("RAFTMAP_AS", "operator");
        command.env("RAFTMAP_CERTS", &self.site.certs);
        tokio::process::Command::from(command).output().await
    }
}

impl Drop for Cluster<'_> {
    fn drop(&mut self) {
        for host in self.running() {
            // This fails only if the process has already exited.
            let _gone = self.kill(host);
        }
    }
}

fn clear_settings(command: &mut Command) {
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("RAFTMAP_")) {
        command.env_remove(name);
    }
}
