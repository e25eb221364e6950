//! The lock on the samples' addresses, and a client of etcd's JSON gateway.

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::{BASE64, HEXLOWER};
use serde_json::Value;
use tokio::net::TcpSocket;

use crate::process::{TEST_TIMEOUT, until};

pub(crate) const POLL: Duration = Duration::from_millis(10);

/// The samples have fixed addresses, so only one runs at a time: that of the test with this lock.
pub(crate) fn reserve_fixed_ports() -> File {
    let file = File::create(concat!(env!("CARGO_TARGET_TMPDIR"), "/releases.lock")).unwrap();
    file.lock().unwrap();
    file
}

/// Keeps the system from giving these ports to outgoing connections. A server can still listen on them. A connection
/// that has one already keeps it for a minute after its end.
pub(crate) fn reserve(ports: &[u16]) -> Vec<TcpSocket> {
    let (deadline, mut missing, mut reserved) =
        (Instant::now() + 5 * TEST_TIMEOUT, ports.to_vec(), Vec::new());
    while !missing.is_empty() {
        assert!(Instant::now() < deadline, "the ports {missing:?} stay in use");
        missing.retain(|&port| {
            let socket = TcpSocket::new_v4().unwrap();
            socket.set_reuseaddr(true).unwrap();
            socket.bind(([127, 0, 0, 1], port).into()).map(|()| reserved.push(socket)).is_err()
        });
        std::thread::sleep(POLL);
    }
    reserved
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
        stream.set_read_timeout(Some(TEST_TIMEOUT))?;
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
