//! How much memory the process may use. The sizes of caches and pools, and the defaults of some limits, follow it.

use std::fs::read_to_string;
use std::path::Path;
use std::sync::LazyLock;

/// From this limit on, caches and pools have their full size. It is also assumed if the system does not tell.
const AMPLE_BYTES: usize = 2 << 30;
/// Below this limit, they shrink no further: the largest value must still pass.
const LEAST_BYTES: usize = 512 << 20;

/// The memory of the machine, or the limit of the process's control group if that is lower.
pub fn limit_bytes() -> usize {
    static LIMIT: LazyLock<usize> = LazyLock::new(|| limit_in(Path::new("/")).unwrap_or(AMPLE_BYTES));
    *LIMIT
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

fn limit_in(root: &Path) -> Option<usize> {
    let number = |text: &str| text.trim().trim_end_matches(" kB").parse::<usize>().ok();
    let machine = read_to_string(root.join("proc/meminfo")).ok()?;
    let machine_kib = machine.lines().find_map(|line| number(line.strip_prefix("MemTotal:")?))?;
    let groups = read_to_string(root.join("proc/self/cgroup")).unwrap_or_default();
    let limits = groups.lines().flat_map(|line| {
        let (folder, file, group) = match line.split_once(':').and_then(|(_, rest)| rest.split_once(":/")) {
            Some(("", group)) => ("sys/fs/cgroup", "memory.max", group),
            Some(("memory", group)) => ("sys/fs/cgroup/memory", "memory.limit_in_bytes", group),
            _ => return Vec::new(),
        };
        // The limits of all parents apply, too.
        let limit = |group: &Path| number(&read_to_string(root.join(folder).join(group).join(file)).ok()?);
        Path::new(group).ancestors().filter_map(limit).collect()
    });
    limits.chain([machine_kib.saturating_mul(1024)]).min()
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
            limit_in(root.path())
        };
        assert_eq!(with("proc/self/cgroup", "4:memory:/old\n0::/system.slice/raftmap.service\n"), None);
        assert_eq!(with("proc/meminfo", "MemTotal:        8 kB\nMemFree: 1 kB\n"), Some(8192));
        assert_eq!(with("sys/fs/cgroup/system.slice/raftmap.service/memory.max", "max\n"), Some(8192));
        assert_eq!(with("sys/fs/cgroup/system.slice/memory.max", "5000\n"), Some(5000));
        assert_eq!(with("sys/fs/cgroup/memory/memory.limit_in_bytes", "4000\n"), Some(4000));
    }
}
