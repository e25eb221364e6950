//! Reads entries while the log is being written.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use raftmap_raft::{Entry, LogIndex, Payload};

use crate::batch::{RECORD_HEADER_BYTES, RecordHeader, StreamReader, first_part};
use crate::block::{BLOCK_BYTES, Block, BlockKind, classify};
use crate::damage::DamageReason;
use crate::disk::aligned::AlignedBuffer;
use crate::disk::{Disk, DiskFile};
use crate::error::LogError;
use crate::index::{Index, Span};
use crate::reuse::Reuse;
use crate::segment::{Segment, SegmentFolder};

/// The state that the writer of a log shares with its readers.
pub(crate) struct Shared<D: Disk> {
    pub(crate) folder: SegmentFolder<D>,
    /// The durable entries. The writer updates it after each sync.
    index: RwLock<Index>,
    /// All segments with lower numbers are removed.
    removed_below: AtomicU64,
    /// The end of the log on the disk: the segment in use, and its number of used blocks.
    end: Mutex<(u64, u32)>,
    /// The last segment in which a scrub found corruption. Nothing more is written to it.
    abandoned: AtomicU64,
    pub(crate) reuse: Reuse,
    /// The first error, which is final.
    failure: OnceLock<LogError>,
}

impl<D: Disk> Shared<D> {
    /// `end` is the segment in use and its number of used blocks.
    pub(crate) fn new(folder: SegmentFolder<D>, index: Index, end: (u64, u32), reuse: Reuse) -> Self {
        Self {
            folder,
            index: RwLock::new(index),
            removed_below: AtomicU64::new(0),
            end: Mutex::new(end),
            abandoned: AtomicU64::new(0),
            reuse,
            failure: OnceLock::new(),
        }
    }

    pub(crate) fn index(&self) -> RwLockReadGuard<'_, Index> {
        self.index.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn index_mut(&self) -> RwLockWriteGuard<'_, Index> {
        self.index.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// All segments with lower numbers are durably removed.
    pub(crate) fn removed_below(&self) -> u64 {
        self.removed_below.load(Ordering::Acquire)
    }

    /// Records that this segment and all earlier ones are durably removed.
    pub(crate) fn set_removed(&self, number: u64) {
        self.removed_below.store(number + 1, Ordering::Release);
    }

    pub(crate) fn end(&self) -> (u64, u32) {
        *self.end.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Everything before this position is synced.
    pub(crate) fn set_end(&self, end: (u64, u32)) {
        *self.end.lock().unwrap_or_else(PoisonError::into_inner) = end;
    }

    /// Stops writing to this segment, and excludes its file from reuse.
    pub(crate) fn abandon(&self, number: u64) {
        self.abandoned.fetch_max(number, Ordering::AcqRel);
        self.reuse.exclude(number);
    }

    pub(crate) fn is_abandoned(&self, number: u64) -> bool {
        number <= self.abandoned.load(Ordering::Acquire)
    }

    /// Returns the first error, if there was one.
    pub(crate) fn check(&self) -> Result<(), LogError> {
        self.failure.get().map_or(Ok(()), |error| Err(error.clone()))
    }

    /// Stores the first error and returns it. Later errors are ignored.
    pub(crate) fn fail(&self, error: LogError) -> LogError {
        self.failure.get_or_init(|| error).clone()
    }
}

/// Reads durable entries from any thread, while the [`crate::Log`] is being written.
pub struct LogReader<D: Disk> {
    shared: Arc<Shared<D>>,
    /// The segment that was read last.
    open: Option<Arc<Segment<D>>>,
    buffer: AlignedBuffer,
}

impl<D: Disk> Clone for LogReader<D> {
    fn clone(&self) -> Self {
        Self::new(self.shared.clone())
    }
}

impl<D: Disk> LogReader<D> {
    pub(crate) fn new(shared: Arc<Shared<D>>) -> Self {
        Self { shared, open: None, buffer: AlignedBuffer::default() }
    }

    /// The first entry that the log has or will have: the one after its base.
    pub fn first_index(&self) -> LogIndex {
        self.shared.index().base().index.next()
    }

    /// The last durable entry; the base's index if there is none.
    pub fn last_index(&self) -> LogIndex {
        self.shared.index().last().index
    }

    /// Returns the entries from `from` to `max_index`: as many as fit in `max_bytes`, including 24 bytes for each
    /// record's header, but at least one. They are durable and consecutive, and every block is verified (scenario 25).
    ///
    /// # Errors
    /// [`LogError::NotInLog`] if `from` or `max_index` is 0 or after the end. [`LogError::Compacted`] if the log starts
    /// after `from`, perhaps because it was compacted during the call. All other errors are final, and the node must
    /// stop.
    pub fn entries(
        &mut self,
        from: LogIndex,
        max_index: LogIndex,
        max_bytes: usize,
    ) -> Result<Vec<Entry>, LogError> {
        loop {
            self.shared.check()?;
            match self.read(from, max_index, max_bytes) {
                Ok(entries) => return Ok(entries),
                // Try again: the index now tells whether the log still has these entries.
                Err(ReadError::Removed) => {}
                Err(ReadError::Refused(error)) => return Err(error),
                Err(ReadError::Failed(error)) => return Err(self.shared.fail(error)),
            }
        }
    }

    fn read(
        &mut self,
        from: LogIndex,
        max_index: LogIndex,
        max_bytes: usize,
    ) -> Result<Vec<Entry>, ReadError> {
        let shared = self.shared.clone();
        // Look up the spans and protect their segments from reuse under the same lock. Blocks are never overwritten,
        // so the entries stay readable after a truncation, until their segment is removed.
        let (mut spans, _hold) = {
            let index = shared.index();
            let (base, last) = (index.base().index, index.last().index);
            if LogIndex(0) < from && from <= base {
                return Err(ReadError::Refused(LogError::Compacted { index: from, first: base.next() }));
            }
            let not_in_log = |at: &LogIndex| *at > last || *at == LogIndex(0);
            if let Some(index) = [from, max_index].into_iter().find(not_in_log) {
                return Err(ReadError::Refused(LogError::NotInLog { index, last }));
            }
            let spans: Vec<_> =
                index.spans(from, max_index).take(max_bytes / RECORD_HEADER_BYTES + 1).collect();
            let hold = spans.first().map(|(span, _)| shared.reuse.hold(span.segment));
            (spans.into_iter(), hold)
        };
        let mut wanted = Wanted { next: from, last: max_index, bytes_left: max_bytes, entries: Vec::new() };
        while !wanted.full() {
            let Some((span, last_in_span)) = spans.next() else { break };
            self.read_span(&span, last_in_span, &mut wanted)?;
        }
        Ok(wanted.entries)
    }

    fn read_span(
        &mut self,
        span: &Span,
        last_in_span: LogIndex,
        wanted: &mut Wanted,
    ) -> Result<(), ReadError> {
        self.read_blocks(span)?;
        let inconsistent = ReadError::Failed(LogError::Damaged {
            segment: span.segment,
            offset: u64::from(span.block_number) * BLOCK_BYTES as u64,
            reason: DamageReason::Inconsistent,
        });
        let mut stream = StreamReader::of_range(&self.buffer, span.start, span.end);
        let mut expected = span.first;
        while expected <= last_in_span && !wanted.full() {
            let Ok(Some(RecordHeader::Entry { payload_kind, content_bytes, index, term })) =
                stream.next_header()
            else {
                return Err(inconsistent);
            };
            if index != expected {
                return Err(inconsistent);
            }
            expected = expected.next();
            if index < wanted.next {
                stream.skip(content_bytes);
                continue;
            }
            if !wanted.has_room_for(RECORD_HEADER_BYTES + content_bytes) {
                return Ok(());
            }
            let content = stream.content(content_bytes);
            let Ok(payload) = Payload::decode(payload_kind, content) else { return Err(inconsistent) };
            wanted.take(Entry { term, index, payload });
        }
        Ok(())
    }

    /// Reads and verifies the blocks of a span.
    fn read_blocks(&mut self, span: &Span) -> Result<(), ReadError> {
        // A *part* is the offset of a block in its batch.
        let (first, last) = (first_part(span.start), first_part(span.end - 1));
        let segment = self.segment(span.segment)?;
        self.buffer.resize((last - first + 1) as usize * BLOCK_BYTES);
        let offset = |part: u32| u64::from(span.block_number + part) * BLOCK_BYTES as u64;
        let path = self.shared.folder.segment_path(span.segment);
        segment.file.read_at(&mut self.buffer, offset(first)).map_err(LogError::io("read", &path))?;
        for (part, block) in (first..=last).zip(self.buffer.as_chunks::<BLOCK_BYTES>().0) {
            let damaged = |reason| {
                ReadError::Failed(LogError::Damaged { segment: span.segment, offset: offset(part), reason })
            };
            let Block::Valid(header) = classify(block) else {
                return Err(damaged(DamageReason::Checksum));
            };
            let kind = if part == 0 { BlockKind::Head } else { BlockKind::Continuation };
            if (header.generation, header.block_number) != (span.segment, span.block_number + part) {
                return Err(damaged(DamageReason::Misplaced));
            }
            if (header.kind, header.sequence, header.part) != (kind, span.sequence, part) {
                return Err(damaged(DamageReason::Inconsistent));
            }
        }
        Ok(())
    }

    fn segment(&mut self, number: u64) -> Result<Arc<Segment<D>>, ReadError> {
        match &self.open {
            Some(segment) if segment.number == number => Ok(segment.clone()),
            _ => {
                let segment = Arc::new(
                    self.shared.folder.open(number).map_err(|error| self.open_error(number, error))?,
                );
                self.open = Some(segment.clone());
                Ok(segment)
            }
        }
    }

    /// Classifies an error when a segment is opened. If the log no longer needs the segment, it may have been removed,
    /// which is not a failure. The index is always updated before a segment is removed.
    fn open_error(&self, number: u64, error: LogError) -> ReadError {
        match &error {
            LogError::Io { source, .. }
                if source.kind() == io::ErrorKind::NotFound
                    && number < self.shared.index().first_segment() =>
            {
                ReadError::Removed
            }
            _ => ReadError::Failed(error),
        }
    }
}

/// Why a read failed.
enum ReadError {
    /// The requested entries are not in the log.
    Refused(LogError),
    /// A segment was removed since the spans were taken.
    Removed,
    /// The log failed.
    Failed(LogError),
}

impl From<LogError> for ReadError {
    fn from(error: LogError) -> Self {
        Self::Failed(error)
    }
}

/// A read in progress: the remaining range and size, and the entries so far.
struct Wanted {
    next: LogIndex,
    last: LogIndex,
    bytes_left: usize,
    entries: Vec<Entry>,
}

impl Wanted {
    /// Whether nothing more fits, or everything was read. [`Self::has_room_for`] also sets `bytes_left` to 0 when an
    /// entry does not fit.
    fn full(&self) -> bool {
        self.next > self.last || (self.bytes_left == 0 && !self.entries.is_empty())
    }

    /// The first entry always fits.
    fn has_room_for(&mut self, bytes: usize) -> bool {
        let fits = bytes <= self.bytes_left || self.entries.is_empty();
        self.bytes_left = if fits { self.bytes_left.saturating_sub(bytes) } else { 0 };
        fits
    }

    fn take(&mut self, entry: Entry) {
        self.next = entry.index.next();
        self.entries.push(entry);
    }
}
