//! Counts what the commands of a draft read, write and keep in memory.

use std::cell::Cell;

use bytes::Bytes;

use crate::limits::Size;
use crate::refusal::Refusal;

/// What is loaded is dropped when it has reached this size.
const LOADED_BYTES_MAX: usize = 4 << 20;
/// A draft is measured when it may have grown by this much, or by an eighth if that is more.
const MEASURE_STEP_BYTES: usize = 1 << 20;

/// The most that a command can do to the stored data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Effect {
    #[default]
    Reads,
    Removes,
    /// It changes expiry times or names, or publishes. That takes memory, but no lasting space.
    Rewrites,
    Adds,
}

/// The slots whose content was loaded or decoded lately.
#[derive(Default)]
pub(super) struct Loaded {
    indexes: Vec<usize>,
    bytes: usize,
}

impl Loaded {
    pub(super) fn add(&mut self, index: usize, bytes: usize) {
        self.indexes.push(index);
        // Otherwise a script that keeps using one huge value would read it for each command.
        self.bytes += bytes.min(LOADED_BYTES_MAX / 4);
    }

    /// The slots to shrink now: all or none.
    pub(super) fn take_excess(&mut self) -> Vec<usize> {
        if self.bytes < LOADED_BYTES_MAX { Vec::new() } else { std::mem::take(self).indexes }
    }
}

/// The command that is running.
#[derive(Default)]
pub(super) struct Running {
    pub(super) effect: Effect,
    /// What it adds to the key that it changes next.
    pub(super) adding_bytes: Cell<usize>,
    /// The size of the values that it has got, and may all hold at once.
    pub(super) got_bytes: usize,
}

#[derive(Default)]
pub(super) struct Tally {
    /// The greatest effect of all commands.
    pub(super) effect: Effect,
    pub(super) read_bytes: usize,
    /// The size of the changes as their user counts it: without keys and encodings, and without what was replaced.
    pub(super) written_bytes: usize,
    pub(super) published_bytes: usize,
    held_bytes: usize,
    unmeasured_bytes: usize,
}

impl Tally {
    /// The memory for keys and changes, when it was last measured.
    pub(super) fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    pub(super) fn may_have_grown(&mut self, bytes: usize) {
        self.unmeasured_bytes += bytes;
    }

    /// Measuring visits all changes. These steps make its cost per command constant.
    pub(super) fn needs_measuring(&self, keys: usize) -> bool {
        self.unmeasured_bytes >= MEASURE_STEP_BYTES.max(self.held_bytes / 8).max(keys * 32)
    }

    pub(super) fn measured(&mut self, held_bytes: usize) {
        (self.held_bytes, self.unmeasured_bytes) = (held_bytes, 0);
    }
}

/// Why a draft must not be committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Invalid {
    /// This hash has more expired fields than one step removes.
    Behind(Bytes),
    /// It has met a limit.
    Refused(Refusal),
    /// It needs the memory of this size.
    Outgrown(Size),
}
