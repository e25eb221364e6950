//! Limits the reply of a command that returns *up to* some number of elements, such as a pop.
//!
//! An error would repeat for as long as the elements are there, and stop their queue. So the command returns fewer.

use super::collections::ELEMENT_BYTES;
use crate::limits::Limits;
use crate::memory::meter;

/// Far less than a reply can have, because a receipt stores the popped elements again.
const BYTES_MAX: usize = 60 << 20;
/// Removing small elements takes many times their size, and a page must never be refused for its memory.
const WORK_MEMORY_DIVISOR: usize = 24;

pub(super) struct Page {
    bytes_max: usize,
    /// Also of the element that did not fit.
    bytes: usize,
}

impl Page {
    pub(super) fn of_reply(limits: &Limits) -> Self {
        Self { bytes_max: BYTES_MAX.min(limits.work_bytes() / WORK_MEMORY_DIVISOR), bytes: 0 }
    }

    /// Half of that, because a transaction often claims entries and reads new ones.
    pub(super) fn of_deliveries(limits: &Limits) -> Self {
        Self { bytes_max: Self::of_reply(limits).bytes_max / 2, bytes: 0 }
    }

    /// Counts an element, and returns whether it belongs to the page. The first one always does.
    pub(super) fn admits(&mut self, bytes: usize) -> bool {
        let is_first = self.bytes == 0;
        self.bytes += ELEMENT_BYTES + bytes;
        let has_memory = meter::collect(self.bytes).is_ok();
        is_first || (has_memory && !self.is_full())
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes > self.bytes_max
    }
}
