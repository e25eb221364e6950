//! The locks and threads that runs compete for.

use tokio::sync::Semaphore;

use super::locks::Locks;

/// The maximum number of threads that run scripts. Each uses memory, too.
const SCRIPT_THREADS_MAX: usize = 32;

/// What the runs of all connections share.
pub(crate) struct Runner {
    pub(super) locks: Locks,
    pub(super) script_threads: Semaphore,
}

impl Runner {
    pub(crate) fn new() -> Self {
        Self { locks: Locks::new(), script_threads: Semaphore::new(SCRIPT_THREADS_MAX) }
    }
}
