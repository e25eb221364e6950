//! The keys and bytes of the 16 databases, for `INFO` and `maxmemory`.
//!
//! A write does not read the value that it replaces, so no running total exists. Each server counts its rows in the
//! background instead, for a small share of its time. Only little data is counted while a client waits.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use raftmap_raft::LogIndex;
use raftmap_redis_data::refusal::Refusal;
use raftmap_state::MapSize;
use tokio::sync::{Mutex, Notify, watch};
use tokio::time::{sleep, timeout};
use tracing::debug;

use crate::map::MapError;
use crate::map::databases::Databases;

pub(crate) const OUT_OF_MEMORY: Refusal =
    Refusal::new("OOM command not allowed when used memory > 'maxmemory'.");

/// What empty databases count as. As in Redis, a tiny limit then refuses all writes, and monitors can divide by it.
pub(super) const EMPTY_BYTES: u64 = 256 << 10;

/// The rows of one step of a count, which takes some milliseconds. A client waits for no more than that.
const STEP_ROWS: u64 = 20_000;
/// A count of few rows can still be slow, if many were removed around them. Then no client waits for the next one.
const QUICK_MAX: Duration = Duration::from_millis(200);
/// So few rows are counted for each client. More are counted no more often than in the background.
const FEW_ROWS_MAX: u64 = 1000;
/// The longest wait of a client, if the disk is slow or the server has just started.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// The pause after a count, as a multiple of its time: while writes are refused, while the size matters, and otherwise.
const FULL_FACTOR: u32 = 3;
const NEEDED_FACTOR: u32 = 20;
const IDLE_FACTOR: u32 = 100;
const NEEDED_PAUSE_MIN: Duration = Duration::from_millis(50);
/// After this time, even a long pause ends if one step can count all, as after a `FLUSHALL`.
const IDLE_PAUSE_MIN: Duration = Duration::from_secs(2);

/// The result of a count.
#[derive(Default)]
pub(crate) struct Count {
    /// By database. Empty before the first count.
    pub(crate) sizes: Vec<MapSize>,
    revision: LogIndex,
    ended: Option<Instant>,
    took: Duration,
}

impl Count {
    fn rows(&self) -> u64 {
        self.sizes.iter().map(|size| size.rows).sum()
    }

    fn is_older_than(&self, factor: u32) -> bool {
        self.ended.is_none_or(|ended| ended.elapsed() >= factor * self.took)
    }

    /// Whether a client is to wait for the next count.
    fn is_quick_to_repeat(&self) -> bool {
        let is_due = self.rows() <= FEW_ROWS_MAX || self.is_older_than(NEEDED_FACTOR);
        is_due && self.rows() <= STEP_ROWS && self.took <= QUICK_MAX
    }
}

#[derive(Default)]
pub(crate) struct DataSize {
    last: watch::Sender<Arc<Count>>,
    /// The bytes of the last count, and the most so far.
    bytes: AtomicU64,
    peak_bytes: AtomicU64,
    /// `maxmemory`; 0 means no limit.
    limit_bytes: AtomicU64,
    needed: Notify,
    /// Clients count one after the other, so that most find the work done.
    counting_client: Mutex<()>,
}

impl DataSize {
    pub(crate) fn used_bytes(&self) -> u64 {
        EMPTY_BYTES + self.bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn peak_bytes(&self) -> u64 {
        EMPTY_BYTES + self.peak_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn reset_peak(&self) {
        self.peak_bytes.store(self.bytes.load(Ordering::Relaxed), Ordering::Relaxed);
    }

    pub(crate) fn limit_bytes(&self) -> u64 {
        self.limit_bytes.load(Ordering::Relaxed)
    }

    /// Takes the limit from `load`. If that changes meanwhile, an earlier value does not replace a later one.
    pub(crate) fn load_limit(&self, load: impl Fn() -> u64) {
        let before = self.limit_bytes.try_update(Ordering::SeqCst, Ordering::SeqCst, |_| Some(load()));
        if before != Ok(self.limit_bytes()) {
            self.needed.notify_one();
        }
    }

    pub(crate) fn is_full(&self) -> bool {
        let limit_bytes = self.limit_bytes();
        limit_bytes > 0 && self.used_bytes() > limit_bytes
    }

    pub(crate) fn last(&self) -> Arc<Count> {
        Arc::clone(&self.last.borrow())
    }

    /// Counts now, if that is quick. Otherwise it only brings the next count forward.
    pub(crate) async fn refresh(&self, databases: &Databases) {
        let count = async {
            // Without a first count, the databases would look empty.
            let _never_closed = self.last.subscribe().wait_for(|last| last.ended.is_some()).await.is_ok();
            let _counting = self.counting_client.lock().await;
            self.last().is_quick_to_repeat() && self.count(databases, true, STEP_ROWS).await
        };
        if timeout(WAIT_MAX, count).await != Ok(true) {
            self.needed.notify_one();
        }
    }

    /// Runs as long as the server. `revision` is the last entry that it has applied.
    pub(crate) async fn follow(&self, databases: &Databases, revision: impl Fn() -> u64) {
        let mut is_asked = false;
        loop {
            let last = self.last();
            let is_needed = is_asked || self.limit_bytes() > 0 || last.ended.is_none();
            let factor = match is_needed {
                true if self.is_full() => FULL_FACTOR,
                true => NEEDED_FACTOR,
                false => IDLE_FACTOR,
            };
            if revision() == last.revision.0 {
                is_asked = false;
            } else if last.is_older_than(factor) {
                self.count(databases, false, u64::MAX).await;
                is_asked = false;
            } else if !is_needed {
                self.count(databases, false, STEP_ROWS).await;
            }
            sleep(NEEDED_PAUSE_MIN).await;
            if !is_asked && self.limit_bytes() == 0 && self.last().ended.is_some() {
                is_asked = timeout(IDLE_PAUSE_MIN, self.needed.notified()).await.is_ok();
            }
        }
    }

    /// Returns whether the last count is now current. A fresh one has all acknowledged writes.
    async fn count(&self, databases: &Databases, is_fresh: bool, rows_max: u64) -> bool {
        let count = async {
            let snapshot = databases.default_map().snapshot(is_fresh).await?;
            let (revision, began) = (snapshot.revision(), Instant::now());
            if revision == self.last().revision {
                return Ok(true);
            }
            let (mut sizes, mut rows) = (Vec::new(), 0);
            for map in databases.iter() {
                let mut size = MapSize::default();
                while !size.is_done {
                    if rows + size.rows >= rows_max {
                        return Ok(false);
                    }
                    size = map.measure(&snapshot, size, STEP_ROWS).await?;
                }
                rows += size.rows;
                sizes.push(size);
            }
            self.publish(Count { sizes, revision, ended: Some(Instant::now()), took: began.elapsed() });
            Ok::<_, MapError>(true)
        };
        count.await.inspect_err(|error| debug!(?error, "cannot count the keys")).unwrap_or(false)
    }

    fn publish(&self, count: Count) {
        self.last.send_if_modified(|last| {
            // A long count may end after a quick one of a later state.
            let is_later = count.revision >= last.revision;
            if is_later {
                let bytes = count.sizes.iter().map(|size| size.bytes).sum();
                self.bytes.store(bytes, Ordering::Relaxed);
                self.peak_bytes.fetch_max(bytes, Ordering::Relaxed);
                *last = Arc::new(count);
            }
            is_later
        });
    }
}
