//! Runs the batches of a lane without waiting for the commits of earlier ones, as their [`Chain`] decides. So a command
//! on a busy key takes one round trip. With a round trip of 20 ms, that makes `LPUSH` 1.9 times as fast.
//!
//! A draft with predecessors may have read what never becomes true. It is therefore either committed, or run again
//! after them; even its errors do not count.
//!
//! A batch waits for the earlier commits if it renames a large value or collection, needs a second transaction, or watches
//! a key that an uncommitted batch has set. It also waits if it reads or rewrites a TTL that such a batch has set, because
//! a TTL begins only when its entry is applied.

use std::future::{pending, poll_fn};
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::FuturesOrdered;
use futures::{FutureExt, StreamExt};
use raftmap_redis_data::draft::{Lookups, Uncommitted};

use super::attempts::Run;
use super::batch::{self, Jobs, within_size};
use super::chain::{Chain, Flight};
use super::execute::{Achieved, Check, Executed, Replies};
use super::lanes::Worker;
use super::progress::Progress;
use super::runner::Runner;
use super::serving::Serving;
use crate::host::{CommitName, now, sleep};
use crate::map::{CommitOutcome, Map, MapError};
use crate::unit::{Key, Unit};

/// The lane releases keys after so many batches, since that looks at all keys in flight.
const BATCHES_PER_RELEASE: usize = 8;

type Outcome = Result<CommitOutcome, MapError>;

struct Held {
    jobs: Jobs,
    replies: Vec<Replies>,
    lookups: Lookups,
    serving: Option<Serving>,
    /// The keys that the units have used without naming them.
    claimed: Vec<Key>,
    name: Option<CommitName>,
    /// The servers must keep the results of the predecessors until this batch is applied.
    _predecessors: Vec<CommitName>,
}

enum Start {
    /// With the name for its transaction, if it has one.
    Ready(Box<Executed>, Option<CommitName>),
    /// It had no predecessors, and needed more than one transaction.
    Ended(Progress),
    /// It must run after the others are committed.
    Deferred,
}

struct Overlapping<'a> {
    runner: &'a Arc<Runner>,
    map: &'a Map,
    worker: Worker,
    chain: Chain<Held>,
    /// One for each flight.
    outcomes: FuturesOrdered<BoxFuture<'a, Outcome>>,
}

/// Runs a batch and those that follow, until none is in flight. Jobs that have not run are back in the lane.
pub(super) async fn run(runner: &Arc<Runner>, map: &Map, worker: Worker, first: Jobs) {
    let mut lane = Overlapping { runner, map, worker, chain: Chain::new(), outcomes: FuturesOrdered::new() };
    let (mut next, mut batches) = (Some(first), 0_usize);
    while let Some(batch) = next {
        lane.start(batch).await;
        batches += 1;
        if batches.is_multiple_of(BATCHES_PER_RELEASE) {
            lane.release_keys();
        }
        next = lane.next_batch().await;
    }
}

/// `names` are those of the `predecessors`.
async fn draft(
    run: Run<'_>,
    map: &Map,
    predecessors: Vec<Arc<Uncommitted>>,
    names: Vec<CommitName>,
) -> Start {
    let snapshot = map.snapshot(false).await;
    // The snapshot had to keep their results. A slow script must not hold up the session.
    drop(names);
    let mut drafted = async { run.draft_after(snapshot?, predecessors.clone()).await }.await;
    if let Ok(Ok(Executed { check: Check::Commit(txn), .. })) = &mut drafted {
        for draft in &predecessors {
            draft.changes.revision.committed().inspect(|revision| txn.resolve(draft.write, *revision));
        }
    }
    let name = map.node.name_commit();
    let may_overlap = |executed: &Executed| {
        executed.may_overlap(map.database)
            && !matches!(&executed.check, Check::Commit(txn) if name.is_none() || !map.node.fits_one_entry(txn) || !txn.long_keys().is_empty())
            && !run.yields(&executed.keys, executed.serving.is_some())
    };
    match drafted {
        Ok(Ok(executed)) if may_overlap(&executed) => Start::Ready(executed.into(), name),
        _ if !predecessors.is_empty() => Start::Deferred,
        drafted => {
            drop(name);
            Start::Ended(run.finish_after(Some(drafted.into())).await)
        }
    }
}

impl<'a> Overlapping<'a> {
    fn put_back(&self, jobs: Jobs) {
        if !jobs.is_empty() {
            self.runner.of(self.map.database).lanes().put_back(self.worker, jobs);
        }
    }

    /// Returns jobs whose draft is discarded.
    fn run_again(&self, mut jobs: Jobs) {
        jobs.iter_mut().for_each(|queued| queued.job.has_failed_overlap = true);
        self.put_back(jobs);
    }

    fn names(&self) -> Vec<CommitName> {
        self.chain.held().filter_map(|held| held.name.clone()).collect()
    }

    fn release_keys(&self) {
        let running = self.chain.held().flat_map(|held| &held.jobs);
        let claimed = self.chain.held().flat_map(|held| &held.claimed).copied();
        self.runner.of(self.map.database).lanes().release(self.worker, running, claimed);
    }

    async fn start(&mut self, mut jobs: Jobs) {
        if !batch::may_overlap(&jobs) {
            self.chain.close();
            return self.put_back(jobs);
        }
        let Some((units, lane)) = batch::prepare(&mut jobs, self.runner, self.worker) else { return };
        let run = Run::new(self.runner, self.map, within_size(&units, &self.runner.limits), Some(lane));
        // The program exits on a panic. In an embedded server, only the jobs of this batch fail.
        let mut drafting =
            pin!(AssertUnwindSafe(draft(run, self.map, self.chain.drafts(), self.names())).catch_unwind());
        let start = loop {
            tokio::select! {
                biased;
                Some(outcome) = self.outcomes.next() => self.land(outcome),
                start = &mut drafting => break start,
            }
        };
        match start {
            Ok(Start::Ready(executed, name)) if !self.chain.is_broken() => {
                self.send(jobs, &units, *executed, name);
            }
            Ok(Start::Ready(..) | Start::Deferred) => {
                self.chain.close();
                self.run_again(jobs);
            }
            Ok(Start::Ended(progress)) => {
                self.put_back(batch::conclude(jobs, progress, self.runner, self.map.database));
            }
            Err(_panic) => {}
        }
    }

    fn send(&mut self, mut jobs: Jobs, units: &[Arc<Unit>], executed: Executed, name: Option<CommitName>) {
        let Executed {
            achieved: Achieved::Replies(replies), changes: Some(changes), serving, mut check, ..
        } = executed
        else {
            unreachable!("the draft may overlap")
        };
        let (units, map, runner) = (&units[..replies.len()], self.map, self.runner);
        self.put_back(batch::split_off(&mut jobs, units.len()));
        let names_all_keys = serving.is_none() && units.iter().all(|unit| unit.names_all_keys());
        let (has_changes, bytes) =
            check.txn().map_or((false, 0), |txn| (txn.has_operations(), txn.whole_bytes()));
        let revision = changes.revision.clone();
        runner.kept_ranks.keep(executed.ranks, &revision);
        let is_checked = !matches!(check, Check::Needless);
        // A name holds up the session, so only a transaction keeps it.
        let own_name = name.clone().filter(|_| check.txn().is_some());
        self.outcomes.push_back(Box::pin(async move {
            let outcome = runner.commit(map, check, own_name.as_ref()).await;
            match outcome {
                Ok(CommitOutcome::Written(committed, _)) => revision.set_committed(committed),
                // Without changes, the units can run again whatever has become of their transaction.
                Err(_) if own_name.is_some() && !has_changes => return Ok(CommitOutcome::Conflict),
                _ => {}
            }
            outcome
        }));
        let name = name.filter(|_| has_changes);
        let draft = name.as_ref().map(|name| Arc::new(Uncommitted { write: name.id(), changes }));
        let claimed = if names_all_keys { Vec::new() } else { executed.keys };
        let held = Held {
            jobs,
            replies,
            lookups: executed.lookups,
            serving,
            claimed,
            name,
            _predecessors: self.names(),
        };
        self.chain.push(Flight { draft, is_checked, units: units.len(), bytes, started: now(), held });
    }

    fn land(&mut self, outcome: Outcome) {
        let has_failed = matches!(outcome, Ok(CommitOutcome::Conflict) | Err(_));
        let (Held { jobs, replies, lookups, serving, .. }, is_valid) = self.chain.land(!has_failed);
        let error = match outcome {
            _ if is_valid => None,
            Err(unknown @ MapError::Unknown(_)) => Some(unknown),
            Err(held) if held.was_held() => return self.run_again(jobs),
            Err(refused @ MapError::Refused(_)) if jobs[0].job.deadline <= now() => Some(refused),
            // Nothing was applied. If the error lasts, the next attempt reports it.
            _ => return self.run_again(jobs),
        };
        self.runner.server.stats.count_lookups(lookups);
        // After a refusal, the waiters go on waiting.
        if let Some(serving) = serving.filter(|_| !matches!(error, Some(MapError::Refused(_)))) {
            serving.finish(error.as_ref());
        }
        let results = replies.into_iter().map(|replies| error.clone().map_or(Ok(replies), Err)).collect();
        self.put_back(batch::conclude(jobs, Progress::Done(results), self.runner, self.map.database));
    }

    /// Lands flights until there is a batch to follow them. `None`: all have landed.
    async fn next_batch(&mut self) -> Option<Jobs> {
        let (runner, database, worker) = (self.runner, self.map.database, self.worker);
        while !self.chain.is_empty() {
            let opens_at = runner.long_commit_time().and_then(|time| self.chain.opens_at(time));
            let more = async move {
                match opens_at {
                    None => pending().await,
                    Some(at) if at > now() => sleep(at - now()).await,
                    Some(_) => {}
                }
                poll_fn(|context| {
                    runner.of(database).lanes().poll_more(worker, context.waker(), batch::fitting())
                })
                .await
            };
            tokio::select! {
                biased;
                Some(outcome) = self.outcomes.next() => self.land(outcome),
                batch = more => return Some(batch),
            }
        }
        None
    }
}
