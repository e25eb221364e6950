//! The revisions of drafts that are not committed yet.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use raftmap_raft::LogIndex;

/// Provisional numbers are above all log indexes. None is used twice, and none reaches the log.
static NEXT_PROVISIONAL: AtomicU64 = AtomicU64::new(1 << 63);

/// A revision, or a provisional number that stands for one.
#[derive(Clone)]
pub struct Revision {
    pub(super) number: LogIndex,
    /// For a provisional number: the revision, once its draft is known to be committed. Clones share it.
    committed: Option<Arc<OnceLock<LogIndex>>>,
}

impl From<LogIndex> for Revision {
    fn from(number: LogIndex) -> Self {
        Self { number, committed: None }
    }
}

impl Revision {
    pub(super) fn provisional() -> Self {
        let number = LogIndex(NEXT_PROVISIONAL.fetch_add(1, Ordering::Relaxed));
        Self { number, committed: Some(Arc::default()) }
    }

    pub fn set_committed(&self, revision: LogIndex) {
        self.committed.as_ref().inspect(|committed| _ = committed.set(revision));
    }

    pub fn committed(&self) -> Option<LogIndex> {
        self.committed.as_ref()?.get().copied()
    }

    /// Whether a key with this revision has what the draft has written.
    pub(super) fn is(&self, revision: LogIndex) -> bool {
        self.number == revision || self.committed() == Some(revision)
    }
}
