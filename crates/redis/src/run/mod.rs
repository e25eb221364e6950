//! Runs commands, scripts and transactions on a database. Consecutive ones share one read and one log entry.
//!
//! | module | task |
//! |---|---|
//! | `lanes`, `runner` | which units run together |
//! | `large`, `reservations` | units that run alone, and whose keys others wait for |
//! | `attempts`, `progress` | runs them, until their transaction is committed |
//! | `execute` | runs them on a draft |
//! | `waiters`, `serving`, `blocked`, `watched` | commands that wait for items |

mod attempts;
mod blocked;
mod execute;
mod lanes;
mod large;
mod progress;
mod reservations;
mod runner;
mod serving;
mod waiters;
mod watched;

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Instant;

use futures::FutureExt;
use tokio::sync::oneshot;

use self::attempts::{InLane, Run};
pub(crate) use self::blocked::wait_here;
use self::lanes::{Queued, Worker};
use self::progress::Progress;
use self::runner::Job;
pub(crate) use self::runner::Runner;
use crate::limits::Size;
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

/// Runs a prefix of `units`, in order and in one step, and returns its results. It has at least one unit. The
/// remaining ones have had no effect: call this again for them.
pub(crate) async fn run(
    shared: &Arc<Shared>,
    map: &Map,
    units: &[Arc<Unit>],
    origin: Origin,
) -> Vec<UnitResult> {
    let units = within_size(units);
    let has_new_command =
        || units.iter().flat_map(|unit| unit.steps()).any(|step| step.command.is_new_at_level_15());
    let may_forward = origin == Origin::Client && (!has_new_command() || map.takes_large_writes());
    loop {
        match run_once(shared, map, units, may_forward).await {
            Progress::Done(results) => return results,
            Progress::Waits(reserved) => reserved.passable().await,
            // Boxed, so that the future of small units is small.
            Progress::Outgrown(size, reservation) => {
                return Box::pin(large::run(shared, map, &units[0], (size, reservation), may_forward)).await;
            }
            Progress::Yielded | Progress::BusyElsewhere => {}
        }
    }
}

async fn run_once(shared: &Arc<Shared>, map: &Map, units: &[Arc<Unit>], may_forward: bool) -> Progress {
    let (database, writes) = (map.database, units.iter().any(|unit| unit.writes()));
    let keys = || units.iter().flat_map(|unit| unit.lane_keys(database));
    if let Some(link) = (writes && may_forward).then(|| shared.relay.link_for(keys())).flatten()
        && let Some(results) = link.run(database, units).await
    {
        return Progress::Done(results);
    }
    if let size @ (Size::Medium | Size::Large) = units[0].size() {
        return Progress::Outgrown(size, None);
    }
    let run_alone = || Run::new(shared, map, units, None).finish();
    if !writes {
        return run_alone().await;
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
        Some(results) => results.await.unwrap_or_else(|_| {
            Progress::Done(vec![Err(MapError::Unknown("the write has failed".to_owned()))])
        }),
        None => run_alone().await,
    }
}

pub(crate) async fn run_one(shared: &Arc<Shared>, map: &Map, unit: &Arc<Unit>, origin: Origin) -> UnitResult {
    run(shared, map, std::slice::from_ref(unit), origin).await.swap_remove(0)
}

/// The first units, up to the size of a request.
fn within_size(units: &[Arc<Unit>]) -> &[Arc<Unit>] {
    let mut bytes = 0;
    let fitting = units.iter().take_while(|unit| {
        let own = unit.bytes() + unit.watched.len();
        bytes += own;
        // Each key has at least a byte, so only long units need a closer look.
        bytes <= REQUEST_BYTES_MAX && (Size::of(own, 0) == Size::Small || unit.size() == Size::Small)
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
        drop(job.results.send(Progress::Done(vec![Err(MapError::Refused(KEYS_ARE_BUSY)); job.units.len()])));
    }
    if shared.relay.forwards_all() {
        let forwarded = batch.extract_if(.., |queued| queued.job.may_forward);
        forwarded.for_each(|queued| drop(queued.job.results.send(Progress::BusyElsewhere)));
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
        Progress::Done(results) => {
            let (mut results, mut batch) = (results.into_iter(), batch.into_iter());
            while results.len() > 0
                && let Some(Queued { job, .. }) = batch.next()
            {
                drop(job.results.send(Progress::Done(results.by_ref().take(job.units.len()).collect())));
            }
            return batch.collect();
        }
        of_first @ (Progress::Waits(_) | Progress::Outgrown(..)) => {
            drop(batch.remove(0).job.results.send(of_first))
        }
        Progress::Yielded => batch.iter_mut().for_each(|queued| queued.job.has_yielded = true),
        Progress::BusyElsewhere => {
            for Queued { job, .. } in batch.extract_if(.., |queued| queued.job.may_forward) {
                shared.relay.note_busy(job.units.iter().flat_map(|unit| unit.lane_keys(map.database)));
                drop(job.results.send(Progress::BusyElsewhere));
            }
        }
    }
    batch
}
