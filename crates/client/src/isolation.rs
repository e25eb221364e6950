//! Keeps a test from real clusters while its test server runs.
//!
//! Other machines, and the ports of `RAFTMAP_ENDPOINTS`, are refused in the whole process, since a test can start threads
//! with runtimes of their own. A client of another local port is refused only on the test's runtime, and only if it is
//! older than the test server. On other runtimes, it may belong to a test that runs in parallel.
//!
//! For example, a test server has the port 5000, and `RAFTMAP_ENDPOINTS` is `localhost:7000`. Clients of `db1:5000` and of
//! `localhost:7000` fail. A proxy that the test starts on `localhost:6000` can be used.

use std::env;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use tokio::runtime::{Handle, Id};

use crate::lists::listed;
use crate::network::Endpoint;

static TESTS: Mutex<Vec<Test>> = Mutex::new(Vec::new());
/// Lets programs without a test server skip the lock.
static HAS_TESTS: AtomicBool = AtomicBool::new(false);

fn tests() -> MutexGuard<'static, Vec<Test>> {
    TESTS.lock().unwrap_or_else(PoisonError::into_inner)
}

struct Test {
    runtime: Id,
    began: Instant,
    server_port: u16,
    /// A real cluster can be on this machine too, or behind a forwarded port.
    real_ports: Vec<u16>,
}

/// Lasts as long as one test server.
pub struct Isolation {
    began: Instant,
    server_port: u16,
}

impl Isolation {
    /// For a server on this port of the loopback interface.
    pub fn begin(server_port: u16) -> Self {
        let real = env::var("RAFTMAP_ENDPOINTS").unwrap_or_default();
        let real_ports = listed(&real).flat_map(Endpoint::parse).map(|it| it.address().1).collect();
        let began = Instant::now();
        tests().push(Test { runtime: Handle::current().id(), began, server_port, real_ports });
        HAS_TESTS.store(true, Ordering::Relaxed);
        Self { began, server_port }
    }
}

impl Drop for Isolation {
    fn drop(&mut self) {
        tests().retain(|test| (test.began, test.server_port) != (self.began, self.server_port));
    }
}

/// Why a client must not send requests from the current runtime. A test's own client may use other local ports, such as
/// a proxy's.
pub(crate) fn refusal(endpoints: &[Endpoint], created: Instant) -> Option<String> {
    if !HAS_TESTS.load(Ordering::Relaxed) {
        return None;
    }
    let runtime = Handle::try_current().ok().map(|runtime| runtime.id());
    let tests = tests();
    let own = tests.iter().find(|test| Some(test.runtime) == runtime);
    let real_ports = &own.or(tests.first())?.real_ports;
    let is_allowed = |endpoint: &Endpoint| {
        let (host, port) = endpoint.address();
        let is_local = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
        let is_tests_own = own.is_none_or(|own| created >= own.began) && !real_ports.contains(&port);
        is_local && (is_tests_own || tests.iter().any(|test| test.server_port == port))
    };
    let refused = endpoints.iter().find(|endpoint| !is_allowed(endpoint))?.as_str();
    Some(format!(
        "a test server is running, so this client must not use {refused}, which may be a real cluster: use the test \
         server's `client()`, or connect to its `endpoint()`"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn other_machines_count_as_real_clusters() {
        let endpoint = |text| Endpoint::parse(text).unwrap();
        let _isolation = Isolation::begin(5000);
        for (text, is_real) in
            [("db1:5000", true), ("192.0.2.1:6000", true), ("[::1]:6000", false), ("localhost:5000", false)]
        {
            assert_eq!(refusal(&[endpoint(text)], Instant::now()).is_some(), is_real, "{text}");
        }
    }
}
