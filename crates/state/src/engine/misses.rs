//! Lets a thread read keys only from memory and the page cache, while the disk loads what is missing.
//!
//! **Invariant:** an [`attempt`] that has missed anything returns no result, so no caller sees a partial read.
//!
//! For example, a get needs a block that is not cached. The first attempt makes the disk load it, and returns a
//! [`Miss`]. The thread serves other reads, and then tries again. It can pass that miss to wait for this one block.

use std::cell::Cell;

/// A part of a file that an [`attempt`] did not find in memory. The disk has begun to load it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Miss(Place);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    Block {
        table: u64,
        offset: u64,
    },
    Value {
        address: u64,
    },
    /// A reservation of [`crate::ReadMemory`].
    Memory,
}

impl Miss {
    /// Whether the read must wait for memory instead of the disk, which can take long.
    pub fn is_of_memory(self) -> bool {
        self.0 == Place::Memory
    }
}

#[derive(Clone, Copy)]
struct Attempt {
    awaited: Option<Miss>,
    first_miss: Option<Miss>,
    may_have_waited: bool,
}

thread_local! {
    static ATTEMPT: Cell<Option<Attempt>> = const { Cell::new(None) };
}

/// Runs `read`, which must change nothing. It waits for the disk only for `awaited`, the miss of an earlier attempt.
/// Ranges, and tables of some rare kinds, may still wait.
///
/// # Errors
/// If something else had to come from the disk. `read` then gets an error that [says so](crate::EngineError::is_miss).
pub fn attempt<T>(awaited: Option<Miss>, read: impl FnOnce() -> T) -> Result<T, Miss> {
    /// Restores the outer attempt even after a panic, because the thread may belong to a pool.
    struct Restore(Option<Attempt>);
    impl Drop for Restore {
        fn drop(&mut self) {
            ATTEMPT.set(self.0);
        }
    }
    let _restore =
        Restore(ATTEMPT.replace(Some(Attempt { awaited, first_miss: None, may_have_waited: false })));
    let result = read();
    ATTEMPT.get().and_then(|attempt| attempt.first_miss).map_or(Ok(result), Err)
}

/// Runs an [`attempt`] that waits for nothing. Returns `None` after a miss.
pub fn without_waiting<T>(read: impl FnOnce() -> T) -> Option<T> {
    attempt(None, read).ok()
}

/// Whether this thread is in an [`attempt`] that has missed something.
pub fn has_missed() -> bool {
    ATTEMPT.get().is_some_and(|attempt| attempt.first_miss.is_some())
}

/// Whether this thread is in an [`attempt`] that has read a table of a kind that always waits for the disk.
pub fn may_have_waited() -> bool {
    ATTEMPT.get().is_some_and(|attempt| attempt.may_have_waited)
}

pub fn note_possible_wait() {
    ATTEMPT.set(ATTEMPT.get().map(|attempt| Attempt { may_have_waited: true, ..attempt }));
}

pub fn may_wait(place: Place) -> bool {
    ATTEMPT.get().is_none_or(|attempt| attempt.awaited == Some(Miss(place)))
}

pub fn note_miss(place: Place) {
    let with_miss = |it: Attempt| Attempt { first_miss: it.first_miss.or(Some(Miss(place))), ..it };
    ATTEMPT.set(ATTEMPT.get().map(with_miss));
}
