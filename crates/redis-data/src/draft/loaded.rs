//! Decides when a draft frees the values that it has loaded. It can read them again, so it keeps only the latest ones.

const BYTES_MAX: usize = 4 << 20;

/// A draft has one *slot* for each key. These are the slots that it has loaded or decoded since it last freed any.
#[derive(Default)]
pub(super) struct Loaded {
    indexes: Vec<usize>,
    bytes: usize,
}

impl Loaded {
    pub(super) fn add(&mut self, index: usize, bytes: usize) {
        self.indexes.push(index);
        // One value never reaches the limit alone. Otherwise, a script would read a large value again for each command.
        self.bytes += bytes.min(BYTES_MAX / 4);
    }

    /// The indexes of the slots to free: all once the limit is reached, and none before.
    pub(super) fn take_excess(&mut self) -> Vec<usize> {
        if self.bytes < BYTES_MAX { Vec::new() } else { std::mem::take(self).indexes }
    }
}
