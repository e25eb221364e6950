//! Decides what a server with little disk space may still store, so that it need not stop.
//!
//! ```text
//! free space   nearly full ──────────── floor ─────────────────── last floor ────────── 0
//! it takes     all entries              entries if the cluster    a few small entries
//!                                       needs this server         if it is needed
//! ```
//!
//! A follower protects its own disk by ignoring entries. The leader treats that like lost messages. A large reserve
//! makes a server give up leadership early, but must not stop it from following.

use raftmap_state::DiskSpace;

use super::vitals::StateSize;

/// The floors are fractions of the reserve, or of this if it is less. A huge reserve says nothing about running out.
const SLACK_BYTES_MAX: u64 = 256 << 20;
/// What a server takes below the last floor: the first entry of a new leader, and thousands of deletions.
const LAST_BYTES: usize = 1 << 20;

#[derive(Debug, Default)]
pub(crate) struct Room {
    space: Option<DiskSpace>,
    pub(crate) size: StateSize,
    /// See [`crate::Event::IndexFull`].
    pub(crate) is_index_full: bool,
    /// The entries that were taken since the free space fell below the last floor.
    last_bytes: usize,
    has_refused: bool,
}

/// Whether a copy of another server's state fits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fit {
    Beside,
    /// Only in place of this server's files.
    Instead,
    No,
}

impl Room {
    /// Returns whether the disk became nearly full, or no longer is.
    pub(crate) fn measure(&mut self, space: DiskSpace) -> bool {
        let was_short = self.is_short();
        self.space = Some(space);
        self.has_refused &= self.is_below_floor();
        if space.free_bytes >= last_floor_bytes(space) {
            self.last_bytes = 0;
        }
        was_short != self.is_short()
    }

    pub(crate) fn space(&self) -> Option<DiskSpace> {
        self.space
    }

    /// Whether the disk is nearly full.
    pub(crate) fn is_short(&self) -> bool {
        self.space.is_some_and(|space| space.is_low())
    }

    /// Whether this server should replace a leader for its disk. It needs an eighth more space than is required, so that
    /// disks that fill together do not pass leadership back and forth.
    pub(crate) fn suffices_to_lead(&self) -> bool {
        self.space
            .is_some_and(|space| space.free_bytes >= space.required_bytes() + space.required_bytes() / 8)
    }

    pub(crate) fn is_below_floor(&self) -> bool {
        self.space.is_some_and(|space| space.free_bytes < floor_bytes(space))
    }

    /// Whether to take entries of this size below the floor.
    pub(crate) fn takes(&mut self, bytes: usize, is_needed: bool) -> bool {
        let is_last = self.space.is_some_and(|space| space.free_bytes < last_floor_bytes(space));
        let last_bytes = if is_last { self.last_bytes + bytes } else { 0 };
        self.has_refused = !is_needed || last_bytes > LAST_BYTES;
        if !self.has_refused {
            self.last_bytes = last_bytes;
        }
        !self.has_refused
    }

    /// Whether it has refused the latest entries, and still has no room for them.
    pub(crate) fn has_refused(&self) -> bool {
        self.has_refused
    }

    /// `copy_bytes` is an estimate. A state is given up only for a further margin, so that this does not repeat.
    pub(crate) fn fit(&self, copy_bytes: u64) -> Fit {
        let Some(space) = self.space else { return Fit::Beside };
        let needed_bytes = copy_bytes.saturating_add(copy_bytes / 16).saturating_add(floor_bytes(space));
        if space.free_bytes >= needed_bytes {
            Fit::Beside
        } else if space.free_bytes + self.size.files_bytes
            >= needed_bytes.saturating_add(slack_bytes(space) / 2)
        {
            Fit::Instead
        } else {
            Fit::No
        }
    }
}

fn slack_bytes(space: DiskSpace) -> u64 {
    space.reserve_bytes.min(SLACK_BYTES_MAX)
}

fn floor_bytes(space: DiskSpace) -> u64 {
    space.upkeep_bytes.saturating_add(slack_bytes(space) / 2)
}

/// Merges can wait for space, but rows in memory must be written.
fn last_floor_bytes(space: DiskSpace) -> u64 {
    space.upkeep_bytes.min(slack_bytes(space) / 4) + slack_bytes(space) / 8
}
