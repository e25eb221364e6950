//! Decides on which thread rows are read. The thread that serves the client is fastest. But if reads have to wait for
//! the disk, all clients of that thread would wait too. Reads then go to other threads.
//!
//! Gets are *attempts*, which miss instead of waiting, and so move only themselves. While many of them miss, all go to
//! other threads. Each thread then starts the disk reads of several gets before it waits for the first, which saves
//! most switches between threads. Other reads cannot miss, so all of them move while reads wait for the disk.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use raftmap_os::threads::blocks_read;
use raftmap_state::{has_missed, locked, may_have_waited};
use tokio::runtime::Handle;

/// A read that takes less than this did not wait for a disk.
const DISK_WAIT_MIN: Duration = Duration::from_micros(30);
/// Waits are capped at this, so that a single pause of the disk does not move reads to other threads.
const DISK_WAIT_MAX: Duration = Duration::from_millis(4);
/// What a miss counts for: a read from a local SSD.
const MISS_WAIT: Duration = Duration::from_micros(100);
/// If the average wait for the disk exceeds this, reads go to other threads. It is about the cost of moving a read to
/// another thread.
const AVERAGE_WAIT_MAX: Duration = Duration::from_micros(20);
/// The average covers about this number of recent reads.
const AVERAGED_READS: u32 = 256;
/// Maximum number of threads that read.
const READERS_MAX: usize = 32;
/// Maximum number of gets that a thread takes at once.
const BATCH_MAX: usize = 16;

/// A read on another thread.
pub(super) enum Read {
    /// It may take long, so it has a thread to itself.
    Alone(Box<dyn FnOnce() + Send>),
    /// Makes an attempt, and returns whether that was the last one.
    Attempts(Box<dyn FnMut() -> bool + Send>),
}

/// The reads of a server.
pub(super) struct Reads {
    /// Average time that reads waited for the disk, in nanoseconds. Concurrent updates may be lost, which does no harm.
    wait_ns: AtomicU32,
    /// Whether the last attempt that needed the disk did not wait for it. On some systems and in some tables they do, and
    /// a batch would wait for one after the other.
    can_miss: AtomicBool,
    other_threads: Mutex<OtherThreads>,
    /// Provides the threads. It lives as long as the server.
    runtime: Handle,
}

/// Reads on other threads.
#[derive(Default)]
struct OtherThreads {
    /// By number, in the order of their arrival.
    waiting: BTreeMap<u64, Read>,
    next_number: u64,
    /// The number of running threads. None of them stops while reads are waiting.
    readers: usize,
    /// Whether one of them has yet to take its first reads. Those that arrive until then need no further thread.
    is_starting: bool,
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
        let _read = locked(&self.reads.other_threads).waiting.remove(&self.number);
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
        let (wait_ns, can_miss, other_threads) = Default::default();
        Self { wait_ns, can_miss, other_threads, runtime }
    }

    /// Whether recent reads had to wait for the disk.
    pub(super) fn are_disk_bound(&self) -> bool {
        u128::from(self.wait_ns.load(Ordering::Relaxed)) > AVERAGE_WAIT_MAX.as_nanos()
    }

    /// Runs `read`, and records how long it waited for the disk. Within an attempt, a miss counts as a wait.
    pub(super) fn timed<T>(&self, read: impl FnOnce() -> T) -> T {
        let began = Instant::now();
        let rows = read();
        if has_missed() {
            self.can_miss.store(!may_have_waited(), Ordering::Relaxed);
            self.record(MISS_WAIT);
            // The disk reads that it has started must not count for the next read.
            has_read_from_disk();
            return rows;
        }
        let time = began.elapsed();
        // The time is checked first, because the system call takes longer than most reads.
        let waited = time >= DISK_WAIT_MIN && has_read_from_disk();
        if waited && may_have_waited() {
            self.can_miss.store(false, Ordering::Relaxed);
        }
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
    pub(super) fn read_on_other_thread(self: &Arc<Self>, read: Read) -> QueuedRead<'_> {
        let mut other_threads = locked(&self.other_threads);
        let number = other_threads.next_number;
        other_threads.next_number += 1;
        other_threads.waiting.insert(number, read);
        self.start_reader(other_threads);
        QueuedRead { reads: self, number }
    }

    /// Keeps the rule that reads wait only while a thread is starting, or all threads are busy.
    fn start_reader(self: &Arc<Self>, mut threads: MutexGuard<'_, OtherThreads>) {
        if threads.waiting.is_empty() || threads.is_starting || threads.readers == READERS_MAX {
            return;
        }
        (threads.readers, threads.is_starting) = (threads.readers + 1, true);
        drop(threads);
        let reads = Arc::clone(self);
        self.runtime.spawn_blocking(move || {
            let mut is_first = true;
            while reads.read_next(std::mem::take(&mut is_first)) {}
        });
    }

    /// Runs the reads that have waited longest. Returns whether there were any.
    fn read_next(self: &Arc<Self>, is_first: bool) -> bool {
        let mut threads = locked(&self.other_threads);
        threads.is_starting &= !is_first;
        let batch_max = if self.can_miss.load(Ordering::Relaxed) { BATCH_MAX } else { 1 };
        let mut batch = Vec::new();
        while batch.len() < batch_max
            && let Some(next) = threads.waiting.first_entry()
            && (batch.is_empty() || matches!(next.get(), Read::Attempts(_)))
        {
            match next.remove() {
                Read::Attempts(attempt) => batch.push(attempt),
                Read::Alone(read) => {
                    self.start_reader(threads);
                    // If a read panics, its caller gets an error, and the thread continues.
                    let _panicked = catch_unwind(AssertUnwindSafe(read));
                    return true;
                }
            }
        }
        if batch.is_empty() {
            threads.readers -= 1;
            return false;
        }
        self.start_reader(threads);
        while !batch.is_empty() {
            batch.retain_mut(|attempt| !catch_unwind(AssertUnwindSafe(attempt)).unwrap_or(true));
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use futures::poll;
    use raftmap_raft::LogIndex;

    use super::*;
    use crate::api::{Backend, Call, ReadOptions};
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
        let ahead = ReadOptions { min_revision: LogIndex(1 << 30), ..ReadOptions::default() };
        let deadline = Instant::now() + Duration::from_millis(50);
        let call = Call { request_id: String::new(), deadline, trace: None };
        assert!(
            node.confirm_gets(ahead, call).await.is_err(),
            "gets without a view still wait for the state"
        );
        until(|| locked(&reads.other_threads).readers == 0).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_thread_makes_all_first_attempts_before_a_second_and_leaves_long_reads_to_others() {
        let reads = Arc::new(Reads::new(Handle::current()));
        reads.can_miss.store(true, Ordering::Relaxed);
        let (made, (end_long, long_ended)) = (Arc::new(Mutex::new(Vec::new())), std::sync::mpsc::channel());
        let get = |name: char| {
            let (made, mut is_last) = (Arc::clone(&made), true);
            Read::Attempts(Box::new(move || {
                made.lock().unwrap().push(name);
                assert_ne!(name, 'p', "a bug");
                is_last = !is_last;
                is_last
            }))
        };
        let long = Read::Alone(Box::new(move || long_ended.recv().unwrap()));
        {
            let mut threads = locked(&reads.other_threads);
            threads.waiting.extend((0..).zip([long, get('a'), get('p'), get('b')]));
            reads.start_reader(threads);
        }
        until(|| *made.lock().unwrap() == ['a', 'p', 'b', 'a', 'b']).await;
        end_long.send(()).unwrap();
        until(|| locked(&reads.other_threads).readers == 0).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_get_waits_neither_for_one_of_many_keys_nor_for_a_cancelled_one() {
        let (_folder, node, _client) = start().await;
        let (reads, deadline) = (&node.shared.reads, Instant::now() + LONG);
        (0..AVERAGED_READS).for_each(|_| reads.record(DISK_WAIT_MAX));
        reads.can_miss.store(true, Ordering::Relaxed);
        let disk = Arc::new(tokio::sync::RwLock::new(()));
        let hang = disk.write().await;
        let slow = |keys| {
            let disk = Arc::clone(&disk);
            Box::pin(node.read_keys(keys, deadline, move || drop(disk.blocking_read())))
        };
        // No thread starts until all gets are queued.
        locked(&reads.other_threads).is_starting = true;
        let (mut many, mut cancelled, mut bystander) =
            (slow(2), slow(1), Box::pin(node.read_keys(1, deadline, || ())));
        assert!(poll!(&mut many).is_pending() && poll!(&mut cancelled).is_pending());
        assert!(poll!(&mut bystander).is_pending());
        drop(cancelled);
        locked(&reads.other_threads).is_starting = false;
        reads.start_reader(locked(&reads.other_threads));
        bystander.await.unwrap();
        drop(hang);
        many.await.unwrap();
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
