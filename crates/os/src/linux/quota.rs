//! The free space within disk quotas. `statvfs` considers only project quotas, not those of users and groups.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use nix::sys::quota::{Dqblk, QuotaType, quotactl_get};
use rustix::fs::{major, minor};
use rustix::process::{getegid, geteuid};

/// The unit of quota limits, in bytes.
const UNIT_BYTES: u64 = 1024;

/// How much this process can still write at `path`, according to the quotas of its user and group, in bytes. `None`:
/// there is no quota, or the system does not report it, as in some containers.
pub fn quota_free_bytes(path: &Path) -> Option<u64> {
    let user = geteuid();
    // Quotas do not apply to root.
    if user.is_root() {
        return None;
    }
    let device = fs::metadata(path).ok()?.dev();
    let mounts = fs::read_to_string("/proc/self/mountinfo").ok()?;
    let source = source_of(&mounts, major(device), minor(device))?;
    let quota = |kind, id: u32| quotactl_get(kind, source, id.cast_signed()).ok();
    let quotas = [quota(QuotaType::USRQUOTA, user.as_raw()), quota(QuotaType::GRPQUOTA, getegid().as_raw())];
    let left = |quota: Dqblk| {
        left_bytes([quota.blocks_hard_limit()?, quota.blocks_soft_limit()?], quota.occupied_space()?)
    };
    quotas.into_iter().flatten().filter_map(left).min()
}

/// The mounted device with this number.
fn source_of(mounts: &str, major: u32, minor: u32) -> Option<&str> {
    let number = format!("{major}:{minor}");
    let mount = mounts.lines().find(|mount| mount.split(' ').nth(2) == Some(number.as_str()))?;
    // The number of fields before the dash varies.
    mount.split_once(" - ")?.1.split(' ').nth(1)
}

/// The space that is left under the lower of the two limits; a limit of 0 means none. Above the soft limit, writes
/// fail after some days.
fn left_bytes(limits: [u64; 2], used_bytes: u64) -> Option<u64> {
    let limit = limits.into_iter().filter(|limit| *limit > 0).min()?;
    Some(limit.saturating_mul(UNIT_BYTES).saturating_sub(used_bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lower_limit_counts_and_zero_means_no_limit() {
        assert_eq!(left_bytes([0, 0], 5_000), None);
        assert_eq!(left_bytes([10, 0], 5_000), Some(5_240));
        assert_eq!(left_bytes([10, 6], 5_000), Some(1_144));
        assert_eq!(left_bytes([10, 4], 5_000), Some(0));
    }

    #[test]
    fn a_device_is_found_by_its_number() {
        let mounts = "22 1 8:1 / / rw,relatime shared:1 - ext4 /dev/sda1 rw\n\
                      35 22 8:17 /data /srv rw,noatime - xfs /dev/sdb1 rw,usrquota\n";
        assert_eq!(source_of(mounts, 8, 17), Some("/dev/sdb1"));
        assert_eq!(source_of(mounts, 8, 1), Some("/dev/sda1"));
        assert_eq!(source_of(mounts, 8, 2), None);
    }
}
