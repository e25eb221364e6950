//! A client's share of the working memory.

use std::sync::Arc;
use std::time::{Duration, Instant};

use raftmap::front::HeldMemory;
use raftmap::memory::limit_bytes;
use raftmap::node::Node;
use tokio::time::sleep;

use crate::refusal::Refusal;

/// A client claims nothing for up to this much, so that small requests share no counter.
pub(crate) const UNCOUNTED_BYTES_MAX: usize = 256 << 10;

/// Long enough for a large write that is ahead.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const FLUSH_CHECK_INTERVAL: Duration = Duration::from_millis(20);

const FULL: Refusal = Refusal::new("OOM this server's memory for large commands and replies is full: retry");

/// The size of the pool.
pub(crate) fn work_bytes() -> usize {
    work_bytes_of(limit_bytes())
}

/// The rest is for requests and for caches, about a half each.
fn work_bytes_of(memory_bytes: usize) -> usize {
    memory_bytes / 16 * 9
}

pub(crate) struct Claim {
    held: HeldMemory,
    node: Node,
}

impl Claim {
    pub(crate) fn new(held: HeldMemory, node: &Node) -> Arc<Self> {
        Arc::new(Self { held, node: node.clone() })
    }

    /// Checks that a unit can ever run: this server must have room for its `total_bytes`, and each member for its changes.
    pub(super) fn check(&self, total_bytes: usize, changed_bytes: usize) -> Result<(), Refusal> {
        let own = (limit_bytes(), self.node.identity().node());
        for (bytes, (memory_bytes, server)) in [(changed_bytes, self.node.least_memory()), (total_bytes, own)]
        {
            if bytes > work_bytes_of(memory_bytes) {
                let [limit, all] = [work_bytes_of(memory_bytes), memory_bytes].map(|bytes| bytes >> 20);
                let reason = format!(
                    "ERR a command, script or transaction can take up to {limit} MiB of memory, since server {server} \
                     has {all} MiB: nothing was changed; work in smaller batches, or give the servers more memory"
                );
                return Err(Refusal(reason.into()));
            }
        }
        Ok(())
    }

    /// Raises the claim to `bytes`, or to the whole pool. Returns whether there was room, beside the rows of earlier large
    /// writes.
    pub(crate) fn raise(&self, bytes: usize) -> bool {
        let bytes = bytes.min(work_bytes());
        bytes <= self.held.bytes().max(UNCOUNTED_BYTES_MAX)
            || self
                .held
                .hold(bytes + self.node.large_batch_bytes())
                .and_then(|()| self.held.hold(bytes))
                .is_ok()
    }

    /// Releases the claim, and waits for `bytes`. It takes twice as much if that is free, so that a growing unit needs few
    /// attempts.
    pub(crate) async fn wait_for(&self, bytes: usize) -> Result<(), Refusal> {
        self.release();
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            let time = deadline.checked_duration_since(Instant::now()).ok_or(FULL)?;
            let unflushed = self.node.large_batch_bytes();
            let room = work_bytes().saturating_sub(unflushed);
            if room >= bytes.min(work_bytes()) {
                let least = room.min(bytes + bytes / 8);
                self.held.hold_within(least + unflushed, time).await.map_err(|_| FULL)?;
                // The unit that has made room may have left its rows.
                if self.node.large_batch_bytes() <= unflushed {
                    self.held.hold(least).map_err(|_| FULL)?;
                    self.raise(room.min(2 * bytes));
                    return Ok(());
                }
                self.release();
            }
            sleep(FLUSH_CHECK_INTERVAL).await;
        }
    }

    /// Counts a reply that another server, or the unit of another client, may have built.
    pub(crate) fn add_reply(&self, bytes: usize) {
        self.held.overdraw_to(claimed_for_reply(bytes).min(work_bytes()));
    }

    /// Keeps only what replies of this size need.
    pub(crate) fn keep_replies(&self, bytes: impl FnOnce() -> usize) {
        if let held @ 1.. = self.held.bytes() {
            let _never_fails = self.held.hold(held.min(claimed_for_reply(bytes())));
        }
    }

    pub(crate) fn release(&self) {
        self.keep_replies(|| 0);
    }
}

/// Replies fill at most half of the pool. One for another server is copied, and a follower cannot let the leader's writes
/// wait for its own clients.
pub(super) fn claimed_for_reply(bytes: usize) -> usize {
    2 * bytes
}
