//! The jobs that a lane runs together, and how they get their results.

use std::sync::Arc;
use std::time::Instant;

use raftmap_redis_data::limits::Size;
use raftmap_redis_data::refusal::KEYS_ARE_BUSY;

use super::attempts::InLane;
use super::lanes::{Queued, Worker};
use super::progress::Progress;
use super::runner::Job;
use crate::map::MapError;
use crate::shared::Shared;
use crate::unit::Unit;

/// No further unit joins a request whose arguments have this size.
const REQUEST_BYTES_MAX: usize = 1 << 20;
/// No further job joins a batch that has this many units.
const UNITS_MAX: usize = 2048;

pub(super) type Jobs = Vec<Queued<Job>>;

/// The first units, up to the size of a request.
pub(super) fn within_size(units: &[Arc<Unit>]) -> &[Arc<Unit>] {
    let mut bytes = 0;
    let fitting = units.iter().take_while(|unit| {
        let own = unit.bytes() + unit.watched.len();
        bytes += own;
        // Each key has at least a byte, so only long units need a closer look.
        bytes <= REQUEST_BYTES_MAX && (Size::of(own, 0) == Size::Small || unit.size() == Size::Small)
    });
    &units[..fitting.count().max(1)]
}

/// Tells for one job after the other whether it fits into a batch.
pub(super) fn fitting() -> impl FnMut(&Job) -> bool {
    let mut units = 0;
    move |job| {
        units += job.units.len();
        units <= UNITS_MAX
    }
}

/// Ends the jobs that are not to run here any more. Returns the units of the others, if there are any.
pub(super) fn prepare(batch: &mut Jobs, shared: &Shared, worker: Worker) -> Option<(Vec<Arc<Unit>>, InLane)> {
    let now = Instant::now();
    let is_over = |job: &Job| (job.deadline <= now && job.failed_overlaps != 1) || job.results.is_closed();
    for Queued { job, .. } in batch.extract_if(.., |queued| is_over(&queued.job)) {
        drop(job.results.send(Progress::Done(vec![Err(MapError::Refused(KEYS_ARE_BUSY)); job.units.len()])));
    }
    if shared.relay.forwards_all() {
        let forwarded = batch.extract_if(.., |queued| queued.job.may_forward);
        forwarded.for_each(|queued| drop(queued.job.results.send(Progress::BusyElsewhere)));
    }
    let jobs = || batch.iter().map(|queued| &queued.job);
    let lane = InLane {
        worker,
        may_yield: !jobs().any(|job| job.has_yielded),
        may_forward: jobs().any(|job| job.may_forward),
    };
    (!batch.is_empty()).then(|| (jobs().flat_map(|job| &job.units).cloned().collect(), lane))
}

/// Removes and returns the jobs that have none of the first `units`.
pub(super) fn split_off(batch: &mut Jobs, mut units: usize) -> Jobs {
    let has_run = |queued: &&Queued<Job>| {
        let has_run = units > 0;
        units = units.saturating_sub(queued.job.units.len());
        has_run
    };
    batch.split_off(batch.iter().take_while(has_run).count())
}

/// Tells the jobs what has become of their units. Returns those that have not run.
pub(super) fn conclude(mut batch: Jobs, progress: Progress, shared: &Shared, database: usize) -> Jobs {
    // The clients may have disconnected.
    match progress {
        Progress::Done(results) => {
            let (rest, mut results) = (split_off(&mut batch, results.len()), results.into_iter());
            for Queued { job, .. } in batch {
                drop(job.results.send(Progress::Done(results.by_ref().take(job.units.len()).collect())));
            }
            return rest;
        }
        of_first @ (Progress::Waits(_) | Progress::LacksMemory(_) | Progress::Outgrown(..)) => {
            drop(batch.remove(0).job.results.send(of_first))
        }
        Progress::Yielded => batch.iter_mut().for_each(|queued| queued.job.has_yielded = true),
        Progress::BusyElsewhere => {
            for Queued { job, .. } in batch.extract_if(.., |queued| queued.job.may_forward) {
                shared.relay.note_busy(job.units.iter().flat_map(|unit| unit.lane_keys(database)));
                drop(job.results.send(Progress::BusyElsewhere));
            }
        }
    }
    batch
}
