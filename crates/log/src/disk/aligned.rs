//! Memory for direct I/O.

use std::ops::{Deref, DerefMut};

/// A buffer whose address is a multiple of 4 KiB, as O_DIRECT requires.
#[derive(Debug, Default)]
pub struct AlignedBuffer {
    memory: Vec<u8>,
    start: usize,
    len: usize,
}

impl AlignedBuffer {
    const ALIGNMENT: usize = 4096;

    /// Changes the length to `len` bytes. Their content is arbitrary. The memory is reused if it is large enough.
    pub fn resize(&mut self, len: usize) {
        if self.memory.len() < len + Self::ALIGNMENT {
            self.memory = vec![0; len.next_power_of_two() + Self::ALIGNMENT];
            self.start = self.memory.as_ptr().align_offset(Self::ALIGNMENT);
            assert!(self.start < Self::ALIGNMENT, "a byte pointer can always be aligned");
        }
        self.len = len;
    }
}

impl Deref for AlignedBuffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.memory[self.start..self.start + self.len]
    }
}

impl DerefMut for AlignedBuffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.memory[self.start..self.start + self.len]
    }
}
