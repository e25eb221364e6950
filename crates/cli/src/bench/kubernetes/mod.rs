//! `raftmap bench kubernetes`: the calls of a Kubernetes API server, on etcd's API. Everything runs on one thread.

mod create;
mod grpc;
mod ledger;
mod list;
mod objects;
mod pause;
mod tally;
mod update;
mod usage;
mod watches;

use std::time::Duration;

use clap::{Args, Subcommand};
use http::uri::Authority;
use serde_json::{Map, Value};
use tokio::task::LocalSet;

use super::latencies::{Calls, ms};
use crate::connect::block_on;
use crate::exit::Failure;
use crate::output;

/// How long to wait for a store that makes no progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Measure the calls of a Kubernetes API server, on the etcd port or on etcd
///
/// Use an empty store, never that of a real cluster: the keys start with /registry/ and are not deleted afterwards.
#[derive(Args)]
pub(super) struct Kubernetes {
    #[command(flatten)]
    cluster: Cluster,

    #[command(subcommand)]
    step: Step,
}

#[derive(Args)]
struct Cluster {
    /// Addresses of etcd's API, without TLS; calls go to each in turn
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', required = true)]
    endpoints: Vec<Authority>,

    /// Process IDs of the servers, if they are on this machine, to report their CPU time and memory
    #[arg(long, value_name = "PID,...", value_delimiter = ',')]
    pids: Vec<u32>,

    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Subcommand)]
enum Step {
    /// Create pods and node leases
    Create(create::Create),
    /// List pods in pages
    List(list::List),
    /// Renew node leases and update pods, with a watch on each namespace and one on all leases
    ///
    /// The latency of a write counts from its scheduled time, that of an event from when its write was sent. Writes that are 10 s late
    /// are skipped. Exits with code 1 if a write had a conflict, or if the watches did not receive exactly the changes, in order.
    Update(update::Update),
    /// Create 500 objects per second, and report the longest pause between acknowledgements
    Pause(pause::Pause),
}

impl Kubernetes {
    pub(super) fn run(self) -> Result<(), Failure> {
        let report = block_on(LocalSet::new().run_until(async {
            match &self.step {
                Step::Create(create) => create.measure(&self.cluster).await,
                Step::List(list) => list.measure(&self.cluster).await,
                Step::Update(update) => update.measure(&self.cluster).await,
                Step::Pause(pause) => pause.measure(&self.cluster).await,
            }
        }))?;
        if self.cluster.json {
            output::json(&report.fields.into())?;
        } else {
            output::line(&report.lines.join("\n"))?;
        }
        report.failure.map_or(Ok(()), |failure| Err(Failure::Failed(failure)))
    }
}

/// The result of a step, as text and as JSON.
#[derive(Default)]
struct Report {
    lines: Vec<String>,
    fields: Map<String, Value>,
    failure: Option<String>,
}

impl Report {
    /// Adds a line, and the fields of a JSON object with the same facts.
    fn add(&mut self, line: String, object: Value) {
        self.lines.push(line);
        if let Value::Object(fields) = object {
            self.fields.extend(fields);
        }
    }
}

fn percentiles(calls: &Calls) -> String {
    let [p50, p99, max] = [50.0, 99.0, 100.0].map(|percentile| ms(calls.latency_us(percentile)));
    format!("p50 {p50}, p99 {p99}, max {max} ms")
}
