//! The threads for long scripts. The one that was idle last runs the next script, since it has the engines for it.

use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread::{self, ThreadId};
use std::time::Duration;

/// A thread ends after this time without work, and its engines with it.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The work of a thread. It returns what is left to do when the thread already counts as idle.
type Work = Box<dyn FnOnce() -> Box<dyn FnOnce()> + Send>;

fn idle() -> MutexGuard<'static, Vec<(ThreadId, Sender<Work>)>> {
    static IDLE: Mutex<Vec<(ThreadId, Sender<Work>)>> = Mutex::new(Vec::new());
    IDLE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Calls `run` on a thread that may block. Then calls `done` with the result, unless `run` panics or no thread can be
/// started.
pub fn spawn<T: 'static>(run: impl FnOnce() -> T + Send + 'static, done: impl FnOnce(T) + Send + 'static) {
    let work: Work = Box::new(move || {
        let result = run();
        Box::new(move || done(result))
    });
    let thread = idle().pop();
    match thread {
        Some((_, thread)) => drop(thread.send(work)),
        None => drop(thread::Builder::new().name("raftmap-script".to_owned()).spawn(move || serve(work))),
    }
}

fn serve(mut work: Work) {
    let ((sender, receiver), id) = (mpsc::channel(), thread::current().id());
    loop {
        let done = work();
        idle().push((id, sender.clone()));
        done();
        work = loop {
            match receiver.recv_timeout(IDLE_TIMEOUT) {
                Ok(work) => break work,
                // If it is not listed, its next work is on the way.
                Err(RecvTimeoutError::Timeout)
                    if idle().extract_if(.., |(other, _)| *other == id).count() == 0 => {}
                Err(_) => return,
            }
        };
    }
}
