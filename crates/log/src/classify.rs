//! Classifies the blocks that recovery reads. These are pure functions of the bytes. The crate's documentation defines
//! *batch*, *mark*, *generation* and *block number*.
//!
//! [`batch_at`] checks whether there is a valid batch or mark at the expected position. If not, a [`Survey`] of
//! everything after it distinguishes the normal end of the log, a torn last batch and damage:
//!
//! - *torn*: a crash interrupted the last write. All later blocks belong to this batch or were never written, at least one
//!   block of the batch is missing, and no later batch or mark proves that its sync returned. It was never acknowledged.
//! - *damaged*: anything else, such as a corrupted block of a completed write, a missing batch before later ones, or a block
//!   in the wrong place.

use raftmap_raft::{Base, LogIndex};

use crate::base;
use crate::batch::{BatchHeader, LogIds, Position, RecordHeader, StreamReader, rest_checksum};
use crate::block::{BLOCK_BYTES, Block, BlockHeader, BlockKind, checksum, classify};
use crate::damage::DamageReason;

/// The highest valid sequence number. It is far enough from `u64::MAX` that later numbers cannot overflow.
const SEQUENCE_MAX: u64 = 1 << 62;

/// A valid batch or mark at its expected position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Batch {
    pub(crate) kind: BlockKind,
    pub(crate) header: BatchHeader,
    /// The checksum of its head.
    pub(crate) checksum: u32,
}

/// Why there is no valid batch at a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Missing {
    /// Its first block was never written in this use of the segment, or the segment ends.
    Old,
    /// Its first block exists, but others were never written.
    Torn,
    /// It is damaged. The first invalid block has this index in the batch.
    Damaged(u32, DamageReason),
    /// A block has a version that this program does not know.
    UnknownVersion(u8),
}

/// A block, compared with the expected generation and block number.
enum Seen {
    /// It is zeroed, or left over from an earlier use of the segment's file.
    Old,
    /// It is valid, and has the expected generation and block number.
    Ours(BlockHeader),
    Corrupted(DamageReason),
    UnknownVersion(u8),
}

fn classify_at(block: &[u8], generation: u64, block_number: u32) -> Seen {
    match classify(block) {
        Block::Zero => Seen::Old,
        Block::Corrupted => Seen::Corrupted(DamageReason::Checksum),
        Block::UnknownVersion(version) => Seen::UnknownVersion(version),
        Block::Valid(header) if header.generation < generation => Seen::Old,
        Block::Valid(header) if header.generation > generation || header.block_number != block_number => {
            Seen::Corrupted(DamageReason::Misplaced)
        }
        Block::Valid(header) if header.sequence > SEQUENCE_MAX => Seen::Corrupted(DamageReason::Inconsistent),
        Block::Valid(header) => Seen::Ours(header),
    }
}

/// Whether a block was never written in this use of its segment.
pub(crate) fn is_old(block: &[u8], generation: u64) -> bool {
    matches!(classify_at(block, generation, 0), Seen::Old)
}

fn block_at(segment: &[u8], block_number: u32) -> Option<&[u8]> {
    segment.get(block_number as usize * BLOCK_BYTES..)?.get(..BLOCK_BYTES)
}

/// The blocks of a valid batch at `block_number`.
pub(crate) fn blocks_of<'a>(segment: &'a [u8], block_number: u32, header: &BatchHeader) -> &'a [u8] {
    &segment[block_number as usize * BLOCK_BYTES..][..header.blocks as usize * BLOCK_BYTES]
}

/// The position at which a log starts after its first segments were removed. It is taken from the first batch in
/// `segment`, which has the checksum of its predecessor. The batch itself is not verified here.
pub(crate) fn start_after_compaction(
    segment: &[u8],
    ids: &LogIds,
    generation: u64,
) -> Result<Position, Missing> {
    let segment_blocks = u32::try_from(segment.len() / BLOCK_BYTES).expect("a segment has at most 1 GiB");
    let at = Position { generation, block_number: 0, segment_blocks, sequence: 0, previous: 0 };
    if let Some(head) = block_at(segment, 0)
        && let Seen::Ours(header) = classify_at(head, generation, 0)
        && let Some(batch) = BatchHeader::decode(header.kind, head)
    {
        return Ok(Position { sequence: header.sequence, previous: batch.previous, ..at });
    }
    // There is no first batch, so it was lost: only the segment in use can be empty.
    match batch_at(segment, ids, &at) {
        Err(Missing::Old) | Ok(_) => Err(Missing::Damaged(0, DamageReason::Missing)),
        Err(missing) => Err(missing),
    }
}

/// Returns the batch or mark at `at` if it is valid and continues the log. `segment` is the content of a whole segment.
pub(crate) fn batch_at(segment: &[u8], ids: &LogIds, at: &Position) -> Result<Batch, Missing> {
    let damaged = |reason| Missing::Damaged(0, reason);
    let head = block_at(segment, at.block_number).ok_or(Missing::Old)?;
    let kind = match classify_at(head, at.generation, at.block_number) {
        Seen::Old => return Err(Missing::Old),
        Seen::Corrupted(reason) => return Err(damaged(reason)),
        Seen::UnknownVersion(version) => return Err(Missing::UnknownVersion(version)),
        Seen::Ours(header) if header.sequence > at.sequence => return Err(damaged(DamageReason::Missing)),
        Seen::Ours(header) if header.sequence < at.sequence || header.kind == BlockKind::Continuation => {
            return Err(damaged(DamageReason::Inconsistent));
        }
        Seen::Ours(header) => header.kind,
    };
    let header = BatchHeader::decode(kind, head).ok_or(damaged(DamageReason::Inconsistent))?;
    if header.ids != *ids {
        return Err(damaged(DamageReason::Foreign));
    }
    if header.previous != at.previous {
        return Err(damaged(DamageReason::Chain));
    }
    if header.segment_blocks != at.segment_blocks || segment.len() != at.segment_blocks as usize * BLOCK_BYTES
    {
        return Err(damaged(DamageReason::Length));
    }
    let mut torn = false;
    for part in 1..header.blocks {
        let block =
            at.block_number.checked_add(part).and_then(|block_number| block_at(segment, block_number));
        let block = block.ok_or(damaged(DamageReason::Inconsistent))?;
        match classify_at(block, at.generation, at.block_number + part) {
            Seen::Old => torn = true,
            Seen::Corrupted(reason) => return Err(Missing::Damaged(part, reason)),
            Seen::UnknownVersion(version) => return Err(Missing::UnknownVersion(version)),
            Seen::Ours(seen) if seen.sequence != at.sequence || seen.part != part => {
                return Err(Missing::Damaged(part, DamageReason::Inconsistent));
            }
            Seen::Ours(_) => {}
        }
    }
    if torn {
        return Err(Missing::Torn);
    }
    if rest_checksum(&blocks_of(segment, at.block_number, &header)[BLOCK_BYTES..]) != header.rest_checksum {
        return Err(damaged(DamageReason::Inconsistent));
    }
    Ok(Batch { kind, header, checksum: checksum(head) })
}

/// A summary of all blocks after the last valid batch.
#[derive(Debug)]
pub(crate) struct Survey {
    ids: LogIds,
    /// The number of the expected batch.
    sequence: u64,
    /// The first block that shows damage.
    damage: Option<(u64, u32, DamageReason)>,
    /// Whether there is a later batch or mark.
    later: bool,
    /// Generation and block number of the expected batch, if any of its blocks exists.
    torn_at: Option<(u64, u32)>,
    /// The highest index among the readable entries.
    pub(crate) highest_index: Option<LogIndex>,
    /// The lowest index among the readable entries.
    pub(crate) lowest_index: Option<LogIndex>,
    /// The newest readable base.
    pub(crate) base: Option<Base>,
    /// The sequence number of its batch.
    base_sequence: u64,
    /// The highest sequence number.
    pub(crate) highest_sequence: u64,
    /// The last segment with a written block.
    pub(crate) last_used: Option<u64>,
}

/// How a log ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    /// After a complete batch.
    Clean,
    /// With a torn batch, which starts at this generation and block number.
    Torn(u64, u32),
    /// With damage, found in the block at this generation and block number; `None`: a batch is missing.
    Damaged(Option<(u64, u32)>, DamageReason),
}

impl Survey {
    /// A survey of a log that expects batch `sequence` next.
    pub(crate) fn new(ids: LogIds, sequence: u64) -> Self {
        Self {
            ids,
            sequence,
            damage: None,
            later: false,
            torn_at: None,
            highest_index: None,
            lowest_index: None,
            base: None,
            base_sequence: sequence,
            highest_sequence: 0,
            last_used: None,
        }
    }

    /// Surveys the blocks of a segment from `block_number` on.
    ///
    /// # Errors
    /// The version of a block, if this program does not know it.
    pub(crate) fn add_blocks(
        &mut self,
        segment: &[u8],
        generation: u64,
        block_number: u32,
    ) -> Result<(), u8> {
        let mut block_number = block_number;
        while let Some(block) = block_at(segment, block_number) {
            match classify_at(block, generation, block_number) {
                Seen::Old => {}
                Seen::UnknownVersion(version) => return Err(version),
                Seen::Corrupted(reason) => self.corrupted(generation, block_number, reason),
                Seen::Ours(header) => self.add_valid_block(segment, &header),
            }
            block_number += 1;
        }
        Ok(())
    }

    fn corrupted(&mut self, generation: u64, block_number: u32, reason: DamageReason) {
        self.last_used = Some(generation);
        self.damage = self.damage.or(Some((generation, block_number, reason)));
    }

    fn add_valid_block(&mut self, segment: &[u8], header: &BlockHeader) {
        self.last_used = Some(header.generation);
        self.highest_sequence = self.highest_sequence.max(header.sequence);
        let begin = header.block_number.checked_sub(header.part);
        if header.kind != BlockKind::Continuation {
            self.read_records(segment, header);
        }
        match (header.sequence.cmp(&self.sequence), begin) {
            (std::cmp::Ordering::Greater, _) => self.later = true,
            (std::cmp::Ordering::Equal, Some(begin)) => {
                let torn_at = *self.torn_at.get_or_insert((header.generation, begin));
                if torn_at != (header.generation, begin) {
                    self.corrupted(header.generation, header.block_number, DamageReason::Inconsistent);
                }
            }
            _ => self.corrupted(header.generation, header.block_number, DamageReason::Inconsistent),
        }
    }

    /// Finds out which entries and which base were in a batch that is not valid any more.
    fn read_records(&mut self, segment: &[u8], head: &BlockHeader) {
        let block = block_at(segment, head.block_number).expect("the head was just read");
        let Some(header) = BatchHeader::decode(head.kind, block) else { return };
        let at = Position {
            generation: head.generation,
            block_number: head.block_number,
            segment_blocks: header.segment_blocks,
            sequence: head.sequence,
            previous: header.previous,
        };
        if batch_at(segment, &self.ids, &at).is_err() {
            return;
        }
        let mut stream = StreamReader::of_batch(blocks_of(segment, head.block_number, &header), &header);
        while let Ok(Some(record)) = stream.next_header() {
            match record {
                RecordHeader::Entry { content_bytes, index, .. } => {
                    self.highest_index = self.highest_index.max(Some(index));
                    self.lowest_index =
                        Some(self.lowest_index.map_or(index, |lowest_index| lowest_index.min(index)));
                    stream.skip(content_bytes);
                }
                RecordHeader::Base { content_bytes, position } => {
                    let content = stream.content(content_bytes);
                    if let Ok((base, _)) = base::decode(position, &content)
                        && head.sequence >= self.base_sequence
                    {
                        self.highest_index = self.highest_index.max(Some(position.index));
                        (self.base, self.base_sequence) = (Some(base), head.sequence);
                    }
                }
                RecordHeader::Truncate(_) => {}
            }
        }
    }

    /// How the log ends, after the survey. `at` is the position where no valid batch was found, and `missing` the
    /// reason. `next` is the start of the segment after the last valid one.
    pub(crate) fn ending(&self, at: (u64, u32), missing: Missing, next: (u64, u32)) -> Ending {
        if let Missing::Damaged(part, reason) = missing {
            return Ending::Damaged(Some((at.0, at.1 + part)), reason);
        }
        if let Some((generation, block_number, reason)) = self.damage {
            return Ending::Damaged(Some((generation, block_number)), reason);
        }
        if self.later {
            return Ending::Damaged(None, DamageReason::Missing);
        }
        match self.torn_at {
            None => Ending::Clean,
            Some(torn_at) if torn_at == at || torn_at == next => Ending::Torn(torn_at.0, torn_at.1),
            Some(torn_at) => Ending::Damaged(Some(torn_at), DamageReason::Inconsistent),
        }
    }
}
