//! Measures how long writes are interrupted when the leader is killed, shut down or paused.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use clap::ValueEnum;
use raftmap_client::Client;
use raftmap_local_cluster::LocalCluster;
use serde_json::json;
use tokio::task::JoinSet;

use super::super::exit::Failure;
use super::keys::key;
use super::load::Load;
use super::report::Summary;

/// What happens to the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum LeaderEvent {
    /// Killed with SIGKILL
    Kill,
    /// Shut down with SIGTERM: it transfers leadership first
    Stop,
    /// Paused with SIGSTOP: it stops responding, its connections stay open
    Pause,
}

/// How long the load runs before an event, and after writes are acknowledged again. Every gap caused by the event has
/// ended by then.
const SETTLE_TIME: Duration = Duration::from_secs(1);
/// How long it may take until writes are acknowledged again.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(5);

/// The acknowledgements of all clients' writes: the latest one, the longest gap, and the counts.
#[derive(Debug)]
struct Acknowledged {
    last: Instant,
    longest_gap: Duration,
    writes: u64,
    failed: u64,
}

impl Acknowledged {
    fn record(&mut self, now: Instant) {
        self.longest_gap = self.longest_gap.max(now.saturating_duration_since(self.last));
        self.last = self.last.max(now);
        self.writes += 1;
    }
}

type Shared = Arc<Mutex<Acknowledged>>;

fn with<T>(shared: &Shared, what: impl FnOnce(&mut Acknowledged) -> T) -> T {
    what(&mut shared.lock().unwrap_or_else(PoisonError::into_inner))
}

/// Runs `load` against `cluster`, and causes `event` at the leader `count` times.
pub(super) async fn measure(
    cluster: &mut LocalCluster,
    connections: &[Client],
    load: Load,
    event: LeaderEvent,
    count: u16,
) -> Result<Summary, Failure> {
    let initial = Acknowledged { last: Instant::now(), longest_gap: Duration::ZERO, writes: 0, failed: 0 };
    let shared: Shared = Arc::new(Mutex::new(initial));
    let mut writers = JoinSet::new();
    for client in connections.iter().cycle().take(usize::from(load.clients)) {
        writers.spawn(write(client.clone(), load, Arc::clone(&shared)));
    }
    let mut gaps = Vec::new();
    for _ in 0..count {
        gaps.push(cause_event(cluster, &shared, event).await?);
    }
    writers.abort_all();
    let (writes, failed) = with(&shared, |shared| (shared.writes, shared.failed));

    let mut sorted_ms: Vec<f64> = gaps.iter().map(|gap| (gap.as_secs_f64() * 1e4).round() / 10.0).collect();
    sorted_ms.sort_by(f64::total_cmp);
    let [shortest, median, longest] = [0, gaps.len() / 2, gaps.len() - 1].map(|index| sorted_ms[index]);
    let json = json!({
        "event": format!("{event:?}").to_lowercase(),
        "clients": load.clients,
        "value_bytes": load.value_bytes,
        "gaps_ms": sorted_ms,
        "median_gap_ms": median,
        "writes": writes,
        "failed": failed,
    });
    let text = format!(
        "event {event:?} at the leader, {count} times, with {} clients · {writes} writes, {failed} failed\n\
         longest gap between two acknowledged writes: median {median} ms, shortest {shortest} ms, longest {longest} ms",
        load.clients,
    );
    Ok(Summary { json, text, failure: (failed > 0).then(|| format!("{failed} writes failed")) })
}

async fn write(client: Client, load: Load, shared: Shared) {
    let value = vec![b'x'; load.value_bytes as usize];
    loop {
        let written = client.put(key(fastrand::u32(..load.keys)), value.clone()).await;
        let now = Instant::now();
        with(&shared, |shared| match written {
            Ok(_) => shared.record(now),
            Err(_) => shared.failed += 1,
        });
    }
}

/// Causes one event. Returns the gap.
async fn cause_event(
    cluster: &mut LocalCluster,
    shared: &Shared,
    event: LeaderEvent,
) -> Result<Duration, Failure> {
    let leader = cluster.leader().await?;
    tokio::time::sleep(SETTLE_TIME).await;
    let before = with(shared, |shared| {
        shared.longest_gap = Duration::ZERO;
        shared.writes
    });
    match event {
        LeaderEvent::Kill => cluster.kill(leader)?,
        LeaderEvent::Pause => cluster.pause(leader)?,
        LeaderEvent::Stop => drop(cluster.stop(leader).await?),
    }
    let event_at = Instant::now();
    while with(shared, |shared| shared.writes == before || shared.last < event_at) {
        if event_at.elapsed() > RECOVERY_TIMEOUT {
            return Err(Failure::Failed(format!("no write was acknowledged within {RECOVERY_TIMEOUT:?}")));
        }
        tokio::time::sleep(POLL).await;
    }
    tokio::time::sleep(SETTLE_TIME).await;
    let gap = with(shared, |shared| shared.longest_gap);
    match event {
        LeaderEvent::Kill | LeaderEvent::Stop => cluster.start(leader).await?,
        LeaderEvent::Pause => cluster.resume(leader)?,
    }
    Ok(gap)
}
