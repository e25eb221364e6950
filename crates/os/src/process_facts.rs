//! What both forms tell about a process.

use rustix::process::Pid;

/// Where a process stands among the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProcessState {
    /// `None` for the first process.
    pub parent: Option<Pid>,
    /// Tells it from a later process with the same PID. The unit depends on the system.
    pub started: u64,
    /// Whether only its exit status is left.
    pub is_zombie: bool,
}

/// The memory of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryUsage {
    /// All of its pages that are in memory.
    pub resident_bytes: u64,
    /// Those that the kernel cannot take back. The portable form also counts mapped files.
    pub anonymous_bytes: u64,
}
