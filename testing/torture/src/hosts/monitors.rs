//! Clients that observe the servers throughout a round, and loads. They report to the judge.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use fastrand::Rng;
use futures::future::join_all;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::host::Host;
use super::judge::Judge;
use super::ports::{CHECKS, Connection, PORTS, Ports};
use super::rule::Rule;
use crate::neighbors::Port;

/// The prefix of the keys whose acknowledged writes must survive.
pub(super) const KEPT: &str = "kept/";

const INTERVAL: Duration = Duration::from_millis(300);
/// These values do not pass a black hole.
const PROBE_BYTES: usize = 2_000;
/// One writer gives up soon, to notice a recovery. The other waits for a slow link.
const WRITE_TIMEOUTS: [Duration; 2] = [Duration::from_millis(1_500), Duration::from_secs(15)];
const LOAD_TIMEOUT: Duration = Duration::from_secs(30);
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);
/// A pause of the machine that can cause an election.
const STALL: Duration = Duration::from_millis(250);

#[derive(Clone)]
pub(super) struct SharedJudge(Arc<Mutex<Judge>>);

impl SharedJudge {
    pub(super) fn new(judge: Judge) -> Self {
        Self(Arc::new(Mutex::new(judge)))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Judge> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Observes a host until the tasks are dropped.
pub(super) fn observe(tasks: &mut JoinSet<()>, ports: &Ports, judge: &SharedJudge) {
    tasks.spawn(follow_leadership(ports.clone(), judge.clone()));
    for limit in WRITE_TIMEOUTS {
        tasks.spawn(keep_writing(ports.clone(), limit, judge.clone()));
    }
    for port in PORTS {
        tasks.spawn(keep_reading(ports.clone(), port, judge.clone()));
    }
}

pub(super) async fn notice_stalls(judge: SharedJudge) {
    const STEP: Duration = Duration::from_millis(20);
    loop {
        let began = Instant::now();
        sleep(STEP).await;
        if began.elapsed() > STEP + STALL {
            judge.lock().machine_stalled(Instant::now());
        }
    }
}

/// The term in which a server claims to lead.
pub(super) async fn leading_term(ports: &Ports) -> Option<u64> {
    let gauges = timeout(CHECK_TIMEOUT, ports.gauges(["raftmap_is_leader", "raftmap_term"])).await;
    if let Ok(Ok([Some(1), term])) = gauges { term } else { None }
}

async fn follow_leadership(ports: Ports, judge: SharedJudge) {
    loop {
        if let Some(term) = leading_term(&ports).await {
            judge.lock().leads(Instant::now(), ports.host, term);
        }
        sleep(INTERVAL).await;
    }
}

async fn keep_writing(ports: Ports, limit: Duration, judge: SharedJudge) {
    let mut connection = ports.connection(Port::Client);
    let value = random_bytes(PROBE_BYTES);
    for number in 0..u64::MAX {
        let key = format!("{KEPT}{}/{}/{number}", ports.host, limit.as_millis());
        let sent = judge.lock().sent(Instant::now());
        if let Ok(Ok(())) = timeout(limit, connection.put(vec![key.clone()], &value)).await {
            let mut judge = judge.lock();
            judge.wrote(sent, Instant::now(), 0);
            judge.acknowledged.push((key, Instant::now()));
        }
        sleep(INTERVAL).await;
    }
}

/// The names of the readiness checks that a server passes.
pub(super) async fn passed_checks(ports: &Ports) -> Vec<&'static str> {
    let run =
        async |(name, check)| (timeout(CHECK_TIMEOUT, ports.passes(check)).await == Ok(true)).then_some(name);
    join_all(CHECKS.map(run)).await.into_iter().flatten().collect()
}

async fn keep_reading(ports: Ports, port: Port, judge: SharedJudge) {
    let mut connection = ports.connection(port);
    loop {
        let last_error = Mutex::new("none".to_owned());
        tokio::select! {
            () = read_until_served(ports.host, &mut connection, &last_error, &judge) => {}
            () = expect_unready(&ports, port, &last_error, &judge) => {}
        }
        sleep(INTERVAL).await;
    }
}

async fn read_until_served(
    host: Host,
    connection: &mut Connection,
    last_error: &Mutex<String>,
    judge: &SharedJudge,
) {
    loop {
        let sent = judge.lock().sent(Instant::now());
        match connection.read().await {
            Ok(()) => return judge.lock().read(host, sent, Instant::now()),
            Err(error) => *last_error.lock().unwrap_or_else(PoisonError::into_inner) = error,
        }
        sleep(INTERVAL).await;
    }
}

/// Runs while a read is not served. A check must not pass every time, for longer than a server needs to notice.
async fn expect_unready(ports: &Ports, port: Port, last_error: &Mutex<String>, judge: &SharedJudge) {
    // For each check that keeps passing, when it first did.
    let mut passing: Vec<(&str, Instant)> = Vec::new();
    sleep(INTERVAL).await;
    loop {
        let asked_at = Instant::now();
        let passed = passed_checks(ports).await;
        let since = |name| {
            passing.iter().find(|(known, _)| *known == name).map_or_else(Instant::now, |(_, since)| *since)
        };
        passing = passed.into_iter().map(|name| (name, since(name))).collect();
        {
            let mut judge = judge.lock();
            let wrong = passing.iter().filter(|(_, since)| judge.must_have_noticed(*since, asked_at));
            let (names, times): (Vec<&str>, Vec<Instant>) = wrong.copied().unzip();
            if let Some(since) = times.into_iter().max() {
                let text = format!(
                    "server {} passed {} from {} to {}, but served no read on the {port:?} port; last error: {}",
                    ports.host,
                    names.join(", "),
                    judge.time(since),
                    judge.time(asked_at),
                    last_error.lock().unwrap_or_else(PoisonError::into_inner)
                );
                judge.violated(Rule::ReadyServes, Some(ports.host), text);
            }
        }
        // Each check costs a handshake, and a server that is not ready needs no close watch.
        sleep(if passing.is_empty() { 4 * INTERVAL } else { 2 * INTERVAL }).await;
    }
}

/// Clients that write new keys at the leader, each with one request at a time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Load {
    pub(super) port: Port,
    pub(super) clients: usize,
    pub(super) keys_per_request: usize,
    pub(super) value_bytes: usize,
    pub(super) pause: Duration,
}

impl Load {
    pub(super) fn request_bytes(self) -> u64 {
        (self.keys_per_request * self.value_bytes) as u64
    }

    /// Writes until the tasks are dropped.
    pub(super) fn start(self, hosts: &[Ports], judge: &SharedJudge) -> JoinSet<()> {
        (0..self.clients).map(|_| self.write(hosts.to_vec(), judge.clone())).collect()
    }

    async fn write(self, hosts: Vec<Ports>, judge: SharedJudge) {
        let mut connections: Vec<Connection> =
            hosts.iter().map(|ports| ports.connection(self.port)).collect();
        let value = random_bytes(self.value_bytes);
        // Keys ascend, as in an import. Random ones would keep the leader busy with merges.
        let prefix = format!("load/{:08x}", fastrand::u32(..));
        let mut keys = (0_u64..).map(|number| format!("{prefix}/{number:09}"));
        loop {
            let keys = keys.by_ref().take(self.keys_per_request).collect();
            let leader = judge.lock().leader();
            let sent = judge.lock().sent(Instant::now());
            let put = connections[usize::from(leader) - 1].put(keys, &value);
            if let Ok(Ok(())) = timeout(LOAD_TIMEOUT, put).await {
                judge.lock().wrote(sent, Instant::now(), self.request_bytes());
                sleep(self.pause).await;
            } else {
                sleep(Duration::from_secs(1)).await;
            }
        }
    }
}

/// Bytes that do not compress.
fn random_bytes(size: usize) -> Bytes {
    let mut bytes = vec![0; size];
    Rng::new().fill(&mut bytes);
    bytes.into()
}
