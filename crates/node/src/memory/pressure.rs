//! How close the process is to its memory limit.
//!
//! Each pool fits the limit, but all pools together do not, and a follower must apply a large write whatever its own
//! clients hold. So the pools yield to the measured size of the process.

use std::time::Duration;

/// With this much free memory, even the largest server is not short of it.
const HEADROOM_BYTES_MAX: usize = 512 << 20;
/// About how fast a process can fill new pages.
const GROWTH_BYTES_PER_MS: usize = 2 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Pressure {
    None,
    /// Large requests wait for each other.
    Short,
    /// They also end if their clients are slow.
    Critical,
}

/// One measurement.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Usage {
    pub(crate) bytes: usize,
    limit_bytes: usize,
}

impl Usage {
    /// Counts the pages that the kernel cannot take back. `None` if the system does not tell.
    pub(crate) fn measure(limit_bytes: usize) -> Option<Self> {
        let bytes = raftmap_os::memory::own_usage()?.anonymous_bytes.try_into().ok()?;
        Some(Self { bytes, limit_bytes })
    }

    pub(crate) fn pressure(self) -> Pressure {
        match self.free_bytes() {
            free if free < self.headroom_bytes() / 2 => Pressure::Critical,
            free if free < self.headroom_bytes() => Pressure::Short,
            _ => Pressure::None,
        }
    }

    /// Whether the process has grown further, although the pressure has been critical.
    pub(super) fn is_exhausted(self) -> bool {
        self.free_bytes() < self.headroom_bytes() / 4
    }

    /// The time until the next measurement. It is long for an idle server.
    pub(crate) fn valid_for(self) -> Duration {
        let ms = self.free_bytes().saturating_sub(self.headroom_bytes()) / GROWTH_BYTES_PER_MS;
        Duration::from_millis(ms.clamp(5, 1000) as u64)
    }

    fn free_bytes(self) -> usize {
        self.limit_bytes.saturating_sub(self.bytes)
    }

    fn headroom_bytes(self) -> usize {
        HEADROOM_BYTES_MAX.min(self.limit_bytes / 3)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_server_can_use_nearly_all_of_its_memory() {
        for (mib, limit_mib, pressure, ms) in [
            (100, 600, Pressure::None, 150),
            (401, 600, Pressure::Short, 5),
            (501, 600, Pressure::Critical, 5),
            (551, 600, Pressure::Critical, 5),
            (100, 16_000, Pressure::None, 1000),
            (15_000, 16_000, Pressure::None, 244),
            (15_500, 16_000, Pressure::Short, 5),
        ] {
            let usage = Usage { bytes: mib << 20, limit_bytes: limit_mib << 20 };
            assert_eq!((usage.pressure(), usage.valid_for().as_millis()), (pressure, ms), "{usage:?}");
            assert_eq!(usage.is_exhausted(), mib == 551);
        }
    }
}
