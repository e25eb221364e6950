//! The data directories and backups of `raftmap serve`.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;

use raftmap_node::free_loopback_addresses;
use serde_json::Value;
use tempfile::TempDir;
use tokio::net::TcpSocket;

use crate::contents::History;
use crate::process::Process;
use crate::support::{reserve, reserve_fixed_ports};
use crate::{RELEASES, Release, contents, raftmap, run};

/// The release's data: the data directories of servers 1, 3 and 4, their certificates, a backup, and an export.
pub(crate) struct Sample {
    release: Release,
    servers: Vec<Process>,
    folder: TempDir,
    /// The Redis port and the etcd port of the last server.
    ports: Vec<SocketAddr>,
    /// Dropped after the servers.
    _reserved: Vec<TcpSocket>,
    _ports_lock: File,
}

impl Sample {
    fn unpack(release: Release) -> Self {
        let (folder, _ports_lock) = (release.unpack(), reserve_fixed_ports());
        Self { release, servers: Vec::new(), folder, ports: Vec::new(), _reserved: Vec::new(), _ports_lock }
    }

    /// Starts the three servers, and checks their exported maps.
    pub(crate) fn start(release: Release) -> Self {
        let mut sample = Self::unpack(release);
        sample.start_members(&[1, 3, 4]);
        sample
    }

    fn start_members(&mut self, ids: &[u64]) {
        if self._reserved.is_empty() {
            self._reserved = reserve(&[41700, 41701, 43700, 43701, 44700, 44701]);
        }
        for id in ids {
            self.serve(&["--data", &format!("data-{id}"), "--certs", "certs"]);
        }
        self.check(ENDPOINTS, "certs");
    }

    pub(crate) fn path(&self) -> &Path {
        self.folder.path()
    }

    fn serve(&mut self, arguments: &[&str]) {
        let log = self.path().join(format!("log-{}", self.servers.len()));
        self.ports = free_loopback_addresses(2).unwrap();
        let mut serve = raftmap(self.path());
        serve.arg("serve").args(arguments).args(["--etcd-history-minutes", "0"]);
        serve.args([
            "--redis-listen",
            &self.ports[0].to_string(),
            "--etcd-listen",
            &self.ports[1].to_string(),
        ]);
        self.servers.push(Process::appending_to_log(serve.stdin(Stdio::null()), log));
    }

    /// Checks that the servers at `endpoints` have the maps that the release exported.
    fn check(&self, endpoints: &str, certs: &str) {
        let options = ["--endpoints", endpoints, "--certs", certs, "--as", "app", "--timeout-ms", "60000"];
        let read = |command: &[&str]| run(raftmap(self.path()).args(command).args(options));
        for (map, file) in [("", "export.jsonl"), ("carts", "carts.jsonl")] {
            if !map.is_empty() && self.release.is_before("cc7ec4e6") {
                continue;
            }
            let then = fs::read_to_string(self.path().join(file)).unwrap();
            let now = read(&["export", "--map", map]);
            let (then, now): (BTreeSet<_>, BTreeSet<_>) = (then.lines().collect(), now.lines().collect());
            assert!(now == then, "{file} differs: {:?}", now.symmetric_difference(&then).next());
        }
        if !self.release.is_before("7c38de3c") {
            // One commit has written both.
            assert_eq!(read(&["get", "eggs", "--map", "pantry"]).trim_end(), "12");
            assert_eq!(read(&["get", "7", "--map", "meals"]).trim_end(), "eggs");
        }
        if !self.release.is_before("6abac207") {
            let now = ["bookings", "totals", "guests"].map(|map| read(&["scan", "--map", map, ""])).concat();
            assert_eq!(now, fs::read_to_string(self.path().join("ranges.txt")).unwrap());
        }
    }

    fn json(&self, file: &str) -> Value {
        serde_json::from_slice(&fs::read(self.path().join(file)).unwrap()).unwrap()
    }

    /// Checks what Redis and etcd clients have stored.
    fn check_other_maps(&self, history: History) {
        if !self.release.is_before("cc7ec4e6") {
            let expected = self.json("other-maps.json");
            contents::check_collections(self.ports[0], &expected);
            contents::check_etcd(self.ports[1], &expected, history);
        }
        if !self.release.is_before("ff44b4e4") {
            contents::check_queues(self.ports[0], &self.json("queues.json"));
        }
        if !self.release.is_before("a674781a") {
            contents::check_large(self.ports[0], &self.json("large.json"));
        }
        if !self.release.is_before("7c38de3c") {
            contents::check_changes(self.ports[0], &self.json("changes.json"));
        }
    }
}

/// The client addresses in the data directories of the sample.
pub(crate) const ENDPOINTS: &str = "127.0.0.1:41700,127.0.0.1:43700,127.0.0.1:44700";

/// One of the three servers was killed, the logs were compacted, and a member was replaced.
#[test]
#[ignore = "needs xz"]
fn data_directories_open_completely_and_take_writes() {
    for release in RELEASES {
        let sample = Sample::start(release);
        sample.check_other_maps(History::Kept);
        let options = ["--endpoints", ENDPOINTS, "--certs", "certs", "--as", "app", "--timeout-ms", "60000"];
        run(raftmap(sample.path()).args(["put", "upgraded", "yes"]).args(options));
    }
}

/// The two others raise the feature level, so that every kind of write works.
#[test]
#[ignore = "needs xz"]
fn data_directories_open_with_one_member_absent() {
    for release in RELEASES {
        let mut sample = Sample::unpack(release);
        for id in [1, 3, 4] {
            // Copies would wait for all voters. The manual removes this file from directories that were moved.
            let origin = sample.path().join(format!("data-{id}/origin"));
            assert_eq!(fs::remove_file(origin).is_ok(), !release.is_before("7c38de3c"), "{release:?}");
        }
        sample.start_members(&[3, 4]);
        sample.check_other_maps(History::Kept);
        let folder = sample.path().to_owned();
        let at = |endpoints: &str, command: &[&str]| {
            let options =
                ["--endpoints", endpoints, "--certs", "certs", "--as", "app", "--timeout-ms", "60000"];
            run(raftmap(&folder).args(command).args(options))
        };
        at(ENDPOINTS, &["put", "upgraded", "yes", "--map", "named"]);
        sample.start_members(&[1]);
        assert_eq!(at("127.0.0.1:41700", &["get", "upgraded", "--map", "named"]).trim_end(), "yes");
    }
}

#[test]
#[ignore = "needs xz"]
fn a_backup_is_restored_completely() {
    for release in RELEASES {
        let mut sample = Sample::unpack(release);
        let [peer, client] = free_loopback_addresses(2).unwrap().try_into().unwrap();
        run(raftmap(sample.path()).args([
            "certs",
            "--cluster",
            "again",
            "--out",
            "again",
            "--client",
            "app",
            "--server",
            "1=127.0.0.1",
        ]));
        run(raftmap(sample.path())
            .args(["restore", "keep.backup", "--cluster", "again", "--data", "restored", "--id", "1"])
            .arg("--member")
            .arg(format!("1={peer},{client}")));
        sample.serve(&["--data", "restored", "--certs", "again"]);
        sample.check(&client.to_string(), "again");
        sample.check_other_maps(History::Dropped);
    }
}
