//! A server for one test.
//!
//! ```no_run
//! use raftmap_client::Map;
//! use raftmap_client::testing::TestServer;
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let server = TestServer::start().await?;
//! let stock: Map<String, u32> = server.client().typed("stock");
//! stock.insert("apples", &3).await?;
//! # Ok(()) }
//! ```

use std::ffi::OsStr;
use std::io::{self, BufRead, BufReader, ErrorKind};
use std::process::{Child, ChildStderr, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, fmt, thread};

use serde::Deserialize;
use tokio::sync::oneshot;

use crate::client::Client;
#[doc(hidden)]
pub use crate::isolation::Isolation;
use crate::network::Endpoint;
use crate::security::Security;

const HOW_TO_GET_IT: &str = "put raftmap on PATH, or its path into RAFTMAP_BIN. To build it, run \
    `cargo install --locked --path crates/cli` in a clone of raftmap; its page docs/install.md has the other ways";

/// A server starts and stops in a fraction of a second, unless the machine is overloaded.
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// An empty, temporary server on free ports of this machine, without TLS.
///
/// Keep it in a variable until the test ends. When it is dropped, or this process is killed, the server exits and deletes
/// its data. Until then, clients that may lead to a real cluster fail, in all threads of this process.
#[must_use = "the server stops when this is dropped"]
pub struct TestServer {
    // Dropped before the process, so that it does not try to reconnect.
    client: Client,
    addresses: Addresses,
    _process: Process,
    _isolation: Isolation,
}

/// What `raftmap dev --for-test` prints.
#[derive(Debug, Deserialize)]
struct Addresses {
    endpoint: String,
    redis: String,
    etcd: String,
}

impl TestServer {
    /// Starts the program in `RAFTMAP_BIN`, or else `raftmap` on `PATH`, and connects to it. Other `RAFTMAP_` variables
    /// are ignored.
    ///
    /// # Errors
    /// Fails if the program is missing or cannot start. The message says what to do.
    pub async fn start() -> io::Result<Self> {
        let chosen = env::var_os("RAFTMAP_BIN").filter(|path| !path.is_empty());
        Self::start_program(chosen.as_deref().unwrap_or("raftmap".as_ref())).await
    }

    /// Like [`Self::start`], with the program at this path.
    ///
    /// # Errors
    /// Fails if the program is missing or cannot start.
    pub async fn start_program(program: impl AsRef<OsStr>) -> io::Result<Self> {
        let program = program.as_ref();
        let failed = |error: io::Error| {
            io::Error::new(
                error.kind(),
                format!("cannot start a test server with {}: {error}", program.display()),
            )
        };
        let (process, addresses) = Process::start(program).await.map_err(failed)?;
        let endpoint =
            Endpoint::parse(&addresses.endpoint).map_err(|error| failed(io::Error::other(error)))?;
        let isolation = Isolation::begin(endpoint.address().1);
        let client = Client::connect([&addresses.endpoint], Security::Insecure).await;
        let client = client.map_err(|error| failed(io::Error::other(error)))?;
        Ok(Self { client, addresses, _process: process, _isolation: isolation })
    }

    /// A client of this server.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// `host:port` for further clients of raftmap, which need [`Security::Insecure`].
    pub fn endpoint(&self) -> &str {
        &self.addresses.endpoint
    }

    /// The URL for Redis clients.
    pub fn redis_url(&self) -> String {
        format!("redis://{}", self.addresses.redis)
    }

    /// `host:port` for etcd clients.
    pub fn etcd_endpoint(&self) -> &str {
        &self.addresses.etcd
    }
}

impl fmt::Debug for TestServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TestServer").field(&self.addresses).finish()
    }
}

/// The server runs until its standard input is closed, which the system also does if this process is killed.
struct Process(Child);

impl Process {
    async fn start(program: &OsStr) -> io::Result<(Self, Addresses)> {
        let mut command = Command::new(program);
        command
            .args(["dev", "--for-test"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        for (name, _) in env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"RAFTMAP_")) {
            command.env_remove(name);
        }
        let child = command.spawn();
        let mut process =
            Self(child.map_err(|error| io::Error::new(error.kind(), format!("{error}: {HOW_TO_GET_IT}")))?);
        let (out, err) = process.0.stdout.take().zip(process.0.stderr.take()).ok_or(ErrorKind::BrokenPipe)?;
        let (report, started) = oneshot::channel();
        thread::Builder::new()
            .name("raftmap-test-server".to_owned())
            .spawn(|| read_output(out, err, report))?;
        let Ok(Ok(addresses)) = tokio::time::timeout(TIMEOUT, started).await else {
            process.0.kill()?;
            return Err(io::Error::new(ErrorKind::TimedOut, format!("it is not ready after {TIMEOUT:?}")));
        };
        Ok((process, addresses?))
    }
}

/// Reports the addresses, or why there are none. Then passes warnings on to the output of the test.
fn read_output(out: ChildStdout, err: ChildStderr, report: oneshot::Sender<io::Result<Addresses>>) {
    let errors = BufReader::new(err).lines().map_while(Result::ok);
    let first = BufReader::new(out).lines().map_while(Result::ok).next();
    let Some(line) = first else {
        let said = errors.collect::<Vec<_>>().join("\n");
        return drop(report.send(Err(io::Error::other(format!("it has exited: {said}")))));
    };
    let is_no_server =
        |_| io::Error::other(format!("it printed {line:?} instead of its addresses: {HOW_TO_GET_IT}"));
    drop(report.send(serde_json::from_str(&line).map_err(is_no_server)));
    errors.for_each(|line| eprintln!("{line}"));
}

impl Drop for Process {
    fn drop(&mut self) {
        drop(self.0.stdin.take());
        let deadline = Instant::now() + TIMEOUT;
        while matches!(self.0.try_wait(), Ok(None)) {
            if Instant::now() > deadline {
                // The next server deletes its data.
                let _has_exited = self.0.kill();
            }
            thread::sleep(POLL_INTERVAL);
        }
    }
}
