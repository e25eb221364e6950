//! A long run at half of the maximum load, with a fault every few seconds. No acknowledged write may be lost. The
//! report shows the servers' memory, disk use and open files over time, so that a reader can see whether they grow.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use fastrand::Rng;
use raftmap::local_cluster::bytes_below;
use raftmap_client::{Client, Error};
use raftmap_raft::NodeId;
use serde::Serialize;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, sleep_until};

use crate::error::{Failure, machine_error};
use crate::nemesis::{Class, Fault};
use crate::rig::Rig;
use crate::supported::SupportedFaults;
use crate::torture::{Settings, create_rig};

/// The number of concurrent writers. Each repeatedly writes its own keys, in order.
const WRITERS: u32 = 256;
const KEYS_PER_WRITER: u32 = 250;
const VALUE_BYTES: usize = 128;
/// How long the maximum load is measured.
const PEAK_TIME: Duration = Duration::from_secs(10);
/// The interval of the faults.
const FAULT_INTERVAL: Duration = Duration::from_secs(10);
/// The time without faults before the first measurement, and after the last one.
const QUIET_TIME: Duration = Duration::from_secs(10);
/// The delay after a failed write, so that servers that are down do not cause a busy loop.
const FAILURE_DELAY: Duration = Duration::from_millis(10);
/// The timeout for reading a value at the end.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// The resource usage of a server.
#[derive(Clone, Debug, Serialize)]
pub struct Usage {
    /// Seconds since the load began.
    pub at: u64,
    pub server: u64,
    /// Seconds since this process was first measured.
    pub up_seconds: u64,
    /// Resident memory in MiB, without mapped files.
    pub memory_mib: u64,
    /// The size of the data directory in MiB.
    pub disk_mib: u64,
    /// Open files and sockets.
    pub open_files: u64,
}

/// The result of a soak run.
#[derive(Debug, Default, Serialize)]
pub struct SoakReport {
    /// The maximum load, in acknowledged writes per second.
    pub peak_per_second: u64,
    /// The intended load, in writes per second.
    pub rate_per_second: u64,
    /// The duration in seconds.
    pub seconds: u64,
    /// Acknowledged writes, all of which were found at the end.
    pub acknowledged: u64,
    /// Failed writes.
    pub failed: u64,
    /// Affected servers by kind of fault.
    pub faults: BTreeMap<Class, u64>,
    /// Keys that were read at the end.
    pub keys_read: u64,
    /// The resource usage of each server before each fault, and at the end.
    pub usage: Vec<Usage>,
}

/// Counters that all writers share.
#[derive(Default)]
struct Shared {
    stop: AtomicBool,
    acknowledged: AtomicU64,
    failed: AtomicU64,
}

/// Runs a cluster under load and faults for `time`. Calls `report_line` with a line for each fault.
///
/// # Errors
/// Returns the first failure.
pub async fn soak(
    settings: &Settings,
    supported: &SupportedFaults,
    time: Duration,
    report_line: impl Fn(String),
) -> Result<SoakReport, Failure> {
    let mut rig = create_rig(settings, supported, &[])?;
    rig.recover().await?;
    let client = rig.cluster.client().await?;
    let mut writers: Vec<Writer> = (0..WRITERS).map(|number| Writer::new(number, client.clone())).collect();
    let mut report = SoakReport::default();
    let peak = Arc::new(Shared::default());
    writers = write(writers, None, &peak, async { sleep(PEAK_TIME).await }).await?.0;
    report.peak_per_second = peak.acknowledged.load(Ordering::Relaxed) / PEAK_TIME.as_secs();
    report.rate_per_second = (report.peak_per_second / 2).max(1);
    report_line(format!("maximum {} writes/s: continuing at half of that", report.peak_per_second));

    let shared = Arc::new(Shared::default());
    let rate = Some(report.rate_per_second);
    let faults = inject_faults(settings, &mut rig, time, &mut report, &report_line);
    let (writers, injected) = write(writers, rate, &shared, faults).await?;
    injected?;
    report.acknowledged = shared.acknowledged.load(Ordering::Relaxed);
    report.failed = shared.failed.load(Ordering::Relaxed);
    rig.cluster.agree(&rig.cluster.ids()).await?;
    let client = rig.cluster.client().await?;
    for writer in &writers {
        report.keys_read += writer.verify(&client).await?;
    }
    Ok(report)
}

/// Runs all writers until `event` completes, either at full speed or at `rate` writes per second in total.
async fn write<T>(
    writers: Vec<Writer>,
    rate: Option<u64>,
    shared: &Arc<Shared>,
    event: impl Future<Output = T>,
) -> Result<(Vec<Writer>, T), Failure> {
    let mut tasks = JoinSet::new();
    for writer in writers {
        tasks.spawn(writer.run(rate, Arc::clone(shared)));
    }
    let result = event.await;
    shared.stop.store(true, Ordering::Relaxed);
    let mut finished = Vec::new();
    while let Some(writer) = tasks.join_next().await {
        finished.push(writer.map_err(|panic| Failure::Client(panic.to_string()))?);
    }
    Ok((finished, result))
}

/// Injects a fault every few seconds, and measures the servers before each one.
async fn inject_faults(
    settings: &Settings,
    rig: &mut Rig,
    time: Duration,
    report: &mut SoakReport,
    report_line: &impl Fn(String),
) -> Result<(), Failure> {
    let mut rng = Rng::with_seed(settings.seed);
    let began = Instant::now();
    let mut processes = Processes::default();
    sleep(QUIET_TIME).await;
    while began.elapsed() < time {
        let next = Instant::now() + FAULT_INTERVAL;
        processes.measure(rig, began, report)?;
        let fault = Fault::draw(settings.classes[rng.usize(..settings.classes.len())], &mut rng);
        let affected = rig.inject(&fault).await?;
        *report.faults.entry(fault.class).or_default() += affected.len() as u64;
        sleep(fault.duration).await;
        rig.end_fault(&fault, &affected)?;
        rig.recover().await?;
        report_line(format!("{:>5} s  {}", began.elapsed().as_secs(), fault.describe(&affected)));
        sleep_until(next).await;
    }
    sleep(QUIET_TIME).await;
    processes.measure(rig, began, report)?;
    report.seconds = began.elapsed().as_secs();
    Ok(())
}

/// The PID of each server, and when that process was first measured.
#[derive(Default)]
struct Processes(BTreeMap<NodeId, (u32, Instant)>);

impl Processes {
    fn measure(&mut self, rig: &mut Rig, began: Instant, report: &mut SoakReport) -> Result<(), Failure> {
        for id in rig.cluster.ids() {
            let pid = rig.cluster.pid(id)?;
            let started = self.0.entry(id).or_insert((pid, Instant::now()));
            if started.0 != pid {
                *started = (pid, Instant::now());
            }
            let measured = measure(pid, &rig.cluster.data_dir(id));
            let [memory_kib, disk_bytes, open_files] =
                measured.map_err(machine_error("read what a server uses"))?;
            report.usage.push(Usage {
                at: began.elapsed().as_secs(),
                server: id.0,
                up_seconds: started.1.elapsed().as_secs(),
                memory_mib: memory_kib >> 10,
                disk_mib: disk_bytes >> 20,
                open_files,
            });
        }
        Ok(())
    }
}

/// KiB of memory, bytes on disk, and open files.
fn measure(pid: u32, data_dir: &Path) -> io::Result<[u64; 3]> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let memory = status.lines().find_map(|line| line.strip_prefix("RssAnon:"));
    let memory = memory.and_then(|text| text.trim().strip_suffix(" kB")?.parse().ok()).unwrap_or(0);
    let open_files = fs::read_dir(format!("/proc/{pid}/fd"))?.count() as u64;
    Ok([memory, bytes_below(data_dir)?, open_files])
}

/// Writes its own keys, and remembers the expected values.
struct Writer {
    number: u32,
    client: Client,
    next: u64,
    /// For each key: the last acknowledged write, and the last attempted one.
    keys: Vec<(u64, u64)>,
}

impl Writer {
    fn new(number: u32, client: Client) -> Self {
        Self { number, client, next: 1, keys: vec![(0, 0); KEYS_PER_WRITER as usize] }
    }

    fn key(&self, index: usize) -> String {
        format!("soak/{:03}/{index:05}", self.number)
    }

    async fn run(mut self, rate: Option<u64>, shared: Arc<Shared>) -> Self {
        let period =
            rate.map(|rate| Duration::from_secs(WRITERS.into()) / u32::try_from(rate).unwrap_or(u32::MAX));
        let mut pace = period.map(interval);
        if let Some(pace) = &mut pace {
            // Missed writes are skipped, so that they do not accumulate during a fault.
            pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        }
        while !shared.stop.load(Ordering::Relaxed) {
            if let Some(pace) = &mut pace {
                pace.tick().await;
            }
            match self.write().await {
                Ok(()) => shared.acknowledged.fetch_add(1, Ordering::Relaxed),
                Err(_) => {
                    sleep(FAILURE_DELAY).await;
                    shared.failed.fetch_add(1, Ordering::Relaxed)
                }
            };
        }
        self
    }

    async fn write(&mut self) -> Result<(), Error> {
        let (write, index) = (self.next, usize::try_from(self.next).unwrap_or(0) % self.keys.len());
        self.next += 1;
        self.keys[index].1 = write;
        self.client.put(self.key(index), format!("{write:0VALUE_BYTES$}")).await?;
        self.keys[index].0 = write;
        Ok(())
    }

    /// Checks that each key has the last acknowledged value, or one that was attempted later. Returns the number of
    /// keys.
    async fn verify(&self, client: &Client) -> Result<u64, Failure> {
        let deadline = Instant::now() + READ_TIMEOUT;
        for (index, (acknowledged, attempted)) in self.keys.iter().enumerate() {
            let found = loop {
                match client.get(self.key(index)).await {
                    Ok(found) => break found,
                    Err(error) if Instant::now() > deadline => {
                        return Err(Failure::Client(error.to_string()));
                    }
                    Err(_) => {}
                }
            };
            let text = found.map(|entry| String::from_utf8_lossy(&entry.value).into_owned());
            let write = text.as_ref().map_or(Some(0), |text| text.parse::<u64>().ok());
            if write.is_none_or(|write| write < *acknowledged || write > *attempted) {
                return Err(Failure::Lost {
                    key: self.key(index),
                    was: format!("write {acknowledged} or one up to {attempted}"),
                    is: text.unwrap_or_else(|| "nothing".to_owned()),
                });
            }
        }
        Ok(self.keys.len() as u64)
    }
}
