//! What a node remembers for its summary.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime};

use raftmap_raft::LogIndex;
use tokio::sync::{Mutex, watch};

use crate::runtime::StateDirs;

/// The last count, and the right to start the next one.
pub(super) struct KeyCounter {
    pub(super) last: watch::Sender<Option<Count>>,
    pub(super) turn: Arc<Mutex<()>>,
}

#[derive(Clone, Copy)]
pub(super) struct Count {
    pub(super) keys: u64,
    pub(super) applied: LogIndex,
    pub(super) began: Instant,
    pub(super) took: Duration,
}

impl KeyCounter {
    pub(super) fn new() -> Self {
        Self { last: watch::Sender::new(None), turn: Arc::default() }
    }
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
