//! How much memory a process may use, and how much it does.

use sysinfo::{MemoryRefreshKind, Process, ProcessRefreshKind, RefreshKind, System};

use super::processes;
use crate::MemoryUsage;

/// Where [`limit`] looks.
pub const LIMIT_SOURCES: &str = "the system's settings";

/// The memory of the machine, and where that figure is from.
pub fn limit() -> Option<(usize, String)> {
    let memory = RefreshKind::nothing().with_memory(MemoryRefreshKind::nothing().with_ram());
    let bytes = usize::try_from(System::new_with_specifics(memory).ok()?.total_memory()).ok()?;
    (bytes > 0).then(|| (bytes, "the machine".to_owned()))
}

/// The memory of this process.
pub fn own_usage() -> Option<MemoryUsage> {
    usage(std::process::id())
}

/// The memory of a process.
pub fn usage(pid: u32) -> Option<MemoryUsage> {
    let bytes = processes::one(pid, ProcessRefreshKind::nothing().with_memory(), Process::memory)?;
    Some(MemoryUsage { resident_bytes: bytes, anonymous_bytes: bytes })
}

/// Does nothing: the system chooses the size of pages.
pub fn refuse_huge_pages() {}
