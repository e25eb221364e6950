//! Notices that a long frame is arriving, which shows that its sender is alive.
//!
//! For example, a frame of 8 MiB takes 8 s on a slow link, and heartbeats wait behind it. Whenever another 4 KiB have
//! arrived, but at most every 25 ms, the replica gets a sign of life. So it starts no election.
//!
//! Pings do not count, because a server sends them even if its replica hangs or its link drops large packets. For the
//! same reason, heartbeats have no connection of their own: a leader whose entries make no progress must be replaced.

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
