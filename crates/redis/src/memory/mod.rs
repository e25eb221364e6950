//! The *working memory*: one pool for the drafts, scripts and replies of all clients.
//!
//! While a unit runs, the [`meter`] adds up what it takes, including what applying its changes will take, and raises the
//! [`Claim`] of its client. If the pool is short, the draft is discarded, and the unit runs again when there is room. So
//! nothing waits for this memory while it holds some. A reply keeps its claim until it is sent.

mod claim;
pub(crate) mod meter;

pub(crate) use self::claim::{Claim, UNCOUNTED_BYTES_MAX, work_bytes};

/// The memory for changed rows, in a draft or while a server applies them. Their `bytes` are also in the transaction.
pub(crate) fn memory_of_rows(rows: usize, bytes: usize) -> usize {
    const ROW_BYTES: usize = 160;
    rows * ROW_BYTES + 2 * bytes
}
