//! Server processes, and a client of etcd's JSON gateway.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::{BASE64, HEXLOWER};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
pub(crate) const POLL: Duration = Duration::from_millis(10);

#[track_caller]
pub(crate) fn until<T>(what: &str, mut probe: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(found) = probe() {
            return found;
        }
        assert!(Instant::now() < deadline, "waited {TIMEOUT:?} for {what}");
        thread::sleep(POLL);
    }
}

/// The samples have fixed addresses, so only one runs at a time: that of the test with this lock.
pub(crate) fn take_turn() -> File {
    let file = File::create(concat!(env!("CARGO_TARGET_TMPDIR"), "/releases.lock")).unwrap();
    file.lock().unwrap();
    file
}

pub(crate) fn sha256(text: &str) -> String {
    HEXLOWER.encode(digest(&SHA256, text.as_bytes()).as_ref())
}

pub(crate) fn encode(text: &str) -> String {
    BASE64.encode(text.as_bytes())
}

pub(crate) fn decode(bytes: &Value) -> String {
    String::from_utf8(BASE64.decode(bytes.as_str().unwrap().as_bytes()).unwrap()).unwrap()
}

/// The gateway writes 64-bit numbers as strings.
pub(crate) fn number(text: &Value) -> u64 {
    text.as_str().unwrap().parse().unwrap()
}

/// It is killed on drop, and prints its log if the test has failed.
pub(crate) struct Server {
    process: Child,
    log: PathBuf,
}

impl Server {
    pub(crate) fn spawn(command: &mut Command, log: PathBuf) -> Self {
        let file = File::options().create(true).append(true).open(&log).unwrap();
        Self { process: command.stdin(Stdio::null()).stderr(file).spawn().unwrap(), log }
    }

    pub(crate) fn stop(&mut self) {
        kill_process(Pid::from_child(&self.process), Signal::TERM).unwrap();
        let status = until("a server's exit", || self.process.try_wait().unwrap());
        assert!(status.success(), "{status}");
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _exited = self.process.kill().and_then(|()| self.process.wait());
        if thread::panicking() {
            println!("--- {}\n{}", self.log.display(), fs::read_to_string(&self.log).unwrap_or_default());
        }
    }
}

/// A client of one server, without retries.
#[derive(Clone)]
pub(crate) struct Gateway {
    pub(crate) address: SocketAddr,
    pub(crate) token: String,
}

impl Gateway {
    pub(crate) fn when_ready(address: SocketAddr) -> Self {
        let gateway = Self { address, token: String::new() };
        until("a ready server", || gateway.http("GET /readyz", "").ok());
        gateway
    }

    /// Uses HTTP/1.0, whose response ends with the connection.
    pub(crate) fn http(&self, method_and_path: &str, body: &str) -> io::Result<String> {
        let (Self { address, token }, length) = (self, body.len());
        let headers = format!("host: {address}\r\nauthorization: {token}\r\ncontent-length: {length}");
        let (mut stream, mut response) = (TcpStream::connect(address)?, String::new());
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.write_all(format!("{method_and_path} HTTP/1.0\r\n{headers}\r\n\r\n{body}").as_bytes())?;
        stream.read_to_string(&mut response)?;
        match response.split_once("\r\n\r\n") {
            Some((head, body)) if head.split(' ').nth(1) == Some("200") => Ok(body.to_owned()),
            _ => Err(io::Error::other(response)),
        }
    }

    pub(crate) fn try_call(&self, method: &str, request: &Value) -> io::Result<Value> {
        Ok(serde_json::from_str(&self.http(&format!("POST /v3/{method}"), &request.to_string())?)?)
    }

    #[track_caller]
    pub(crate) fn call(&self, method: &str, request: &Value) -> Value {
        self.try_call(method, request).unwrap()
    }
}
