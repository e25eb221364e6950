//! Measures how long a change takes to reach watchers, and how much watchers slow down puts.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::ValueEnum;
use raftmap_local_cluster::LocalCluster;
use serde_json::{Value, json};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::super::exit::Failure;
use super::coordination::Coordinator;
use super::keys::{PREFIX, key};
use super::latencies::{Calls, ms};
use super::load::Load;
use super::report::Summary;
use super::target::Targets;

/// The pause between two changes, so that the servers are idle before each.
const PAUSE: Duration = Duration::from_millis(20);
/// How long a change may take to reach all watchers.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(60);
/// How many watches are started at the same time.
const OPENING_MAX: usize = 256;

/// What the watchers do while puts are measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Beside {
    /// All watch one key, which does not change
    Idle,
    /// Each watches one of the keys that are put
    Busy,
}

/// The time from the acknowledgement of a put until its change arrives at the watchers. A change that arrives earlier
/// counts as 0.
struct WatchReport {
    watchers: u32,
    connections: u16,
    /// All arrivals.
    each: Calls,
    /// The last arrival of each change.
    last: Calls,
    /// The last arrival of each change, measured from when the put was sent. Changes can arrive before the
    /// acknowledgement.
    last_from_sending: Calls,
    /// The memory of all local servers, before and while there are watchers.
    memory_kib: Option<[u64; 2]>,
}

/// The revision of a change, and when it arrived at a watcher.
type Arrival = (u64, Instant);
/// A watcher sends this in place of a revision once its watch has started.
const STARTED: u64 = u64::MAX;
type Arrivals = mpsc::UnboundedSender<Result<Arrival, Failure>>;

/// Repeatedly puts one key that `watchers` watch.
pub(super) async fn measure(
    mut cluster: Option<&mut LocalCluster>,
    targets: &Targets,
    load: Load,
    watchers: u32,
) -> Result<Summary, Failure> {
    let (key, client) = (Bytes::from(format!("{PREFIX}watched")), Coordinator::of_client(targets, 0).await?);
    client.put(key.clone(), Vec::new()).await?;
    let before = cluster.as_deref_mut().map(memory_kib).transpose()?;
    let (sender, mut arrivals) = mpsc::unbounded_channel();
    let _watching = watch_all(targets, watchers, |_| key.clone(), &sender).await?;
    drop(sender);
    wait_for_all(&mut arrivals, watchers, STARTED).await?;
    let watched = cluster.map(memory_kib).transpose()?;
    let [mut each, mut last, mut last_from_sending] = [Calls::default(), Calls::default(), Calls::default()];
    let until = Instant::now() + load.measured;
    while Instant::now() < until {
        sleep(PAUSE).await;
        let sent = Instant::now();
        let revision = client.put(key.clone(), vec![b'x'; load.value_bytes as usize]).await?;
        let acknowledged = Instant::now();
        let all = wait_for_all(&mut arrivals, watchers, revision).await?;
        let latency = |at: Instant| at.saturating_duration_since(acknowledged);
        all.iter().for_each(|at| each.record(latency(*at)));
        let at_last = all.into_iter().max().unwrap_or(acknowledged);
        last.record(latency(at_last));
        last_from_sending.record(at_last - sent);
    }
    let memory_kib = before.zip(watched).map(|(before, watched)| [before, watched]);
    let report =
        WatchReport { watchers, connections: load.connections, each, last, last_from_sending, memory_kib };
    Ok(Summary { json: report.json(), text: report.text(), failure: None })
}

/// Measures puts to all keys before, while and after there are watchers.
pub(super) async fn measure_beside(
    targets: &Targets,
    load: Load,
    watchers: u32,
    beside: Beside,
) -> Result<Summary, Failure> {
    load.fill(targets).await?;
    let before = load.run(targets).await?.puts_per_second();
    let watched = |n| match beside {
        Beside::Idle => Bytes::from(format!("{PREFIX}watched")),
        Beside::Busy => key(n % load.keys),
    };
    let (sender, mut arrivals) = mpsc::unbounded_channel();
    let mut watching = watch_all(targets, watchers, watched, &sender).await?;
    wait_for_all(&mut arrivals, watchers, STARTED).await?;
    let draining = tokio::spawn(async move { while arrivals.recv().await.is_some() {} });
    let beside = load.run(targets).await?.puts_per_second();
    watching.shutdown().await;
    draining.abort();
    let after = load.run(targets).await?.puts_per_second();

    // The rate with watchers, relative to that without them.
    let ratio = (200.0 * beside / (before + after)).round() / 100.0;
    let json = json!({ "watchers": watchers, "puts_per_second": [before, beside, after], "ratio": ratio });
    let text = format!(
        "{beside:.0} puts/s beside {watchers} watchers, {before:.0} before and {after:.0} after them: {:.0} %",
        100.0 * ratio
    );
    Ok(Summary { json, text, failure: None })
}

/// Starts the watches. Each watcher reports its start, and then every change.
async fn watch_all(
    targets: &Targets,
    watchers: u32,
    key: impl Fn(u32) -> Bytes,
    arrivals: &Arrivals,
) -> Result<JoinSet<()>, Failure> {
    let (mut watching, opening) = (JoinSet::new(), Arc::new(Semaphore::new(OPENING_MAX)));
    for n in 0..watchers {
        let client = Coordinator::of_client(targets, n as usize).await?;
        watching.spawn(watch(client, key(n), Arc::clone(&opening), arrivals.clone()));
    }
    Ok(watching)
}

async fn watch(client: Coordinator, key: Bytes, opening: Arc<Semaphore>, arrivals: Arrivals) {
    let turn = opening.acquire_owned().await;
    let mut watching = match client.watch(key).await {
        Ok(watching) => watching,
        Err(error) => return drop(arrivals.send(Err(error))),
    };
    drop(turn);
    if arrivals.send(Ok((STARTED, Instant::now()))).is_err() {
        return;
    }
    loop {
        let arrival = match watching.next().await {
            Ok(Some(revision)) => Ok((revision, Instant::now())),
            Ok(None) => return,
            Err(error) => Err(error),
        };
        let has_failed = arrival.is_err();
        if arrivals.send(arrival).is_err() || has_failed {
            return;
        }
    }
}

/// Waits until the change of `revision` has arrived at every watcher.
async fn wait_for_all(
    arrivals: &mut mpsc::UnboundedReceiver<Result<Arrival, Failure>>,
    watchers: u32,
    revision: u64,
) -> Result<Vec<Instant>, Failure> {
    let mut all = Vec::with_capacity(watchers as usize);
    while all.len() < watchers as usize {
        let late = |_| {
            Failure::Failed(format!("{} of {watchers} watchers heard nothing", watchers as usize - all.len()))
        };
        let arrival = timeout(ARRIVAL_TIMEOUT, arrivals.recv()).await.map_err(late)?;
        let (through, at) = arrival.ok_or_else(|| Failure::Failed("the watches ended".to_owned()))??;
        if through >= revision {
            all.push(at);
        }
    }
    Ok(all)
}

/// The anonymous memory of all servers, without file caches.
fn memory_kib(cluster: &mut LocalCluster) -> Result<u64, Failure> {
    let mut sum = 0;
    for id in cluster.ids() {
        let usage = raftmap_os::memory::usage(cluster.pid(id)?);
        let usage = usage.ok_or_else(|| Failure::Failed(format!("the memory of server {id} is unknown")))?;
        sum += usage.anonymous_bytes >> 10;
    }
    Ok(sum)
}

impl WatchReport {
    fn json(&self) -> Value {
        json!({
            "watchers": self.watchers,
            "connections": self.connections,
            "changes": self.last.count(),
            "p50_us": self.each.latency_us(50.0),
            "p99_us": self.each.latency_us(99.0),
            "last_p50_us": self.last.latency_us(50.0),
            "last_max_us": self.last.latency_us(100.0),
            "last_from_sending_p50_us": self.last_from_sending.latency_us(50.0),
            "memory_kib": self.memory_kib,
        })
    }

    fn text(&self) -> String {
        let mut text = format!(
            "watchers {} · connections {} · changes {}\n\
             from the acknowledgement of a put to a watcher: p50 {} ms, p99 {} ms\n\
             until the last watcher has it: p50 {} ms, longest {} ms",
            self.watchers,
            self.connections,
            self.last.count(),
            ms(self.each.latency_us(50.0)),
            ms(self.each.latency_us(99.0)),
            ms(self.last.latency_us(50.0)),
            ms(self.last.latency_us(100.0)),
        );
        if let Some([before, watched]) = self.memory_kib {
            text += &format!(
                "\nmemory of all servers: {} MiB before, {} MiB with the watchers",
                before >> 10,
                watched >> 10
            );
        }
        text
    }
}
