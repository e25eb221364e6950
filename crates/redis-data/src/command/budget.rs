//! Limits what a pop, a read of streams or a claim collects. Such a command returns all that Redis would, or fails.
//!
//! It must fail before its first change, and without a [shortage](meter::Shortage): a blocked command runs on the draft
//! of another client, which must not fail with it.

use super::collections::ELEMENT_BYTES;
use crate::limits::ReplyLimit;
use crate::memory::{UNCOUNTED_BYTES_MAX, memory_of_rows, meter};
use crate::refusal::Refusal;

/// The memory is checked in steps of this size.
const STEP_BYTES: usize = UNCOUNTED_BYTES_MAX;
/// The removal of an element changes about so many rows, with those of its receipt.
const POPPED_ROWS: usize = 3;
/// A pending entry has two rows. This is their size, besides the name of the consumer.
const PENDING_BYTES: usize = 96;

pub(super) struct Budget {
    limit: ReplyLimit,
    before: meter::Usage,
    reply_bytes: usize,
    /// The memory for the changes that will follow, and for all that the command needs.
    changed_bytes: usize,
    total_bytes: usize,
    checked_bytes: usize,
}

impl Budget {
    pub(super) fn new(limit: ReplyLimit) -> Self {
        let before = meter::usage();
        Self { limit, before, reply_bytes: 0, changed_bytes: 0, total_bytes: 0, checked_bytes: STEP_BYTES }
    }

    /// Counts an element that stays as it is.
    pub(super) fn read(&mut self, bytes: usize) -> Result<(), Refusal> {
        self.add(bytes, 0)
    }

    /// Counts an element that is to be removed.
    pub(super) fn pop(&mut self, bytes: usize) -> Result<(), Refusal> {
        self.add(bytes, memory_of_rows(POPPED_ROWS, bytes))
    }

    /// Counts an entry that is to become pending for a consumer.
    pub(super) fn deliver(&mut self, bytes: usize, consumer: &[u8]) -> Result<(), Refusal> {
        self.add(bytes, memory_of_rows(2, PENDING_BYTES + 2 * consumer.len()))
    }

    fn add(&mut self, bytes: usize, changed_bytes: usize) -> Result<(), Refusal> {
        self.reply_bytes += ELEMENT_BYTES + bytes;
        self.limit.check(self.reply_bytes)?;
        self.changed_bytes += changed_bytes;
        self.total_bytes += meter::ELEMENT_BYTES + ELEMENT_BYTES + bytes + changed_bytes;
        if self.total_bytes > self.checked_bytes {
            self.checked_bytes = self.total_bytes + STEP_BYTES;
            self.before.check_with(self.checked_bytes, self.changed_bytes + STEP_BYTES)?;
            // The changes of a stream do not stop when memory is short.
            meter::expect(self.changed_bytes)?;
        }
        meter::collect(self.reply_bytes)
    }
}
