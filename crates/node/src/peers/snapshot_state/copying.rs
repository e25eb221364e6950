//! The progress of copying another server's state, for operators and for the replica.

use std::time::{Duration, Instant};

use metrics::gauge;
use raftmap_raft::{LogIndex, NodeId};
use tokio::sync::watch;
use tracing::info;

/// Interval at which progress is logged.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The progress of a running copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyStatus {
    /// The server that sends its state.
    pub from: NodeId,
    /// The last entry that the copy contains, once known.
    pub index: Option<LogIndex>,
    /// Number of received bytes.
    pub bytes: u64,
    /// Approximate total size; 0 if unknown.
    pub total_bytes: u64,
}

/// Publishes the progress. Receivers are notified when the copy starts, when its index is known, and when it ends, but
/// not for each chunk.
pub(in crate::peers) type CopyStatusSender = watch::Sender<Option<CopyStatus>>;

/// Updates the published progress until it is dropped at the end of the copy.
pub(crate) struct Progress<'a> {
    sender: &'a CopyStatusSender,
    logged_at: Instant,
}

impl<'a> Progress<'a> {
    pub(crate) fn new(sender: &'a CopyStatusSender, from: NodeId) -> Self {
        let this = Self { sender, logged_at: Instant::now() };
        this.set(Some(CopyStatus { from, index: None, bytes: 0, total_bytes: 0 }), true);
        this
    }

    /// The copy starts, possibly again.
    pub(crate) fn begun(&self, total_bytes: u64) {
        self.change(|status| CopyStatus { index: None, bytes: 0, total_bytes, ..status });
    }

    /// The header has arrived.
    pub(crate) fn has_header(&self, index: LogIndex) {
        self.change(|status| CopyStatus { index: Some(index), ..status });
    }

    pub(crate) fn received(&mut self, bytes: usize) {
        let Some(before) = *self.sender.borrow() else { return };
        let status = CopyStatus { bytes: before.bytes + bytes as u64, ..before };
        self.set(Some(status), false);
        if self.logged_at.elapsed() >= LOG_INTERVAL {
            self.logged_at = Instant::now();
            let CopyStatus { from, bytes, total_bytes, .. } = status;
            info!(peer = %from, bytes, total_bytes, "copying the data");
        }
    }

    fn change(&self, change: impl FnOnce(CopyStatus) -> CopyStatus) {
        let status = self.sender.borrow().map(change);
        self.set(status, true);
    }

    #[expect(clippy::cast_precision_loss, reason = "a gauge")]
    fn set(&self, status: Option<CopyStatus>, wake: bool) {
        self.sender.send_if_modified(|current| {
            *current = status;
            wake
        });
        let (bytes, total_bytes) = status.map_or((0, 0), |status| (status.bytes, status.total_bytes));
        gauge!("raftmap_copying").set(f64::from(u8::from(status.is_some())));
        gauge!("raftmap_copied_bytes").set(bytes as f64);
        gauge!("raftmap_copy_bytes").set(total_bytes as f64);
    }
}

impl Drop for Progress<'_> {
    fn drop(&mut self) {
        self.set(None, true);
    }
}
