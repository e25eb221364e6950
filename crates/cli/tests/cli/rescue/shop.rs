//! A cluster that is set up only with commands, in one folder.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use raftmap_node::free_loopback_addresses;
use tempfile::TempDir;

use crate::process::Process;
use crate::support::{Ended, program, run, wait_until};

/// Its servers are killed on drop.
pub(super) struct Shop {
    /// They must be dropped before their folder.
    running: BTreeMap<u64, Process>,
    folder: TempDir,
    /// The peer address and the client address of each machine.
    pub(super) machines: BTreeMap<u64, [String; 2]>,
}

/// A line for bash in `folder`, with the program as `raftmap`.
pub(crate) fn shell(folder: &Path, line: &str) -> Command {
    let programs = Path::new(env!("CARGO_BIN_EXE_raftmap")).parent().unwrap();
    let mut bash = program("bash");
    bash.env("PATH", format!("{}:{}", programs.display(), std::env::var("PATH").unwrap()));
    bash.args(["-o", "pipefail", "-c", line]).current_dir(folder);
    bash
}

/// The last command in backquotes that begins with `start`.
#[track_caller]
pub(crate) fn advice(text: &str, start: &str) -> String {
    let quoted = text.rsplit('`').find(|part| part.starts_with(start));
    quoted.unwrap_or_else(|| panic!("no `{start}` in: {text}")).to_owned()
}

/// A line that kills a command as soon as a condition holds.
pub(crate) fn killed_at(line: &str, condition: &str) -> String {
    format!("{line} & until {condition} || ! kill -0 $!; do :; done; kill -9 $!; wait")
}

pub(super) fn new_addresses() -> [String; 2] {
    <[_; 2]>::try_from(free_loopback_addresses(2).unwrap()).unwrap().map(|address| address.to_string())
}

impl Shop {
    /// Creates the certificates, and starts a server on each machine.
    pub(super) fn start(machines: u64) -> Self {
        let machines = (1..=machines).map(|id| (id, new_addresses())).collect();
        let mut shop = Self { folder: tempfile::tempdir().unwrap(), machines, running: BTreeMap::new() };
        shop.run("raftmap certs --cluster shop --out certs --operator admin").text();
        for id in shop.ids() {
            shop.certify(id);
            shop.serve(id);
        }
        shop.wait_for_voters(shop.machines.len());
        shop
    }

    pub(super) fn ids(&self) -> Vec<u64> {
        self.machines.keys().copied().collect()
    }

    pub(super) fn certify(&self, id: u64) {
        let hosts = self.machines[&id].each_ref().map(|address| address.split(':').next().unwrap()).join(",");
        self.run(&format!(
            "rm -f certs/node-{id}.*; raftmap certs --cluster shop --out certs --server {id}={hosts}"
        ))
        .text();
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// The line runs as the operator.
    pub(super) fn command(&self, line: &str) -> Command {
        let endpoints: Vec<_> = self.machines.values().map(|[_, client]| client.as_str()).collect();
        let mut command = shell(self.folder.path(), line);
        command.envs([("RAFTMAP_CERTS", "certs"), ("RAFTMAP_AS", "admin"), ("RAFTMAP_TIMEOUT_MS", "60000")]);
        command.env("RAFTMAP_ENDPOINTS", endpoints.join(","));
        command
    }

    pub(super) fn run(&self, line: &str) -> Ended {
        run(&mut self.command(line))
    }

    /// Runs the one command of a machine.
    pub(super) fn serve(&mut self, machine: u64) {
        self.spawn(machine, &self.serve_line(machine));
    }

    pub(super) fn serve_line(&self, machine: u64) -> String {
        let members: Vec<_> =
            self.machines.iter().map(|(id, addresses)| format!("{id}={}", addresses.join(","))).collect();
        let members = members.join(",");
        format!("raftmap serve --data data-{machine} --certs certs --id {machine} --members {members}")
    }

    pub(super) fn spawn(&mut self, machine: u64, line: &str) {
        let log = self.path(&format!("log-{machine}"));
        let process = Process::with_log(self.command(&format!("exec {line}")).stdin(Stdio::null()), log);
        assert!(self.running.insert(machine, process).is_none());
    }

    pub(super) fn kill(&mut self, machine: u64) {
        self.running.remove(&machine).unwrap().kill();
    }

    pub(super) fn signal(&self, machine: u64, name: &str) {
        self.run(&format!("kill -{name} {}", self.running[&machine].child.id())).text();
    }

    /// Stops the process of a server for a few seconds, which begin before this returns.
    pub(super) fn stall(&self, machine: u64) {
        let pid = self.running[&machine].child.id();
        self.run(&format!("kill -STOP {pid}; (sleep 4; kill -CONT {pid}) &> /dev/null &")).text();
    }

    pub(super) fn exit_code(&mut self, machine: u64) -> Option<i32> {
        self.running.remove(&machine).unwrap().exit_code()
    }

    pub(super) fn lose_disk(&mut self, machine: u64) {
        self.kill(machine);
        fs::remove_dir_all(self.path(&format!("data-{machine}"))).unwrap();
    }

    /// Waits for this text in the log of the last start, and returns the log.
    #[track_caller]
    pub(super) fn logged(&self, machine: u64, text: &str) -> String {
        let log = || fs::read_to_string(self.path(&format!("log-{machine}"))).unwrap();
        wait_until(&format!("machine {machine} logs {text:?}"), || {
            log().contains(text) && log().ends_with('\n')
        });
        log()
    }

    /// Waits until the cluster has exactly so many members, which all vote and respond.
    #[track_caller]
    pub(super) fn wait_for_voters(&self, count: usize) {
        wait_until(&format!("there are {count} voters"), || {
            let status: serde_json::Value =
                serde_json::from_slice(&self.run("raftmap status --json").out).unwrap();
            let members = status["members"].as_array().unwrap();
            let is_well = |member: &serde_json::Value| {
                member["answers"] == true && member["notes"] == serde_json::json!([])
            };
            status["leader"].is_u64() && members.len() == count && members.iter().all(is_well)
        });
    }
}
