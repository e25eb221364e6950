//! The threads that run scripts.

use std::sync::LazyLock;

use tokio::runtime::{Builder, Runtime};

/// Lua's C code is recursive, and a stack overflow would end the server. It nests up to 200 calls of about 10 KiB, and
/// `prelude.lua` limits the recursion of patterns. Only the pages that a script uses take memory.
const STACK_BYTES: usize = 32 << 20;

/// Only its pool of blocking threads is used. The server's own runtime may belong to a program that embeds it, which
/// then chooses the size of its stacks.
static POOL: LazyLock<Runtime> = LazyLock::new(|| {
    let pool =
        Builder::new_current_thread().thread_name("raftmap-script").thread_stack_size(STACK_BYTES).build();
    pool.expect("a runtime without I/O and timers needs nothing from the system")
});

/// Calls `run` on a thread that may block, and whose stack is large enough for any script. Tasks that it spawns would
/// never run, unless it uses the handle of the server's runtime.
pub(crate) fn spawn(run: impl FnOnce() + Send + 'static) {
    drop(POOL.spawn_blocking(run));
}
