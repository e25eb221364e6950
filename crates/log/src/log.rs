//! The log. One thread writes it; any thread can read it.

use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use raftmap_raft::{Base, HardState, LogIndex, LogPosition, Term, Write, WriteId};

use crate::applied::AppliedFile;
use crate::batch::{self, LogIds, Position, Record};
use crate::block::BLOCK_BYTES;
use crate::cut::{Cut, Segments};
use crate::directory;
use crate::disk::aligned::AlignedBuffer;
use crate::disk::{Disk, DiskFile, Space};
use crate::error::{InitError, LogError, OpenError};
use crate::formation::{self, FormationFile};
use crate::hard_state::HardStateFile;
use crate::identity::Identity;
use crate::index::{OutOfOrder, Span};
use crate::options::LogOptions;
use crate::plan::{Plan, Stage, fitting};
use crate::reader::{LogReader, Shared};
use crate::recovered::{Recovered, SegmentUse};
use crate::recovery::read_log;
use crate::repair::repair;
use crate::reuse::Reuse;
use crate::scrub::Scrubber;
use crate::segment::{Segment, SegmentFolder};

/// The open log and hard state of one group. One thread owns it.
pub struct Log<D: Disk> {
    shared: Arc<Shared<D>>,
    hard_state: HardStateFile<D>,
    applied: AppliedFile<D>,
    ids: LogIds,
    options: LogOptions,
    segment: Segment<D>,
    spare: Spare<D>,
    segments: Segments,
    /// Where to write the next batch or mark.
    next: Position,
    /// Whether the last write was a mark, or there was none.
    marked: bool,
    last_write: WriteId,
    written_bytes: u64,
    buffer: AlignedBuffer,
    lock: Arc<D::Lock>,
}

/// The next segment.
enum Spare<D: Disk> {
    None,
    Ready(Segment<D>),
    Pending(Receiver<Segment<D>>),
}

/// Creates the next segment, from an old one if possible. This can run on any thread. If it is dropped, the log creates
/// the segment when it needs it.
pub struct Preparation<D: Disk> {
    shared: Arc<Shared<D>>,
    number: u64,
    bytes: u64,
    done: SyncSender<Segment<D>>,
    /// Keeps the data directory locked until the file has its name. Otherwise, another process could open the log and
    /// create a file with the same name.
    lock: Arc<D::Lock>,
}

impl<D: Disk> Log<D> {
    /// Creates a data directory at `dir`. The directory must be empty or missing; its parent must exist.
    ///
    /// # Errors
    /// If `dir` is not empty, for example after an interrupted `init`, or the disk fails.
    pub fn init(disk: &D, dir: &Path, identity: &Identity, options: &LogOptions) -> Result<(), InitError> {
        directory::init_at(disk, dir, identity, options, None, || Ok(()))
    }

    /// Creates a data directory for a cluster that continues from an existing state: its log starts after `base`, in
    /// the same term. `make_state` must durably create the state machine that `base` refers to. It is called once the
    /// directory is known to be empty, before it becomes a valid data directory. A crash before that leaves no valid
    /// data directory, as with [`Self::init`].
    ///
    /// # Errors
    /// See [`Self::init`]; also any error of `make_state`.
    ///
    /// # Panics
    /// If `base` is before the first entry.
    pub fn init_at<E: From<InitError>>(
        disk: &D,
        dir: &Path,
        identity: &Identity,
        options: &LogOptions,
        base: &Base,
        make_state: impl FnOnce() -> Result<(), E>,
    ) -> Result<(), E> {
        assert!(
            base.position.index > LogIndex(0) && base.position.term > Term(0),
            "a base before the first entry"
        );
        directory::init_at(disk, dir, identity, options, Some(base), make_state)
    }

    /// Opens the data directory at `dir`, recovers its log and repairs it if possible.
    ///
    /// # Errors
    /// See [`OpenError`]. The node must not start.
    pub fn open(disk: D, dir: &Path, options: &LogOptions) -> Result<(Self, Recovered), OpenError> {
        options.check().map_err(OpenError::Options)?;
        let (lock, identity) = directory::open(&disk, dir)?;
        let ids = directory::log_ids(&identity, options.group);
        let path = directory::hard_state_path(dir, options.group);
        let mut hard_state = HardStateFile::open(&disk, &path, ids)?;
        let folder = SegmentFolder { disk, path: directory::group_path(dir, options.group) };
        folder.sync_names()?;
        folder.remove_incomplete()?;
        let mut found = read_log(&folder, ids)?;
        let term = hard_state.stored().hard_state.term;
        if found.term > term {
            return Err(OpenError::HardStateBehindLog { hard_state: term, log: found.term, node: ids.node });
        }
        let repair = repair(&folder, &mut hard_state, &identity, ids, options, &mut found)?;

        let (mut in_use, mut spare) = (Vec::new(), Spare::None);
        for number in folder.numbers()? {
            let segment = folder.open(number)?;
            if number <= found.next.generation {
                in_use.push((number, segment.bytes()));
            } else {
                spare = Spare::Ready(segment);
            }
        }
        let segments = Segments::new(in_use);
        let (applied_file, applied) = AppliedFile::open(folder.disk.clone(), &folder.path)?;
        let recovered = Recovered {
            hard_state: hard_state.stored().hard_state,
            base: found.base,
            last: found.index.last(),
            terms: found.index.terms().to_vec(),
            sizes: segments.sizes(&found.index, &found.next),
            memberships: found.memberships,
            highest_index: hard_state.stored().highest_index,
            identity,
            repair,
            formation: formation::read(&folder.disk, &folder.path)?,
            applied,
        };
        let segment = folder.open(found.next.generation)?;
        let reuse = Reuse::new(found.next.generation, options);
        let log = Self {
            hard_state,
            applied: applied_file,
            ids,
            options: options.clone(),
            next: Position { segment_blocks: segment.blocks, ..found.next },
            segment,
            spare,
            segments,
            marked: found.marked,
            last_write: WriteId(0),
            written_bytes: 0,
            buffer: AlignedBuffer::default(),
            shared: Arc::new(Shared::new(
                folder,
                found.index,
                (found.next.generation, found.next.block_number),
                reuse,
            )),
            lock: Arc::new(lock),
        };
        Ok((log, recovered))
    }

    /// Durably flags this node as damaged: it had entries up to `highest_index` that are missing in its log. For callers that
    /// detect a loss which recovery could not see.
    ///
    /// # Errors
    /// See [`Self::write`].
    pub fn flag_damaged(&mut self, highest_index: LogIndex) -> Result<HardState, LogError> {
        self.guarded(|log| {
            let stored = log.hard_state.stored();
            let hard_state = HardState { damaged: true, ..stored.hard_state };
            let highest_index = stored.highest_index.max(Some(highest_index));
            log.hard_state.write(hard_state, highest_index)?;
            Ok(hard_state)
        })
    }

    /// Makes `writes` durable, in order. Returns the ID of the last one: it and all earlier writes are persisted.
    /// Writes the hard state first, then all records as one batch, with one write and one sync.
    ///
    /// # Errors
    /// See [`LogError`]. The log cannot be used any more and the node must stop. Any of these writes may be durable.
    pub fn write(&mut self, writes: &[Write]) -> Result<WriteId, LogError> {
        self.guarded(|log| {
            let stages = log.plan(writes)?;
            for stage in stages {
                log.write_stage(&stage)?;
            }
            log.last_write = writes.last().map_or(log.last_write, |write| write.id);
            Ok(log.last_write)
        })
    }

    /// Writes a mark: a block which proves that everything before it was synced. Recovery can then detect if the disk
    /// lost the last batch; without the mark, the log would look as if this batch had never existed. Call this after a
    /// short idle time, since its sync would delay concurrent writes. Does nothing if the log already ends with a mark.
    ///
    /// # Errors
    /// See [`Self::write`].
    pub fn mark(&mut self) -> Result<(), LogError> {
        self.guarded(|log| {
            if log.marked {
                return Ok(());
            }
            // A segment is abandoned if a scrub found it corrupted. Nothing more is written to it.
            if log.free_blocks() == 0 || log.shared.is_abandoned(log.segment.number) {
                log.enter_next_segment()?;
            }
            let checksum = batch::encode_mark(&log.ids, &log.next, &mut log.buffer);
            log.append_buffer(checksum)?;
            log.marked = true;
            Ok(())
        })
    }

    /// Durably notes an entry that the state machine has applied, for [`Recovered::applied`].
    ///
    /// # Errors
    /// See [`Self::write`].
    pub fn record_applied(&mut self, position: LogPosition) -> Result<(), LogError> {
        self.guarded(|log| log.applied.write(position))
    }

    /// Returns the task that creates the next segment, if one is needed. Run it on a thread other than the writer's:
    /// [`Self::write`] waits for it if it needs the segment before it is ready.
    ///
    /// # Errors
    /// See [`Self::write`].
    pub fn prepare(&mut self) -> Result<Option<Preparation<D>>, LogError> {
        self.guarded(|log| {
            if let Spare::Pending(done) = &log.spare {
                match done.try_recv() {
                    Ok(segment) => log.spare = Spare::Ready(segment),
                    Err(std::sync::mpsc::TryRecvError::Empty) => {}
                    Err(std::sync::mpsc::TryRecvError::Disconnected) => log.spare = Spare::None,
                }
            }
            if !matches!(log.spare, Spare::None) {
                return Ok(None);
            }
            let (done, receiver) = sync_channel(1);
            log.spare = Spare::Pending(receiver);
            Ok(Some(Preparation {
                shared: log.shared.clone(),
                number: log.segment.number + 1,
                bytes: log.options.segment_bytes,
                done,
                lock: log.lock.clone(),
            }))
        })
    }

    /// Returns the task that removes segments which the log no longer needs, if there are any. Run it on a thread other
    /// than the writer's. There is one at a time. If it is dropped, the next call returns the same segments again, also
    /// after a restart.
    ///
    /// # Errors
    /// See [`Self::write`].
    pub fn cut(&mut self) -> Result<Option<Cut<D>>, LogError> {
        self.guarded(|log| Ok(log.segments.cut(&log.shared, &log.lock)))
    }

    /// The total size of the segments that the log needs, in bytes. Segments that wait for a [`Cut`] are not included.
    pub fn bytes(&self) -> u64 {
        self.segments.bytes(&self.shared.index())
    }

    /// The segments in use and those that wait for a [`Cut`], in ascending order.
    pub fn segments(&self) -> Vec<SegmentUse> {
        self.segments.uses(&self.shared.index(), self.shared.removed_below())
    }

    /// Creates a reader of this log.
    pub fn reader(&self) -> LogReader<D> {
        LogReader::new(self.shared.clone())
    }

    /// The file that records how the server's cluster formed.
    pub fn formation(&self) -> FormationFile<D> {
        let SegmentFolder { disk, path } = self.shared.folder.clone();
        FormationFile::new(disk, path, Arc::clone(&self.lock))
    }

    /// Verifies the log while this thread continues to write it.
    pub fn scrubber(&self) -> Scrubber<D> {
        Scrubber::new(self.shared.clone(), self.ids)
    }

    /// The position before the first entry; zeros if the log starts with the very first one.
    pub fn base(&self) -> LogPosition {
        self.shared.index().base()
    }

    /// The last entry; the base if there is none.
    pub fn last(&self) -> LogPosition {
        self.shared.index().last()
    }

    /// The durable hard state.
    pub fn hard_state(&self) -> HardState {
        self.hard_state.stored().hard_state
    }

    /// The disk space that the log has filled since the start, in bytes: whole blocks for batches and marks, and the
    /// unused ends of segments.
    pub fn written_bytes(&self) -> u64 {
        self.written_bytes
    }

    /// Measures the free disk space, of which the server requires `required_bytes`. Removes old segments that were kept
    /// for reuse before space gets that low.
    ///
    /// # Errors
    /// See [`Self::write`].
    pub fn space(&self, required_bytes: u64) -> Result<Space, LogError> {
        self.shared.check()?;
        let Shared { folder, reuse, .. } = &*self.shared;
        let measured = |space| reuse.measured(folder, space, required_bytes).map(|()| space);
        let space = folder.space().and_then(measured);
        space.map_err(|error| self.shared.fail(error))
    }

    /// Runs an operation. After the first failure, all later calls return the same error.
    fn guarded<T>(&mut self, step: impl FnOnce(&mut Self) -> Result<T, LogError>) -> Result<T, LogError> {
        self.shared.check()?;
        step(self).map_err(|error| self.shared.fail(error))
    }

    fn plan<'a>(&self, writes: &'a [Write]) -> Result<Vec<Stage<'a>>, LogError> {
        let index = self.shared.index();
        let plan = Plan::new(&index, self.hard_state(), self.last_write, self.options.entry_bytes_max);
        plan.stages(writes).map_err(LogError::Invariant)
    }

    fn write_stage(&mut self, stage: &Stage<'_>) -> Result<(), LogError> {
        if let Some(hard_state) = stage.hard_state {
            let highest_index = self.hard_state.stored().highest_index.filter(|_| hard_state.damaged);
            self.hard_state.write(hard_state, highest_index)?;
        }
        let mut records = &stage.records[..];
        // A scrub may have found the current segment corrupted.
        if !records.is_empty() && self.shared.is_abandoned(self.segment.number) {
            self.enter_next_segment()?;
        }
        while !records.is_empty() {
            let fitting = fitting(records, batch::capacity_bytes(self.free_blocks()));
            if fitting == 0 {
                self.enter_next_segment()?;
                continue;
            }
            let (now, later) = records.split_at(fitting);
            self.append_batch(now)?;
            records = later;
        }
        Ok(())
    }

    fn append_batch(&mut self, records: &[Record<'_>]) -> Result<(), LogError> {
        let at = self.next;
        let checksum = batch::encode(&self.ids, &at, records, &mut self.buffer);
        self.append_buffer(checksum)?;
        self.marked = false;
        self.index_batch(&at, records).map_err(|error| LogError::Invariant(error.to_string()))
    }

    /// Appends the buffer with one write and one sync.
    fn append_buffer(&mut self, checksum: u32) -> Result<(), LogError> {
        let offset = u64::from(self.next.block_number) * BLOCK_BYTES as u64;
        let path = |log: &Self| log.shared.folder.segment_path(log.segment.number);
        self.segment
            .file
            .write_at(&self.buffer, offset)
            .map_err(|error| LogError::io("write", &path(self))(error))?;
        self.segment.file.sync_data().map_err(|error| LogError::io("sync", &path(self))(error))?;
        let blocks = self.buffer.len() / BLOCK_BYTES;
        self.next.block_number += u32::try_from(blocks).expect("a batch fits a segment");
        self.written_bytes += self.buffer.len() as u64;
        self.next.sequence += 1;
        self.next.previous = checksum;
        self.shared.set_end((self.segment.number, self.next.block_number));
        Ok(())
    }

    fn index_batch(&self, at: &Position, records: &[Record<'_>]) -> Result<(), OutOfOrder> {
        let mut index = self.shared.index_mut();
        let mut start = batch::BATCH_HEADER_BYTES;
        let to_u32 = |position: usize| u32::try_from(position).expect("a batch fits a segment");
        for record in records {
            let end = start + record.size_bytes();
            match record {
                Record::Truncate(to) => index.truncate(*to)?,
                Record::Base(record) => {
                    index.rebase(record.base.position, record.last, at.generation)?;
                }
                Record::Entry(entry) => {
                    let span = Span {
                        first: entry.index,
                        segment: at.generation,
                        sequence: at.sequence,
                        block_number: at.block_number,
                        start: to_u32(start),
                        end: to_u32(end),
                    };
                    index.append(span, entry.term)?;
                }
            }
            start = end;
        }
        Ok(())
    }

    fn free_blocks(&self) -> u32 {
        self.segment.blocks - self.next.block_number
    }

    fn enter_next_segment(&mut self) -> Result<(), LogError> {
        let made = match std::mem::replace(&mut self.spare, Spare::None) {
            Spare::Ready(segment) => Some(segment),
            Spare::Pending(done) => done.recv().ok(),
            Spare::None => None,
        };
        // The preparation of the segment may have failed.
        self.shared.check()?;
        self.shared.reuse.filled(self.segment.number);
        self.written_bytes += u64::from(self.free_blocks()) * BLOCK_BYTES as u64;
        self.segment = match made {
            Some(segment) => segment,
            None => {
                let Shared { folder, reuse, .. } = &*self.shared;
                reuse.next_segment(folder, self.segment.number + 1, self.options.segment_bytes)?
            }
        };
        self.segments.add(self.segment.number, self.segment.bytes());
        self.next.generation = self.segment.number;
        self.next.segment_blocks = self.segment.blocks;
        self.next.block_number = 0;
        Ok(())
    }
}

impl<D: Disk> Preparation<D> {
    /// Creates the segment and passes it to the log.
    ///
    /// # Errors
    /// If the disk fails now or failed before. The log then fails too.
    pub fn run(self) -> Result<(), LogError> {
        let Self { shared, number, bytes, done, lock } = self;
        shared.check()?;
        let made = shared.reuse.next_segment(&shared.folder, number, bytes);
        let segment = made.map_err(|error| shared.fail(error))?;
        drop(lock);
        // If the log was closed meanwhile, the file stays for the next start.
        drop(done.send(segment));
        Ok(())
    }
}
