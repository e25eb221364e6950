//! Reads the whole log at the start and finds its end.
//!
//! It replays batches until one is missing or invalid. A [`Survey`] of all later blocks then tells an interrupted write
//! from damage. A `(u64, u32)` locates a block: the number of its segment, or *generation*, and its number in it.

use bytes::Bytes;
use raftmap_raft::{Base, LogIndex, Membership, Payload, Term};

use crate::base::{self, BaseError};
use crate::batch::{LogIds, Position, RecordHeader, StreamReader};
use crate::block::{BLOCK_BYTES, BlockKind, VERSION};
use crate::classify::{Batch, Ending, Missing, Survey, batch_at, blocks_of, start_after_compaction};
use crate::damage::DamageReason;
use crate::disk::aligned::AlignedBuffer;
use crate::disk::{Disk, DiskFile, ReadFrom};
use crate::error::{LogError, OpenError};
use crate::index::{Index, Span};
use crate::replay::Replay;
use crate::segment::SegmentFolder;

pub(crate) struct FoundLog {
    /// The valid entries.
    pub(crate) index: Index,
    /// The record that marks the start of a compacted log.
    pub(crate) base: Option<Base>,
    /// The memberships among the entries.
    pub(crate) memberships: Vec<(LogIndex, Membership)>,
    /// The last known members; `None`: the initial ones.
    pub(crate) members: Option<Membership>,
    /// The last term in the log.
    pub(crate) term: Term,
    /// Where to write next, unless the log must first be cut or restarted.
    pub(crate) next: Position,
    /// Whether the last block before `next` is a *mark*, which proves that all before it was synced. Also true without
    /// blocks.
    pub(crate) marked: bool,
    /// Whether everything was read from the disk itself.
    pub(crate) from: ReadFrom,
    pub(crate) ending: Ending,
    /// If set, cutting the log at the damage is not enough: it must be restarted at this base, without entries.
    pub(crate) restart_from: Option<Base>,
    /// The last segment with any data.
    pub(crate) last_used: u64,
    /// The highest readable index after the end.
    pub(crate) highest_index: Option<LogIndex>,
    /// The lowest readable index after the end.
    pub(crate) lowest_index: Option<LogIndex>,
}

/// Reads all segments of a log without changing them.
pub(crate) fn read_log<D: Disk>(folder: &SegmentFolder<D>, ids: LogIds) -> Result<FoundLog, OpenError> {
    let numbers = folder.numbers()?;
    // Data that an earlier process wrote must be synced before it counts. Only the segment in use can have unsynced
    // data and, after a crash between two segments, the one after it.
    for number in numbers.iter().rev().take(2) {
        let path = folder.segment_path(*number);
        folder.open(*number)?.file.sync_data().map_err(LogError::io("sync", &path))?;
    }
    let first = numbers.first().copied().unwrap_or(1);
    let mut recovery = Recovery {
        folder,
        ids,
        numbers,
        replay: Replay::new(first == 1),
        at: Position { generation: first, block_number: 0, segment_blocks: 0, sequence: 1, previous: 0 },
        marked: true,
        from: ReadFrom::Disk,
    };
    let (missing, stopped_at, survey) = recovery.run()?;
    Ok(recovery.into_result(first, missing, stopped_at, survey))
}

struct Recovery<'a, D: Disk> {
    folder: &'a SegmentFolder<D>,
    ids: LogIds,
    numbers: Vec<u64>,
    replay: Replay,
    /// Where the next batch is expected.
    at: Position,
    marked: bool,
    from: ReadFrom,
}

impl<D: Disk> Recovery<'_, D> {
    /// Reads batch after batch. Returns why there is no further one, where it stopped, and a survey of the rest.
    fn run(&mut self) -> Result<(Missing, (u64, u32), Survey), OpenError> {
        let (mut current, mut next) = (AlignedBuffer::default(), AlignedBuffer::default());
        if !self.load(self.at.generation, &mut current)? {
            return self.survey(Missing::Damaged(0, DamageReason::Missing), (1, 0), &[]);
        }
        self.at.segment_blocks = length_in_blocks(&current);
        if self.at.generation > 1 {
            let lowest_index = self.at.generation;
            match start_after_compaction(&current, &self.ids, lowest_index) {
                Ok(start) => self.at = start,
                Err(missing) => return self.survey(missing, (lowest_index, 0), &current),
            }
        }
        loop {
            let missing = self.take_batches(&current)?;
            let here = (self.at.generation, self.at.block_number);
            // `Old` means that nothing more was written to this segment, so the log may continue in the next one.
            if missing != Missing::Old || !self.load(here.0 + 1, &mut next)? {
                return self.survey(missing, here, &current);
            }
            let start = Position {
                generation: here.0 + 1,
                block_number: 0,
                segment_blocks: length_in_blocks(&next),
                ..self.at
            };
            match batch_at(&next, &self.ids, &start) {
                Ok(_) => {
                    self.at = start;
                    std::mem::swap(&mut current, &mut next);
                }
                Err(Missing::Old) => return self.survey(Missing::Old, here, &current),
                Err(missing) => return self.survey(missing, (start.generation, 0), &current),
            }
        }
    }

    /// Reads a segment; `false` if it does not exist.
    fn load(&mut self, number: u64, buffer: &mut AlignedBuffer) -> Result<bool, OpenError> {
        let exists = self.numbers.binary_search(&number).is_ok();
        if exists && self.folder.read(number, buffer)? == ReadFrom::Cache {
            self.from = ReadFrom::Cache;
        }
        Ok(exists)
    }

    /// Reads all consecutive batches of a segment.
    fn take_batches(&mut self, segment: &[u8]) -> Result<Missing, OpenError> {
        loop {
            let batch = match batch_at(segment, &self.ids, &self.at) {
                Ok(batch) => batch,
                Err(missing) => return Ok(missing),
            };
            self.take_records(segment, &batch)?;
            self.marked = batch.kind == BlockKind::Mark;
            self.at.block_number += batch.header.blocks;
            self.at.sequence += 1;
            self.at.previous = batch.checksum;
        }
    }

    fn take_records(&mut self, segment: &[u8], batch: &Batch) -> Result<(), OpenError> {
        let malformed = OpenError::Malformed {
            segment: self.at.generation,
            offset: u64::from(self.at.block_number) * BLOCK_BYTES as u64,
        };
        let blocks = blocks_of(segment, self.at.block_number, &batch.header);
        let mut stream = StreamReader::of_batch(blocks, &batch.header);
        let mut records = 0;
        loop {
            let start = stream.position();
            match stream.next_header() {
                Ok(None) if records == batch.header.records => return Ok(()),
                Ok(None) | Err(_) => return Err(malformed),
                Ok(Some(RecordHeader::Truncate(to))) => {
                    let Ok(()) = self.replay.truncate(to) else { return Err(malformed) };
                }
                Ok(Some(RecordHeader::Base { content_bytes, position })) => {
                    let content = stream.content(content_bytes);
                    let (base, last) = match base::decode(position, &content) {
                        Ok(decoded) => decoded,
                        Err(BaseError::Malformed) => return Err(malformed),
                        Err(BaseError::Membership(source)) => {
                            let segment = self.at.generation;
                            return Err(OpenError::Base { segment, index: position.index, source });
                        }
                    };
                    let taken = self.replay.base_at(base, last, self.at.generation);
                    let Ok(()) = taken else { return Err(malformed) };
                }
                Ok(Some(RecordHeader::Entry { payload_kind, content_bytes, index, term })) => {
                    let membership = self.membership(payload_kind, content_bytes, index, &mut stream)?;
                    let span = Span {
                        first: index,
                        segment: self.at.generation,
                        sequence: self.at.sequence,
                        block_number: self.at.block_number,
                        start,
                        end: stream.position(),
                    };
                    let Ok(()) = self.replay.entry(span, term) else { return Err(malformed) };
                    if let Some(membership) = membership {
                        self.replay.membership(index, membership);
                    }
                }
            }
            records += 1;
        }
    }

    /// The membership in an entry, if any. Commands are skipped; only the state machine needs them.
    fn membership(
        &self,
        payload_kind: u8,
        content_bytes: usize,
        index: LogIndex,
        stream: &mut StreamReader<'_>,
    ) -> Result<Option<Membership>, OpenError> {
        if payload_kind == Payload::Command(Bytes::new()).kind() {
            stream.skip(content_bytes);
            return Ok(None);
        }
        match Payload::decode(payload_kind, stream.content(content_bytes)) {
            Ok(Payload::Membership(membership)) => Ok(Some(*membership)),
            Ok(_) => Ok(None),
            Err(source) => Err(OpenError::Payload { segment: self.at.generation, index, source }),
        }
    }

    /// Builds the result. `first` is the lowest segment. The log must be restarted, without entries, in two cases:
    ///
    /// - A base record is readable after the damage. Cutting would lose it, so the log restarts at that base.
    /// - Entries at the start are missing, and no base covers them. The log restarts at the last base that was read,
    ///   or else at index 0.
    fn into_result(self, first: u64, missing: Missing, stopped_at: (u64, u32), survey: Survey) -> FoundLog {
        let Self { replay, at, marked, from, .. } = self;
        let end = (at.generation, at.block_number);
        let mut ending = survey.ending(stopped_at, missing, (end.0 + 1, 0));
        let is_base = |base: &Base| base.position.index > LogIndex(0) || base.is_state_invalid();
        let known = replay.base().cloned().filter(is_base);
        let mut members = replay.memberships().last().map(|(_, membership)| membership.clone());
        let mut restart_from = survey.base.filter(|_| matches!(ending, Ending::Damaged(..)));
        if let Some(later) = restart_from.iter().find(|base| is_base(base)) {
            members = Some(later.membership.clone());
        } else if restart_from.is_none() && !replay.is_complete() {
            restart_from = Some(known.clone().unwrap_or_else(base::initial));
            if !matches!(ending, Ending::Damaged(..)) {
                ending = Ending::Damaged(Some((first.saturating_sub(1), 0)), DamageReason::Missing);
            }
        }
        let last_used = survey.last_used.map_or(end.0, |used| used.max(end.0));
        let found = FoundLog {
            members: members.or_else(|| known.as_ref().map(|base| base.membership.clone())),
            term: replay.last().term,
            index: replay.index(),
            memberships: replay.memberships().to_vec(),
            base: known,
            next: at,
            marked,
            from,
            ending,
            restart_from: None,
            last_used,
            highest_index: survey.highest_index,
            lowest_index: survey.lowest_index,
        };
        let Some(restart_from) = restart_from else { return found };
        let last = Some(found.index.last().index).filter(|index| *index > LogIndex(0));
        FoundLog {
            term: found.term.max(restart_from.position.term),
            index: Index::starting_at(restart_from.position, 0),
            memberships: Vec::new(),
            base: Some(restart_from.clone()).filter(is_base),
            next: Position { sequence: at.sequence.max(survey.highest_sequence + 1), ..at },
            highest_index: found.highest_index.max(last),
            lowest_index: None,
            restart_from: Some(restart_from),
            ..found
        }
    }

    /// Surveys everything after the end. `current` is the content of the last valid segment.
    fn survey(
        &self,
        missing: Missing,
        stopped_at: (u64, u32),
        current: &[u8],
    ) -> Result<(Missing, (u64, u32), Survey), OpenError> {
        let unknown = |number: u64, version: u8| OpenError::UnknownVersion {
            path: self.folder.segment_path(number),
            version: version.into(),
            known: VERSION.into(),
        };
        if let Missing::UnknownVersion(version) = missing {
            return Err(unknown(stopped_at.0, version));
        }
        let mut survey = Survey::new(self.ids, self.at.sequence);
        let at = self.at.generation;
        survey.add_blocks(current, at, self.at.block_number).map_err(|version| unknown(at, version))?;
        let mut buffer = AlignedBuffer::default();
        for number in self.numbers.iter().copied().filter(|number| *number > at) {
            self.folder.read(number, &mut buffer)?;
            survey.add_blocks(&buffer, number, 0).map_err(|version| unknown(number, version))?;
        }
        Ok((missing, stopped_at, survey))
    }
}

fn length_in_blocks(segment: &[u8]) -> u32 {
    u32::try_from(segment.len() / BLOCK_BYTES).expect("a segment has at most 1 GiB")
}
