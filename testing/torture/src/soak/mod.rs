//! A long run under constant load on all ports, with faults at regular intervals. Nothing that was acknowledged may be
//! lost, and the servers' resources and latencies may not grow.

mod jobs;
mod meter;
mod plot;
mod pods;
mod puts;
mod trend;
mod upgrade;
mod usage;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use fastrand::Rng;
use raftmap_raft::NodeId;
use serde::Serialize;
use tokio::time::{Instant, sleep, sleep_until};

use self::jobs::Jobs;
use self::meter::{Latency, Meter};
use self::pods::Pods;
use self::puts::Puts;
use self::trend::{Series, Trend};
use self::upgrade::Upgrade;
use self::usage::Processes;
pub use self::usage::Usage;
use crate::error::{Failure, machine_error};
use crate::etcd_clients::EtcdPorts;
use crate::nemesis::{Class, Fault};
use crate::redis_session;
use crate::rig::Rig;
use crate::supported::SupportedFaults;
use crate::torture::{Settings, create_rig};

/// The time before the first fault.
const QUIET_TIME: Duration = Duration::from_secs(10);
/// How long the servers may need to catch up after a fault.
const SETTLE_TIME: Duration = Duration::from_secs(3);
/// In shorter runs, caches and the history of the map `etcd` still grow after the first third.
const JUDGED_FROM: Duration = Duration::from_hours(1);
/// This server is paused instead of restarted, because a restart would hide what it leaks.
const SURVIVOR: NodeId = NodeId(1);

#[derive(Clone, Debug)]
pub struct SoakSettings {
    pub time: Duration,
    pub fault_interval: Duration,
    /// Puts per second; by default half of the maximum.
    pub rate: Option<u64>,
    /// The program that the servers run at first.
    pub upgrade_from: Option<PathBuf>,
    /// Where to draw the run.
    pub plot: Option<PathBuf>,
}

/// The result of a soak run.
#[derive(Debug, Default, Serialize)]
pub struct SoakReport {
    /// The maximum load, in acknowledged puts per second.
    pub peak_per_second: u64,
    /// The intended load, in puts per second.
    pub rate_per_second: u64,
    /// The duration in seconds.
    pub seconds: u64,
    /// Acknowledged puts. Each was found by the next one on its key, or at the end.
    pub acknowledged: u64,
    /// Failed puts.
    pub failed: u64,
    /// Jobs that were run.
    pub jobs: u64,
    /// Updates of pods whose event has arrived.
    pub updates: u64,
    /// Affected servers by kind of fault.
    pub faults: BTreeMap<Class, u64>,
    /// Keys that were read at the end.
    pub keys_read: u64,
    /// The resource usage of each server before each fault, and at the end.
    pub usage: Vec<Usage>,
    /// Of each load, in the time without faults before each of these.
    pub latencies: Vec<Latency>,
    pub trends: Vec<Trend>,
}

struct Run {
    rig: Rig,
    began: Instant,
    processes: Processes,
    meters: Vec<Meter>,
    puts: Puts,
    pods: Option<Pods>,
    jobs: Option<Jobs>,
    report: SoakReport,
}

/// Runs a cluster under load and faults. Calls `report_line` with a line for each fault.
///
/// # Errors
/// Returns the first failure.
pub async fn soak(
    settings: &Settings,
    soak: &SoakSettings,
    supported: &SupportedFaults,
    report_line: impl Fn(String),
) -> Result<SoakReport, Failure> {
    let mut settings = settings.clone();
    let upgrade = soak.upgrade_from.as_ref().map(|old| Upgrade::prepare(old, &mut settings)).transpose()?;
    // Without TLS, the Redis port is open only on loopback, which other network namespaces cannot reach.
    let arguments = if settings.namespaces { &[][..] } else { &redis_session::SERVE_ARGUMENTS };
    let mut rig = create_rig(&settings, supported, arguments)?;
    rig.etcd_ports = settings.etcd_program.is_some().then(EtcdPorts::default);
    rig.recover().await?;

    let (mut puts, mut report) = (Puts::new(&rig.cluster.client().await?), SoakReport::default());
    report.peak_per_second = puts.peak().await?;
    let rate = soak.rate.unwrap_or((report.peak_per_second / 2).max(1));
    report.rate_per_second = rate;
    report_line(format!("maximum {} puts/s: continuing at {rate}", report.peak_per_second));
    let (began, processes, meters) = (Instant::now(), Processes::default(), Vec::new());
    let mut run = Run { rig, began, processes, meters, puts, pods: None, jobs: None, report };

    let meter = run.meter("puts");
    run.puts.start(Some(rate), &meter);
    if let (Some(program), Some(ports)) = (&settings.etcd_program, &run.rig.etcd_ports) {
        run.pods = Some(Pods::start(program, &ports.endpoints(), run.meter("pods")).await?);
    }
    if let Some(upgrade) = upgrade {
        upgrade.run(&mut run.rig, &report_line).await?;
    }
    // Only now, because earlier releases have no lists.
    run.jobs =
        (!settings.namespaces).then(|| Jobs::start(&settings.folder, settings.seed, &run.meter("jobs")));
    run.inject_faults(&settings, soak, &report_line).await?;
    judge(run.finish().await?, soak)
}

fn judge(mut report: SoakReport, soak: &SoakSettings) -> Result<SoakReport, Failure> {
    for pair in report.latencies.chunk_by(|a, b| a.at == b.at).collect::<Vec<_>>().windows(2) {
        if let Some((_, idle)) = pair[0].iter().zip(pair[1]).find(|(a, b)| a.count + b.count == 0) {
            return Err(Failure::Soak(format!("the load `{}` stood still at {} s", idle.load, idle.at)));
        }
    }
    let series = Series::all(&report.usage, &report.latencies, SURVIVOR);
    report.trends = series.iter().filter_map(Series::trend).collect();
    if soak.time >= JUDGED_FROM && report.trends.iter().any(Trend::grows) {
        let trends: Vec<String> = report.trends.iter().map(Trend::to_string).collect();
        return Err(Failure::Soak(format!("nothing was lost, but something grows:\n{}", trends.join("\n"))));
    }
    Ok(report)
}

impl Run {
    fn meter(&mut self, load: &'static str) -> Meter {
        let meter = Meter::new(load);
        self.meters.push(meter.clone());
        meter
    }

    fn has_failed(&self) -> bool {
        self.puts.has_failed()
            || self.pods.as_ref().is_some_and(Pods::has_failed)
            || self.jobs.as_ref().is_some_and(Jobs::has_failed)
    }

    /// Measures the time until `end`, without its beginning: latencies during a fault depend only on its kind.
    async fn measure_until(&mut self, end: Instant, soak: &SoakSettings) -> Result<(), Failure> {
        sleep(SETTLE_TIME).await;
        self.meters.iter().for_each(|meter| _ = meter.take(0));
        sleep_until(end.max(Instant::now() + SETTLE_TIME)).await;
        let (report, at) = (&mut self.report, self.began.elapsed().as_secs());
        report.usage.extend(self.processes.measure(&mut self.rig, at)?);
        report.latencies.extend(self.meters.iter().map(|meter| meter.take(at)));
        report.seconds = at;
        let draw = |file| plot::write(&Series::all(&report.usage, &report.latencies, SURVIVOR), file);
        soak.plot.as_deref().map_or(Ok(()), draw).map_err(machine_error("draw the run"))
    }

    async fn inject_faults(
        &mut self,
        settings: &Settings,
        soak: &SoakSettings,
        report_line: impl Fn(String),
    ) -> Result<(), Failure> {
        let mut rng = Rng::with_seed(settings.seed);
        self.measure_until(Instant::now() + QUIET_TIME, soak).await?;
        while self.began.elapsed() < soak.time && !self.has_failed() {
            let next = Instant::now() + soak.fault_interval;
            let mut fault = Fault::draw(settings.classes[rng.usize(..settings.classes.len())], &mut rng);
            let affected = self.rig.targets(&fault).await?;
            if matches!(fault.class, Class::Kill | Class::DiskError) && affected.contains(&SURVIVOR) {
                fault.class = Class::Pause;
            }
            self.rig.inject_at(&fault, &affected).await?;
            *self.report.faults.entry(fault.class).or_default() += affected.len() as u64;
            sleep(fault.duration).await;
            self.rig.end_fault(&fault, &affected)?;
            self.rig.recover().await?;
            report_line(format!("{:>5} s  {}", self.began.elapsed().as_secs(), fault.describe(&affected)));
            self.measure_until(next, soak).await?;
        }
        Ok(())
    }

    /// Stops the loads, and checks their results.
    async fn finish(self) -> Result<SoakReport, Failure> {
        let Self { rig, mut puts, pods, jobs, mut report, .. } = self;
        (report.acknowledged, report.failed) = puts.stop().await?;
        if let Some(jobs) = jobs {
            report.jobs = jobs.finish().await?;
        }
        if let Some(pods) = pods {
            report.updates = pods.finish().await?;
        }
        rig.cluster.agree(&rig.cluster.ids()).await?;
        report.keys_read = puts.verify(&rig.cluster.client().await?).await?;
        Ok(report)
    }
}
