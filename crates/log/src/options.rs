//! Settings of a log.

use std::time::Duration;

use raftmap_raft::GroupId;

use crate::batch;
use crate::block::BLOCK_BYTES;
use crate::segment::SEGMENT_BYTES_MAX;

/// Settings of a log. All of them can change between starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogOptions {
    /// The Raft group of the log.
    pub group: GroupId,
    /// The size of new segments in bytes: a multiple of 4 KiB, at most 1 GiB. This is also the limit for a batch.
    /// Existing segments keep their size.
    pub segment_bytes: u64,
    /// The largest content of an entry, in bytes. It must fit in a segment.
    pub entry_bytes_max: usize,
    /// How long a segment is assumed to be intact after it became full. An older one is read and verified before its
    /// file is reused.
    pub sound_for: Duration,
    /// Whether the only member of a cluster starts with a damaged log and accepts the loss. Members of larger clusters
    /// ignore this: they recover the data from a leader.
    pub accept_loss: bool,
}

impl Default for LogOptions {
    fn default() -> Self {
        Self {
            group: GroupId::DEFAULT,
            segment_bytes: 16 << 20,
            entry_bytes_max: (4 << 20) + (64 << 10),
            sound_for: Duration::from_hours(1),
            accept_loss: false,
        }
    }
}

impl LogOptions {
    /// Checks the settings.
    ///
    /// # Errors
    /// A description of the problem.
    pub fn check(&self) -> Result<(), String> {
        let block = BLOCK_BYTES as u64;
        if !self.segment_bytes.is_multiple_of(block)
            || !(block..=SEGMENT_BYTES_MAX).contains(&self.segment_bytes)
        {
            return Err(format!(
                "a segment of {} bytes is impossible: use a multiple of {block}, and at most {}",
                self.segment_bytes, SEGMENT_BYTES_MAX
            ));
        }
        let needed = batch::blocks_for(batch::RECORD_HEADER_BYTES + self.entry_bytes_max) as u64 * block;
        if needed > self.segment_bytes {
            return Err(format!(
                "entries of up to {} bytes need segments of at least {needed} bytes, not {}",
                self.entry_bytes_max, self.segment_bytes
            ));
        }
        Ok(())
    }
}
