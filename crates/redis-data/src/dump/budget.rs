//! Limits the memory for a payload and for what is decoded from it.

use std::io::{self, ErrorKind};

use crate::memory::meter;

/// The working memory is claimed in steps of this size.
const STEP_BYTES: usize = 64 << 10;

pub(super) struct Budget {
    bytes_max: usize,
    spent_bytes: usize,
    claimed_bytes: usize,
}

impl Budget {
    /// For files, which the command line reads and writes.
    pub(super) const UNLIMITED: Self = Self::for_file(usize::MAX);

    /// It claims no working memory.
    pub(super) const fn for_file(bytes_max: usize) -> Self {
        Self { bytes_max, spent_bytes: 0, claimed_bytes: usize::MAX }
    }

    pub(super) fn left_bytes(&self) -> usize {
        self.bytes_max - self.spent_bytes
    }

    /// For what a command decodes or replies. The bytes also come from the working memory.
    pub(super) fn of_bytes(bytes_max: usize) -> Self {
        Self { bytes_max, spent_bytes: 0, claimed_bytes: 0 }
    }

    /// Fails with [`ErrorKind::OutOfMemory`] unless so many bytes are left.
    pub(super) fn check(&self, bytes: usize) -> io::Result<()> {
        let fits = self.spent_bytes.saturating_add(bytes) <= self.bytes_max;
        if fits { Ok(()) } else { Err(ErrorKind::OutOfMemory.into()) }
    }

    /// Call this before the bytes are allocated.
    pub(super) fn spend(&mut self, bytes: usize) -> io::Result<()> {
        self.check(bytes)?;
        self.spent_bytes = self.spent_bytes.saturating_add(bytes);
        if self.spent_bytes.saturating_sub(self.claimed_bytes) >= STEP_BYTES {
            self.claimed_bytes = self.spent_bytes;
            meter::collect(self.spent_bytes).map_err(|_| ErrorKind::OutOfMemory)?;
        }
        Ok(())
    }
}
