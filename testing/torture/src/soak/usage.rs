//! What the servers use.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Instant;
use std::{fs, io};

use raftmap_local_cluster::bytes_below;
use raftmap_raft::NodeId;
use serde::Serialize;

use crate::error::{Failure, machine_error};
use crate::processes::memory_kib;
use crate::rig::Rig;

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

/// The PID of each server, and when that process was first measured.
#[derive(Default)]
pub(super) struct Processes(BTreeMap<NodeId, (u32, Instant)>);

impl Processes {
    pub(super) fn measure(&mut self, rig: &mut Rig, at: u64) -> Result<Vec<Usage>, Failure> {
        let mut usage = Vec::new();
        for id in rig.cluster.ids() {
            let pid = rig.cluster.pid(id)?;
            let started = self.0.entry(id).or_insert((pid, Instant::now()));
            if started.0 != pid {
                *started = (pid, Instant::now());
            }
            let measured = measure(pid, &rig.cluster.data_dir(id));
            let [memory_kib, disk_bytes, open_files] =
                measured.map_err(machine_error("read what a server uses"))?;
            usage.push(Usage {
                at,
                server: id.0,
                up_seconds: started.1.elapsed().as_secs(),
                memory_mib: memory_kib >> 10,
                disk_mib: disk_bytes >> 20,
                open_files,
            });
        }
        Ok(usage)
    }
}

/// KiB of memory, bytes on disk, and open files.
fn measure(pid: u32, data_dir: &Path) -> io::Result<[u64; 3]> {
    let open_files = fs::read_dir(format!("/proc/{pid}/fd"))?.count() as u64;
    Ok([memory_kib(pid)?, bytes_below(data_dir)?, open_files])
}
