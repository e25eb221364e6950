//! Runs the program like a user.

use std::ffi::OsStr;
use std::io::{self, PipeReader, PipeWriter, Write};
use std::path::Path;
use std::process::{Command, Output, Stdio};

use raftmap_local_cluster::{LocalCluster, LocalPlan};
use raftmap_raft::NodeId;
use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
use tempfile::TempDir;

pub(crate) use crate::process::{TEST_TIMEOUT, wait_exit, wait_until};

/// The program, without environment variables that could affect it.
pub(crate) fn raftmap() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_raftmap"));
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("RAFTMAP_") {
            command.env_remove(name);
        }
    }
    command
}

/// Any program, without environment variables that could affect it.
pub(crate) fn program(name: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(name);
    command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    command
}

pub(crate) fn is_installed(name: &str) -> bool {
    program(name).arg("--help").output().is_ok()
}

/// The result of a command.
#[derive(Debug)]
pub(crate) struct Ended {
    pub(crate) code: Option<i32>,
    pub(crate) out: Vec<u8>,
    pub(crate) err: String,
}

impl Ended {
    fn new(output: Output) -> Self {
        let err = String::from_utf8(output.stderr).unwrap();
        Self { code: output.status.code(), out: output.stdout, err }
    }

    /// The output of a command that must succeed.
    pub(crate) fn text(self) -> String {
        assert_eq!(self.code, Some(0), "{self:?}");
        String::from_utf8(self.out).unwrap()
    }

    /// The output as JSON.
    pub(crate) fn json(self) -> serde_json::Value {
        serde_json::from_str(&self.text()).unwrap()
    }

    /// The output as JSON, of a command that must have left something out.
    pub(crate) fn incomplete_json(self) -> serde_json::Value {
        assert_eq!(self.code, Some(7), "{self:?}");
        serde_json::from_slice(&self.out).unwrap()
    }

    /// The error message of a command that must exit with `code`.
    #[track_caller]
    pub(crate) fn failure(self, code: i32) -> String {
        assert_eq!(self.code, Some(code), "{self:?}");
        self.err
    }
}

/// Runs `command` without input.
pub(crate) fn run(command: &mut Command) -> Ended {
    let output = command.stdin(Stdio::null()).output();
    Ended::new(
        output.unwrap_or_else(|error| panic!("cannot run {}: {error}", command.get_program().display())),
    )
}

/// Runs `command` with `input` on standard input.
pub(crate) fn run_with(command: &mut Command, input: &[u8]) -> Ended {
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(input).unwrap();
    Ended::new(child.wait_with_output().unwrap())
}

/// Writes a key with a Redis library.
pub(crate) fn redis_set(url: &str) -> redis::RedisResult<()> {
    let mut connection = redis::Client::open(url)?.get_connection_with_timeout(TEST_TIMEOUT)?;
    connection.set_read_timeout(Some(TEST_TIMEOUT))?;
    redis::cmd("SET").arg("greeting").arg("hello").exec(&mut connection)
}

/// A full pipe, which nothing reads.
pub(crate) fn full_pipe() -> (PipeReader, PipeWriter) {
    let (reader, mut writer) = io::pipe().unwrap();
    let flags = fcntl_getfl(&writer).unwrap();
    fcntl_setfl(&writer, flags | OFlags::NONBLOCK).unwrap();
    for bytes in [4096, 1] {
        while writer.write(&vec![b'.'; bytes]).is_ok() {}
    }
    fcntl_setfl(&writer, flags).unwrap();
    (reader, writer)
}

/// A cluster of one server, with certificates.
pub(crate) struct OneServer {
    pub(crate) cluster: LocalCluster,
    pub(crate) folder: TempDir,
}

pub(crate) const SERVER: NodeId = NodeId(1);

impl OneServer {
    pub(crate) fn start() -> Self {
        Self::start_with(&[])
    }

    /// Starts the server with additional arguments for `serve`.
    pub(crate) fn start_with(arguments: &[&str]) -> Self {
        Self::start_planned(|plan| plan.serve_arguments.extend(arguments.iter().map(Into::into)))
    }

    pub(crate) fn start_planned(change: impl FnOnce(&mut LocalPlan)) -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let folder = tempfile::tempdir().unwrap();
        let mut plan = LocalPlan::new(env!("CARGO_BIN_EXE_raftmap"), folder.path().join("c"), 1).unwrap();
        change(&mut plan);
        let mut cluster = plan.create().unwrap();
        runtime.block_on(cluster.start_all()).unwrap();
        Self { cluster, folder }
    }

    /// A command with the address of the server and a client's certificate in its environment.
    pub(crate) fn command<A: AsRef<OsStr>>(&self, arguments: impl IntoIterator<Item = A>) -> Command {
        let mut command = raftmap();
        command.args(arguments);
        command.env("RAFTMAP_ENDPOINTS", self.cluster.endpoints().join(","));
        command.env("RAFTMAP_CERTS", self.cluster.certs_dir());
        command
    }

    /// Runs a command whose arguments contain no spaces.
    pub(crate) fn run(&self, line: &str) -> Ended {
        run(&mut self.command(line.split_whitespace()))
    }

    /// Writes a file in the test's folder, and returns its path.
    pub(crate) fn file(&self, name: &str, content: impl AsRef<[u8]>) -> std::path::PathBuf {
        write(self.folder.path(), name, content)
    }
}

/// Writes a file in `folder`, and returns its path.
pub(crate) fn write(folder: &Path, name: &str, content: impl AsRef<[u8]>) -> std::path::PathBuf {
    let path = folder.join(name);
    std::fs::write(&path, content).unwrap();
    path
}
