//! The runtime of a client's tasks.

use std::future::pending;
use std::sync::LazyLock;

use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::JoinHandle;

/// Runs on a thread of its own for as long as the program. `None` if the system allows no further thread.
static FALLBACK: LazyLock<Option<Runtime>> = LazyLock::new(|| {
    Builder::new_multi_thread().worker_threads(1).thread_name("raftmap-client").enable_all().build().ok()
});

/// Where a client's tasks run: on the runtime on which it was created, or, after that has shut down, on one that lasts
/// as long as the program. So a client in a static works in tests and jobs that each have a runtime of their own.
pub(super) struct TaskRuntime {
    created_on: Handle,
    /// Runs until that runtime shuts down.
    sentinel: JoinHandle<()>,
}

impl TaskRuntime {
    /// # Panics
    /// Outside of a tokio runtime.
    pub(super) fn current() -> Self {
        let created_on = Handle::current();
        Self { sentinel: created_on.spawn(pending()), created_on }
    }

    /// The runtime for a new task.
    pub(super) fn handle(&self) -> Handle {
        if !self.sentinel.is_finished() {
            return self.created_on.clone();
        }
        FALLBACK.as_ref().map_or_else(Handle::current, |fallback| fallback.handle().clone())
    }
}

impl Drop for TaskRuntime {
    fn drop(&mut self) {
        self.sentinel.abort();
    }
}
