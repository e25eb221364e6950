//! Verifies the log while it is in use. It reads from the disk, bypassing the page cache, and makes the same checks
//! as recovery.

use std::io;
use std::sync::Arc;

use raftmap_raft::LogIndex;

use crate::batch::{LogIds, Position};
use crate::block::BLOCK_BYTES;
use crate::classify::{Missing, Survey, batch_at, start_after_compaction};
use crate::damage::DamageReason;
use crate::disk::aligned::AlignedBuffer;
use crate::disk::{Disk, DiskFile, UNREADABLE, UNREADABLE_BLOCKS_MAX};
use crate::error::LogError;
use crate::reader::Shared;
use crate::reuse::Hold;
use crate::segment::blocks_of;

/// How much is read at once.
const READ_BYTES: usize = 256 << 10;

/// A corrupted place in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Corruption {
    /// The number of the segment.
    pub segment: u64,
    /// The offset of the first invalid block in the segment, in bytes.
    pub offset: u64,
    /// What is wrong.
    pub reason: DamageReason,
    /// The last entry in the segment at present. The segment is unnecessary once the log has been compacted up to this
    /// entry.
    pub last: LogIndex,
}

/// The result of a step of a [`Scrub`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScrubStep {
    /// There is more to read.
    More,
    /// The whole log is valid, as far as it was written when the pass opened the last segment.
    Intact,
    /// The log is corrupted here. Nothing more is written to this segment. Later parts were not verified.
    Corrupted(Corruption),
}

/// One pass over all segments that the log needs. It can run on any thread while the [`crate::Log`] is being written,
/// and holds one segment in memory. It ends with [`ScrubStep::Intact`] or [`ScrubStep::Corrupted`].
///
/// The running process usually does not need the corrupted data: it has already read it, or will notice the error. But
/// the next start does need it, and would consider this server damaged. The caller should therefore compact the log
/// past the corrupted segment.
pub struct Scrub<D: Disk> {
    shared: Arc<Shared<D>>,
    ids: LogIds,
    /// Where the next batch is expected; `None` before the first segment.
    at: Option<Position>,
    current: Option<Reading<D>>,
    buffer: AlignedBuffer,
}

/// A segment that is being read.
struct Reading<D: Disk> {
    number: u64,
    _hold: Hold,
    /// Bypasses the page cache, if the file system supports it.
    uncached: Option<D::File>,
    cached: D::File,
    blocks: u32,
    bytes_read: usize,
    /// The number of blocks that the disk could not read.
    unreadable: usize,
    /// If the log ended in this segment when it was opened: the offset of that end, in blocks.
    end: Option<u32>,
}

/// Starts passes over the log, from any thread.
#[derive(Clone)]
pub struct Scrubber<D: Disk> {
    shared: Arc<Shared<D>>,
    ids: LogIds,
}

impl<D: Disk> Scrubber<D> {
    pub(crate) fn new(shared: Arc<Shared<D>>, ids: LogIds) -> Self {
        Self { shared, ids }
    }

    /// Starts a pass.
    pub fn scrub(&self) -> Scrub<D> {
        Scrub {
            shared: Arc::clone(&self.shared),
            ids: self.ids,
            at: None,
            current: None,
            buffer: AlignedBuffer::default(),
        }
    }
}

impl<D: Disk> Reading<D> {
    /// How much of the segment is verified, in bytes.
    fn bytes(&self) -> usize {
        self.end.unwrap_or(self.blocks).min(self.blocks) as usize * BLOCK_BYTES
    }

    fn fill(&mut self, part: &mut [u8], offset: u64) -> io::Result<()> {
        let file = self.uncached.as_ref().unwrap_or(&self.cached);
        match file.read_at(part, offset) {
            Ok(()) => return Ok(()),
            // Some file systems accept O_DIRECT when opening, but refuse to read.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput && self.uncached.is_some() => {
                self.uncached = None;
                return self.fill(part, offset);
            }
            Err(_) => {}
        }
        for (offset, block) in (offset..).step_by(BLOCK_BYTES).zip(part.as_chunks_mut::<BLOCK_BYTES>().0) {
            if let Err(error) = file.read_at(block, offset) {
                self.unreadable += 1;
                if self.unreadable > UNREADABLE_BLOCKS_MAX {
                    return Err(error);
                }
                block.fill(UNREADABLE);
            }
        }
        Ok(())
    }
}

impl<D: Disk> Scrub<D> {
    /// Reads up to a few hundred KiB. Returns the number of bytes, and the result.
    ///
    /// # Errors
    /// If the log failed, or the disk fails in any way other than losing data.
    pub fn advance(&mut self) -> Result<(usize, ScrubStep), LogError> {
        self.shared.check()?;
        let Some(mut reading) = self.current.take() else {
            let next = self.next_number()?;
            match self.begin(next)? {
                Some(reading) => self.current = Some(reading),
                // It was removed meanwhile: continue with the first segment that the log needs now.
                None if next < self.shared.index().first_segment() => self.at = None,
                None => return Ok((0, self.corrupted(next, 0, DamageReason::Missing))),
            }
            return Ok((0, ScrubStep::More));
        };
        let bytes = self.read(&mut reading)?;
        if reading.bytes_read < reading.bytes() {
            self.current = Some(reading);
            return Ok((bytes, ScrubStep::More));
        }
        let step = match self.verify(&reading) {
            Ok(()) if reading.end.is_some() => ScrubStep::Intact,
            Ok(()) => ScrubStep::More,
            // Corruption does not matter if the log no longer needs the segment.
            Err(_) if reading.number < self.shared.index().first_segment() => {
                self.at = None;
                ScrubStep::More
            }
            Err((block_number, reason)) => self.corrupted(reading.number, block_number, reason),
        };
        Ok((bytes, step))
    }

    fn corrupted(&self, segment: u64, block_number: u32, reason: DamageReason) -> ScrubStep {
        self.shared.abandon(segment);
        let last = self.shared.index().last_in(segment);
        ScrubStep::Corrupted(Corruption {
            segment,
            offset: u64::from(block_number) * BLOCK_BYTES as u64,
            reason,
            last,
        })
    }

    fn next_number(&self) -> Result<u64, LogError> {
        if let Some(at) = self.at {
            return Ok(at.generation + 1);
        }
        let (first, first_entry) = {
            let index = self.shared.index();
            (index.first_segment(), index.segment_of_first())
        };
        if first > 0 {
            return Ok(first);
        }
        // The log was never compacted, but may have been restarted after damage.
        let lowest_index = self.shared.folder.numbers()?.first().copied().unwrap_or(1);
        Ok(first_entry.map_or(lowest_index, |first| first.min(lowest_index)))
    }

    /// Opens a segment; `None` if it does not exist or the log no longer needs it.
    fn begin(&mut self, number: u64) -> Result<Option<Reading<D>>, LogError> {
        let hold = {
            let index = self.shared.index();
            if number < index.first_segment() {
                return Ok(None);
            }
            self.shared.reuse.hold(number)
        };
        let folder = &self.shared.folder;
        let path = folder.segment_path(number);
        let end = self.shared.end();
        let open = || -> Result<_, LogError> {
            let uncached = folder.disk.open_uncached(&path).map_err(LogError::io("open", &path))?;
            let cached = folder.open(number)?.file;
            Ok((cached, uncached))
        };
        let (cached, uncached) = match open() {
            Err(LogError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened?,
        };
        let end = (end.0 == number).then_some(end.1);
        let blocks = blocks_of(cached.size_bytes().map_err(LogError::io("inspect", &path))?);
        let reading =
            Reading { number, _hold: hold, uncached, cached, blocks, bytes_read: 0, unreadable: 0, end };
        self.buffer.resize(blocks as usize * BLOCK_BYTES);
        // Blocks after the end may be written at the same time.
        self.buffer[reading.bytes()..].fill(0);
        Ok(Some(reading))
    }

    /// Reads part of a segment. Blocks that the disk cannot read count as corrupted.
    fn read(&mut self, reading: &mut Reading<D>) -> Result<usize, LogError> {
        let from = reading.bytes_read;
        let to = reading.bytes().min(from + READ_BYTES);
        let path = self.shared.folder.segment_path(reading.number);
        reading.fill(&mut self.buffer[from..to], from as u64).map_err(LogError::io("read", &path))?;
        reading.bytes_read = to;
        Ok(to - from)
    }

    /// Verifies that the batches of a segment follow each other, up to its end or that of the log. Otherwise, returns
    /// where and why not.
    fn verify(&mut self, reading: &Reading<D>) -> Result<(), (u32, DamageReason)> {
        let segment = &self.buffer[..];
        let here = Position {
            generation: reading.number,
            block_number: 0,
            segment_blocks: reading.blocks,
            sequence: 1,
            previous: 0,
        };
        let mut at = match self.at {
            Some(before) => Position { sequence: before.sequence, previous: before.previous, ..here },
            None if reading.number == 1 => here,
            None => {
                let start = start_after_compaction(segment, &self.ids, reading.number);
                start
                    .map(|start| Position { segment_blocks: reading.blocks, ..start })
                    .map_err(|missing| damage_from(0, missing))?
            }
        };
        loop {
            if reading.end.is_some_and(|end| at.block_number >= end) {
                break;
            }
            match batch_at(segment, &self.ids, &at) {
                Ok(batch) => {
                    at.block_number += batch.header.blocks;
                    at.sequence += 1;
                    at.previous = batch.checksum;
                }
                Err(Missing::Old) if reading.end.is_none() && self.ends_at(segment, &at) => break,
                Err(missing) => return Err(damage_from(at.block_number, missing)),
            }
        }
        self.at = Some(at);
        Ok(())
    }

    /// Whether there is no batch after this position. Corrupted blocks after it are ignored, since recovery does not
    /// check them either.
    fn ends_at(&self, segment: &[u8], at: &Position) -> bool {
        let mut survey = Survey::new(self.ids, at.sequence);
        survey.add_blocks(segment, at.generation, at.block_number).is_ok() && survey.highest_sequence == 0
    }
}

/// Why a batch that was written and synced is missing.
fn damage_from(block_number: u32, missing: Missing) -> (u32, DamageReason) {
    match missing {
        Missing::Damaged(part, reason) => (block_number + part, reason),
        Missing::Old | Missing::Torn => (block_number, DamageReason::Missing),
        Missing::UnknownVersion(_) => (block_number, DamageReason::Checksum),
    }
}
