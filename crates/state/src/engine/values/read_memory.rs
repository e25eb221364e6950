//! Limits the memory of the reads that run at once.
//!
//! A port counts a response once it has it. Until then, each of many threads could hold a large value. So a thread waits
//! here before it reads one.

use std::cell::RefCell;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::mutex::locked;

/// A read reserves nothing until it needs more than this.
const UNCOUNTED_BYTES_MAX: usize = 1 << 20;
/// It reserves only once, so that it never waits while others wait for it. This covers a response of the default limit,
/// and its encoding.
const RESERVED_BYTES_MIN: usize = 12 << 20;
/// After this time, a reservation no longer holds up others: its read may wait for a broken disk. Only one ends so
/// in each such period, since all may just wait for a busy processor.
const RESERVATION_TIMEOUT: Duration = Duration::from_secs(10);

/// The memory for values that are read, but not yet counted by a port.
#[derive(Debug)]
pub struct ReadMemory {
    bytes_max: usize,
    reserved: Mutex<Reserved>,
    released: Condvar,
    /// Locked by the first read that waits, so that smaller ones cannot starve it.
    queue: Mutex<()>,
}

#[derive(Debug, Default)]
struct Reserved {
    /// When each reservation began, and its size. Oldest first.
    all: Vec<(Instant, usize)>,
    last_timeout: Option<Instant>,
    is_short: bool,
}

/// What one read has of that memory.
pub struct ReadShare {
    memory: Arc<ReadMemory>,
    needed_bytes: usize,
    reserved: Option<(Instant, usize)>,
}

thread_local! {
    static SHARE: RefCell<Option<ReadShare>> = const { RefCell::new(None) };
}

impl ReadMemory {
    /// A read that needs more than `bytes_max` runs alone.
    pub fn new(bytes_max: usize) -> Arc<Self> {
        Arc::new(Self {
            bytes_max,
            reserved: Mutex::default(),
            released: Condvar::new(),
            queue: Mutex::default(),
        })
    }

    /// Runs `read` on this thread, which may block. Also returns its reservation: drop that when the result is counted.
    pub fn run<T>(self: &Arc<Self>, read: impl FnOnce() -> T) -> (T, Option<ReadShare>) {
        /// For a panic, since the thread may belong to a pool.
        struct End;
        impl Drop for End {
            fn drop(&mut self) {
                SHARE.set(None);
            }
        }
        let _end = End;
        SHARE.set(Some(ReadShare { memory: Arc::clone(self), needed_bytes: 0, reserved: None }));
        (read(), SHARE.take())
    }

    /// While the process is short of memory, only one large read runs at a time.
    pub fn set_short(&self, is_short: bool) {
        if std::mem::replace(&mut locked(&self.reserved).is_short, is_short) != is_short {
            self.released.notify_all();
        }
    }

    fn reserve(&self, bytes: usize) -> (Instant, usize) {
        let _first = locked(&self.queue);
        let mut reserved = locked(&self.reserved);
        loop {
            let bytes_max = if reserved.is_short { 0 } else { self.bytes_max };
            let (now, all) = (Instant::now(), &mut reserved.all);
            if all.is_empty() || all.iter().map(|(_, bytes)| bytes).sum::<usize>() + bytes <= bytes_max {
                all.push((now, bytes));
                return (now, bytes);
            }
            let oldest = all[0].0;
            let due = reserved.last_timeout.map_or(oldest, |last| last.max(oldest)) + RESERVATION_TIMEOUT;
            if due <= now {
                reserved.all.remove(0);
                reserved.last_timeout = Some(now);
            } else {
                reserved =
                    self.released.wait_timeout(reserved, due - now).unwrap_or_else(PoisonError::into_inner).0;
            }
        }
    }
}

impl Drop for ReadShare {
    fn drop(&mut self) {
        if let Some(own) = self.reserved {
            locked(&self.memory.reserved).all.retain(|other| *other != own);
            self.memory.released.notify_all();
        }
    }
}

/// Whether [`reserve_for_read`] may wait.
pub(super) fn needs_reservation(bytes: usize) -> bool {
    let needs =
        |share: &ReadShare| share.reserved.is_none() && share.needed_bytes + bytes > UNCOUNTED_BYTES_MAX;
    SHARE.with_borrow(|share| share.as_ref().is_some_and(needs))
}

/// Call this before a read takes `bytes` more. It only has an effect within [`ReadMemory::run`].
pub(crate) fn reserve_for_read(bytes: usize) {
    SHARE.with_borrow_mut(|share| {
        let Some(share) = share.as_mut().filter(|share| share.reserved.is_none()) else { return };
        share.needed_bytes += bytes;
        if share.needed_bytes > UNCOUNTED_BYTES_MAX {
            share.reserved = Some(share.memory.reserve(share.needed_bytes.max(RESERVED_BYTES_MIN)));
        }
    });
}
