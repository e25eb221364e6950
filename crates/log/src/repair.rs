//! Repairs the end of the log, as recovery found it.
//!
//! Removing a torn or damaged tail never overwrites a block. It creates a new file with the valid blocks, which
//! replaces the old one. After a crash at any step, the next start finds the same situation, or one with fewer steps
//! left.
//!
//! A log that must restart from a base gets that base as the first record of a new segment, after all others and with
//! the highest sequence number. Only then are the other segments moved aside, in ascending order. If a crash leaves
//! some of them, the base in the new segment is still the newest one, so nothing else counts.

use raftmap_raft::{Base, HardState, LogIndex};

use crate::base::BaseRecord;
use crate::batch::{self, LogIds, Position, Record};
use crate::block::BLOCK_BYTES;
use crate::classify::{Ending, is_old};
use crate::damage::{Damage, DamageReason};
use crate::disk::aligned::AlignedBuffer;
use crate::disk::{Disk, ReadFrom};
use crate::error::{LogError, OpenError};
use crate::hard_state::HardStateFile;
use crate::identity::Identity;
use crate::index::Index;
use crate::options::LogOptions;
use crate::recovered::Repair;
use crate::recovery::FoundLog;
use crate::segment::{SegmentFolder, blocks_of};

/// How many copies of torn tails are kept; older ones are removed. Copies of damaged segments are never removed.
const TORN_COPIES_MAX: usize = 16;
const TORN: &str = "torn";
const DAMAGED: &str = "damaged";

/// Removes everything after the valid part, keeping a copy, and ensures that the valid part is on the disk. Updates
/// `found` with the position for the next write.
pub(crate) fn repair<D: Disk>(
    folder: &SegmentFolder<D>,
    hard_state: &mut HardStateFile<D>,
    identity: &Identity,
    ids: LogIds,
    options: &LogOptions,
    found: &mut FoundLog,
) -> Result<Repair, OpenError> {
    let (number, block_number) = (found.next.generation, found.next.block_number);
    let (repair, rewritten) = match found.ending {
        Ending::Clean => (Repair::Clean, false),
        Ending::Torn(segment, begin) => {
            let aside = cut_torn(folder, segment, begin, found.next.sequence)?;
            let offset = u64::from(begin) * BLOCK_BYTES as u64;
            (Repair::TornTailCut { segment, offset, aside }, segment == number)
        }
        Ending::Damaged(found_at, reason) => {
            let damage = damage_of(found, found_at, reason);
            flag_damaged(hard_state, identity, options, found, &damage)?;
            match found.restart_from.clone() {
                Some(base) => restart_at(folder, options, ids, &base, found)?,
                None => cut_damaged(folder, options, found)?,
            }
            (Repair::Damaged(damage), true)
        }
    };
    // Even a mark may be only in the page cache. It must be on the disk before the batches that follow it in the chain.
    if found.from == ReadFrom::Cache && block_number > 0 && !rewritten {
        rewrite(folder, number, block_number, options.segment_bytes)?;
    }
    remove_unused(folder, options, found)?;
    Ok(repair)
}

/// Describes damage that was found at `found_at`, a segment and a block number in it.
pub(crate) fn damage_of(found: &FoundLog, found_at: Option<(u64, u32)>, reason: DamageReason) -> Damage {
    let (segment, block_number) = found_at.unwrap_or((found.next.generation, found.next.block_number));
    let first_lost = found.index.last().index.next();
    Damage {
        segment,
        offset: u64::from(block_number) * BLOCK_BYTES as u64,
        first_lost: found.lowest_index.map_or(first_lost, |lowest_index| lowest_index.min(first_lost)),
        highest_index: found.highest_index,
        reason,
    }
}

/// Makes the damaged flag durable. This must happen before anything is cut.
fn flag_damaged<D: Disk>(
    file: &mut HardStateFile<D>,
    identity: &Identity,
    options: &LogOptions,
    found: &FoundLog,
    damage: &Damage,
) -> Result<(), OpenError> {
    let stored = file.stored();
    if is_only_member(identity, found) {
        if !options.accept_loss {
            return Err(OpenError::SingleNodeDamaged(damage.clone()));
        }
        return Ok(file.write(HardState { damaged: false, ..stored.hard_state }, None)?);
    }
    let last = Some(found.index.last().index).filter(|index| *index > LogIndex(0));
    let highest_index = stored.highest_index.max(damage.highest_index).max(last);
    Ok(file.write(HardState { damaged: true, ..stored.hard_state }, highest_index)?)
}

/// Whether this node is the only member, as far as it knows.
fn is_only_member(identity: &Identity, found: &FoundLog) -> bool {
    match &found.members {
        Some(membership) => membership.all() == [identity.node()].into(),
        None => identity.founding_members().iter().all(|member| member.node == identity.node()),
    }
}

fn cut_torn<D: Disk>(
    folder: &SegmentFolder<D>,
    number: u64,
    block_number: u32,
    sequence: u64,
) -> Result<String, LogError> {
    let mut segment = AlignedBuffer::default();
    folder.read(number, &mut segment)?;
    let bytes = segment.len() as u64;
    let (kept, cut) = segment.split_at_mut(block_number as usize * BLOCK_BYTES);
    // Blocks of an earlier use of the file do not belong to the batch.
    let (blocks, _) = cut.as_chunks_mut::<BLOCK_BYTES>();
    blocks.iter_mut().filter(|block| is_old(*block, number)).for_each(|block| block.fill(0));
    let last = blocks.iter().rposition(|block| *block != [0; BLOCK_BYTES]);
    let name = format!("{TORN}-{sequence:020}");
    folder.keep_aside(&name, &cut[..last.map_or(0, |last| (last + 1) * BLOCK_BYTES)])?;
    let copies: Vec<String> = folder.aside()?.into_iter().filter(|name| name.starts_with(TORN)).collect();
    for old in &copies[..copies.len().saturating_sub(TORN_COPIES_MAX)] {
        folder.remove_aside(old)?;
    }
    folder.make(number, bytes, kept)?;
    Ok(name)
}

fn cut_damaged<D: Disk>(
    folder: &SegmentFolder<D>,
    options: &LogOptions,
    found: &FoundLog,
) -> Result<(), LogError> {
    let (number, block_number) = (found.next.generation, found.next.block_number);
    let taken = folder.aside()?;
    let name = |number| unused_name(&taken, number);
    let numbers = folder.numbers()?;
    if numbers.contains(&number) {
        let mut segment = AlignedBuffer::default();
        folder.read(number, &mut segment)?;
        folder.keep_aside(&name(number), &segment)?;
    }
    rewrite(folder, number, block_number, options.segment_bytes)?;
    for later in numbers.into_iter().filter(|later| (number + 1..=found.last_used).contains(later)) {
        folder.move_aside(later, &name(later))?;
    }
    Ok(())
}

/// An unused name for a damaged segment among the copies.
fn unused_name(taken: &[String], number: u64) -> String {
    (1..)
        .map(|nth| format!("{DAMAGED}-{number:012}-{nth}"))
        .find(|name| !taken.contains(name))
        .expect("a folder holds fewer than 2^31 names")
}

/// Restarts the log at `base`, without entries.
fn restart_at<D: Disk>(
    folder: &SegmentFolder<D>,
    options: &LogOptions,
    ids: LogIds,
    base: &Base,
    found: &mut FoundLog,
) -> Result<(), LogError> {
    let numbers = folder.numbers()?;
    let number = numbers.last().map_or(1, |last| last + 1);
    let (at, batch, checksum) = first_batch_at(ids, options, base, number, found.next.sequence);
    folder.make(number, u64::from(at.segment_blocks) * BLOCK_BYTES as u64, &batch)?;
    let taken = folder.aside()?;
    for old in numbers {
        if old <= found.last_used {
            folder.move_aside(old, &unused_name(&taken, old))?;
        } else {
            folder.remove(old)?;
            folder.sync()?;
        }
    }
    found.index = Index::starting_at(base.position, number);
    let block_number = blocks_of(batch.len() as u64);
    found.next = Position { block_number, sequence: at.sequence + 1, previous: checksum, ..at };
    found.marked = false;
    Ok(())
}

/// The first batch of a log that starts at `base`, without entries: its position, blocks and checksum.
pub(crate) fn first_batch_at(
    ids: LogIds,
    options: &LogOptions,
    base: &Base,
    number: u64,
    sequence: u64,
) -> (Position, AlignedBuffer, u32) {
    let record = [Record::Base(BaseRecord { base, last: base.position.index })];
    let needed = batch::blocks_for(record[0].size_bytes()) * BLOCK_BYTES;
    // The segment size may have been reduced since the base was written.
    let segment_blocks = blocks_of(options.segment_bytes.max(needed as u64));
    let at = Position { generation: number, block_number: 0, segment_blocks, sequence, previous: 0 };
    let mut batch = AlignedBuffer::default();
    let checksum = batch::encode(&ids, &at, &record, &mut batch);
    (at, batch, checksum)
}

/// Replaces a segment by a new file with the blocks before `block_number`.
fn rewrite<D: Disk>(
    folder: &SegmentFolder<D>,
    number: u64,
    block_number: u32,
    bytes_if_empty: u64,
) -> Result<(), LogError> {
    if block_number == 0 {
        return folder.make(number, bytes_if_empty, &[]).map(drop);
    }
    let mut segment = AlignedBuffer::default();
    folder.read(number, &mut segment)?;
    folder.make(number, segment.len() as u64, &segment[..block_number as usize * BLOCK_BYTES]).map(drop)
}

/// Removes the empty segments after the one in use. The very next one stays if it has the configured size; an entry
/// may not fit in a smaller one.
fn remove_unused<D: Disk>(
    folder: &SegmentFolder<D>,
    options: &LogOptions,
    found: &FoundLog,
) -> Result<(), LogError> {
    let number = found.next.generation;
    let mut removed = false;
    for later in folder.numbers()?.into_iter().filter(|later| *later > number) {
        if later > number + 1 || folder.open(later)?.bytes() != options.segment_bytes {
            folder.remove(later)?;
            removed = true;
        }
    }
    if removed {
        folder.sync()?;
    }
    Ok(())
}
