//! Stops reading an entry that would not fit into memory, such as the rest of a file after an unclosed quote.

use std::cell::Cell;
use std::io::{self, Read};
use std::rc::Rc;

use raftmap_node::memory;

use crate::io::text::LINE_BYTES_MAX;

/// What the readers' buffers take in beyond an entry.
const READ_AHEAD_BYTES: usize = 64 << 10;

/// The input since the last entry.
#[derive(Clone, Copy, Default)]
pub(super) struct EntrySize {
    bytes: usize,
    /// An upper bound for the number of its fields and elements.
    items: usize,
}

impl EntrySize {
    pub(super) fn with(self, more: &[u8]) -> Self {
        let items = more.iter().filter(|byte| matches!(byte, b',' | b';' | b'\t' | b'[' | b'{')).count();
        Self { bytes: self.bytes + more.len(), items: self.items + items }
    }

    /// Fails if it is too large for a parser that needs `item_bytes` for each item.
    pub(super) fn check(self, item_bytes: usize) -> Result<(), String> {
        if self.bytes > LINE_BYTES_MAX + READ_AHEAD_BYTES {
            return Err(format!("an entry is longer than {LINE_BYTES_MAX} bytes: is a quote not closed?"));
        }
        let memory_bytes = memory::limit_bytes();
        if self.items.saturating_mul(item_bytes) > memory_bytes / 2 {
            let mib = memory_bytes >> 20;
            return Err(format!(
                "an entry has too many fields or elements for {mib} MiB of memory: close its quote, split it, or import \
                 with more memory"
            ));
        }
        Ok(())
    }
}

/// Fails once the entry is too large.
pub(super) struct EntryLimit<R> {
    input: R,
    item_bytes: usize,
    /// Set by the writer of the entries.
    has_written: Rc<Cell<bool>>,
    size: EntrySize,
}

impl<R> EntryLimit<R> {
    pub(super) fn new(input: R, item_bytes: usize, has_written: &Rc<Cell<bool>>) -> Self {
        Self { input, item_bytes, has_written: Rc::clone(has_written), size: EntrySize::default() }
    }

    pub(super) fn check(&mut self) -> Result<(), String> {
        if self.has_written.take() {
            self.size = EntrySize::default();
        }
        self.size.check(self.item_bytes)
    }
}

impl<R: Read> Read for EntryLimit<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.check().map_err(io::Error::other)?;
        let count = self.input.read(buffer)?;
        self.size = self.size.with(&buffer[..count]);
        Ok(count)
    }
}
