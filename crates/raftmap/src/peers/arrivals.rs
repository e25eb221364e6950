//! Notices that a long frame is arriving, which shows that its sender is alive.
//!
//! A frame can take longer than an election timeout, and heartbeats wait behind it. Only its bytes count as a sign of life,
//! not pings: those come from a server whose replica hangs, too. So a peer whose frames stop, as behind a link that drops
//! large packets, looks dead as soon as without this.
//!
//! Heartbeats have no connection of their own, which would keep a leader in office whose entries make no progress.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::sleep;

/// More than the pings and flow control of a minute. TLS delivers 16 KiB at a time.
const BYTES_MIN: usize = 4 << 10;
/// A frame that completes within this time needs no report.
const INTERVAL: Duration = Duration::from_millis(25);

#[derive(Debug, Default)]
pub(super) struct Arrivals {
    /// The bytes since the last complete frame or report.
    unreported: AtomicUsize,
    enough: Notify,
}

impl Arrivals {
    pub(super) fn received(&self, bytes: usize) {
        if self.unreported.fetch_add(bytes, Ordering::Relaxed) + bytes >= BYTES_MIN {
            self.enough.notify_one();
        }
    }

    pub(super) fn frame_completed(&self) {
        self.unreported.store(0, Ordering::Relaxed);
    }

    /// Waits until more of an incomplete frame has arrived.
    pub(super) async fn next(&self) {
        loop {
            self.enough.notified().await;
            sleep(INTERVAL).await;
            let take = |bytes| (bytes >= BYTES_MIN).then_some(0);
            if self.unreported.try_update(Ordering::Relaxed, Ordering::Relaxed, take).is_ok() {
                return;
            }
        }
    }
}
