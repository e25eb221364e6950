//! A consumer that was deleted with many pending entries, whose rows are removed in steps.
//!
//! A new consumer can take its name meanwhile. The entries of that one have a *mark* as the value of their rows by
//! consumer. All other entries with this name are no longer pending.

use bytes::{BufMut, Bytes};

use crate::codec::{put_bytes, take_bytes, take_u64};

#[derive(Clone)]
pub(super) struct DeletedConsumer {
    /// The number of its group.
    pub(super) group: u64,
    pub(super) name: Bytes,
    pub(super) mark: Bytes,
    /// The row by consumer at which the removal continues.
    pub(super) next: Bytes,
}

impl DeletedConsumer {
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        out.put_u64_le(self.group);
        [&self.name, &self.mark, &self.next].into_iter().for_each(|bytes| put_bytes(out, bytes));
    }

    pub(super) fn take(rest: &mut Bytes) -> Option<Self> {
        Some(Self {
            group: take_u64(rest)?,
            name: take_bytes(rest)?,
            mark: take_bytes(rest)?,
            next: take_bytes(rest)?,
        })
    }
}
