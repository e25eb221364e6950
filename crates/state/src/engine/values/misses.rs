//! Lets a thread that serves clients read values only from the page cache.

use std::cell::Cell;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Waits,
    CachedOnly,
    HasMissed,
}

thread_local! {
    static MODE: Cell<Mode> = const { Cell::new(Mode::Waits) };
}

/// Runs `read`, which must change nothing. Returns `None` if a value had to come from the disk: the engine then starts
/// to load it, and gives `read` an error that [says so](crate::EngineError::is_miss). Tables may still wait for the disk.
pub fn without_waiting<T>(read: impl FnOnce() -> T) -> Option<T> {
    /// Also after a panic, since the thread may belong to a pool.
    struct Restore(Mode);
    impl Drop for Restore {
        fn drop(&mut self) {
            MODE.set(self.0);
        }
    }
    let _restore = Restore(MODE.replace(Mode::CachedOnly));
    let result = read();
    (MODE.get() == Mode::CachedOnly).then_some(result)
}

pub(super) fn may_wait() -> bool {
    MODE.get() == Mode::Waits
}

pub(super) fn note_miss() {
    MODE.set(Mode::HasMissed);
}
