//! `raftmap bench`.

mod coordination;
mod copies;
mod embedded;
mod gaps;
mod keys;
mod kubernetes;
mod latencies;
mod load;
mod locks;
mod machine;
mod pace;
mod plot;
mod record;
mod report;
mod stores;
mod target;
mod watchers;
mod workers;

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use raftmap_client::Client;
use raftmap_local_cluster::{CLIENT, LocalCluster, LocalPlan};
use serde_json::json;
use tempfile::TempDir;
use tokio::signal::unix::SignalKind;

use self::gaps::LeaderEvent;
use self::keys::{Distribution, KEYS_MAX};
use self::kubernetes::Kubernetes;
use self::load::{Load, Mix};
use self::report::{Report, Summary};
use self::stores::RedisWrite;
use self::target::{Store, Targets};
use self::watchers::Beside;
use super::exit::{self, Failure};
use crate::client::connect::{ConnectArgs, available_cores, block_on_half_of_the_cores};
use crate::io::interrupts::Interrupts;
use crate::io::output;

const EXAMPLES: &str = "\
Examples:
  Three local servers with TLS, which the command starts and stops:
    raftmap bench --local
    raftmap bench --local --clients 1 --seconds 10
  Five servers embedded in this process, called through the Rust API:
    raftmap bench --local --embedded --servers 5
  A running cluster, with nine reads per write:
    raftmap bench --mix 90/10 --json
  Latency at a fixed rate of 5,000 puts per second:
    raftmap bench --local --rate 5000 --clients 256 --plot latency.svg
  How long writes are interrupted when the leader is killed, 20 times:
    raftmap bench --local --event kill --events 20
  How much a snapshot of 1 GiB slows down writes:
    raftmap bench --local --copy --keys 1048576 --value-bytes 1024 --clients 8
  How soon 10,000 watchers over 40 connections have a change, and what they cost:
    raftmap bench --local --watchers 10000 --connections 40
  How often a lock changes hands among 64 clients:
    raftmap bench --local --lock
  The disk and network latency of this machine:
    raftmap bench --machine
  The same load on etcd:
    raftmap bench --store etcd --endpoints 127.0.0.1:2379 --connections 4
  The calls of a Kubernetes API server, on the etcd port of an empty cluster:
    raftmap bench --kubernetes create --endpoints 127.0.0.1:2379
    raftmap bench --kubernetes update --endpoints 127.0.0.1:2379 --renewals 1000 --updates 500";

/// Measure throughput and latency
///
/// Each client sends its next request when it has the response to the last one. With --rate, requests are sent on a schedule, and latency
/// is measured from the scheduled time. Puts are durable on a majority, gets are linearizable. The keys start with rbench/ and are not
/// deleted afterwards. Exits with code 1 if a request failed.
#[derive(Args)]
#[command(after_help = exit::codes_and(EXAMPLES))]
pub(crate) struct Bench {
    /// Number of concurrent clients
    #[arg(long, value_name = "COUNT", default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..))]
    clients: u16,

    /// Number of connections to each server, shared by the clients
    #[arg(long, value_name = "COUNT", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    connections: u16,

    /// Duration of the measurement, in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
    seconds: u32,

    /// Duration of the load before the measurement, in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 2)]
    warm_up_seconds: u32,

    /// Size of the values, in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 128, value_parser = clap::value_parser!(u32).range(..=1 << 20))]
    value_bytes: u32,

    /// Number of different keys
    #[arg(long, value_name = "COUNT", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=i64::from(KEYS_MAX)))]
    keys: u32,

    /// How requests are distributed over the keys
    #[arg(long, value_enum, default_value_t)]
    distribution: Distribution,

    /// Total number of requests per second, instead of as many as possible
    #[arg(long, value_name = "PER_SECOND", value_parser = rate, conflicts_with = "event")]
    rate: Option<f64>,

    /// Kind of requests: put, get, or the percentages of gets and puts, for example 90/10
    #[arg(long, value_name = "MIX", default_value = "put")]
    mix: Mix,

    /// Store to measure; etcd, Redis and Valkey are at --endpoints
    #[arg(long, value_enum, default_value_t = Store::Raftmap, conflicts_with_all = ["local", "event", "copy"])]
    store: Store,

    /// Requests that each client sends at once, before it waits for their responses; only for Redis, and without gets or without puts
    #[arg(long, value_name = "COUNT", default_value_t = 1, conflicts_with_all = ["rate", "watchers", "lock"], value_parser = clap::value_parser!(u16).range(1..=1000))]
    pipeline: u16,

    /// Command of a put; only for Redis [default: set]
    #[arg(long, value_name = "COMMAND", value_enum, conflicts_with = "fill")]
    redis_write: Option<RedisWrite>,

    /// Write all keys, without a measurement
    #[arg(long, conflicts_with_all = ["mix", "event", "copy", "local", "rate"])]
    fill: bool,

    /// Start three local servers in a temporary folder, and measure those
    #[arg(long)]
    local: bool,

    /// Number of local servers
    #[arg(long, value_name = "COUNT", default_value_t = 3, requires = "local", value_parser = clap::value_parser!(u8).range(1..=9))]
    servers: u8,

    /// Run the local servers in this process, and call the leader directly through the Rust API, without the
    /// network
    #[arg(long, requires = "local", conflicts_with_all = ["event", "copy", "connections"])]
    embedded: bool,

    /// Measure this machine instead of a store: a disk sync, a round trip over loopback, and how long the
    /// machine stalls under load
    #[arg(long, conflicts_with_all = ["local", "fill", "store", "mix", "rate", "plot"])]
    machine: bool,

    /// Measure how long writes are interrupted by this event at the leader
    #[arg(long, value_name = "EVENT", requires = "local", conflicts_with_all = ["mix", "seconds", "warm_up_seconds"])]
    event: Option<LeaderEvent>,

    /// Number of events
    #[arg(long, value_name = "COUNT", default_value_t = 20, requires = "event", value_parser = clap::value_parser!(u16).range(1..))]
    events: u16,

    /// Write all keys, then measure puts twice: normally, and while a follower that lost its state installs a snapshot
    #[arg(long, requires = "local", conflicts_with_all = ["mix", "event"])]
    copy: bool,

    /// Let this many watchers watch one key, and measure how soon each has a change
    #[arg(long, value_name = "COUNT", conflicts_with_all = ["mix", "rate", "event", "copy", "embedded", "machine", "fill", "plot"], value_parser = clap::value_parser!(u32).range(1..=100_000))]
    watchers: Option<u32>,

    /// Measure how fast puts are before, beside and after these watchers
    #[arg(long, value_name = "WATCHERS", value_enum, requires = "watchers")]
    beside: Option<Beside>,

    /// Let all clients want one lock, and measure how often it changes hands
    #[arg(long, conflicts_with_all = ["mix", "rate", "event", "copy", "embedded", "machine", "fill", "plot", "watchers"])]
    lock: bool,

    /// SVG file to draw: throughput and latency over time, and latency by percentile
    #[arg(long, value_name = "FILE", conflicts_with_all = ["event", "copy", "fill"])]
    plot: Option<PathBuf>,

    /// Print the result as JSON
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    kubernetes: Kubernetes,

    #[command(flatten)]
    connect: ConnectArgs,
}

/// The result of a measurement.
enum Measured {
    /// All keys were written.
    Filled,
    Throughput(Box<Report>),
    Other(Summary),
}

impl Bench {
    pub(crate) fn run(self) -> Result<(), Failure> {
        if let Some(step) = self.kubernetes.step {
            let duration = Duration::from_secs(self.seconds.into());
            return step.run(&self.kubernetes, &self.connect, self.clients, duration, self.json);
        }
        let measured = block_on_half_of_the_cores(available_cores(), async {
            // A signal drops the measurement, which stops all servers that this command started.
            Interrupts::of(&[SignalKind::terminate(), SignalKind::interrupt()])?.end(self.measure()).await
        })?;
        let Summary { json, text, failure } = match measured {
            Measured::Filled if self.json => return output::json(&json!({ "keys": self.keys })),
            Measured::Filled => return Ok(()),
            Measured::Throughput(report) => {
                self.plot.as_ref().map_or(Ok(()), |path| plot::write(&report, path))?;
                Summary { json: report.json(), text: report.text(), failure: report.failure() }
            }
            Measured::Other(summary) => summary,
        };
        output::result(self.json, json, &text)?;
        failure.map_or(Ok(()), |failure| Err(Failure::Failed(failure)))
    }

    async fn measure(&self) -> Result<Measured, Failure> {
        if self.pipeline > 1 && (self.store != Store::Redis || !matches!(self.mix.gets_percent, 0 | 100)) {
            return Err(Failure::Usage("--pipeline requires --store redis, and --mix put or get".to_owned()));
        }
        if self.redis_write.is_some() && (self.store != Store::Redis || self.mix.gets_percent > 0) {
            return Err(Failure::Usage("--redis-write requires --store redis, and --mix put".to_owned()));
        }
        if self.machine {
            return machine::measure(&std::env::temp_dir()).map(Measured::Other);
        }
        if self.local {
            return self.measure_local().await;
        }
        let redis_write = self.redis_write.unwrap_or_default();
        let targets = Targets::connect(self.store, &self.connect, self.connections, redis_write).await?;
        if self.fill {
            self.load().fill(&targets).await?;
            return Ok(Measured::Filled);
        }
        self.measure_targets(None, targets).await
    }

    /// Runs the measurements that do not depend on whether this command started the servers.
    async fn measure_targets(
        &self,
        cluster: Option<&mut LocalCluster>,
        targets: Targets,
    ) -> Result<Measured, Failure> {
        let load = self.load();
        Ok(Measured::Other(match (self.watchers, self.beside) {
            (Some(watchers), Some(beside)) => {
                watchers::measure_beside(&targets, load, watchers, beside).await?
            }
            (Some(watchers), None) => watchers::measure(cluster, &targets, load, watchers).await?,
            (None, _) if self.lock => locks::measure(&targets, load).await?,
            (None, _) => return self.measure_throughput(&targets).await,
        }))
    }

    async fn measure_throughput(&self, targets: &Targets) -> Result<Measured, Failure> {
        self.load().run(targets).await.map(|report| Measured::Throughput(Box::new(report)))
    }

    async fn measure_local(&self) -> Result<Measured, Failure> {
        // Declared in this order so that the servers stop before their folder is deleted.
        let (mut cluster, folder) = self.create_local()?;
        if self.embedded {
            let nodes = embedded::start(&cluster).await?;
            let measured = self.measure_throughput(&Targets::Embedded(nodes.leader().clone())).await;
            nodes.shut_down().await;
            return measured;
        }
        cluster.start_all().await?;
        cluster.leader().await?;
        let mut clients = Vec::new();
        for _ in 0..self.connections {
            clients.push(Client::connect(cluster.endpoints(), cluster.tls(CLIENT)?).await?);
        }
        let measured = match self.event {
            None if self.copy => {
                let targets = Targets::Raftmap(clients);
                Measured::Other(copies::measure(&mut cluster, &targets, self.load()).await?)
            }
            None => self.measure_targets(Some(&mut cluster), Targets::Raftmap(clients)).await?,
            Some(event) => {
                let gaps = gaps::measure(&mut cluster, &clients, self.load(), event, self.events).await?;
                Measured::Other(gaps)
            }
        };
        cluster.stop_all().await?;
        drop(folder);
        Ok(measured)
    }

    /// Founds a cluster: creates its certificates and data directories, without starting its servers.
    fn create_local(&self) -> Result<(LocalCluster, TempDir), Failure> {
        let failed = |error: std::io::Error| Failure::Failed(format!("cannot start local servers: {error}"));
        let folder = tempfile::Builder::new().prefix("raftmap-bench").tempdir().map_err(failed)?;
        let program = std::env::current_exe().map_err(failed)?;
        let cluster = LocalPlan::new(program, folder.path(), self.servers).map_err(failed)?.create()?;
        Ok((cluster, folder))
    }

    fn load(&self) -> Load {
        Load {
            clients: self.clients,
            connections: self.connections,
            warm_up: Duration::from_secs(self.warm_up_seconds.into()),
            measured: Duration::from_secs(self.seconds.into()),
            value_bytes: self.value_bytes,
            keys: self.keys,
            distribution: self.distribution,
            mix: self.mix,
            pipeline: self.pipeline,
            rate: self.rate,
            progress: !self.json,
        }
    }
}

fn rate(text: &str) -> Result<f64, String> {
    let rate = text.parse().ok().filter(|rate| (0.1..=1e7).contains(rate));
    rate.ok_or_else(|| "use a number from 0.1 to 10,000,000".to_owned())
}
