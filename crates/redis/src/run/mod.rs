//! Runs commands, scripts and transactions on a database. Consecutive ones share one read and one log entry.
//!
//! | module | task |
//! |---|---|
//! | `lanes`, `runner` | which units run together |
//! | `attempts` | runs them, until their transaction is committed |
//! | `direct`, `execute` | turn them into operations of the map: as they are, or on a draft |
//! | `waiters`, `serving`, `blocked`, `watched` | commands that wait for items |

mod attempts;
mod blocked;
mod execute;
mod lanes;
mod runner;
mod serving;
mod waiters;
mod watched;

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Instant;

use futures::FutureExt;
use tokio::sync::oneshot;

use self::attempts::{InLane, Run, Stopped};
pub(crate) use self::blocked::wait_here;
use self::lanes::{Queued, Worker};
use self::runner::Job;
pub(crate) use self::runner::Runner;
use crate::map::{Map, MapError};
use crate::refusal::KEYS_ARE_BUSY;
use crate::shared::Shared;
use crate::unit::{Unit, UnitResult};

/// No further unit joins a request whose arguments have this size.
const REQUEST_BYTES_MAX: usize = 1 << 20;
/// No further job joins a batch that has this many units.
const BATCH_UNITS_MAX: usize = 2048;

/// Where units come from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// A client of this server. They may be forwarded to the leader.
    Client,
    /// This server itself, or one that has forwarded them. They run here.
    Server,
}

/// Runs a prefix of `units`, in order and in one step, and returns its results. The prefix may be empty. The remaining
/// units have had no effect: call this again for them.
pub(crate) async fn run(
    shared: &Arc<Shared>,
    map: &Map,
    units: &[Arc<Unit>],
    origin: Origin,
) -> Vec<UnitResult> {
    let (units, database, may_forward) = (within_size(units), map.database, origin == Origin::Client);
    let run_alone = async || Run::new(shared, map, units, None).finish().await.unwrap_or_default();
    if !units.iter().any(|unit| unit.writes()) {
        return run_alone().await;
    }
    let keys = || units.iter().flat_map(|unit| unit.lane_keys(database));
    if let Some(link) = may_forward.then(|| shared.relay.link_for(keys())).flatten()
        && let Some(results) = link.run(database, units).await
    {
        return results;
    }
    let results = {
        let mut lanes = shared.runner.of(database).lanes();
        let job = || {
            let ((results, receiver), deadline) = (oneshot::channel(), Instant::now() + map.timeout);
            (Job { units: units.to_vec(), results, deadline, may_forward, has_yielded: false }, receiver)
        };
        if units.iter().all(|unit| unit.is_direct()) {
            // They never conflict themselves, but would make a lane that uses their keys starve.
            lanes.find(keys()).map(|lane| {
                let (job, results) = job();
                lanes.join(lane, job);
                results
            })
        } else {
            let (job, results) = job();
            lanes
                .submit(keys().collect(), job)
                .map(|worker| tokio::spawn(work(Arc::clone(shared), database, worker)));
            Some(results)
        }
    };
    match results {
        Some(results) => {
            results.await.unwrap_or_else(|_| vec![Err(MapError::Unknown("the write has failed".to_owned()))])
        }
        None => run_alone().await,
    }
}

pub(crate) async fn run_one(shared: &Arc<Shared>, map: &Map, unit: &Arc<Unit>, origin: Origin) -> UnitResult {
    loop {
        if let Some(result) = run(shared, map, std::slice::from_ref(unit), origin).await.pop() {
            return result;
        }
    }
}

/// The first units, up to the size of a request.
fn within_size(units: &[Arc<Unit>]) -> &[Arc<Unit>] {
    let mut bytes = 0;
    let fitting = units.iter().take_while(|unit| {
        bytes += unit.bytes();
        bytes <= REQUEST_BYTES_MAX
    });
    &units[..fitting.count().max(1)]
}

/// Runs the batches of a lane, until it is empty or another worker takes over.
async fn work(shared: Arc<Shared>, database: usize, worker: Worker) {
    let mut unfinished = Vec::new();
    loop {
        let mut units = 0;
        let fits = |job: &Job| {
            units += job.units.len();
            units <= BATCH_UNITS_MAX
        };
        let batch = shared.runner.of(database).lanes().next(worker, unfinished, fits);
        if batch.is_empty() {
            return;
        }
        // A panic ends only the jobs of this batch.
        let run = run_batch(&shared, shared.databases.get(database), worker, batch);
        unfinished = AssertUnwindSafe(run).catch_unwind().await.unwrap_or_default();
    }
}

/// Returns the jobs that have not run.
async fn run_batch(
    shared: &Arc<Shared>,
    map: &Map,
    worker: Worker,
    mut batch: Vec<Queued<Job>>,
) -> Vec<Queued<Job>> {
    let now = Instant::now();
    for Queued { job, .. } in
        batch.extract_if(.., |Queued { job, .. }| job.deadline <= now || job.results.is_closed())
    {
        drop(job.results.send(vec![Err(MapError::Refused(KEYS_ARE_BUSY)); job.units.len()]));
    }
    let jobs = || batch.iter().map(|queued| &queued.job);
    let units: Vec<_> = jobs().flat_map(|job| &job.units).cloned().collect();
    if units.is_empty() {
        return batch;
    }
    let lane = InLane {
        worker,
        may_yield: !jobs().any(|job| job.has_yielded),
        may_forward: jobs().any(|job| job.may_forward),
    };
    // The clients may have disconnected.
    match Run::new(shared, map, within_size(&units), Some(lane)).finish().await {
        Ok(results) => {
            let (mut results, mut batch) = (results.into_iter(), batch.into_iter());
            while results.len() > 0
                && let Some(Queued { job, .. }) = batch.next()
            {
                drop(job.results.send(results.by_ref().take(job.units.len()).collect()));
            }
            return batch.collect();
        }
        Err(Stopped::Yielded) => batch.iter_mut().for_each(|queued| queued.job.has_yielded = true),
        Err(Stopped::BusyElsewhere) => {
            for Queued { job, .. } in batch.extract_if(.., |queued| queued.job.may_forward) {
                shared.relay.note_busy(job.units.iter().flat_map(|unit| unit.lane_keys(map.database)));
                drop(job.results.send(Vec::new()));
            }
        }
    }
    batch
}
