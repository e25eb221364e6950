//! One member of a cluster, started with etcd's flags.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;

use data_encoding::BASE64;
use raftmap_node::free_loopback_addresses;
use rustix::process::Signal;
use rustls::ClientConfig;
use serde_json::{Value, json};

use super::http;
use crate::process::Process;
use crate::support::{program, wait_until};

pub(super) const READY: &str = "ready to serve client requests";
/// How the error of a call begins if its connection has failed.
pub(super) const NO_RESPONSE: &str = "no response";

/// With this timeout, a busy machine does not change the leader. Unlike in etcd, the first election does not wait for it.
const WITH_STEADY_LEADER: [&str; 3] = ["etcd", "--election-timeout", "5000"];

/// It is killed on drop.
pub(super) struct Member {
    pub(super) name: String,
    /// Its working directory, which all members share.
    pub(super) folder: PathBuf,
    pub(super) client: SocketAddr,
    pub(super) peer: SocketAddr,
    pub(super) scheme: &'static str,
    /// Whether it runs the `etcd` that is installed.
    pub(super) is_real: bool,
    /// Further flags, which come last.
    pub(super) flags: String,
    /// How the test connects, if the scheme is `https`.
    pub(super) tls: Option<Arc<ClientConfig>>,
    process: Option<Process>,
}

/// Members that know each other, and have not started.
pub(super) fn cluster<const N: usize>(folder: &Path, scheme: &'static str) -> [Member; N] {
    let mut members: [Member; N] =
        std::array::from_fn(|index| Member::new(folder, &format!("m{index}"), scheme));
    let flags = initial_cluster(&members.each_ref());
    members.iter_mut().for_each(|member| member.flags.clone_from(&flags));
    members
}

/// Members with etcd's election timeout, for a test that waits for an election, or for a leader to step down.
pub(super) fn cluster_for_failover<const N: usize>(folder: &Path) -> [Member; N] {
    let mut members = cluster(folder, "http");
    members.iter_mut().for_each(|member| member.flags += " --election-timeout 1000");
    members
}

pub(super) fn initial_cluster(members: &[&Member]) -> String {
    let all: Vec<_> = members.iter().map(|member| format!("{}={}", member.name, member.peer_url())).collect();
    format!("--initial-cluster {}", all.join(","))
}

pub(super) fn start_all(members: &mut [Member]) {
    members.iter_mut().for_each(Member::spawn);
    members.iter().for_each(|member| member.wait_for_log(READY));
}

pub(super) fn base64(text: &str) -> String {
    BASE64.encode(text.as_bytes())
}

impl Member {
    pub(super) fn new(folder: &Path, name: &str, scheme: &'static str) -> Self {
        let [client, peer] = free_loopback_addresses(2).unwrap().try_into().unwrap();
        Self {
            name: name.to_owned(),
            folder: folder.to_owned(),
            client,
            peer,
            scheme,
            is_real: false,
            flags: String::new(),
            tls: None,
            process: None,
        }
    }

    pub(super) fn peer_url(&self) -> String {
        format!("{}://{}", self.scheme, self.peer)
    }

    pub(super) fn client_url(&self) -> String {
        format!("{}://{}", self.scheme, self.client)
    }

    pub(super) fn data_dir(&self) -> PathBuf {
        self.folder.join(format!("{}.etcd", self.name))
    }

    pub(super) fn command(&self) -> Command {
        let mut command = program(if self.is_real { "etcd" } else { env!("CARGO_BIN_EXE_raftmap") });
        let (name, client, peer, more) = (&self.name, self.client_url(), self.peer_url(), &self.flags);
        let flags = format!(
            "--name {name} --listen-client-urls {client} --advertise-client-urls {client} --listen-peer-urls {peer} \
             --initial-advertise-peer-urls {peer} {more}"
        );
        command
            .args(if self.is_real { &[][..] } else { &WITH_STEADY_LEADER })
            .args(flags.split_whitespace())
            .current_dir(&self.folder);
        command
    }

    pub(super) fn spawn(&mut self) {
        self.spawn_as(self.command());
    }

    pub(super) fn spawn_as(&mut self, mut command: Command) {
        assert!(self.process.is_none(), "{} is running", self.name);
        self.process = Some(Process::with_log(command.stdin(Stdio::null()), self.log_file()));
    }

    pub(super) fn start(&mut self) {
        start_all(std::slice::from_mut(self));
    }

    /// Starts it as a new member of the cluster of `others`.
    pub(super) fn spawn_to_join(&mut self, others: &[&Self]) {
        let initial = initial_cluster(&[others, &[&*self]].concat());
        self.flags = format!("{} {initial} --initial-cluster-state existing", self.flags);
        self.spawn();
    }

    fn log_file(&self) -> PathBuf {
        self.folder.join(format!("{}.log", self.name))
    }

    /// What it has logged since its last start.
    pub(super) fn log(&self) -> String {
        fs::read_to_string(self.log_file()).unwrap_or_default()
    }

    #[track_caller]
    pub(super) fn wait_for_log(&self, text: &str) {
        wait_until(&format!("{} logs {text:?}", self.name), || self.log().contains(text));
    }

    pub(super) fn signal(&self, signal: Signal) {
        self.process.as_ref().unwrap().signal(signal);
    }

    pub(super) fn has_exited(&mut self) -> bool {
        self.process.as_mut().unwrap().has_exited()
    }

    /// Waits for its exit, and returns the code.
    #[track_caller]
    pub(super) fn exit_code(&mut self) -> Option<i32> {
        self.process.take().unwrap().exit_code()
    }

    pub(super) fn stop(&mut self) {
        if self.is_real {
            // etcd is ready before it handles signals. Until then, it would not shut down cleanly.
            self.wait_for_log("notifying init daemon");
        }
        self.signal(Signal::TERM);
        let code = self.exit_code();
        assert!(self.is_real || code == Some(0), "{code:?}");
    }

    /// The status and the body of the response, or why there is none.
    pub(super) fn http(
        &self,
        method_and_path: &str,
        headers: &str,
        body: &str,
    ) -> Result<(u16, String), String> {
        let request = http::request(self.client, method_and_path, headers, body);
        http::send(self.client, self.tls.clone(), &request).map_err(|error| format!("{NO_RESPONSE}: {error}"))
    }

    pub(super) fn get(&self, path: &str) -> Result<(u16, String), String> {
        self.http(&format!("GET {path}"), "", "")
    }

    /// The response to a call with a token, which may be empty, or the text of its error.
    pub(super) fn call_as(&self, token: &str, method: &str, request: &Value) -> Result<Value, String> {
        // What `curl --data` sends, as in etcd's manual.
        let mut headers = "Content-Type: application/x-www-form-urlencoded\r\n".to_owned();
        if !token.is_empty() {
            headers += &format!("Authorization: {token}\r\n");
        }
        let (_, text) = self.http(&format!("POST /v3/{method}"), &headers, &request.to_string())?;
        let response: Value = serde_json::from_str(&text).map_err(|_| text.clone())?;
        if response.get("code").is_some() || response.get("error").is_some() {
            Err(text)
        } else {
            Ok(response)
        }
    }

    #[track_caller]
    pub(super) fn call(&self, method: &str, request: &Value) -> Value {
        self.call_as("", method, request).unwrap()
    }

    /// Members only change when the others have been connected for some seconds.
    #[track_caller]
    pub(super) fn call_when_healthy(&self, method: &str, request: &Value) -> Value {
        let mut result = Ok(Value::Null);
        wait_until("the cluster is healthy", || {
            result = self.call_as("", method, request);
            !result.as_ref().is_err_and(|error| error.contains("unhealthy cluster"))
        });
        result.unwrap()
    }

    #[track_caller]
    pub(super) fn refuses(&self, token: &str, method: &str, request: &Value, expected: &str) {
        let error = self.call_as(token, method, request).unwrap_err();
        assert!(error.contains(expected), "{method}: {error}");
    }

    #[track_caller]
    pub(super) fn put(&self, key: &str, value: &str) {
        self.call("kv/put", &json!({ "key": base64(key), "value": base64(value) }));
    }

    #[track_caller]
    pub(super) fn has(&self, key: &str) -> bool {
        self.call("kv/range", &json!({ "key": base64(key) }))["count"] == "1"
    }

    #[track_caller]
    pub(super) fn id(&self) -> Value {
        self.call("maintenance/status", &json!({}))["header"]["member_id"].clone()
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        // A running process prints the log itself.
        if self.process.is_none() && std::thread::panicking() {
            println!("--- {}\n{}", self.name, self.log());
        }
    }
}
