//! Waits for file descriptors. A file that could not be opened for lack of one has changed nothing, so the attempt can
//! be repeated.
//!
//! Only a thread in a [`RetryScope`] waits. On others, such as those that serve clients, [`retry`] fails at once.

use std::cell::RefCell;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use rustix::io::Errno;

const PAUSE: Duration = Duration::from_millis(20);
/// Waits that are closer together than this belong to one lack, which is logged once.
const QUIET_TIME: Duration = Duration::from_secs(60);

thread_local! {
    static SCOPE: RefCell<Option<RetryScope>> = const { RefCell::new(None) };
}

/// Whether the process or the system has reached its limit of open files.
pub fn is_lack(error: &io::Error) -> bool {
    [Errno::MFILE, Errno::NFILE].into_iter().any(|lack| match error.get_ref() {
        None => error.raw_os_error() == Some(lack.raw_os_error()),
        // The crate tempfile adds a path, and keeps only the text of the cause.
        Some(wrapped) => wrapped.to_string().starts_with(&io::Error::from(lack).to_string()),
    })
}

/// Lets threads wait for descriptors, until a shutdown ends it. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct RetryScope {
    has_ended: Arc<AtomicBool>,
}

impl RetryScope {
    /// Runs `work`, in which [`retry`] waits.
    pub fn during<T>(&self, work: impl FnOnce() -> T) -> T {
        /// Also after a panic, since the thread may belong to a pool.
        struct Restore(Option<RetryScope>);
        impl Drop for Restore {
            fn drop(&mut self) {
                SCOPE.set(self.0.take());
            }
        }
        let _restore = Restore(SCOPE.replace(Some(self.clone())));
        work()
    }

    /// Makes all waits fail, now and later.
    pub fn end(&self) {
        self.has_ended.store(true, Ordering::SeqCst);
    }

    /// Whether [`Self::end`] was called.
    pub fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::SeqCst)
    }
}

/// Repeats `open` while it lacks a descriptor, and this thread is in a [`RetryScope`].
///
/// # Errors
/// The last error of `open`.
pub fn retry<T>(open: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    retry_if(is_lack, open)
}

/// Like [`retry`], for other types of errors.
///
/// # Errors
/// The last error of `open`.
pub fn retry_if<T, E>(is_lack: impl Fn(&E) -> bool, mut open: impl FnMut() -> Result<T, E>) -> Result<T, E> {
    loop {
        match open() {
            Err(error) if is_lack(&error) && pause() => {}
            result => return result,
        }
    }
}

/// Pauses after a lack, if this thread is in a scope. Returns whether to try again.
pub fn pause() -> bool {
    static LAST_PAUSE: Mutex<Option<Instant>> = Mutex::new(None);
    if SCOPE.with_borrow(|retry_scope| retry_scope.as_ref().is_none_or(RetryScope::has_ended)) {
        return false;
    }
    let last = LAST_PAUSE.lock().unwrap_or_else(PoisonError::into_inner).replace(Instant::now());
    if last.is_none_or(|last| last.elapsed() >= QUIET_TIME) {
        tracing::warn!(
            "the limit of open files is reached: waiting until some are closed; raise it (ulimit -n)"
        );
    }
    std::thread::sleep(PAUSE);
    true
}

/// Checks that `count` descriptors are free.
///
/// # Errors
/// Fails if they are not.
pub fn check_free(count: usize) -> io::Result<()> {
    (0..count.div_ceil(2)).map(|_| io::pipe()).collect::<io::Result<Vec<_>>>().map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lack_is_retried_and_only_in_a_scope() {
        let retry_scope = RetryScope::default();
        let attempts = |errno: Errno| {
            let mut count = 0;
            let failed = retry(|| {
                count += 1;
                if count == 3 {
                    retry_scope.end();
                }
                Err::<(), _>(errno.into())
            });
            failed.map_err(|_| count).unwrap_err()
        };
        assert_eq!(retry_scope.during(|| attempts(Errno::IO)), 1);
        assert_eq!(attempts(Errno::MFILE), 1);
        assert_eq!(retry_scope.during(|| attempts(Errno::NFILE)), 3);
    }
}
