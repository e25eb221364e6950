//! Two background threads: one writes sealed layers to tables, oldest first; the other merges tables, so that reads
//! have to search fewer of them.
//!
//! Only one merge runs at a time. Several would do no less work, and each needs free space, which makes it harder to
//! guarantee that a full disk can be emptied.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use raftmap_os::descriptors::RetryScope;
use raftmap_os::threads::give_way;
use raftmap_state::locked;

use super::recent::{Layer, Recent};
use crate::error::engine_error;
use raftmap_state::error::EngineError;

/// The maximum number of sealed layers that wait for the disk. Beyond it, commits wait.
const SEALED_MAX: usize = 2;
/// Beyond this many runs of tables, writes slow down to the pace of the merges: filling a layer takes `DELAY_PER_RUN`
/// longer for each further run, spread over its commits. One merge can take a minute, and requests would time out if
/// they had to wait for its end.
const RUNS_WITHOUT_DELAY: usize = 16;
const DELAY_PER_RUN: Duration = Duration::from_millis(250);
/// The longest delay of one commit.
const DELAY_MAX: Duration = Duration::from_millis(250);
/// With this many runs, layers wait until some runs are merged.
const RUNS_MAX: usize = 60;
/// More runs than this mean that merging has stopped working, which is an error. See [`crate::lsm::tables`] for what
/// would happen at 256.
const RUNS_ERROR: usize = 128;
/// How long the flusher waits for readers of a layer that is already in tables.
const READERS_TIMEOUT: Duration = Duration::from_millis(100);
/// How often to check whether removed rows take much space, independent of writes.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The interval of these checks while sealed layers are being written to tables.
const FLUSHING_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// While more and more rows are removed, merging is postponed for at most this many checks. Otherwise, the same tables
/// would be merged again soon.
const POSTPONED_MAX: u32 = 10;
/// The minimum pause after a merge was not possible for lack of space.
const RETRY_INTERVAL_MIN: Duration = Duration::from_secs(5);
/// The pause also lasts at least this many times as long as the failed attempt, unless enough rows are removed
/// meanwhile: the rest may fit then.
const RETRY_DURATION_FACTOR: u32 = 20;

/// The destination of the layers.
pub(crate) trait Store: Clone + Send + 'static {
    /// Adds the rows of a layer as a run of tables, atomically and durably.
    fn add(&self, layer: &Layer) -> Result<(), EngineError>;

    /// Called when views no longer show the layer that was added last.
    fn layer_dropped(&self) {}

    /// Merges some tables. Returns `false` if there was nothing to merge, or no space for the merge.
    fn merge_some(&self) -> Result<bool, EngineError>;

    /// Frees the space of removed rows, if that is worth a merge.
    fn free_space(&self) -> Result<Freed, EngineError>;

    /// Whether a merge would free much space after a table with this many removed rows is added.
    fn frees_much(&self, removed: u64) -> Result<bool, EngineError>;

    /// Whether writes are about to wait for [`Self::free_space`], so that it must not be postponed.
    fn is_freeing_urgent(&self) -> bool {
        false
    }

    /// The number of runs of tables that are not merged yet.
    fn runs(&self) -> usize;
}

/// The result of freeing the space of removed rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Freed {
    /// All of it is free, except for small amounts.
    All,
    /// There may be more to free.
    Some,
    /// There is not enough space for the merge that would free it.
    Nothing,
}

/// The background threads. Dropping this stops them.
pub(crate) struct Flusher {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
    /// That of all threads of the engine.
    pub(crate) retry_scope: RetryScope,
}

struct Shared {
    recent: Arc<Recent>,
    progress: Mutex<Progress>,
    changed: Condvar,
}

#[derive(Default)]
struct Progress {
    /// The number of layers that were sealed so far.
    sealed: u64,
    /// How many of them are in tables.
    flushed: u64,
    /// The last known number of runs.
    runs: usize,
    /// Whether there may be tables to merge.
    may_need_merge: bool,
    closing: bool,
    /// The error that stopped the threads.
    failed: Option<Arc<EngineError>>,
}

impl Flusher {
    /// Starts the threads, which write the layers of `recent` to `store`.
    ///
    /// # Errors
    /// If a thread cannot be started.
    pub(crate) fn start(recent: Arc<Recent>, store: impl Store) -> Result<Self, EngineError> {
        // There may be runs from before the restart.
        let progress = Progress { runs: store.runs(), may_need_merge: true, ..Progress::default() };
        let shared = Arc::new(Shared { recent, progress: Mutex::new(progress), changed: Condvar::new() });
        let mut this = Self { shared, threads: Vec::new(), retry_scope: RetryScope::default() };
        let merge_store = store.clone();
        this.spawn("raftmap-flush", move |shared| shared.write_layers(&store))?;
        this.spawn("raftmap-merge", move |shared| shared.merge_tables(&merge_store))?;
        Ok(this)
    }

    fn spawn(
        &mut self,
        name: &str,
        run: impl FnOnce(&Shared) -> Result<(), EngineError> + Send + 'static,
    ) -> Result<(), EngineError> {
        let (shared, retry_scope) = (Arc::clone(&self.shared), self.retry_scope.clone());
        let run = move |shared: &Shared| retry_scope.during(|| run(shared));
        let thread = thread::Builder::new().name(name.to_owned()).spawn(move || {
            let panicked = |_| Err(engine_error("write tables", "the thread that writes them panicked"));
            // Report panics, too: otherwise, waiting threads would wait forever.
            if let Err(error) = catch_unwind(AssertUnwindSafe(|| run(&shared))).unwrap_or_else(panicked) {
                // Giving up a wait for descriptors must not hide a failure of the disk.
                shared.change(|progress| {
                    if progress.failed.is_none() || !error.lacks_descriptors() {
                        progress.failed = Some(Arc::new(error));
                    }
                });
            }
        });
        self.threads.push(thread.map_err(|error| engine_error("start a thread", error))?);
        Ok(())
    }

    /// Seals the newest layer, to be written. Must be called between two commits.
    pub(crate) fn seal(&self) {
        self.shared.seal();
    }

    /// Blocks while too many layers wait for the disk, and for a moment if merges lag. `filled` is the fraction of a
    /// layer that was committed since the last call.
    ///
    /// # Errors
    /// If a layer could not be written.
    pub(crate) fn wait_for_room(&self, filled: f64) -> Result<(), EngineError> {
        let progress = self.shared.wait_for(Progress::has_room);
        let (delay, checked) = (progress.delay(filled), progress.check());
        drop(progress);
        thread::sleep(delay);
        checked
    }

    /// Whether [`Self::wait_for_room`] would return at once.
    pub(crate) fn has_room(&self) -> bool {
        let progress = locked(&self.shared.progress);
        progress.failed.is_none() && progress.has_room() && progress.delay(1.0).is_zero()
    }

    /// Stops the threads because of an error elsewhere in the engine.
    pub(crate) fn fail(&self, error: EngineError) {
        self.shared.change(|progress| progress.failed = progress.failed.take().or(Some(Arc::new(error))));
    }

    /// Blocks until all layers that are sealed now are in tables.
    ///
    /// # Errors
    /// If a layer could not be written.
    pub(crate) fn wait_for_all(&self) -> Result<(), EngineError> {
        let sealed = locked(&self.shared.progress).sealed;
        self.shared.wait_for(|progress| progress.flushed >= sealed).check()
    }

    /// Checks that the threads still run.
    ///
    /// # Errors
    /// If a layer could not be written, or a merge failed.
    pub(crate) fn check(&self) -> Result<(), EngineError> {
        locked(&self.shared.progress).check()
    }
}

impl Progress {
    fn check(&self) -> Result<(), EngineError> {
        match &self.failed {
            Some(failed) => Err(engine_error("write tables", Arc::clone(failed))),
            None => Ok(()),
        }
    }

    /// Whether few enough layers wait for the disk.
    fn has_room(&self) -> bool {
        self.sealed - self.flushed < SEALED_MAX as u64
    }

    /// Whether another run can be added. If there is nothing to merge, or no space for it, waiting would not help.
    fn has_room_for_a_run(&self) -> bool {
        self.runs < RUNS_MAX || !self.may_need_merge
    }

    /// How long to wait for merges to catch up, after this fraction of a layer was committed.
    fn delay(&self, filled: f64) -> Duration {
        let excess = if self.may_need_merge { self.runs.saturating_sub(RUNS_WITHOUT_DELAY) } else { 0 };
        DELAY_PER_RUN.saturating_mul(u32::try_from(excess).unwrap_or(u32::MAX)).mul_f64(filled).min(DELAY_MAX)
    }
}

impl Shared {
    fn change(&self, change: impl FnOnce(&mut Progress)) {
        change(&mut locked(&self.progress));
        self.changed.notify_all();
    }

    /// Seals the newest layer. Any thread may call this, since a commit locks the layer until all its rows are there.
    fn seal(&self) {
        self.change(|progress| progress.sealed += u64::from(self.recent.seal()));
    }

    /// Blocks until the condition holds, an error occurs, or the flusher is dropped.
    fn wait_for(&self, until: impl Fn(&Progress) -> bool) -> MutexGuard<'_, Progress> {
        let waits =
            |progress: &mut Progress| progress.failed.is_none() && !progress.closing && !until(progress);
        self.changed.wait_while(locked(&self.progress), waits).unwrap_or_else(PoisonError::into_inner)
    }

    /// Writes layers until the flusher is dropped.
    fn write_layers(&self, store: &impl Store) -> Result<(), EngineError> {
        loop {
            let ready =
                |progress: &Progress| progress.sealed > progress.flushed && progress.has_room_for_a_run();
            let progress = self.wait_for(ready);
            if progress.closing || progress.failed.is_some() {
                return Ok(());
            }
            drop(progress);
            let layer = self.recent.oldest_sealed().expect("a sealed layer stays until it is flushed");
            store.add(&layer)?;
            self.recent.remove_oldest_sealed();
            store.layer_dropped();
            let runs = store.runs();
            if runs > RUNS_ERROR {
                return Err(engine_error(
                    "write tables",
                    format!("{runs} runs of tables are waiting to be merged"),
                ));
            }
            self.change(|progress| {
                progress.flushed += 1;
                progress.runs = runs;
                progress.may_need_merge = true;
            });
            // The last user of the layer frees all its rows. That takes longer than most reads, so it should not be a
            // reader.
            let deadline = Instant::now() + READERS_TIMEOUT;
            while Arc::strong_count(&layer) > 1 && Instant::now() < deadline {
                thread::sleep(Duration::from_millis(1));
            }
        }
    }

    /// Merges tables until the flusher is dropped.
    fn merge_tables(&self, store: &impl Store) -> Result<(), EngineError> {
        give_way();
        let mut next_check = Instant::now() + CHECK_INTERVAL;
        let mut removals = Removals::default();
        loop {
            let time = next_check.saturating_duration_since(Instant::now());
            let waited = self.changed.wait_timeout_while(locked(&self.progress), time, |progress| {
                progress.failed.is_none() && !progress.closing && !progress.may_need_merge
            });
            let (progress, _) = waited.unwrap_or_else(PoisonError::into_inner);
            if progress.closing || progress.failed.is_some() {
                return Ok(());
            }
            let (flushed, may_need_merge) = (progress.flushed, progress.may_need_merge);
            drop(progress);
            // Freeing can take many steps, so regular merges alternate with them.
            if Instant::now() >= next_check {
                next_check = self.free_removed(store, &mut removals)?;
            }
            if !may_need_merge {
                continue;
            }
            // This may wait for the disk, so it must not hold the lock that [`Self::progress`] takes.
            let runs = store.runs();
            self.change(|progress| progress.runs = runs);
            if !store.merge_some()? {
                // There is nothing more to merge, unless another run was added meanwhile.
                self.change(|progress| progress.may_need_merge = progress.flushed > flushed);
            }
        }
    }

    /// Frees the space of removed rows. Returns when to check again.
    fn free_removed(&self, store: &impl Store, removals: &mut Removals) -> Result<Instant, EngineError> {
        let removed = self.recent.removed();
        let frees_much = store.frees_much(removed)?;
        // A large batch is sealed at once, so the newest layer does not tell about it.
        let total = self.recent.removals().rows;
        if let Some(Pause { until, removed_before }) = removals.pause
            && (frees_much || until <= Instant::now() || store.frees_much(total - removed_before)?)
        {
            removals.pause = None;
        }
        if (removals.keep_waiting(removed) && !store.is_freeing_urgent()) || removals.pause.is_some() {
            return Ok(Instant::now() + CHECK_INTERVAL);
        }
        if frees_much {
            self.seal();
        }
        let progress = locked(&self.progress);
        let is_flushing = progress.sealed > progress.flushed && progress.has_room_for_a_run();
        drop(progress);
        if is_flushing {
            return Ok(Instant::now() + FLUSHING_CHECK_INTERVAL);
        }
        let began = Instant::now();
        let freed = store.free_space()?;
        // There may be enough space for merges that had to wait.
        self.change(|progress| progress.may_need_merge = true);
        Ok(match freed {
            Freed::All => Instant::now() + CHECK_INTERVAL,
            Freed::Some => Instant::now(),
            Freed::Nothing => {
                let pause = RETRY_INTERVAL_MIN.max(began.elapsed() * RETRY_DURATION_FACTOR);
                removals.pause = Some(Pause { until: Instant::now() + pause, removed_before: total });
                Instant::now() + CHECK_INTERVAL
            }
        })
    }
}

/// Tracks whether more rows are being removed.
#[derive(Default)]
struct Removals {
    seen: u64,
    checks: u32,
    pause: Option<Pause>,
}

/// The pause after a merge that did not fit.
#[derive(Clone, Copy)]
struct Pause {
    until: Instant,
    /// See [`Recent::removals`].
    removed_before: u64,
}

impl Removals {
    /// Whether to wait for more removals. `removed` is the number of removed rows in memory.
    fn keep_waiting(&mut self, removed: u64) -> bool {
        let grows = removed > std::mem::replace(&mut self.seen, removed);
        self.checks = if grows { self.checks + 1 } else { 0 };
        grows && !self.checks.is_multiple_of(POSTPONED_MAX)
    }
}

impl Drop for Flusher {
    fn drop(&mut self) {
        self.shared.change(|progress| progress.closing = true);
        self.retry_scope.end();
        for thread in self.threads.drain(..) {
            // A panic was already reported by the thread.
            let _panicked = thread.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, Sender, channel};

    use bytes::Bytes;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(60);
    /// How long to wait for something that must not happen. A slow machine may miss an error, but never reports a false
    /// one.
    const SHORT_TIME: Duration = Duration::from_millis(300);

    fn with_a_row() -> Arc<Recent> {
        let recent = Arc::new(Recent::default());
        recent.commit(&[(Bytes::from_static(b"k"), None)]);
        recent
    }

    /// A store whose operations are defined by the test.
    #[derive(Clone)]
    struct TestStore {
        add: fn(&Self) -> Result<(), EngineError>,
        merge: fn(&Self) -> Result<bool, EngineError>,
        free: fn(&Self) -> Result<Freed, EngineError>,
        runs: Arc<Mutex<usize>>,
        frees_much: bool,
        permits: Arc<Mutex<Receiver<()>>>,
    }

    impl TestStore {
        fn new(
            add: fn(&Self) -> Result<(), EngineError>,
            merge: fn(&Self) -> Result<bool, EngineError>,
        ) -> (Self, Sender<()>) {
            let (proceed, permits) = channel();
            (
                Self {
                    add,
                    merge,
                    free: |_| Ok(Freed::All),
                    runs: Arc::default(),
                    frees_much: false,
                    permits: Arc::new(Mutex::new(permits)),
                },
                proceed,
            )
        }

        fn wait(&self) -> Result<(), EngineError> {
            self.permits.lock().unwrap().recv().map_err(|error| engine_error("wait", error))
        }

        fn add_runs(&self, more: isize) -> Result<(), EngineError> {
            let mut runs = self.runs.lock().unwrap();
            *runs = runs.checked_add_signed(more).unwrap();
            Ok(())
        }
    }

    impl Store for TestStore {
        fn add(&self, _: &Layer) -> Result<(), EngineError> {
            (self.add)(self)
        }

        fn merge_some(&self) -> Result<bool, EngineError> {
            (self.merge)(self)
        }

        fn free_space(&self) -> Result<Freed, EngineError> {
            (self.free)(self)
        }

        fn frees_much(&self, removed: u64) -> Result<bool, EngineError> {
            Ok(self.frees_much && removed > 0)
        }

        fn runs(&self) -> usize {
            *self.runs.lock().unwrap()
        }
    }

    fn nothing_to_merge(_: &TestStore) -> Result<bool, EngineError> {
        Ok(false)
    }

    #[test]
    fn waiting_for_a_flush_returns_an_error_if_it_fails_or_panics() {
        let fails = |_: &TestStore| Err(engine_error("write", "no disk"));
        let panics = |_: &TestStore| panic!("as planned");
        for add in [fails as fn(&TestStore) -> _, panics] {
            let recent = with_a_row();
            let (store, _proceed) = TestStore::new(add, nothing_to_merge);
            let flusher = Arc::new(Flusher::start(Arc::clone(&recent), store).expect("threads"));
            flusher.seal();
            let (sender, receiver) = channel();
            let waits = Arc::clone(&flusher);
            thread::spawn(move || sender.send(waits.wait_for_all().is_err()));
            assert_eq!(receiver.recv_timeout(TIMEOUT), Ok(true));
            assert!(
                flusher.wait_for_room(0.0).is_err() && flusher.check().is_err(),
                "the error is permanent"
            );
            assert!(recent.oldest_sealed().is_some(), "nothing is lost in memory");
        }
    }

    #[test]
    fn commits_wait_while_the_disk_lags() {
        let recent = with_a_row();
        let (store, proceed) = TestStore::new(TestStore::wait, nothing_to_merge);
        let flusher = Flusher::start(Arc::clone(&recent), store).expect("threads");
        // Dropped before the flusher, whose threads wait for it.
        let proceed = proceed;
        flusher.seal();
        flusher.wait_for_room(0.0).expect("there is room for one more");
        recent.commit(&[(Bytes::from_static(b"k"), None)]);
        flusher.seal();
        thread::scope(|scope| {
            let waits = scope.spawn(|| flusher.wait_for_room(0.0));
            proceed.send(()).expect("it writes");
            waits.join().expect("no panic").expect("one was written");
        });
        proceed.send(()).expect("it writes");
        flusher.wait_for_all().expect("both were written");
        assert!(recent.oldest_sealed().is_none());
    }

    #[test]
    fn a_failed_merge_is_reported_without_a_waiting_caller() {
        let (store, _proceed) = TestStore::new(|_| Ok(()), |_| Err(engine_error("merge", "no disk")));
        let flusher = Arc::new(Flusher::start(with_a_row(), store).expect("threads"));
        let (sender, receiver) = channel();
        let waits = Arc::clone(&flusher);
        thread::spawn(move || {
            let failed = waits.shared.wait_for(|_| false).failed.is_some();
            sender.send(failed)
        });
        assert_eq!(receiver.recv_timeout(TIMEOUT), Ok(true));
        assert!(flusher.check().is_err() && flusher.wait_for_all().is_err());
    }

    #[test]
    #[ignore = "needs time: a real timeout"]
    fn removals_are_flushed_without_another_write_if_that_frees_much_space() {
        let (mut store, _proceed) = TestStore::new(|store| store.add_runs(1), nothing_to_merge);
        store.frees_much = true;
        let recent = with_a_row();
        let flusher = Flusher::start(Arc::clone(&recent), store.clone()).expect("threads");
        let deadline = Instant::now() + TIMEOUT;
        while store.runs() == 0 {
            assert!(Instant::now() < deadline, "nothing was written");
            thread::sleep(Duration::from_millis(10));
        }
        flusher.check().expect("it works");
        assert_eq!(recent.removed(), 0);
    }

    #[test]
    #[ignore = "needs time: a real timeout"]
    fn removals_end_the_pause_after_a_merge_that_did_not_fit() {
        let (mut store, _proceed) = TestStore::new(|_| Ok(()), nothing_to_merge);
        store.frees_much = true;
        // Counts the attempts as runs. The first one is so slow that its pause outlasts the test.
        store.free = |store| {
            if store.runs() == 0 {
                thread::sleep(2 * TIMEOUT / RETRY_DURATION_FACTOR);
            }
            store.add_runs(1).map(|()| Freed::Nothing)
        };
        let recent = Arc::new(Recent::default());
        let flusher = Flusher::start(Arc::clone(&recent), store.clone()).expect("threads");
        let deadline = Instant::now() + TIMEOUT;
        for attempt in 1..=2 {
            while store.runs() < attempt {
                assert!(Instant::now() < deadline, "attempt {attempt} was not made");
                thread::sleep(Duration::from_millis(10));
            }
            recent.commit_as_layer(vec![(Bytes::from_static(b"k"), None)]);
            flusher.seal();
        }
    }

    #[test]
    fn merging_is_postponed_during_removals_but_not_forever() {
        let mut removals = Removals::default();
        assert_eq!(
            [5, 9, 9, 9, 0, 3, 3].map(|removed| removals.keep_waiting(removed)),
            [true, true, false, false, false, true, false]
        );
        let checks = (10..).take_while(|removed| removals.keep_waiting(*removed)).count();
        assert_eq!(checks, POSTPONED_MAX as usize - 1);
    }

    /// Seals a layer while the store has `runs` runs. Each merge waits for a message to the sender, and removes one run.
    /// The receiver gets a message when the layer is written.
    fn seal_beside(runs: usize) -> (Sender<()>, Receiver<()>) {
        let merge = |store: &TestStore| {
            store.wait()?;
            store.add_runs(-1)?;
            Ok(true)
        };
        let (store, proceed) = TestStore::new(|store| store.add_runs(1), merge);
        *store.runs.lock().unwrap() = runs;
        let (sender, written) = channel();
        thread::spawn(move || {
            let flusher = Flusher::start(with_a_row(), store).expect("threads");
            flusher.seal();
            flusher.wait_for_all().expect("the store works");
            sender.send(()).expect("the test is running");
        });
        (proceed, written)
    }

    #[test]
    fn a_long_merge_slows_each_commit_a_little_and_stops_no_layer() {
        let (_proceed, written) = seal_beside(RUNS_MAX - 1);
        written.recv_timeout(TIMEOUT).expect("no merge is needed");
        let delay = |runs, may_need_merge, filled| {
            Progress { runs, may_need_merge, ..Progress::default() }.delay(filled)
        };
        let delays = [16, 17, 56].map(|runs| delay(runs, true, 0.008));
        assert_eq!(delays, [0, 2, 80].map(Duration::from_millis));
        assert_eq!(delay(56, true, 0.5), DELAY_MAX);
        assert_eq!(delay(56, false, 0.5), Duration::ZERO, "waiting would not help");
    }

    #[test]
    fn layers_wait_while_too_many_runs_are_not_merged() {
        let (proceed, written) = seal_beside(RUNS_MAX);
        assert!(written.recv_timeout(SHORT_TIME).is_err(), "the layer waits");
        proceed.send(()).expect("it merges");
        written.recv_timeout(TIMEOUT).expect("there is room again");
    }
}
