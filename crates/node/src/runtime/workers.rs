//! The threads that do the replica's blocking work:
//!
//! - [`LogThread`] writes the log.
//! - [`FetchWorker`] reads old entries from the log, and probes whether reads work.
//! - The state thread applies committed entries with the [`StateKeeper`]. The driver applies small batches itself if
//!   that cannot block; see [`StateQueue`].

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use raftmap_client::with_causes;
use raftmap_log::{Disk, Log, LogReader};
use raftmap_os::descriptors::retry_if;
use raftmap_raft::{Entry, FetchPurpose, GroupId, LogIndex, LogPosition, StateId, Write};
use raftmap_replica::{Event, StateSize, StateWorker};
use raftmap_state::{
    Awaited, DiskSpace, EngineError, Reader, StateError, StateMachine, awaiting_repairs, locked,
};
use raftmap_state_disk::{DiskEngine, DiskOptions};
use tokio::sync::oneshot;

use super::drop_progress::DropProgress;
use super::failstop::{Failstop, NodeError};
use super::inbox::Inbox;
use super::integrity_scan::IntegrityScanner;
use super::meters::Meters;
use super::runtimes::Threading;
use super::state::{StateHandle, StateSlot};
use super::state_dirs::StateDirs;

/// The log is idle after this time without a write. It then writes a mark record, so that the next start can detect
/// lost entries at the end of the log.
const IDLE_AFTER: Duration = Duration::from_millis(50);
/// Free disk space is measured after this time, or after this many bytes were written, since a fast client can fill the
/// disk sooner.
const SPACE_INTERVAL: Duration = Duration::from_secs(1);
const SPACE_INTERVAL_BYTES: u64 = 8 << 20;
/// Maximum number of log writes that share a sync.
const WRITES_MAX: usize = 1024;

/// Limits for applying entries on the replica's thread, since heartbeats wait meanwhile.
const INLINE_ENTRIES_MAX: usize = 256;
const INLINE_BYTES_MAX: usize = 256 << 10;
/// The limit on entries if the threading is [`Threading::Separate`]. Applying this many takes about as long as waking
/// another thread.
const SEPARATE_INLINE_ENTRIES_MAX: usize = 8;

/// How many damaged values an error names.
const NAMED_VALUES_MAX: usize = 5;

/// Interval of checks whether a replaced state machine still has readers.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(1);

/// The queues to the threads of the log. These threads stop when it is dropped.
pub(crate) struct LogQueues {
    pub(crate) writes: Sender<LogJob>,
    pub(crate) fetches: Sender<FetchJob>,
    /// Dropping this stops the scrub thread.
    pub(crate) _alive: Sender<Infallible>,
}

/// A job for the [`LogThread`].
pub(crate) enum LogJob {
    Write(Write),
    RecordApplied(LogPosition),
}

/// Writes the log. All queued writes share one disk write and one sync.
pub(crate) struct LogThread<D: Disk> {
    pub(crate) log: Log<D>,
    /// Disk space that must stay free, in addition to what the state machine needs for its own maintenance.
    pub(crate) space_reserve_bytes: u64,
    pub(crate) state: StateSlot,
    pub(crate) inbox: Inbox,
    pub(crate) meters: Arc<Meters>,
    pub(crate) failstop: Failstop,
}

impl<D: Disk> LogThread<D> {
    /// Runs until the replica is gone.
    ///
    /// # Errors
    /// Fails if the log fails. The node then stops.
    pub(crate) fn run(mut self, jobs: &Receiver<LogJob>) -> Result<(), NodeError> {
        let mut helpers = Vec::new();
        let mut marked = true;
        let (mut measure_at, mut measured_bytes) = (Instant::now(), 0);
        loop {
            if Instant::now() >= measure_at
                || self.log.written_bytes() - measured_bytes >= SPACE_INTERVAL_BYTES
            {
                self.measure_space()?;
                (measure_at, measured_bytes) = (Instant::now() + SPACE_INTERVAL, self.log.written_bytes());
            }
            let wait = if marked { measure_at.saturating_duration_since(Instant::now()) } else { IDLE_AFTER };
            match jobs.recv_timeout(wait) {
                Ok(first) => {
                    let mut batch = Vec::new();
                    for job in std::iter::once(first).chain(jobs.try_iter().take(WRITES_MAX - 1)) {
                        match job {
                            LogJob::Write(write) => batch.push(write),
                            LogJob::RecordApplied(position) => self.log.record_applied(position)?,
                        }
                    }
                    if !batch.is_empty() {
                        self.write(&batch, &mut helpers)?;
                        marked = false;
                    }
                }
                Err(RecvTimeoutError::Timeout) if marked => self.cut(&mut helpers)?,
                Err(RecvTimeoutError::Timeout) => {
                    self.log.mark()?;
                    marked = true;
                }
                Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        // These threads hold the lock of the directory, which the next start needs.
        for helper in helpers {
            // A panic was already logged.
            let _panicked = helper.join();
        }
        Ok(())
    }

    /// Reports to the replica how much the map can still grow.
    fn measure_space(&self) -> Result<(), NodeError> {
        // This is read before the free space, so that a merge that starts or ends in between is not counted twice.
        let (reserve_bytes, upkeep_bytes) =
            (self.space_reserve_bytes, self.state.get().engine.upkeep_bytes());
        let mut space = DiskSpace { free_bytes: 0, reserve_bytes, upkeep_bytes };
        space.free_bytes = self.log.space(space.required_bytes())?.free_bytes;
        self.inbox.event(Event::Space(space));
        self.inbox.event(Event::IndexFull(self.state.get().engine.index_size().is_overfull()));
        Ok(())
    }

    fn write(&mut self, batch: &[Write], helpers: &mut Vec<JoinHandle<()>>) -> Result<(), NodeError> {
        let began = Instant::now();
        let id = self.log.write(batch)?;
        self.inbox.event(Event::Persisted(id, self.log.written_bytes()));
        let time = began.elapsed();
        self.meters.record_log_write(time);
        metrics::histogram!("raftmap_log_write_seconds").record(time);
        metrics::counter!("raftmap_log_writes_total").increment(1);
        if let Some(preparation) = self.log.prepare()? {
            helpers.push(self.failstop.spawn("prepare", move || Ok(preparation.run()?))?);
        }
        self.cut(helpers)
    }

    /// Removes old segments. This is repeated without writes, because an earlier cut may still run at the last write.
    fn cut(&mut self, helpers: &mut Vec<JoinHandle<()>>) -> Result<(), NodeError> {
        if let Some(cut) = self.log.cut()? {
            helpers.push(self.failstop.spawn("cut", move || Ok(cut.run()?))?);
        }
        helpers.retain(|helper| !helper.is_finished());
        Ok(())
    }
}

/// A job for the [`FetchWorker`].
pub(crate) enum FetchJob {
    /// See [`raftmap_replica::Effect::Fetch`].
    Entries { purpose: FetchPurpose, from: LogIndex, to: LogIndex, max_bytes: usize },
    /// See [`raftmap_replica::Effect::Probe`].
    Probe,
}

/// Reads old entries, for lagging followers and for this server's backlog.
pub(crate) struct FetchWorker<D: Disk> {
    pub(crate) reader: LogReader<D>,
    pub(crate) state: StateSlot,
    pub(crate) dirs: StateDirs,
    pub(crate) inbox: Inbox,
}

impl<D: Disk> FetchWorker<D> {
    /// Runs until the replica is gone.
    ///
    /// # Errors
    /// Fails if the log cannot be read. The node then stops and sends nothing that may be wrong (scenario 25).
    pub(crate) fn run(mut self, jobs: &Receiver<FetchJob>) -> Result<(), NodeError> {
        for job in jobs {
            let event = match job {
                FetchJob::Entries { purpose, from, to, max_bytes } => {
                    Event::fetched(purpose, self.reader.entries(from, to, max_bytes))?
                }
                FetchJob::Probe => Event::Probed(self.probe()),
            };
            self.inbox.event(event);
        }
        Ok(())
    }

    fn probe(&self) -> StateSize {
        let state = self.state.get();
        state.engine.probe();
        StateSize {
            copy_bytes: state.engine.copy_bytes(),
            files_bytes: state.engine.disk_bytes() + self.dirs.lost_bytes(),
        }
    }
}

/// A job for the state thread.
pub(crate) enum StateJob {
    /// Applies entries.
    Apply(Vec<Entry>),
    /// Watches conditions, and reports whether they hold; see [`raftmap_replica::Effect::Subscribe`].
    Subscribe(Subscriptions),
    /// Stops watching the condition with this number.
    Unsubscribe(u64),
    /// Makes the state so far durable, while further entries are applied.
    Persist,
    /// Replaces the state machine with this one.
    Install(StateId),
    /// Replaces the state machine with an empty one, and deletes its files.
    Drop,
    /// Delays all later jobs until the sender is dropped.
    Hold(oneshot::Receiver<()>),
}

/// The conditions of a job, by number. They can change until the thread takes them. So while applying hangs, transactions
/// that give up waiting leave nothing in its queue.
#[derive(Clone, Default)]
pub(crate) struct Subscriptions(Arc<Mutex<Option<BTreeMap<u64, Awaited>>>>);

impl Subscriptions {
    /// `None`: the job has begun.
    fn lock(&self) -> MutexGuard<'_, Option<BTreeMap<u64, Awaited>>> {
        locked(&self.0)
    }
}

/// Passes work from the replica's driver to the state machine. The driver applies small batches itself if that
/// cannot block: waking another thread, and being woken by it, takes longer. Everything else goes to the state
/// machine's thread.
pub(crate) struct StateQueue {
    jobs: Sender<StateJob>,
    shared: Arc<SharedState>,
    inline_entries_max: usize,
    /// Those of the last job, unless a job that changes the state has followed.
    subscriptions: Subscriptions,
}

impl StateQueue {
    /// Returns the queue, and the function to run on the state machine's thread.
    pub(crate) fn new(
        keeper: StateKeeper,
        threading: Threading,
    ) -> (Self, impl FnOnce() -> Result<(), NodeError> + Send) {
        let (jobs, queue) = mpsc::channel();
        let shared = Arc::new(SharedState { keeper: Mutex::new(keeper), waiting: AtomicUsize::new(0) });
        let thread_state = Arc::clone(&shared);
        let inline_entries_max = match threading {
            Threading::Combined => INLINE_ENTRIES_MAX,
            Threading::Separate => SEPARATE_INLINE_ENTRIES_MAX,
        };
        (Self { jobs, shared, inline_entries_max, subscriptions: Subscriptions::default() }, move || {
            // It has no way around a damaged value, so it waits until the queue is gone.
            let shared = Arc::downgrade(&thread_state);
            awaiting_repairs(move |_| shared.strong_count() > 1, || thread_state.run(&queue))
        })
    }

    /// Applies entries, directly or on the thread.
    ///
    /// # Errors
    /// Fails if the state machine fails. The node then stops.
    pub(crate) fn apply(&mut self, entries: Vec<Entry>) -> Result<(), NodeError> {
        let are_few = entries.len() <= self.inline_entries_max
            && entries.iter().map(Entry::size_bytes).sum::<usize>() <= INLINE_BYTES_MAX;
        // The lock is free while the thread has no jobs.
        if are_few
            && self.shared.waiting.load(Ordering::Acquire) == 0
            && let Some(applied) = self.shared.keeper().apply_without_disk(&entries)
        {
            return applied;
        }
        self.send(StateJob::Apply(entries));
        Ok(())
    }

    /// Watches the condition with this number.
    pub(crate) fn subscribe(&mut self, number: u64, awaited: Awaited) {
        if let Some(unsent) = self.subscriptions.lock().as_mut() {
            unsent.insert(number, awaited);
            return;
        }
        self.subscriptions = Subscriptions(Arc::new(Mutex::new(Some([(number, awaited)].into()))));
        self.push(StateJob::Subscribe(self.subscriptions.clone()));
    }

    /// Stops watching the condition with this number.
    pub(crate) fn unsubscribe(&self, number: u64) {
        if self.subscriptions.lock().as_mut().and_then(|unsent| unsent.remove(&number)).is_some() {
            return;
        }
        // This is faster than waking the thread.
        if self.shared.waiting.load(Ordering::Acquire) == 0 {
            self.shared.keeper().worker.unsubscribe(number);
        } else {
            self.push(StateJob::Unsubscribe(number));
        }
    }

    /// Adds a job for the thread, after all previous ones.
    pub(crate) fn send(&mut self, job: StateJob) {
        if Arc::strong_count(&self.subscriptions.0) > 1 {
            self.subscriptions = Subscriptions::default();
        }
        self.push(job);
    }

    fn push(&self, job: StateJob) {
        self.shared.waiting.fetch_add(1, Ordering::AcqRel);
        // If the thread is gone, it has failed, and the node stops with its error.
        let _gone = self.jobs.send(job);
    }
}

/// The state that the driver and the state machine's thread share.
struct SharedState {
    keeper: Mutex<StateKeeper>,
    /// The number of jobs that the thread has not finished.
    waiting: AtomicUsize,
}

impl SharedState {
    fn keeper(&self) -> MutexGuard<'_, StateKeeper> {
        locked(&self.keeper)
    }

    /// Runs until the replica has stopped. After a graceful shutdown, it then makes the applied state durable.
    fn run(&self, jobs: &Receiver<StateJob>) -> Result<(), NodeError> {
        let done = jobs.iter().try_for_each(|job| {
            let mut keeper = self.keeper();
            match job {
                StateJob::Apply(entries) => keeper.apply(&entries)?,
                StateJob::Subscribe(subscriptions) => {
                    let taken = subscriptions.lock().take();
                    for (number, awaited) in taken.unwrap_or_default() {
                        keeper.subscribe(number, awaited)?;
                    }
                }
                StateJob::Unsubscribe(number) => keeper.worker.unsubscribe(number),
                StateJob::Persist => keeper.persist()?,
                StateJob::Install(state) => keeper.install(state)?,
                StateJob::Drop => keeper.drop_state()?,
                StateJob::Hold(released) => _ = released.blocking_recv(),
            }
            drop(keeper);
            self.waiting.fetch_sub(1, Ordering::AcqRel);
            Ok::<_, NodeError>(())
        });
        // A panic may have left a partially applied batch.
        let has_panicked = self.keeper.is_poisoned();
        let mut keeper = self.keeper();
        keeper.scanner.cancel();
        done?;
        if !has_panicked && !keeper.failstop.has_failed() {
            // Not needed for safety, since the log has all entries. But the next start has fewer of them to apply
            // again.
            keeper.worker.machine().persist()?;
        }
        Ok(())
    }
}

/// Is notified when the state machine changes.
pub(crate) trait StateObserver: Send + Sync {
    /// Entries were applied.
    fn applied(&self);

    /// A snapshot has replaced the state machine.
    fn replaced(&self);

    /// Whether any client waits for changes.
    fn has_watchers(&self) -> bool;
}

/// Owns the state machine: applies entries and installs snapshots. Its methods may block on the disk engine.
pub(crate) struct StateKeeper {
    pub(crate) worker: StateWorker<DiskEngine>,
    pub(crate) slot: StateSlot,
    pub(crate) dirs: StateDirs,
    pub(crate) current: StateId,
    /// The state machine that the log names, if that is deleted and `current` stands in for it.
    pub(crate) dropped: Option<StateId>,
    pub(crate) group: GroupId,
    pub(crate) options: DiskOptions,
    pub(crate) watch_bytes: usize,
    pub(crate) observer: Arc<dyn StateObserver>,
    pub(crate) inbox: Inbox,
    pub(crate) scanner: IntegrityScanner,
    pub(crate) failstop: Failstop,
    pub(crate) lease_gauge: metrics::Gauge,
    pub(crate) drop_progress: DropProgress,
}

impl StateKeeper {
    fn apply(&mut self, entries: &[Entry]) -> Result<(), NodeError> {
        let began = Instant::now();
        let applied = match self.worker.apply_and_answer(entries, |event| self.inbox.event(event)) {
            Err(error) if error.is_bad_value() => {
                let reason = self.halt(&error);
                self.inbox.event(Event::ApplyingFailed { reason });
                return Ok(());
            }
            applied => applied?,
        };
        self.report(applied, entries.len(), began);
        match self.worker.take_integrity_scan() {
            Some(rows) => self.scanner.begin(self.slot.get().engine.file_check(), rows),
            None => Ok(()),
        }
    }

    fn subscribe(&mut self, number: u64, awaited: Awaited) -> Result<(), NodeError> {
        let event = match self.worker.subscribe(number, awaited) {
            Err(error) if error.is_bad_value() => Event::IntegrityScanFailed {
                index: self.worker.machine().applied().index,
                reason: self.halt(&error),
            },
            event => event?,
        };
        self.inbox.event(event);
        Ok(())
    }

    /// Called when a value is needed that cannot be repaired. Returns the reason for the operator.
    fn halt(&self, error: &StateError) -> String {
        let state = self.slot.get();
        state.is_halted.store(state.copyable().load(Ordering::Acquire), Ordering::Release);
        // The applying thread knows only the address, but the attempt to repair it has found the key.
        let values = state.engine.damaged_values(NAMED_VALUES_MAX).unwrap_or_default();
        let losses = state.engine.losses(&values).unwrap_or_default();
        losses.iter().fold(with_causes(error), |reason, loss| format!("{reason}; damaged: {loss}"))
    }

    /// Applies entries, unless that could block.
    fn apply_without_disk(&mut self, entries: &[Entry]) -> Option<Result<(), NodeError>> {
        let began = Instant::now();
        let applied = self.worker.apply_without_disk(entries)?;
        Some(applied.map(|applied| self.report(applied, entries.len(), began)).map_err(NodeError::from))
    }

    fn report(&mut self, applied: Event, entries: usize, began: Instant) {
        self.inbox.event(applied);
        self.observer.applied();
        self.drop_progress.note(self.worker.machine().dropped_keys(), began);
        self.lease_gauge.set(u32::try_from(self.worker.machine().lease_count()).unwrap_or(u32::MAX));
        metrics::histogram!("raftmap_apply_seconds").record(began.elapsed());
        metrics::counter!("raftmap_applied_entries_total").increment(entries as u64);
    }

    fn persist(&self) -> Result<(), NodeError> {
        let (persist, inbox) = (self.worker.machine().persistence(), self.inbox.clone());
        // Keeps the files until this is done, even if a snapshot replaces the state.
        let state = self.slot.get();
        self.failstop.spawn("persist", move || {
            let began = Instant::now();
            let position = persist.run()?;
            drop(state);
            metrics::histogram!("raftmap_persist_seconds").record(began.elapsed());
            inbox.event(Event::StatePersisted(position.index));
            Ok(())
        })?;
        Ok(())
    }

    fn install(&mut self, state: StateId) -> Result<(), NodeError> {
        let (before, replaced, installed) = self.replace(state, StateHandle::new)?;
        let dropped = self.dropped.take();
        self.when_unused(before, move |dirs| {
            dropped.into_iter().chain([replaced]).try_for_each(|state| dirs.remove(state))
        })?;
        self.inbox.event(installed);
        self.observer.replaced();
        Ok(())
    }

    fn drop_state(&mut self) -> Result<(), NodeError> {
        let stand_in = self.dirs.next().map_err(|source| NodeError::StateDirs(Arc::new(source)))?;
        // The replica keeps its view of the earlier state, with the members.
        let (before, replaced, _) = self.replace(stand_in, StateHandle::unusable)?;
        let (is_named, inbox) = (*self.dropped.get_or_insert(replaced) == replaced, self.inbox.clone());
        self.when_unused(before, move |dirs| {
            if is_named { dirs.empty(replaced) } else { dirs.remove(replaced) }?;
            inbox.event(Event::StateDropped);
            Ok(())
        })?;
        self.observer.replaced();
        Ok(())
    }

    /// Opens a state machine and switches to it. Returns the previous one, and the event for the new one.
    fn replace(
        &mut self,
        state: StateId,
        handle: fn(Reader<DiskEngine>, DiskEngine) -> Arc<StateHandle>,
    ) -> Result<(Arc<StateHandle>, StateId, Event), NodeError> {
        let open = || DiskEngine::open(&self.dirs.path(state), self.options);
        let engine = retry_if(EngineError::lacks_descriptors, open).map_err(StateError::from)?;
        let mut machine = StateMachine::open(engine.clone(), self.group)?;
        machine.keep_changes(self.watch_bytes);
        self.scanner.cancel();
        let reader = machine.reader().with_value_limit(self.slot.get().reader.value_limit());
        let before = self.slot.replace(handle(reader, engine));
        // A driver that has stopped has told only the previous engine.
        if self.failstop.retry_scope.has_ended() {
            self.slot.get().engine.stop_retrying();
        }
        Ok((before, std::mem::replace(&mut self.current, state), self.worker.install(machine)?))
    }

    /// Deletes a replaced state machine once it has no readers and its own threads have stopped. If the node stops
    /// before, the next start deletes it, unless the log names it.
    fn when_unused(
        &self,
        mut handle: Arc<StateHandle>,
        delete: impl FnOnce(&StateDirs) -> std::io::Result<()> + Send + 'static,
    ) -> Result<(), NodeError> {
        let (dirs, failstop) = (self.dirs.clone(), self.failstop.clone());
        self.failstop.spawn("cleanup", move || {
            let unused = loop {
                match Arc::try_unwrap(handle) {
                    Ok(unused) => break unused,
                    Err(in_use) => handle = in_use,
                }
                if failstop.is_closing() {
                    return Ok(());
                }
                std::thread::sleep(CLEANUP_INTERVAL);
            };
            drop(unused);
            delete(&dirs).map_err(|source| NodeError::StateDirs(Arc::new(source)))
        })?;
        Ok(())
    }
}
