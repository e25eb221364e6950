//! Runs commands, scripts and transactions on a database. Consecutive ones share one read and one log entry.
//!
//! | module | task |
//! |---|---|
//! | `lanes`, `batch`, `runner` | which units run together |
//! | `overlap`, `chain` | lets the next batch run before the last one is committed |
//! | `large`, `reservations` | units that run alone, and whose keys others wait for |
//! | `attempts`, `progress` | runs them, until their transaction is committed |
//! | `contention` | the turn that they take after a conflict |
//! | `threads`, `execute`, `script_host` | runs them on a draft |
//! | `waiters`, `serving`, `blocked`, `watched` | commands that wait for items |
//! | `forwarded`, `upkeep` | units that come from followers, and from timers |

mod attempts;
mod batch;
mod blocked;
mod chain;
mod contention;
mod execute;
mod forwarded;
mod lanes;
mod large;
mod overlap;
mod progress;
mod reservations;
mod runner;
mod script_host;
mod serving;
#[cfg(test)]
pub(crate) mod simulation;
mod threads;
pub(crate) mod upkeep;
mod waiters;
mod watched;

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures::FutureExt;
use raftmap_redis_data::limits::Size;

use self::attempts::Run;
use self::batch::{Jobs, within_size};
pub(crate) use self::blocked::wait_here;
pub(crate) use self::forwarded::accept;
use self::lanes::Worker;
use self::progress::Progress;
use self::runner::Job;
pub(crate) use self::runner::Runner;
use crate::host::{now, spawn};
use crate::map::{Map, MapError, Snapshot};
use crate::unit::{Unit, UnitResult};

/// Where units come from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// A client of this server. They may be forwarded to the leader.
    Client,
    /// This server itself, or one that has forwarded them. They run here.
    Server,
}

/// Runs a prefix of `units`, in order and in one step, and returns its results. It has at least one unit. The
/// remaining ones have had no effect: call this again for them. Units that only read can begin on a fresh `snapshot`.
pub(crate) async fn run(
    runner: &Arc<Runner>,
    map: &Map,
    units: &[Arc<Unit>],
    origin: Origin,
    mut snapshot: Option<Snapshot>,
) -> Vec<UnitResult> {
    let units = within_size(units, &runner.limits);
    let may_forward = origin == Origin::Client;
    let mut writes = units.iter().any(|unit| unit.writes());
    loop {
        match run_once(runner, map, units, (writes, may_forward), snapshot.take()).await {
            Progress::Done(results) => return results,
            Progress::NeedsLane => writes = true,
            Progress::Waits(reserved) => {
                units[0].release_memory();
                reserved.passable().await;
            }
            Progress::LacksMemory(bytes) => {
                if let Err(error) = units[0].wait_for_memory(bytes).await {
                    return vec![Err(error)];
                }
            }
            // Boxed, so that the future of small units is small.
            Progress::Outgrown(size, reservation) => {
                let run = large::run(runner, map, &units[0], (size, reservation), may_forward);
                if let Some(results) = Box::pin(run).await {
                    return results;
                }
            }
            Progress::Yielded | Progress::BusyElsewhere => {}
        }
    }
}

async fn run_once(
    runner: &Arc<Runner>,
    map: &Map,
    units: &[Arc<Unit>],
    (writes, may_forward): (bool, bool),
    snapshot: Option<Snapshot>,
) -> Progress {
    let database = map.database;
    let may_forward = || may_forward && units.iter().all(|unit| unit.witness.may_forward());
    let keys = || units.iter().flat_map(|unit| unit.lane_keys(database));
    if let Some(link) = (writes && may_forward()).then(|| runner.relay.link_for(keys())).flatten()
        && let Some(results) = link.run(database, units).await
    {
        return Progress::Done(results);
    }
    if let size @ (Size::Medium | Size::Large) = units[0].size(&runner.limits) {
        return Progress::Outgrown(size, None);
    }
    let run_alone = || Run::new(runner, map, units, None).with_snapshot(snapshot).finish();
    if !writes {
        return run_alone().await;
    }
    let results = {
        let mut lanes = runner.of(database).lanes();
        let job = || Job::new(units, now() + map.timeout, may_forward());
        if units.iter().all(|unit| unit.is_direct()) && !runner.server.broker.wants_events(database) {
            // They never conflict themselves, but would make a lane that uses their keys starve.
            lanes.find(keys()).map(|lane| {
                let (job, results) = job();
                lanes.join(lane, job);
                results
            })
        } else {
            let (job, results) = job();
            if let Some(worker) = lanes.submit(keys().collect(), job) {
                spawn(work(Arc::clone(runner), database, worker));
            }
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

pub(crate) async fn run_one(runner: &Arc<Runner>, map: &Map, unit: &Arc<Unit>, origin: Origin) -> UnitResult {
    run(runner, map, std::slice::from_ref(unit), origin, None).await.swap_remove(0)
}

/// Runs the batches of a lane, until it is empty or another worker takes over.
async fn work(runner: Arc<Runner>, database: usize, worker: Worker) {
    let (map, mut unfinished) = (runner.databases.get(database), Vec::new());
    loop {
        let rest = std::mem::take(&mut unfinished);
        let jobs = runner.of(database).lanes().next(worker, rest, batch::fitting());
        if jobs.is_empty() {
            return;
        }
        if batch::may_overlap(&jobs) && runner.long_commit_time().is_some() {
            // Boxed, so that the task is small between near servers.
            let run = Box::pin(overlap::run(&runner, map, worker, jobs));
            drop(AssertUnwindSafe(run).catch_unwind().await);
        } else {
            // The program exits on a panic. In an embedded server, only the jobs of this batch fail.
            let run = run_batch(&runner, map, worker, jobs);
            unfinished = AssertUnwindSafe(run).catch_unwind().await.unwrap_or_default();
        }
    }
}

/// Runs a batch until it is committed. Returns the jobs that have not run.
async fn run_batch(runner: &Arc<Runner>, map: &Map, worker: Worker, mut jobs: Jobs) -> Jobs {
    let Some((units, lane)) = batch::prepare(&mut jobs, runner, worker) else { return jobs };
    let progress = Run::new(runner, map, within_size(&units, &runner.limits), Some(lane)).finish().await;
    batch::conclude(jobs, progress, runner, map.database)
}
