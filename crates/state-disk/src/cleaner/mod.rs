//! Runs the cleaner in the background.

mod schedule;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use raftmap_os::descriptors::RetryScope;
use raftmap_os::threads::give_way;
use raftmap_state::locked;
use rustix::time::{ClockId, clock_gettime};

pub(crate) use self::schedule::Signs;
use self::schedule::{LastPass, Schedule};
use crate::error::engine_error;
use raftmap_state::engine::cleaner::{Cleanable, Effort, Pass, Swept, Usage};
use raftmap_state::error::EngineError;

/// How often the thread looks for work.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// An engine that is cleaned in the background.
pub(crate) trait Background: Cleanable + Send + Sync + 'static {
    fn signs(&self) -> Signs;

    /// Stops the engine.
    fn fail(&self, error: EngineError);
}

/// The thread. Dropping this stops it.
pub(crate) struct CleanerThread {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
    /// Shared with the flusher, for which the cleaner may wait.
    retry_scope: RetryScope,
}

#[derive(Default)]
struct Shared {
    is_closing: AtomicBool,
    usage: Mutex<Usage>,
}

impl CleanerThread {
    pub(crate) fn start(engine: Arc<impl Background>, retry_scope: RetryScope) -> Result<Self, EngineError> {
        let shared = Arc::new(Shared::default());
        let (own, own_scope) = (Arc::clone(&shared), retry_scope.clone());
        let thread = thread::Builder::new().name("raftmap-clean".to_owned()).spawn(move || {
            let panicked = |_| Err(engine_error("clean its value files", "the cleaner panicked"));
            let run = || own_scope.during(|| own.run(&*engine));
            if let Err(error) = catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(panicked) {
                engine.fail(error);
            }
        });
        let thread = thread.map_err(|error| engine_error("start a thread", error))?;
        Ok(Self { shared, thread: Some(thread), retry_scope })
    }

    /// Cancels the current pass, and starts no other.
    pub(crate) fn stop(&self) {
        self.shared.is_closing.store(true, Ordering::Release);
    }

    /// The result of the last pass, with the garbage that a running one has yet to free.
    pub(crate) fn usage(&self) -> Usage {
        *self.shared.usage()
    }
}

impl Shared {
    fn usage(&self) -> MutexGuard<'_, Usage> {
        locked(&self.usage)
    }

    fn run(&self, engine: &impl Background) -> Result<(), EngineError> {
        give_way();
        let is_closing = || self.is_closing.load(Ordering::Acquire);
        let (mut schedule, started) = (Schedule::default(), Instant::now());
        while !is_closing() {
            thread::park_timeout(CHECK_INTERVAL);
            engine.remove_retired()?;
            let signs = engine.signs();
            let due = schedule.next(signs, started.elapsed());
            let Some(effort) = due.filter(|_| engine.store().is_used()) else { continue };
            let before = processor_time();
            let Some(pass) = Pass::mark(engine, effort, &is_closing)? else { break };
            let reading_time = processor_time().saturating_sub(before);
            let Pass { values, is_partial, .. } = pass;
            // The rest is reported at the end: a server takes a new start of the history for space that has returned.
            let report_garbage = |bytes| self.usage().garbage_bytes = bytes;
            let Swept { usage, lacked_space } = pass.sweep(engine, &is_closing, report_garbage)?;
            *self.usage() = usage;
            // Such a pass was not thorough, so another one is due.
            let effort = if lacked_space { Effort::Usual } else { effort };
            let (signs, ended_at) = (Signs { bytes: engine.signs().bytes, ..signs }, started.elapsed());
            schedule.finished(LastPass { effort, signs, reading_time, values, is_partial, ended_at });
        }
        Ok(())
    }
}

/// How long this thread has run.
fn processor_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

impl Drop for CleanerThread {
    fn drop(&mut self) {
        self.stop();
        self.retry_scope.end();
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
            // A panic was already reported by the thread.
            let _panicked = thread.join();
        }
    }
}
