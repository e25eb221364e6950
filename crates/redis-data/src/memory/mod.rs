//! The *working memory*: one pool for the drafts, scripts and replies of all clients.
//!
//! While a *unit* (a command, script or transaction) runs, the [`meter`] adds up what it takes, including what applying
//! its changes will take, and raises the [`Share`] of its client. If the pool is short, the draft is discarded, and the
//! unit runs again when there is room. So nothing waits for this memory while it holds some. A reply keeps its claim
//! until it is sent.
//!
//! A committed entry cannot be refused, and a server that runs out of memory while it applies one does so again at each
//! start. So writes are admitted by this estimate, and the rows of a large one count until they are on disk. The size
//! of the process would not do: it includes what the allocator keeps and what an embedding program uses, and tells
//! nothing about followers.

pub mod meter;

use crate::refusal::Refusal;

/// A client claims nothing for up to this much, so that small requests share no counter.
pub const UNCOUNTED_BYTES_MAX: usize = 256 << 10;

/// A client's claim on the pool.
pub trait Share {
    /// Checks that a unit can go on: this server must have room for its `total_bytes`, and each member for its changes.
    fn check(&self, total_bytes: usize, changed_bytes: usize) -> Result<(), Refusal>;

    /// Raises the claim to `bytes`, or to the whole pool. Returns whether there was room.
    fn raise(&self, bytes: usize) -> bool;
}

/// The size of the pool. The rest of a server's memory is for requests and for caches, about a half each.
pub fn work_bytes_of(memory_bytes: usize) -> usize {
    memory_bytes / 16 * 9
}

/// A reply claims twice its size, so replies fill at most half of the pool. The rest is needed to copy a reply for
/// another server, and on a follower to apply the leader's writes, which cannot wait for that follower's clients.
pub fn claimed_for_reply(bytes: usize) -> usize {
    2 * bytes
}

/// The memory for changed rows, in a draft or while a server applies them. Their `bytes` are also in the transaction.
pub(crate) fn memory_of_rows(rows: usize, bytes: usize) -> usize {
    const ROW_BYTES: usize = 160;
    rows * ROW_BYTES + 2 * bytes
}
