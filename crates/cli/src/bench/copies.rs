//! Measures how much requests slow down while a server that lost its state installs a snapshot.

use std::fs;
use std::time::Duration;

use raftmap_local_cluster::{LocalCluster, bytes_below};
use raftmap_node::node::NodeId;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::super::exit::Failure;
use super::load::Load;
use super::report::Summary;
use super::target::Targets;

/// How long installing a snapshot may take.
const COPY_TIMEOUT: Duration = Duration::from_secs(1800);
const POLL: Duration = Duration::from_millis(100);

/// Writes all keys of `load` and measures a baseline. Then deletes the state of a follower, and measures until it has
/// installed a snapshot.
pub(super) async fn measure(
    cluster: &mut LocalCluster,
    targets: &Targets,
    load: Load,
) -> Result<Summary, Failure> {
    load.fill(targets).await?;
    let normal = load.run(targets).await?;
    let leader = cluster.leader().await?;
    let follower = cluster.ids().into_iter().find(|id| *id != leader);
    let follower = follower.ok_or_else(|| Failure::Failed("there is no follower".to_owned()))?;
    cluster.stop(follower).await?;
    let bytes = remove_state(cluster, follower).map_err(|error| Failure::Failed(error.to_string()))?;
    cluster.start(follower).await?;
    let load = Load { warm_up: Duration::ZERO, ..load };
    let (meanwhile, took) = load.run_until(targets, wait_for_state(cluster, follower)).await?;
    let seconds = took?.as_secs_f64();

    // The latency of puts during the snapshot transfer, relative to the baseline.
    let [p50, p99] = [50.0, 99.0].map(|percentile| {
        let ratio = meanwhile.put_us(percentile) / normal.put_us(percentile).max(1.0);
        (ratio * 100.0).round() / 100.0
    });
    let json = json!({
        "state_bytes": bytes,
        "copy_seconds": seconds,
        "usual": normal.json(),
        "meanwhile": meanwhile.json(),
        "p50_ratio": p50,
        "p99_ratio": p99,
    });
    let text = format!(
        "normally:\n{}\nwhile a follower installs a snapshot from the leader ({} MiB, {seconds:.1} s):\n{}\n\
         latency of puts meanwhile: {p50} times the normal p50, {p99} times the normal p99",
        normal.text(),
        bytes >> 20,
        meanwhile.text(),
    );
    Ok(Summary { json, text, failure: normal.failure().or_else(|| meanwhile.failure()) })
}

/// Deletes the state of a server. Returns its size on disk.
fn remove_state(cluster: &LocalCluster, id: NodeId) -> std::io::Result<u64> {
    let mut bytes = 0;
    for entry in fs::read_dir(cluster.data_dir(id))? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with("state-") {
            bytes += bytes_below(&entry.path())?;
            fs::remove_dir_all(entry.path())?;
        }
    }
    Ok(bytes)
}

/// Waits until a server has a state. Returns how long that took.
async fn wait_for_state(cluster: &LocalCluster, id: NodeId) -> Result<Duration, Failure> {
    let began = Instant::now();
    while began.elapsed() < COPY_TIMEOUT {
        if cluster.status(id).await.is_some_and(|status| !status.state_lost) {
            return Ok(began.elapsed());
        }
        sleep(POLL).await;
    }
    Err(Failure::Failed(format!("server {id} has no state after {COPY_TIMEOUT:?}")))
}
