//! How much memory the process may use. The sizes of caches and pools, and the defaults of some limits, follow it.

mod pressure;

use std::sync::{Arc, LazyLock};

use raftmap_os::memory::{LIMIT_SOURCES, limit};
use raftmap_state::ReadMemory;

pub(crate) use self::pressure::{Pressure, Usage};

/// From this limit on, caches and pools have their full size. It is also assumed if the system does not tell.
const AMPLE_BYTES: usize = 2 << 30;
/// Below this limit, they shrink no further: the largest value must still pass.
const LEAST_BYTES: usize = 512 << 20;

/// The lowest limit, and what states it.
static LIMIT: LazyLock<Option<(usize, String)>> = LazyLock::new(limit);

/// The memory of the machine, or the limit of the process's control group if that is lower.
pub fn limit_bytes() -> usize {
    LIMIT.as_ref().map_or(AMPLE_BYTES, |(bytes, _)| *bytes)
}

pub(crate) fn log_limit() {
    let mib = limit_bytes() >> 20;
    let Some((bytes, source)) = &*LIMIT else {
        return tracing::warn!(mib, "assuming a memory limit: {LIMIT_SOURCES} state none");
    };
    tracing::info!(mib, %source, "memory limit");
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_follow_the_limit_from_a_quarter_to_their_full_size() {
        let sizes = [100, 512, 960, 1024, 1950, 1 << 20].map(|mib| scaled_to(mib << 20, 64));
        assert_eq!(sizes, [16, 16, 32, 32, 64, 64]);
    }
}
