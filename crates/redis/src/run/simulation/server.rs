//! One server's lanes, chains, turns and waiters. The seed decides when a worker starts a batch, and when it lands one.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

use bytes::Bytes;
use raftmap::state::{Commit, MapName, PackedTxn, SessionId, SessionTag, Turn, TurnId, TurnStep, WriteId};
use raftmap_raft::LogIndex;
use raftmap_redis_data::draft::{KeptRanks, KeyState, Uncommitted};
use tokio::sync::oneshot;

use super::call::Call;
use super::store::{Attempt, Store, execute};
use crate::relay::{BusyKeys, Link};
use crate::run::chain::{Chain, Flight};
use crate::run::contention::{CONFLICTS_MAX, Contention, Used};
use crate::run::execute::{Achieved, Executed, Replies};
use crate::run::lanes::{Lanes, Queued, Worker};
use crate::run::serving::{Serving, SharedWaiters};
use crate::unit::{Task, Unit, WaiterId};

/// Without faults, a job needs one overlapping draft, one on a stale snapshot, one on a fresh one, and its turns.
const ATTEMPTS_MAX: usize = 3 + CONFLICTS_MAX;

/// A batch, as the log and its server share it.
#[derive(Default)]
pub(super) struct Batch {
    /// In the order in which they have run.
    pub(super) calls: Vec<(Rc<Call>, Replies)>,
    /// The time at which they have.
    pub(super) now_ms: u64,
    /// Whether its commit has reached the leader.
    pub(super) has_arrived: Cell<bool>,
    /// `Some(None)`: it has failed.
    pub(super) revision: Cell<Option<Option<LogIndex>>>,
}

pub(super) enum Message {
    Commit(Box<Commit>),
    /// An empty commit that begins or ends a turn. It is never lost.
    Turn(Box<Commit>),
    Verify(Vec<(Bytes, KeyState)>),
    /// The batch has read the latest state, and changes nothing.
    Fresh,
}

pub(super) type Sent = (Rc<Batch>, Message);

struct Job {
    unit: Arc<Unit>,
    /// `None` if it wakes waiters.
    call: Option<Rc<Call>>,
    may_forward: bool,
    has_failed_overlap: bool,
    /// Its drafts since the fault with this number.
    attempts: (usize, usize),
    /// Dropped if it is to be forwarded.
    replies: oneshot::Sender<Replies>,
}

struct Held {
    jobs: Vec<Queued<Job>>,
    replies: Vec<Replies>,
    serving: Option<Serving>,
    batch: Rc<Batch>,
    /// What its transaction has used, if it has one.
    used: Option<Used>,
    /// The lowest sequence whose result it needs.
    needs_from: u64,
}

/// A job that runs without overlap until it succeeds, as in [`crate::run::attempts`].
#[derive(Default)]
struct Alone {
    /// Empty during an attempt.
    jobs: Vec<Queued<Job>>,
    has_conflicted: bool,
    contention: Contention,
    /// With the batch that begins it.
    turn: Option<(TurnId, Rc<Batch>)>,
}

struct Work {
    chain: Chain<Held>,
    alone: Option<Alone>,
}

pub(super) struct Server {
    pub(super) store: Store,
    pub(super) link: Option<Arc<Link>>,
    pub(super) now: Instant,
    pub(super) waiters: SharedWaiters,
    pub(super) waiting: BTreeMap<WaiterId, Rc<Call>>,
    /// The keys of waiters, with their states at their last wake.
    watched: BTreeMap<Bytes, Option<KeyState>>,
    busy: BusyKeys,
    session_id: SessionId,
    sequence: u64,
    turns: u64,
    lanes: Lanes<Job>,
    workers: BTreeMap<Worker, Work>,
    ranks: Arc<KeptRanks>,
}

fn step_turn(id: TurnId, step: TurnStep) -> Sent {
    let mut txn = PackedTxn::default();
    txn.set_turn(Turn { id, step });
    (Rc::default(), Message::Turn(txn.into_commit(MapName::default()).unwrap().into()))
}

impl Job {
    /// `faults` is the number of faults so far.
    fn count_attempt(&mut self, faults: usize) {
        self.attempts = (if self.attempts.1 == faults { self.attempts.0 + 1 } else { 1 }, faults);
        let line = self.call.as_ref().map(|call| &call.line);
        assert!(self.attempts.0 <= ATTEMPTS_MAX, "{line:?} starves");
    }
}

impl Server {
    pub(super) fn new(store: Store, session_id: SessionId) -> Self {
        Self {
            store,
            link: None,
            now: Instant::now(),
            waiters: SharedWaiters::new(),
            waiting: BTreeMap::new(),
            watched: BTreeMap::new(),
            busy: BusyKeys::default(),
            session_id,
            sequence: 0,
            turns: session_id.0 << 32,
            lanes: Lanes::new(),
            workers: BTreeMap::new(),
            ranks: Arc::default(),
        }
    }

    pub(super) fn workers(&self) -> impl ExactSizeIterator<Item = Worker> {
        self.workers.keys().copied()
    }

    pub(super) fn link_for(&mut self, unit: &Unit) -> Option<Arc<Link>> {
        self.link
            .clone()
            .filter(|_| unit.witness.may_forward() && self.busy.renew(unit.lane_keys(0), self.now))
    }

    pub(super) fn submit(
        &mut self,
        unit: &Arc<Unit>,
        call: Option<&Rc<Call>>,
        may_forward: bool,
    ) -> oneshot::Receiver<Replies> {
        let keys = unit.lane_keys(0).chain(call.filter(|call| call.joins_lanes).map(|_| 0)).collect();
        let (replies, receiver) = oneshot::channel();
        let (unit, call) = (Arc::clone(unit), call.cloned());
        let may_forward = may_forward && unit.witness.may_forward();
        let job = Job { unit, call, may_forward, has_failed_overlap: false, attempts: (0, 0), replies };
        let new = self.lanes.submit(keys, job);
        self.workers.extend(new.map(|worker| (worker, Work { chain: Chain::new(), alone: None })));
        receiver
    }

    pub(super) fn watch(&mut self, keys: &[Bytes]) {
        keys.iter().for_each(|key| _ = self.watched.entry(key.clone()).or_default());
    }

    /// Wakes the waiters of the keys that have changed in its store.
    pub(super) fn notice_changes(&mut self) {
        for key in self.watched.keys().cloned().collect::<Vec<_>>() {
            let state = Some(self.store.state_of(&key));
            if self.watched.insert(key.clone(), state) != Some(state) {
                drop(self.submit(
                    &Arc::new(Unit::of(Task::Wake { keys: vec![key], new: None })),
                    None,
                    false,
                ));
            }
        }
    }

    fn next_jobs(&mut self, worker: Worker, jobs_max: usize) -> Option<Vec<Queued<Job>>> {
        let (Work { chain, alone }, mut counts) = (self.workers.get_mut(&worker)?, 1..);
        let fit = |_: &_| counts.next() <= Some(jobs_max);
        let mut jobs = if chain.is_empty() {
            *chain = Chain::new();
            self.lanes.next(worker, Vec::new(), fit)
        } else {
            chain.opens_at(Duration::ZERO)?;
            self.lanes.release(worker, chain.held().flat_map(|held| &held.jobs), std::iter::empty());
            let Poll::Ready(jobs) = self.lanes.poll_more(worker, Waker::noop(), fit) else { return None };
            jobs
        };
        if jobs.is_empty() {
            self.workers.remove(&worker);
            return None;
        }
        if !jobs.iter().any(|it| it.job.has_failed_overlap) {
            return Some(jobs);
        }
        if chain.is_empty() {
            // With one job, the model knows that the waiters were served after it.
            *alone = Some(Alone { jobs: vec![jobs.remove(0)], ..Alone::default() });
        }
        chain.close();
        self.lanes.put_back(worker, jobs);
        None
    }

    /// Starts the next batch of a worker, if it has one. Returns what is to be sent.
    pub(super) fn start(
        &mut self,
        worker: Worker,
        jobs_max: usize,
        log: &Store,
        faults: usize,
    ) -> Option<Sent> {
        let work = self.workers.get_mut(&worker)?;
        let Some(alone) = &mut work.alone else {
            // With one job, the model knows that the waiters were served after it.
            let jobs_max = if self.waiters.lock().is_empty() { jobs_max } else { 1 };
            let jobs = self.next_jobs(worker, jobs_max)?;
            let predecessors = Some(self.workers[&worker].chain.drafts());
            let attempt = Attempt { is_fresh: false, has_conflicted: false, predecessors };
            return self.attempt(worker, jobs, attempt, (None, faults));
        };
        if alone.jobs.is_empty() {
            return None;
        }
        let revision = match (alone.contention.turn(), &alone.turn) {
            (Some(scope), None) => {
                self.turns += 1;
                let (batch, begin) = step_turn(TurnId(self.turns), TurnStep::Begin(scope.clone()));
                alone.turn = Some((TurnId(self.turns), Rc::clone(&batch)));
                return Some((batch, begin));
            }
            (_, Some((_, begin))) => begin.revision.get()?.unwrap(),
            (None, None) if alone.has_conflicted => log.applied(),
            (None, None) => LogIndex(0),
        };
        self.store.catch_up(log, revision);
        // In a turn, the snapshot need not be the latest. But only then can the model check replies without a commit.
        let is_fresh = alone.has_conflicted && self.store.applied() == log.applied();
        let (turn, jobs) = (alone.turn.as_ref().map(|(id, _)| *id), std::mem::take(&mut alone.jobs));
        let attempt = Attempt { is_fresh, has_conflicted: alone.has_conflicted, predecessors: None };
        work.chain = Chain::new();
        self.attempt(worker, jobs, attempt, (turn, faults))
    }

    fn attempt(
        &mut self,
        worker: Worker,
        mut jobs: Vec<Queued<Job>>,
        attempt: Attempt,
        (turn, faults): (Option<TurnId>, usize),
    ) -> Option<Sent> {
        let flights = self.workers.values().flat_map(|work| work.chain.held());
        let needed = flights.map(|held| held.needs_from).min();
        let serving = (!self.waiters.lock().is_empty()).then(|| Serving::new(self.waiters.clone()));
        let Work { chain, alone } = self.workers.get_mut(&worker)?;
        let units: Vec<_> = jobs.iter().map(|it| Arc::clone(&it.job.unit)).collect();
        self.sequence += 1;
        let (session_id, sequence, now_ms) = (self.session_id, self.sequence, self.store.now_ms());
        let needs_from =
            attempt.predecessors.iter().flatten().next().map_or(sequence, |it| it.write.sequence);
        let is_fresh = attempt.is_fresh;
        let executed =
            execute(&units, self.store.draft(now_ms).with_kept_ranks(&self.ranks), attempt, serving);
        let (may_overlap, is_checked) = (executed.may_overlap(0), executed.needs_check(&units));
        if let (Some(alone), Some(_), None, false) = (alone, turn, &executed.txn, is_fresh) {
            // It runs again once this server has caught up.
            alone.jobs = jobs;
            return None;
        }
        if !may_overlap && !chain.is_empty() {
            chain.close();
            jobs.iter_mut().for_each(|it| it.job.has_failed_overlap = true);
            self.lanes.put_back(worker, jobs);
            return None;
        }
        let Executed {
            achieved: Achieved::Replies(replies),
            serving,
            txn,
            to_verify,
            ranks,
            changes,
            used,
            ..
        } = executed
        else {
            panic!("no field expires")
        };
        self.lanes.put_back(worker, jobs.split_off(replies.len()));
        jobs.iter_mut().for_each(|it| it.job.count_attempt(faults));
        changes.as_ref().inspect(|changes| self.ranks.keep(ranks, &changes.revision));
        let changes = changes.filter(|_| txn.as_ref().is_some_and(|txn| txn.has_operations()));
        let draft =
            changes.map(|changes| Arc::new(Uncommitted { write: WriteId { session_id, sequence }, changes }));
        let session =
            Some(SessionTag { session_id, sequence, acknowledged_below: needed.unwrap_or(sequence) });
        let (used, turn) = (txn.is_some().then_some(used), turn.map(|id| Turn { id, step: TurnStep::End }));
        let (message, revision) = match (txn, to_verify) {
            _ if !is_checked => (None, Some(Some(LogIndex(0)))),
            (Some(txn), _) => {
                let commit = Commit { session, turn, ..txn.into_commit(MapName::default()).unwrap() };
                (Some(Message::Commit(commit.into())), None)
            }
            (None, None) => (None, Some(None)),
            (None, Some(_)) if is_fresh => (Some(Message::Fresh), None),
            (None, Some(states)) => (Some(Message::Verify(states)), None),
        };
        let of_jobs = jobs
            .iter()
            .zip(&replies)
            .filter_map(|(it, replies)| Some((it.job.call.clone()?, replies.clone())));
        let served = serving.iter().flat_map(Serving::served);
        let of_waiters = served.map(|(id, replies)| (Rc::clone(&self.waiting[id]), Some(replies.clone())));
        let calls = of_jobs.chain(of_waiters).collect();
        let batch = Rc::new(Batch { calls, now_ms, revision: Cell::new(revision), ..Batch::default() });
        let held = Held { jobs, replies, serving, batch: Rc::clone(&batch), used, needs_from };
        chain.push(Flight { draft, is_checked, units: 1, bytes: 0, started: self.now, held });
        if !may_overlap {
            chain.close();
        }
        Some((batch, message?))
    }

    /// Lands the oldest flight of a worker, if its outcome is known. Returns the end of its turn.
    pub(super) fn land(&mut self, worker: Worker, log: &Store) -> Option<Sent> {
        let Work { chain, alone } = self.workers.get_mut(&worker)?;
        let revision = chain.held().next()?.batch.revision.get()?;
        let (Held { mut jobs, replies, serving, used, .. }, is_valid) = chain.land(revision.is_some());
        self.store.catch_up(log, revision.unwrap_or_default());
        let turn = alone.as_mut().and_then(|alone| alone.turn.take());
        let end = turn.map(|(id, _)| step_turn(id, TurnStep::End));
        if is_valid {
            *alone = None;
            serving.into_iter().for_each(|serving| serving.finish(None));
            jobs.into_iter().zip(replies).for_each(|(it, replies)| drop(it.job.replies.send(replies)));
            return end;
        }
        let Some(retry) = alone else {
            jobs.iter_mut().for_each(|it| it.job.has_failed_overlap = true);
            self.lanes.put_back(worker, jobs);
            return None;
        };
        if used.is_some() && jobs[0].job.may_forward && self.link.is_some() {
            self.busy.add(jobs[0].job.unit.lane_keys(0), self.now);
            *alone = None;
        } else {
            used.inspect(|used| retry.contention.add_conflict(used));
            (retry.jobs, retry.has_conflicted) = (jobs, true);
        }
        end
    }
}
