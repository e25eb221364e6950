//! Runs the cleaner in the background.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use raftmap_os::descriptors::RetryScope;
use raftmap_os::threads::give_way;
use rustix::time::{ClockId, clock_gettime};

use super::schedule::{Effort, LastPass, Schedule, Signs};
use super::{Cleanable, Pass, Swept, Usage};
use crate::error::EngineError;

/// How often the thread looks for work.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// An engine that is cleaned in the background.
pub(in crate::engine) trait Background: Cleanable + Send + 'static {
    fn signs(&self) -> Signs;

    /// Stops the engine.
    fn fail(&self, error: EngineError);
}

/// The thread. Dropping this stops it.
pub(in crate::engine) struct CleanerThread {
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
    pub(in crate::engine) fn start(
        engine: impl Background,
        retry_scope: RetryScope,
    ) -> Result<Self, EngineError> {
        let shared = Arc::new(Shared::default());
        let (own, own_scope) = (Arc::clone(&shared), retry_scope.clone());
        let thread = thread::Builder::new().name("raftmap-clean".to_owned()).spawn(move || {
            let panicked = |_| Err(EngineError::new("clean its value files", "the cleaner panicked"));
            let run = || own_scope.during(|| own.run(&engine));
            if let Err(error) = catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(panicked) {
                engine.fail(error);
            }
        });
        let thread = thread.map_err(|error| EngineError::new("start a thread", error))?;
        Ok(Self { shared, thread: Some(thread), retry_scope })
    }

    /// Cancels the current pass, and starts no other.
    pub(in crate::engine) fn stop(&self) {
        self.shared.is_closing.store(true, Ordering::Release);
    }

    /// The result of the last pass, with the garbage that a running one has yet to free.
    pub(in crate::engine) fn usage(&self) -> Usage {
        *self.shared.usage()
    }
}

impl Shared {
    fn usage(&self) -> MutexGuard<'_, Usage> {
        self.usage.lock().unwrap_or_else(PoisonError::into_inner)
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
