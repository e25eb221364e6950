//! Runs etcd's Go client against the servers' etcd ports, and checks its history. The program is in `../etcd`.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::File;
use std::io::{self, BufReader};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use raftmap_lincheck::versioned::{Clocks, Summary, check, read_history};
use raftmap_node::free_loopback_addresses;
use raftmap_raft::NodeId;
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};

use crate::error::{Failure, machine_error};
use crate::processes::{build_go_program, wait_for_exit, wait_until_connected};

/// The minimum number of acknowledged writes, of reads, and of watched events in a round. With fewer, a correct history
/// shows too little.
const SUCCESSES_MIN: u64 = 20;

/// Builds the Go program from this crate's sources into `folder`, and returns its path.
///
/// # Errors
/// Fails if Go or the sources are missing, or if the build fails.
pub fn build_etcd_program(folder: &Path) -> Result<PathBuf, Failure> {
    build_go_program("etcd", folder.join("etcd-clients"))
        .map_err(machine_error("build etcd's clients with `go` (or pass --etcd-program)"))
}

/// The etcd port of each server. A server keeps its port when it restarts, so that clients reconnect by themselves.
#[derive(Default)]
pub(crate) struct EtcdPorts(BTreeMap<NodeId, SocketAddr>);

impl EtcdPorts {
    /// Returns the address of a server, and assigns one if it has none.
    pub(crate) fn address(&mut self, id: NodeId) -> Result<SocketAddr, Failure> {
        if let Entry::Vacant(entry) = self.0.entry(id) {
            entry.insert(free_loopback_addresses(1).map_err(machine_error("find a free port"))?[0]);
        }
        Ok(self.0[&id])
    }

    pub(crate) fn forget(&mut self, id: NodeId) {
        self.0.remove(&id);
    }

    pub(crate) fn endpoints(&self) -> String {
        self.0.values().map(SocketAddr::to_string).collect::<Vec<_>>().join(",")
    }
}

/// The Go program during one round.
pub(crate) struct EtcdClients {
    process: Child,
    /// The endpoints that the program has.
    endpoints: String,
    history: PathBuf,
}

impl EtcdClients {
    /// Starts the program, and waits until its clients run.
    pub(crate) async fn start(
        program: &Path,
        folder: &Path,
        ports: &EtcdPorts,
        prefix: &str,
        seed: u64,
    ) -> Result<Self, Failure> {
        let (endpoints, history) = (ports.endpoints(), folder.join("history-etcd.jsonl"));
        let mut command = Command::new(program);
        command.args(["-endpoints", &endpoints, "-prefix", prefix, "-seed", &seed.to_string()]);
        command.arg("-history").arg(&history);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let mut process = command.spawn().map_err(machine_error("start etcd's clients"))?;
        if let Err(failure) = wait_until_connected(&mut process).await {
            // The program's own message has the reason.
            return Err(wait_for_exit(process).await.err().unwrap_or(failure));
        }
        Ok(Self { process, endpoints, history })
    }

    /// Sends the endpoints to the program if servers were added or removed.
    pub(crate) async fn follow(&mut self, ports: &EtcdPorts) {
        let endpoints = ports.endpoints();
        if let Some(input) = self.process.stdin.as_mut().filter(|_| endpoints != self.endpoints) {
            // If the program has exited, `finish` reports why.
            let _ = input.write_all(format!("{endpoints}\n").as_bytes()).await;
            self.endpoints = endpoints;
        }
    }

    /// Stops the program, and checks its history.
    pub(crate) async fn finish(mut self, clocks: Clocks) -> Result<Summary, Failure> {
        drop(self.process.stdin.take());
        let failed = |reason| Failure::Etcd { reason, history: self.history.clone() };
        wait_for_exit(self.process).await.map_err(|failure| failed(failure.to_string()))?;
        let history = File::open(&self.history)
            .and_then(|file| read_history(BufReader::new(file)).map_err(io::Error::other))
            .map_err(machine_error("read the history of etcd's clients"))?;
        let summary = check(&history, clocks).map_err(|violation| failed(violation.to_string()))?;
        require_successes(summary).map_err(failed)
    }
}

fn require_successes(summary: Summary) -> Result<Summary, String> {
    let Summary { writes, reads, watched, locks, .. } = summary;
    if writes.min(reads).min(watched) < SUCCESSES_MIN || locks == 0 {
        return Err(format!("too few calls succeeded: {summary}"));
    }
    Ok(summary)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_with_too_few_successes_fails() {
        let enough = Summary { writes: 20, reads: 20, watched: 20, locks: 1, ..Summary::default() };
        assert_eq!(require_successes(enough), Ok(enough));
        for summary in [
            Summary { writes: 19, ..enough },
            Summary { reads: 19, ..enough },
            Summary { watched: 19, ..enough },
            Summary { locks: 0, ..enough },
        ] {
            assert!(require_successes(summary).is_err(), "{summary:?}");
        }
    }
}
