//! Damage to the log.

use std::fmt;

use raftmap_raft::LogIndex;

/// Where a log is damaged, and which entries are lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// The number of the segment.
    pub segment: u64,
    /// The offset of the first invalid block in the segment, in bytes.
    pub offset: u64,
    /// The first lost entry.
    pub first_lost: LogIndex,
    /// The last readable index after the damage; the log may have been longer.
    pub highest_index: Option<LogIndex>,
    /// What is wrong.
    pub reason: DamageReason,
}

/// Why a log is damaged and not just torn.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DamageReason {
    /// The checksum is wrong or the disk cannot read the block: corruption, a bad sector, or a device that tears
    /// blocks.
    #[error("the block cannot be read, or its checksum is wrong")]
    Checksum,
    /// The block is valid but belongs elsewhere: the disk misdirected a write.
    #[error("the block belongs to another position")]
    Misplaced,
    /// The block is valid but belongs to another cluster, node or group.
    #[error("the block belongs to another cluster, server or group")]
    Foreign,
    /// A batch is missing before later ones: the disk lost a write.
    #[error("a batch is missing, although later ones exist")]
    Missing,
    /// The batch is valid but does not follow the previous one: the disk lost a write, and a later one took its place.
    #[error("the batch does not follow the previous one")]
    Chain,
    /// The length of the segment's file does not match its batches.
    #[error("the file has the wrong length")]
    Length,
    /// The blocks are valid but contradict each other.
    #[error("the blocks contradict each other")]
    Inconsistent,
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "segment {} is damaged at offset {}: {}; entries from index {} on are lost",
            self.segment, self.offset, self.reason, self.first_lost
        )?;
        match self.highest_index {
            Some(highest_index) => write!(f, " (the log reached at least {highest_index})"),
            None => Ok(()),
        }
    }
}
