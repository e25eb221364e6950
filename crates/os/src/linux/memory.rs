//! How much memory a process may use, and how much it does.

use std::fs::read_to_string;
use std::path::{Path, PathBuf};

use crate::MemoryUsage;

/// Where [`limit`] looks.
pub const LIMIT_SOURCES: &str = "/proc/meminfo and /sys/fs/cgroup";

/// The memory of the machine, or the limit of this process's control group if that is lower, and the file that states it.
pub fn limit() -> Option<(usize, String)> {
    limit_in(Path::new("/")).map(|(bytes, file)| (bytes, file.display().to_string()))
}

/// The memory of this process. This takes some microseconds.
pub fn own_usage() -> Option<MemoryUsage> {
    usage_in("/proc/self/status")
}

/// The memory of a process.
pub fn usage(pid: u32) -> Option<MemoryUsage> {
    usage_in(&format!("/proc/{pid}/status"))
}

/// Gives this process and its children only ordinary pages from now on, if the system allows that.
pub fn refuse_huge_pages() {
    let _refused = nix::sys::prctl::set_thp_disable(true);
}

fn usage_in(file: &str) -> Option<MemoryUsage> {
    let status = read_to_string(file).ok()?;
    let bytes = |name| Some(status.split_once(name)?.1.split_whitespace().next()?.parse::<u64>().ok()? << 10);
    let resident_bytes = bytes("VmRSS:")?;
    // Kernels before 4.5 state only the sum.
    Some(MemoryUsage { resident_bytes, anonymous_bytes: bytes("RssAnon:").unwrap_or(resident_bytes) })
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
