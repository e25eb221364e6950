//! What a node remembers for its summary.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use raftmap_raft::LogIndex;
use tokio::sync::{Mutex, watch};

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
