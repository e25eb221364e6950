//! How much memory the process may use. The sizes of caches and pools, and the defaults of some limits, follow it.

mod pressure;

use std::fs::read_to_string;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use raftmap_state::ReadMemory;

pub(crate) use self::pressure::{Pressure, Usage};

/// From this limit on, caches and pools have their full size. It is also assumed if the system does not tell.
const AMPLE_BYTES: usize = 2 << 30;
/// Below this limit, they shrink no further: the largest value must still pass.
const LEAST_BYTES: usize = 512 << 20;

/// The lowest limit, and the file that states it.
static LIMIT: LazyLock<Option<(usize, PathBuf)>> = LazyLock::new(|| limit_in(Path::new("/")));

/// The memory of the machine, or the limit of the process's control group if that is lower.
pub fn limit_bytes() -> usize {
    LIMIT.as_ref().map_or(AMPLE_BYTES, |(bytes, _)| *bytes)
}

pub(crate) fn log_limit() {
    let mib = limit_bytes() >> 20;
    let Some((bytes, source)) = &*LIMIT else {
        return tracing::warn!(mib, "assuming a memory limit: /proc/meminfo and /sys/fs/cgroup state none");
    };
    tracing::info!(mib, source = %source.display(), "memory limit");
    // The kernel keeps a part of a machine's memory.
    if *bytes < LEAST_BYTES / 8 * 7 {
        tracing::warn!("large requests can get this server killed: give it at least 512 MiB of memory");
    }
}

/// Whether the process is about to be killed for lack of memory. This takes some microseconds.
pub fn is_exhausted() -> bool {
    LIMIT.as_ref().and_then(|(bytes, _)| Usage::measure(*bytes)).is_some_and(Usage::is_exhausted)
}

/// The memory for reads on threads that may block.
pub(crate) fn for_reads() -> &'static Arc<ReadMemory> {
    static READS: LazyLock<Arc<ReadMemory>> = LazyLock::new(|| ReadMemory::new(limit_bytes() / 8));
    &READS
}

/// The size of a cache or pool that has `full` with ample memory.
pub fn scaled(full: usize) -> usize {
    scaled_to(limit_bytes(), full)
}

/// The memory beyond what caches and pools need for their full size.
pub fn spare_bytes() -> usize {
    limit_bytes().saturating_sub(AMPLE_BYTES)
}

fn scaled_to(limit_bytes: usize, full: usize) -> usize {
    /// In steps, so that a machine of 2 GiB has the full size, although its kernel keeps a part.
    const STEP_BYTES: usize = 256 << 20;
    full * limit_bytes.clamp(LEAST_BYTES, AMPLE_BYTES).div_ceil(STEP_BYTES) / (AMPLE_BYTES / STEP_BYTES)
}

/// Any source can be missing or hidden, as /proc/meminfo is by systemd's `ProcSubset=pid`.
fn limit_in(root: &Path) -> Option<(usize, PathBuf)> {
    /// Version 1 of control groups states "no limit" as a number near 2⁶³.
    const UNLIMITED_BYTES: usize = usize::MAX / 4;
    let of_groups = group_files(root).into_iter().filter_map(|file| {
        let text = read_to_string(&file).ok()?;
        let of_parents = text.lines().find_map(|line| line.strip_prefix("hierarchical_memory_limit "));
        Some((of_parents.unwrap_or(&text).trim().parse().ok()?, file))
    });
    of_groups.chain(machine_in(root)).filter(|(bytes, _)| *bytes < UNLIMITED_BYTES).min()
}

fn machine_in(root: &Path) -> Option<(usize, PathBuf)> {
    let total = |file: &Path| {
        let text = read_to_string(file).ok()?;
        text.split_once("MemTotal:")?.1.split_whitespace().next()?.parse::<usize>().ok()?.checked_mul(1024)
    };
    let (file, nodes) = (root.join("proc/meminfo"), root.join("sys/devices/system/node"));
    total(&file).map(|bytes| (bytes, file)).or_else(|| {
        let totals = nodes.read_dir().ok()?.filter_map(|node| total(&node.ok()?.path().join("meminfo")));
        Some((totals.reduce(usize::saturating_add)?, nodes))
    })
}

/// The files that can state a limit of the process's control group, or of its parents.
fn group_files(root: &Path) -> Vec<PathBuf> {
    let [groups, mounts] = ["cgroup", "mountinfo"]
        .map(|name| read_to_string(root.join("proc/self").join(name)).unwrap_or_default());
    let mut files = Vec::new();
    for (kind, controller, usual, names) in [
        // Above `memory.high`, the kernel slows a process down until it seems to have failed.
        ("cgroup2", "", "/sys/fs/cgroup", ["memory.max", "memory.high"]),
        ("cgroup", "memory", "/sys/fs/cgroup/memory", ["memory.limit_in_bytes", "memory.stat"]),
    ] {
        let group = groups.lines().find_map(|line| {
            let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
            controllers.split(',').any(|name| name == controller).then_some(group)
        });
        // A container may see only a part of the tree, and at any place.
        let mounted =
            mounts.lines().filter(|line| line.contains(&format!(" - {kind} "))).filter_map(|line| {
                let mut fields = line.split(' ').skip(3);
                fields.next().zip(fields.next())
            });
        for (top, folder) in mounted.chain([("/", usual)]) {
            let Ok(below) = Path::new(group.unwrap_or("/")).strip_prefix(top) else { continue };
            let folder = root.join(folder.trim_start_matches('/'));
            files.extend(below.ancestors().flat_map(|group| names.map(|name| folder.join(group).join(name))));
        }
    }
    files
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_follow_the_limit_from_a_quarter_to_their_full_size() {
        let sizes = [100, 512, 960, 1024, 1950, 1 << 20].map(|mib| scaled_to(mib << 20, 64));
        assert_eq!(sizes, [16, 16, 32, 32, 64, 64]);
    }

    #[test]
    fn the_lowest_limit_of_the_machine_and_the_control_groups_counts() {
        let root = tempfile::tempdir().unwrap();
        let with = |path: &str, text: &str| {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
            limit_in(root.path()).map(|(bytes, _)| bytes)
        };
        assert_eq!(
            with("proc/self/cgroup", "4:cpu,memory:/old/own\n0::/system.slice/raftmap.service\n"),
            None
        );
        assert_eq!(with("sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n"), None);
        assert_eq!(with("sys/fs/cgroup/memory.max", "20000\n"), Some(20_000));
        assert_eq!(with("sys/devices/system/node/node0/meminfo", "Node 0 MemTotal: 5 kB\n"), Some(5120));
        assert_eq!(with("sys/devices/system/node/node1/meminfo", "Node 1 MemTotal: 5 kB\n"), Some(10_240));
        assert_eq!(with("proc/meminfo", "MemTotal:        8 kB\nMemFree: 1 kB\n"), Some(8192));
        assert_eq!(with("sys/fs/cgroup/system.slice/raftmap.service/memory.max", "max\n"), Some(8192));
        assert_eq!(with("sys/fs/cgroup/system.slice/memory.max", "5000\n"), Some(5000));
        assert_eq!(with("sys/fs/cgroup/memory/memory.limit_in_bytes", "4000\n"), Some(4000));
        assert_eq!(with("sys/fs/cgroup/system.slice/raftmap.service/memory.high", "3000\n"), Some(3000));
        assert_eq!(with("groups/own/memory.stat", "rss 1\nhierarchical_memory_limit 2000\n"), Some(3000));
        let mount = "30 20 0:26 /old /groups rw shared:9 - cgroup cgroup rw,cpu,memory\n";
        assert_eq!(with("proc/self/mountinfo", mount), Some(2000));
    }
}
