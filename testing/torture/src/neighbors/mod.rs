//! Well-behaved clients beside stalled, cancelling, flooding and greedy ones, on all ports of one server.
//!
//! Periods in which the neighbors misbehave alternate with shorter ones in which they do not. The well-behaved clients
//! must see no error, and must not be much slower in the former.

mod client;
mod grpc;
mod load;
mod resp;
mod target;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use futures::future::try_join_all;
use raftmap_local_cluster::LocalPlan;
use raftmap_raft::NodeId;
use serde::Serialize;
use tokio::time::sleep;

pub use self::client::{Client, LARGE_BYTES, Large, Unread, flood};
pub use self::grpc::{Call, Grpc};
pub(crate) use self::resp::Resp;
pub(crate) use self::target::text;
pub use self::target::{ALL_PORTS, Outcome, Port, Target};
use crate::error::{Failure, machine_error};

/// The longest period of misbehavior. The one before it is a quarter as long.
const PERIOD: Duration = Duration::from_secs(60);
/// How many times as long the 99th percentile may be. Runs of a single period are too short to judge that.
const SLOWER_TIMES_MAX: u32 = 3;
/// A server with ample memory stays below this while all its ports are full.
const MEMORY_MIB_MAX: u64 = 2048;

#[derive(Debug, Serialize)]
pub struct NeighborsReport {
    pub ports: BTreeMap<Port, PortReport>,
    /// The peak of the server's resident memory.
    pub memory_mib: u64,
}

/// The well-behaved clients of one port: beside honest neighbors, and beside misbehaving ones.
#[derive(Debug, Serialize)]
pub struct PortReport {
    pub requests: [usize; 2],
    pub p99_ms: [f64; 2],
}

/// Runs three servers in `folder`, whose first one has misbehaving clients for `time`.
///
/// # Errors
/// Returns the first failure.
pub async fn run(
    program: &Path,
    folder: &Path,
    time: Duration,
    report_line: impl Fn(String),
) -> Result<NeighborsReport, Failure> {
    const SERVER: NodeId = NodeId(1);
    let mut plan = LocalPlan::new(program, folder, 3).map_err(machine_error("find free ports"))?;
    plan.serve_arguments.extend(ALL_PORTS.map(Into::into));
    let mut cluster = plan.create()?;
    cluster.start_all().await?;
    cluster.agree(&cluster.ids()).await?;
    let targets = Target::all(&cluster, SERVER).map_err(Failure::Client)?;
    for target in &targets {
        let prepared = async { Client::connect(target).await?.put_large_values().await };
        prepared.await.map_err(Failure::Neighbors)?;
    }
    let mut latencies: BTreeMap<Port, [Vec<Duration>; 2]> = BTreeMap::new();
    let mut left = time;
    while !left.is_zero() {
        let length = left.min(PERIOD);
        left -= length;
        for (misbehaves, length) in [(false, length / 4), (true, length)] {
            let periods =
                targets.iter().cloned().map(|target| tokio::spawn(period(target, misbehaves, length)));
            let ended = try_join_all(periods).await.map_err(|error| Failure::Client(error.to_string()))?;
            for (target, measured) in targets.iter().zip(ended) {
                let measured = measured
                    .map_err(|error| Failure::Neighbors(format!("{:?} port: {error}", target.port)))?;
                latencies.entry(target.port).or_default()[usize::from(misbehaves)].extend(measured);
            }
        }
        report_line(format!(
            "{} s left: peak memory {} MiB",
            left.as_secs(),
            peak_memory_mib(cluster.pid(SERVER)?)?
        ));
    }
    let ports = latencies.into_iter().map(|(port, both)| {
        (port, PortReport { requests: both.each_ref().map(Vec::len), p99_ms: both.map(p99_ms) })
    });
    let report =
        NeighborsReport { ports: ports.collect(), memory_mib: peak_memory_mib(cluster.pid(SERVER)?)? };
    let is_slow =
        |port: &PortReport| time > PERIOD && port.p99_ms[1] > f64::from(SLOWER_TIMES_MAX) * port.p99_ms[0];
    if report.memory_mib > MEMORY_MIB_MAX || report.ports.values().any(is_slow) {
        return Err(Failure::Neighbors(format!("too slow, or too much memory: {report:?}")));
    }
    Ok(report)
}

/// Runs all clients of a port, and returns the latencies of the well-behaved one.
async fn period(target: Target, misbehaves: bool, length: Duration) -> Outcome<Vec<Duration>> {
    let mut neighbors = tokio::task::JoinSet::new();
    let [first, second, third] = [(); 3].map(|()| target.clone());
    neighbors.spawn(async move { ("stalling", load::stalling(&first, misbehaves).await) });
    neighbors.spawn(async move { ("flooding", load::flooding(&second, misbehaves).await) });
    neighbors.spawn(async move { ("greedy", load::greedy(&third).await) });
    let mut latencies = Vec::new();
    tokio::select! {
        Err(error) = load::well_behaved(&target, misbehaves, &mut latencies) => Err(error),
        Some(ended) = neighbors.join_next() => {
            let (name, Err(error)) = ended.map_err(text)?;
            Err(format!("the {name} neighbor: {error}"))
        }
        () = sleep(length) => Ok(()),
    }
    .map(|()| latencies)
}

fn p99_ms(mut latencies: Vec<Duration>) -> f64 {
    latencies.sort_unstable();
    latencies.get(latencies.len() * 99 / 100).map_or(f64::INFINITY, |latency| latency.as_secs_f64() * 1000.0)
}

/// # Errors
/// Fails if the process is gone.
pub fn peak_memory_mib(pid: u32) -> Result<u64, Failure> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).and_then(|status| {
        let kib = status
            .lines()
            .find_map(|line| line.strip_prefix("VmHWM:")?.trim().strip_suffix(" kB")?.parse().ok());
        kib.ok_or(std::io::ErrorKind::InvalidData.into())
    });
    status.map(|kib: u64| kib >> 10).map_err(machine_error("read the memory of a server"))
}
