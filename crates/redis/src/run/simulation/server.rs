//! One server's lanes, chains and waiters. The seed decides when a worker starts a batch, and when it lands one.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

use bytes::Bytes;
use raftmap::state::{Commit, MapName, SessionId, SessionTag, WriteId};
use raftmap_raft::LogIndex;
use raftmap_redis_data::draft::{KeptRanks, KeyState, Uncommitted};
use tokio::sync::oneshot;

use super::call::Call;
use super::store::{Store, execute};
use crate::relay::{BusyKeys, Link};
use crate::run::chain::{Chain, Flight};
use crate::run::execute::{Achieved, Executed, Replies};
use crate::run::lanes::{Lanes, Queued, Worker};
use crate::run::serving::{Serving, SharedWaiters};
use crate::unit::{Task, Unit, WaiterId};

/// A batch, as the log and its server share it.
pub(super) struct Batch {
    /// In the order in which they have run.
    pub(super) calls: Vec<(Rc<Call>, Replies)>,
    /// `Some(None)`: it has failed.
    pub(super) revision: Cell<Option<Option<LogIndex>>>,
}

pub(super) enum Message {
    Commit(Commit),
    Verify(Vec<(Bytes, KeyState)>),
}

struct Job {
    unit: Arc<Unit>,
    /// `None` if it wakes waiters.
    call: Option<Rc<Call>>,
    may_forward: bool,
    /// Dropped if it is to be forwarded.
    replies: oneshot::Sender<Replies>,
}

struct Held {
    jobs: Vec<Queued<Job>>,
    replies: Vec<Replies>,
    serving: Option<Serving>,
    batch: Rc<Batch>,
    /// The lowest sequence whose result it needs.
    needs_from: u64,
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
    lanes: Lanes<Job>,
    workers: BTreeMap<Worker, Chain<Held>>,
    ranks: Arc<KeptRanks>,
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
            lanes: Lanes::new(),
            workers: BTreeMap::new(),
            ranks: Arc::default(),
        }
    }

    pub(super) fn workers(&self) -> impl ExactSizeIterator<Item = Worker> {
        self.workers.keys().copied()
    }

    pub(super) fn link_for(&mut self, unit: &Unit) -> Option<Arc<Link>> {
        self.link.clone().filter(|_| self.busy.renew(unit.lane_keys(0), self.now))
    }

    pub(super) fn submit(
        &mut self,
        unit: &Arc<Unit>,
        call: Option<&Rc<Call>>,
        may_forward: bool,
    ) -> oneshot::Receiver<Replies> {
        let keys = unit.lane_keys(0).chain(call.filter(|call| call.joins_lanes).map(|_| 0)).collect();
        let (replies, receiver) = oneshot::channel();
        let job = Job { unit: Arc::clone(unit), call: call.cloned(), may_forward, replies };
        self.workers.extend(self.lanes.submit(keys, job).map(|worker| (worker, Chain::new())));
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
        let (chain, mut counts) = (self.workers.get_mut(&worker)?, 1..);
        let fit = |_: &_| counts.next() <= Some(jobs_max);
        let jobs = if chain.is_empty() {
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
        Some(jobs)
    }

    /// Starts the next batch of a worker, if it has one. Returns what is to be sent.
    pub(super) fn start(&mut self, worker: Worker, jobs_max: usize) -> Option<(Rc<Batch>, Message)> {
        let needed = self.workers.values().flat_map(Chain::held).map(|held| held.needs_from).min();
        let serving = (!self.waiters.lock().is_empty()).then(|| Serving::new(self.waiters.clone()));
        // With one job, the model knows that the waiters were served after it.
        let mut jobs = self.next_jobs(worker, if serving.is_some() { 1 } else { jobs_max })?;
        let chain = self.workers.get_mut(&worker)?;
        let (units, drafts) =
            (jobs.iter().map(|it| Arc::clone(&it.job.unit)).collect::<Vec<_>>(), chain.drafts());
        self.sequence += 1;
        let (session_id, sequence) = (self.session_id, self.sequence);
        let needs_from = drafts.first().map_or(sequence, |draft| draft.write.sequence);
        let executed =
            execute(&units, self.store.draft().with_kept_ranks(&self.ranks), Some(drafts), serving);
        let (may_overlap, is_checked) = (executed.may_overlap(0), executed.needs_check(&units));
        if !may_overlap && !chain.is_empty() {
            chain.close();
            self.lanes.put_back(worker, jobs);
            return None;
        }
        let Executed {
            achieved: Achieved::Replies(replies), serving, txn, to_verify, ranks, changes, ..
        } = executed
        else {
            panic!("no field expires")
        };
        self.lanes.put_back(worker, jobs.split_off(replies.len()));
        changes.as_ref().inspect(|changes| self.ranks.keep(ranks, &changes.revision));
        let changes = changes.filter(|_| txn.as_ref().is_some_and(|txn| txn.has_operations()));
        let draft =
            changes.map(|changes| Arc::new(Uncommitted { write: WriteId { session_id, sequence }, changes }));
        let session =
            Some(SessionTag { session_id, sequence, acknowledged_below: needed.unwrap_or(sequence) });
        let message = txn.map_or(Message::Verify(to_verify), |txn| {
            Message::Commit(Commit { session, ..txn.into_commit(MapName::default()).unwrap() })
        });
        let of_jobs = jobs
            .iter()
            .zip(&replies)
            .filter_map(|(it, replies)| Some((it.job.call.clone()?, replies.clone())));
        let served = serving.iter().flat_map(Serving::served);
        let of_waiters = served.map(|(id, replies)| (Rc::clone(&self.waiting[id]), Some(replies.clone())));
        let revision = Cell::new((!is_checked).then_some(Some(LogIndex(0))));
        let batch = Rc::new(Batch { calls: of_jobs.chain(of_waiters).collect(), revision });
        let held = Held { jobs, replies, serving, batch: Rc::clone(&batch), needs_from };
        chain.push(Flight { draft, is_checked, units: 1, bytes: 0, started: self.now, held });
        if !may_overlap {
            chain.close();
        }
        is_checked.then_some((batch, message))
    }

    /// Lands the oldest flight of a worker, if its outcome is known.
    pub(super) fn land(&mut self, worker: Worker, log: &Store) {
        let Some(chain) = self.workers.get_mut(&worker) else { return };
        let Some(revision) = chain.held().next().and_then(|held| held.batch.revision.get()) else { return };
        let (Held { mut jobs, replies, serving, .. }, is_valid) = chain.land(revision.is_some());
        self.store.catch_up(log, revision.unwrap_or_default());
        if is_valid {
            serving.into_iter().for_each(|serving| serving.finish(None));
            return jobs
                .into_iter()
                .zip(replies)
                .for_each(|(it, replies)| drop(it.job.replies.send(replies)));
        }
        for Queued { job, .. } in jobs.extract_if(.., |it| it.job.may_forward && self.link.is_some()) {
            self.busy.add(job.unit.lane_keys(0), self.now);
        }
        self.lanes.put_back(worker, jobs);
    }
}
