//! Cached figures for a node's summary and for Redis' `INFO`: the number of keys, the size on disk, and the last backup.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime};

use tokio::sync::{Mutex, watch};

use crate::runtime::StateDirs;

/// Caches a count that can take long. One count runs at a time, in the background.
#[derive(Debug, Default)]
pub struct Tally<T> {
    last: watch::Sender<Option<Count<T>>>,
    running: Arc<Mutex<()>>,
}

/// The result of a [`Tally`], and when it was counted.
#[derive(Clone, Copy, Debug)]
#[expect(missing_docs, reason = "the names say it")]
pub struct Count<T> {
    pub value: T,
    pub began: Instant,
    pub took: Duration,
}

impl<T: Clone + Send + Sync + 'static> Tally<T> {
    /// The last count that has succeeded.
    pub fn last(&self) -> Option<Count<T>> {
        self.last.borrow().clone()
    }

    pub(super) fn is_running(&self) -> bool {
        self.running.try_lock().is_err()
    }

    /// Runs `count` if the last one is missing or outdated. Returns after `wait` at most, while the count continues.
    pub async fn refresh(
        &self,
        wait: Duration,
        is_outdated: impl FnOnce(Count<T>) -> bool,
        count: impl Future<Output = Option<T>> + Send + 'static,
    ) {
        let refresh = async {
            let (running, last) = (Arc::clone(&self.running).lock_owned().await, self.last.clone());
            if self.last().is_none_or(is_outdated) {
                let counting = tokio::spawn(async move {
                    let (_running, began) = (running, Instant::now());
                    let value = count.await?;
                    last.send_replace(Some(Count { value, began, took: began.elapsed() }))
                });
                let _previous = counting.await;
            }
        };
        let _slow = tokio::time::timeout(wait, refresh).await;
    }
}

/// The number of keys in all maps, at an applied index.
#[derive(Clone, Copy, Default)]
pub(super) struct Keys {
    pub(super) keys: u64,
    pub(super) applied: raftmap_raft::LogIndex,
}

/// Measures the data directory.
pub(super) struct DirectorySize {
    /// Locked during a measurement, so that a hanging disk holds only one thread.
    dirs: Arc<Mutex<StateDirs>>,
    last_bytes: Arc<AtomicU64>,
}

impl DirectorySize {
    pub(super) fn new(data_dir: &Path) -> Self {
        let dirs = StateDirs::new(data_dir);
        Self { last_bytes: Arc::new(dirs.total_bytes().into()), dirs: Arc::new(Mutex::new(dirs)) }
    }

    /// Returns the previous result if the disk takes longer than `wait`.
    pub(super) async fn bytes(&self, wait: Duration) -> u64 {
        let measure = async {
            let (dirs, last) = (Arc::clone(&self.dirs).lock_owned().await, Arc::clone(&self.last_bytes));
            tokio::task::spawn_blocking(move || last.store(dirs.total_bytes(), Ordering::Relaxed)).await
        };
        let _slow = tokio::time::timeout(wait, measure).await;
        self.last_bytes.load(Ordering::Relaxed)
    }
}

/// The state of a server's backups.
#[derive(Clone, Debug, Default)]
pub(super) struct Backups {
    /// Zero without a schedule.
    pub(super) every: Duration,
    pub(super) last: Option<SystemTime>,
    /// Why the last attempt has failed.
    pub(super) failure: Option<String>,
}

impl Backups {
    /// A backup from the future has no age: the clock was set back, and the next one must not wait for that time.
    pub(super) fn age(&self) -> Option<Duration> {
        self.last?.elapsed().ok()
    }
}
