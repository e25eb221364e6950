//! A client's share of the [working memory](raftmap_redis_data::memory), the pool for drafts and replies.

use std::sync::Arc;
use std::time::Duration;

use raftmap_node::front::end_snapshots_before;
use raftmap_redis_data::memory::{Share, UNCOUNTED_BYTES_MAX, claimed_for_reply, work_bytes_of};
use raftmap_redis_data::refusal::Refusal;

use crate::host::{HeldMemory, Node, is_exhausted, limit_bytes, now, sleep, timeout};

/// The indexes of tables may take 1/64 of the memory. Any excess reduces what a command may use.
const INDEX_DIVISOR: usize = 64;

/// Long enough for a large write that is ahead.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// A new claim lets those that wait go first, so that a steady flow of replies cannot starve a large write. It does so only
/// for this long, because they may wait for a slow reader.
const YIELD_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a claim waits for slow scans that keep the rows of earlier large writes in memory.
const SCANS_TIMEOUT: Duration = Duration::from_secs(5);
const FLUSH_CHECK_INTERVAL: Duration = Duration::from_millis(20);

const FULL: Refusal = Refusal::new("OOM this server's memory for large commands and replies is full: retry");

/// The size of the pool.
pub(crate) fn work_bytes() -> usize {
    work_bytes_of(limit_bytes())
}

pub(crate) struct Claim {
    held: HeldMemory,
    node: Node,
}

impl Claim {
    pub(crate) fn new(held: HeldMemory, node: &Node) -> Arc<Self> {
        Arc::new(Self { held, node: node.clone() })
    }

    /// Releases the claim, and waits for `bytes`. It takes twice as much if that is free, so that a growing unit needs few
    /// attempts.
    pub(crate) async fn wait_for(&self, bytes: usize) -> Result<(), Refusal> {
        self.release();
        let began = now();
        let _timed_out = timeout(YIELD_TIMEOUT, self.held.yield_to_waiters()).await;
        loop {
            let time = WAIT_TIMEOUT.checked_sub(now() - began).ok_or(FULL)?;
            let unflushed = self.node.large_batch_bytes();
            let room = work_bytes().saturating_sub(unflushed);
            if room >= bytes.min(work_bytes()) {
                let least = room.min(bytes + bytes / 8);
                self.held.hold_within(least + unflushed, time).await.map_err(|_| FULL)?;
                // A large write may have ended during the wait. If its rows are still in memory, start again.
                if self.node.large_batch_bytes() <= unflushed {
                    self.held.hold(least).map_err(|_| FULL)?;
                    self.raise(room.min(2 * bytes));
                    return Ok(());
                }
                self.release();
            } else if now() - began >= SCANS_TIMEOUT
                && let Some(opened_before) = self.node.snapshots_keeping(work_bytes().saturating_sub(bytes))
            {
                end_snapshots_before(opened_before);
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

impl Share for Claim {
    fn check(&self, total_bytes: usize, changed_bytes: usize) -> Result<(), Refusal> {
        let own = (limit_bytes(), self.node.identity().node());
        for (bytes, (memory_bytes, server)) in [(changed_bytes, self.node.least_memory()), (total_bytes, own)]
        {
            let excess_bytes = self.node.index_bytes().saturating_sub(memory_bytes / INDEX_DIVISOR);
            let room_bytes = work_bytes_of(memory_bytes).saturating_sub(excess_bytes);
            if bytes > room_bytes.max(UNCOUNTED_BYTES_MAX) {
                let [limit, all] = [room_bytes, memory_bytes].map(|bytes| bytes >> 20);
                let reason = format!(
                    "ERR a command, script or transaction can take up to {limit} MiB of memory, since server {server} \
                     has {all} MiB: nothing was changed; work in smaller batches, or give the servers more memory"
                );
                return Err(Refusal(reason.into()));
            }
        }
        // Large requests that wait behind this unit hold their arguments, and cannot give way.
        if total_bytes > work_bytes() / 4 && is_exhausted() { Err(FULL) } else { Ok(()) }
    }

    fn raise(&self, bytes: usize) -> bool {
        let (bytes, held) = (bytes.min(work_bytes()), self.held.bytes());
        if bytes <= held.max(UNCOUNTED_BYTES_MAX) {
            return true;
        }
        if held == 0 && self.held.has_waiters() {
            return false;
        }
        // The rows of earlier large writes need room, too.
        self.held.hold(bytes + self.node.large_batch_bytes()).and_then(|()| self.held.hold(bytes)).is_ok()
    }
}
