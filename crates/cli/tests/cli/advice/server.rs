//! A server of either command, with an etcd port and without TLS.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use raftmap_node::free_loopback_addresses;
use tempfile::TempDir;

use crate::etcd_client::EtcdClient;
use crate::process::{Process, until};
use crate::support::{Ended, TEST_TIMEOUT, program, run, wait_until};

const RAFTMAP: &str = env!("CARGO_BIN_EXE_raftmap");

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Serve,
    Etcd,
}

/// It is killed on drop.
pub(super) struct Server {
    kind: Kind,
    /// It must be dropped before its folder.
    process: Option<Process>,
    folder: TempDir,
    client: SocketAddr,
    pub(super) peer: SocketAddr,
    pub(super) etcd: SocketAddr,
    /// The arguments, by the names of their flags.
    flags: BTreeMap<String, String>,
}

impl Server {
    /// The servers of a new cluster, which have not started.
    pub(super) fn cluster<const N: usize>(kind: Kind, flags: &str) -> [Self; N] {
        let mut servers: [Self; N] = std::array::from_fn(|_| {
            let [client, peer, etcd] = free_loopback_addresses(3).unwrap().try_into().unwrap();
            let (folder, etcd) =
                (tempfile::tempdir().unwrap(), if kind == Kind::Etcd { client } else { etcd });
            Self { kind, folder, client, peer, etcd, flags: BTreeMap::new(), process: None }
        });
        let members = servers.iter().zip(1..).map(|(Self { client, peer, .. }, id)| match kind {
            Kind::Serve => format!("--member={id}={peer},{client}"),
            Kind::Etcd => format!("{id}=http://{peer}"),
        });
        let members: Vec<_> = members.collect();
        for (server, id) in servers.iter_mut().zip(1..) {
            let (etcd, peer) = (server.etcd, server.peer);
            if kind == Kind::Serve {
                run(server.raftmap(&format!("init --cluster=c --data=data --id={id}")).args(&members)).text();
                server.set(&format!(
                    "--data=data --insecure --etcd-listen={etcd} --log-format=json --election-timeout-ms=1000"
                ));
            } else {
                server.set(&format!("--data-dir=data --name={id} --initial-cluster={}", members.join(",")));
                server.set(&format!("--listen-client-urls=http://{etcd} --listen-peer-urls=http://{peer}"));
            }
            server.set(&format!("--ready-file=ready {flags}"));
        }
        servers
    }

    /// A cluster of one that serves requests.
    pub(super) fn start(kind: Kind, flags: &str) -> Self {
        let [mut server] = Self::cluster(kind, flags);
        server.restart();
        server
    }

    /// Adds or replaces flags for the next start.
    pub(super) fn set(&mut self, flags: &str) {
        for flag in flags.split_whitespace() {
            self.flags.insert(flag.split('=').next().unwrap().to_owned(), flag.to_owned());
        }
    }

    pub(super) fn unset(&mut self, flag: &str) {
        self.flags.remove(flag).unwrap();
    }

    /// Restarts with flags that `advice` must name. `coverage` looks for the calls of this function.
    #[track_caller]
    pub(super) fn follow(&mut self, flags: &str, advice: &str) {
        for flag in flags.split_whitespace() {
            let name = flag.trim_start_matches('-').split('=').next().unwrap();
            assert!(advice.contains(name), "{name} is not recommended by: {advice}");
        }
        self.set(flags);
        self.restart();
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn raftmap(&self, line: &str) -> Command {
        let mut command = program(RAFTMAP);
        command.args(line.split_whitespace()).current_dir(self.folder.path());
        command
    }

    pub(super) fn command(&self) -> Command {
        let mut command = self.raftmap(if self.kind == Kind::Serve { "serve" } else { "etcd" });
        command.args(self.flags.values()).arg("--stop-with-stdin");
        command
    }

    /// Starts the process, and waits until its ports are open.
    pub(super) fn spawn(&mut self, mut command: Command) {
        let ready = self.path("ready");
        let _absent = fs::remove_file(&ready);
        command.current_dir(self.folder.path()).stdin(Stdio::piped());
        let process = Process::with_log(&mut command, self.path("log"));
        self.process.insert(process).wait_for_ready_file(&ready);
    }

    /// The error of a start that must fail with `code`.
    #[track_caller]
    pub(super) fn start_error(&mut self, code: i32) -> String {
        let mut process = Process::with_log(self.command().stdin(Stdio::piped()), self.path("log"));
        assert_eq!(process.exit_code(), Some(code));
        self.process = None;
        self.log().lines().find(|line| line.starts_with("raftmap: ")).unwrap().to_owned()
    }

    pub(super) fn restart(&mut self) {
        self.stop();
        self.spawn(self.command());
        self.wait_until_ready();
    }

    pub(super) fn wait_until_ready(&self) {
        wait_until("the server is ready", || {
            let mut connection = self.send("GET /readyz", "");
            read_until(&mut connection, &["\r\n"]).contains("200 OK")
        });
    }

    pub(super) fn stop(&mut self) {
        if let Some(process) = &mut self.process {
            drop(process.child.stdin.take());
            assert_eq!(process.exit_code(), Some(0));
        }
        self.process = None;
    }

    pub(super) fn kill(&mut self) {
        self.process = None;
    }

    /// What it has logged since its last start.
    pub(super) fn log(&self) -> String {
        fs::read_to_string(self.path("log")).unwrap_or_default()
    }

    /// Waits for a log line with this text, and returns it.
    #[track_caller]
    pub(super) fn logged(&self, text: &str) -> String {
        let find =
            || self.log().lines().find(|line| line.contains(text) && line.ends_with('}')).map(str::to_owned);
        until(&format!("the log has {text:?}"), find)
    }

    /// Runs a command of `raftmap` as a client.
    pub(super) fn run(&self, line: &str) -> Ended {
        run(&mut self.raftmap(&format!("{line} --insecure --timeout-ms=60000 --endpoints={}", self.client)))
    }

    pub(super) fn etcd_client(&self) -> EtcdClient {
        EtcdClient::connect(&self.etcd.to_string())
    }

    /// Sends a request to the etcd port, on a new connection.
    pub(super) fn send(&self, method_and_path: &str, body: &str) -> TcpStream {
        let mut connection = TcpStream::connect(self.etcd).unwrap();
        let request = format!(
            "{method_and_path} HTTP/1.1\r\nhost: test\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        connection.write_all(request.as_bytes()).unwrap();
        connection
    }
}

/// Reads until one of `texts` has arrived, or the connection is closed.
pub(super) fn read_until(connection: &mut TcpStream, texts: &[&str]) -> String {
    connection.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    let (mut received, mut buffer) = (String::new(), [0; 4096]);
    while !texts.iter().any(|text| received.contains(text)) {
        match connection.read(&mut buffer).unwrap_or_else(|error| panic!("{error}, after {received:?}")) {
            0 => break,
            bytes => received += &String::from_utf8_lossy(&buffer[..bytes]),
        }
    }
    received
}
