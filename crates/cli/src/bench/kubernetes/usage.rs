//! The CPU time and the memory that the servers and this process use during a measurement.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use raftmap_os::{memory, processes};
use serde_json::json;
use tokio::task::{JoinHandle, spawn_local};

use super::report::Report;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);

/// A running measurement.
pub(super) struct Usage {
    servers: Vec<u32>,
    servers_before_us: u64,
    client_before_us: u64,
    peak_mib: Rc<Cell<u64>>,
    sampler: JoinHandle<()>,
}

impl Usage {
    pub(super) fn start(servers: &[u32]) -> Self {
        let peak_mib = Rc::new(Cell::new(0));
        let (pids, peak) = (servers.to_vec(), Rc::clone(&peak_mib));
        let sampler = spawn_local(async move {
            loop {
                peak.set(peak.get().max(memory_mib(&pids)));
                tokio::time::sleep(SAMPLE_INTERVAL).await;
            }
        });
        let (servers_before_us, client_before_us) = (cpu_us(servers), cpu_us(&[std::process::id()]));
        Self { servers: servers.to_vec(), servers_before_us, client_before_us, peak_mib, sampler }
    }

    /// Adds the results to `report`, if the servers' processes are known. The CPU time is divided among `count` of `unit`.
    pub(super) fn finish(self, count: u64, unit: &str, report: &mut Report) {
        self.sampler.abort();
        if self.servers.is_empty() {
            return;
        }
        let each = |pids: &[u32], before_us| cpu_us(pids).saturating_sub(before_us) / count.max(1);
        let servers = each(&self.servers, self.servers_before_us);
        let client = each(&[std::process::id()], self.client_before_us);
        report.add(
            format!("CPU time per {unit}: {servers} µs in all servers, {client} µs in the client"),
            json!({ "servers_cpu_us": servers, "client_cpu_us": client }),
        );
        let memory = memory_mib(&self.servers);
        let peak = self.peak_mib.get().max(memory);
        report.add(
            format!("memory of the largest server: {memory} MiB at the end, {peak} MiB at the peak"),
            json!({ "memory_mib": memory, "peak_memory_mib": peak }),
        );
    }
}

/// The CPU time of all these processes.
fn cpu_us(pids: &[u32]) -> u64 {
    let time: Duration = pids.iter().copied().filter_map(processes::cpu_time).sum();
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

/// The memory of the largest process, without mapped files.
fn memory_mib(pids: &[u32]) -> u64 {
    pids.iter().copied().filter_map(memory::usage).map(|usage| usage.anonymous_bytes >> 20).max().unwrap_or(0)
}
