//! How much memory the process may use. The sizes of caches and pools, and the defaults of some limits, follow it.

mod pressure;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};

use raftmap_os::memory::{LIMIT_SOURCES, limit};
use raftmap_state::ReadMemory;

pub(crate) use self::pressure::{Pressure, Usage};

/// From this limit on, caches and pools have their full size. It is also assumed if the system does not tell.
const AMPLE_BYTES: usize = 2 << 30;
/// Below this limit, they shrink no further: the largest value must still pass.
const LEAST_BYTES: usize = 512 << 20;

/// The limit as it was last read; 0: the system does not tell.
static LIMIT_BYTES: LazyLock<AtomicUsize> = LazyLock::new(|| limit().map_or(0, |(bytes, _)| bytes).into());

fn known_limit_bytes() -> Option<usize> {
    Some(LIMIT_BYTES.load(Ordering::Relaxed)).filter(|bytes| *bytes > 0)
}

/// The memory of the machine, or the limit of the process's control group if that is lower.
pub fn limit_bytes() -> usize {
    known_limit_bytes().unwrap_or(AMPLE_BYTES)
}

pub(crate) fn log_limit() {
    let Some((bytes, source)) = limit() else {
        return tracing::warn!(
            mib = limit_bytes() >> 20,
            "assuming a memory limit: {LIMIT_SOURCES} state none"
        );
    };
    tracing::info!(mib = bytes >> 20, %source, "memory limit");
    warn_if_too_low(bytes);
}

fn warn_if_too_low(limit_bytes: usize) {
    // The kernel keeps a part of a machine's memory.
    if limit_bytes < LEAST_BYTES / 8 * 7 {
        tracing::warn!("large requests can get this server killed: give it at least 512 MiB of memory");
    }
}

/// Follows a limit that is changed in place, as by `docker update`.
#[derive(Default)]
pub(crate) struct LimitReader {
    last_read_bytes: usize,
}

impl LimitReader {
    pub(crate) fn follow(&mut self) {
        let Some((bytes, source)) = limit() else { return };
        if self.is_change(limit_bytes(), bytes) {
            LIMIT_BYTES.store(bytes, Ordering::Relaxed);
            tracing::warn!(
                mib = bytes >> 20,
                %source,
                "the memory limit has changed; the caches, the pools for requests and the default limits follow at the next restart"
            );
            warn_if_too_low(bytes);
        }
    }

    /// A higher limit must be read twice, because a file that cannot be opened for a moment looks like no limit. The
    /// memory of a virtual machine varies a little.
    fn is_change(&mut self, current_bytes: usize, bytes: usize) -> bool {
        let is_confirmed = std::mem::replace(&mut self.last_read_bytes, bytes) >= bytes;
        bytes.abs_diff(current_bytes) > current_bytes / 64 && (bytes < current_bytes || is_confirmed)
    }
}

/// Whether the process is about to be killed for lack of memory. This takes some microseconds.
pub fn is_exhausted() -> bool {
    known_limit_bytes().and_then(Usage::measure).is_some_and(Usage::is_exhausted)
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
    fn a_lower_limit_counts_at_once_and_a_higher_one_when_it_is_confirmed() {
        let mut reader = LimitReader::default();
        let changes = [1000, 9000, 1000, 995, 500, 2000, 2000].map(|bytes| reader.is_change(1000, bytes));
        assert_eq!(changes, [false, false, false, false, true, false, true]);
    }

    #[test]
    fn sizes_follow_the_limit_from_a_quarter_to_their_full_size() {
        let sizes = [100, 512, 960, 1024, 1950, 1 << 20].map(|mib| scaled_to(mib << 20, 64));
        assert_eq!(sizes, [16, 16, 32, 32, 64, 64]);
    }
}
