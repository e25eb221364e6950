//! Decides on which thread rows are read. The thread that serves the client is fastest. But if reads have to wait for
//! the disk, all clients of that thread would wait too. Reads then go to other threads.
//!
//! A value that is not in the page cache moves only its own get. lsm-tree has no cache-only read, so all reads move
//! while those of tables wait for the disk.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use raftmap_os::threads::blocks_read;
use tokio::runtime::Handle;

/// A read that takes less than this did not wait for a disk.
const DISK_WAIT_MIN: Duration = Duration::from_micros(30);
/// Waits are capped at this, so that a single pause of the disk does not move reads to other threads.
const DISK_WAIT_MAX: Duration = Duration::from_millis(4);
/// If the average wait for the disk exceeds this, reads go to other threads. It is about the cost of moving a read to
/// another thread.
const AVERAGE_WAIT_MAX: Duration = Duration::from_micros(20);
/// The average covers about this number of recent reads.
const AVERAGED_READS: u32 = 256;
/// Maximum number of threads that read.
const READERS_MAX: usize = 32;

/// The reads of a server.
pub(super) struct Reads {
    /// Average time that reads waited for the disk, in nanoseconds. Concurrent updates may be lost, which does no harm.
    wait_ns: AtomicU32,
    other_threads: Mutex<OtherThreads>,
    /// Provides the threads. It lives as long as the server.
    runtime: Handle,
}

/// Reads on other threads.
#[derive(Default)]
struct OtherThreads {
    /// By number, in the order of their arrival.
    waiting: BTreeMap<u64, Box<dyn FnOnce() + Send>>,
    next_number: u64,
    /// The number of running threads. None of them stops while reads are waiting.
    readers: usize,
}

/// Dropping this removes a read that has not begun. So the queue holds only reads whose memory a port still counts, even
/// if the disk hangs.
pub(super) struct QueuedRead<'a> {
    reads: &'a Reads,
    number: u64,
}

impl Drop for QueuedRead<'_> {
    fn drop(&mut self) {
        // Freed without the lock.
        let _read = self.reads.other_threads().waiting.remove(&self.number);
    }
}

thread_local! {
    /// The last result of [`blocks_read`], for [`has_read_from_disk`].
    static BLOCKS_READ: Cell<Option<i64>> = Cell::new(blocks_read());
}

/// Whether this thread has read from a disk since the last call, or the system does not tell.
fn has_read_from_disk() -> bool {
    let now = blocks_read();
    now.is_none() || BLOCKS_READ.replace(now) < now
}

impl Reads {
    pub(super) fn new(runtime: Handle) -> Self {
        Self { wait_ns: AtomicU32::new(0), other_threads: Mutex::default(), runtime }
    }

    /// Whether recent reads had to wait for the disk.
    pub(super) fn are_disk_bound(&self) -> bool {
        u128::from(self.wait_ns.load(Ordering::Relaxed)) > AVERAGE_WAIT_MAX.as_nanos()
    }

    /// Runs `read`, and records how long it waited for the disk.
    pub(super) fn timed<T>(&self, read: impl FnOnce() -> T) -> T {
        let began = Instant::now();
        let rows = read();
        let time = began.elapsed();
        // The time is checked first, because the system call takes longer than most reads.
        let waited = time >= DISK_WAIT_MIN && has_read_from_disk();
        self.record(if waited { time } else { Duration::ZERO });
        rows
    }

    fn record(&self, wait: Duration) {
        let wait_ns = wait.min(DISK_WAIT_MAX).subsec_nanos();
        let average_ns = self.wait_ns.load(Ordering::Relaxed);
        self.wait_ns
            .store(average_ns - average_ns / AVERAGED_READS + wait_ns / AVERAGED_READS, Ordering::Relaxed);
    }

    /// Runs `read` on another thread.
    pub(super) fn read_on_other_thread(
        self: &Arc<Self>,
        read: impl FnOnce() + Send + 'static,
    ) -> QueuedRead<'_> {
        let mut other_threads = self.other_threads();
        let number = other_threads.next_number;
        other_threads.next_number += 1;
        other_threads.waiting.insert(number, Box::new(read));
        if other_threads.readers < READERS_MAX {
            other_threads.readers += 1;
            let reads = Arc::clone(self);
            self.runtime.spawn_blocking(move || while reads.read_next() {});
        }
        QueuedRead { reads: self, number }
    }

    fn other_threads(&self) -> MutexGuard<'_, OtherThreads> {
        self.other_threads.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs the read that has waited longest. Returns whether there was one.
    fn read_next(&self) -> bool {
        let mut other_threads = self.other_threads();
        let Some((_, read)) = other_threads.waiting.pop_first() else {
            other_threads.readers -= 1;
            return false;
        };
        drop(other_threads);
        // If a read panics, its caller gets an error, and the thread continues.
        let _panicked = catch_unwind(AssertUnwindSafe(read));
        true
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;
    use crate::node::watches::tests::{LONG, start, until};

    #[tokio::test]
    async fn only_repeated_waits_for_the_disk_move_reads_to_other_threads() {
        let reads = Reads::new(Handle::current());
        let record = |every: u32, wait| {
            for count in 0..AVERAGED_READS * 8 {
                reads.record(if count % every == 0 { wait } else { Duration::ZERO });
            }
            reads.are_disk_bound()
        };
        assert!(!record(AVERAGED_READS * 8, Duration::from_secs(1)), "a single pause of the disk");
        assert!(!record(10, Duration::from_micros(100)), "moving all reads to other threads would cost more");
        assert!(record(2, Duration::from_micros(100)));
        assert!(record(20, Duration::from_millis(1)));
        assert!(!record(AVERAGED_READS * 8, Duration::ZERO));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn reads_that_wait_for_the_disk_do_not_block_others() {
        let (_folder, node, client) = start().await;
        let deadline = Instant::now() + LONG;
        let read = || async {
            let read_on = node.read_rows(1, deadline, || thread::current().id()).await.unwrap();
            read_on == thread::current().id()
        };
        assert!(read().await);
        let reads = &node.shared.reads;
        (0..AVERAGED_READS).for_each(|_| reads.record(DISK_WAIT_MAX));
        assert!(!read().await);
        let panics = node.read_rows(1, deadline, || panic!("a bug")).await;
        assert!(panics.is_err());
        let gets = (0..3 * READERS_MAX).map(|_| client.get("key").timeout(LONG).into_future());
        for read in futures::future::join_all(gets).await {
            assert_eq!(read.unwrap().unwrap().value, "1");
        }
        assert!(reads.are_disk_bound(), "the reads ran on other threads");
        until(|| reads.other_threads().readers == 0).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn while_the_disk_hangs_reads_that_time_out_hold_no_memory() {
        let (_folder, node, _client) = start().await;
        let (disk, request) = (Arc::new(tokio::sync::RwLock::new(())), Arc::new(()));
        let hang = disk.write().await;
        for _ in 0..3 * READERS_MAX {
            let (disk, request) = (Arc::clone(&disk), Arc::clone(&request));
            let read = move || drop((disk.blocking_read(), request));
            let deadline = Instant::now() + Duration::from_millis(1);
            assert!(node.read_rows(usize::MAX, deadline, read).await.is_err());
        }
        assert!(Arc::strong_count(&request) <= 1 + READERS_MAX);
        drop(hang);
    }
}
