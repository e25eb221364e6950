//! The start and the end of a batch.
//!
//! A [`Job`] has consecutive *units* (commands, scripts or `MULTI` blocks) of one client, who waits for their
//! [`Progress`]. A *batch* is the jobs that a lane runs on one draft. The lane's worker takes the jobs that are
//! [`fitting`], lets [`prepare`] collect their units, runs those, and passes the outcome to [`conclude`]. A run may
//! complete only the first units: jobs that it has not reached return to the lane.

use std::sync::Arc;

use raftmap_redis_data::limits::{Limits, Size};
use raftmap_redis_data::refusal::KEYS_ARE_BUSY;

use super::attempts::InLane;
use super::lanes::{Queued, Worker};
use super::progress::Progress;
use super::runner::{Job, Runner};
use crate::host::now;
use crate::map::MapError;
use crate::unit::Unit;

/// No further unit joins a request whose arguments have this size.
const REQUEST_BYTES_MAX: usize = 1 << 20;
/// No further job joins a batch that has this many units.
const UNITS_MAX: usize = 2048;

pub(super) type Jobs = Vec<Queued<Job>>;

/// The first units that can share a transaction: small ones, up to the size of a request. Returns at least one.
pub(super) fn within_size<'a>(units: &'a [Arc<Unit>], limits: &Limits) -> &'a [Arc<Unit>] {
    let mut total_bytes = 0;
    let fitting = units.iter().take_while(|unit| {
        let bytes = unit.bytes() + unit.watched.len();
        total_bytes += bytes;
        // Counting keys is slow. All that can exist have at least a byte, so a short unit cannot have too many.
        total_bytes <= REQUEST_BYTES_MAX
            && (bytes <= limits.small_keys_max || unit.size(limits) == Size::Small)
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

/// A job whose overlapping draft was discarded runs without overlap from then on, where it gets a turn if it needs one.
pub(super) fn may_overlap(batch: &Jobs) -> bool {
    !batch.iter().any(|queued| queued.job.has_failed_overlap)
}

/// Ends the jobs that have timed out or belong at the leader. If any remain, returns their units and what their run may
/// do.
pub(super) fn prepare(batch: &mut Jobs, runner: &Runner, worker: Worker) -> Option<(Vec<Arc<Unit>>, InLane)> {
    let now = now();
    // A turn lets each batch succeed in the end, so a job waits for as long as the cluster has a leader.
    let is_sure_to_run = || runner.server.cluster.is_ready();
    for Queued { job, .. } in batch.extract_if(.., |it| it.job.is_overdue_or_abandoned(now, is_sure_to_run)) {
        let refusals = vec![Err(MapError::Refused(KEYS_ARE_BUSY)); job.units.len()];
        job.end(Progress::Done(refusals));
    }
    // While the leader runs a large unit, it takes all writes.
    if runner.relay.forwards_all() {
        let forwarded = batch.extract_if(.., |queued| queued.job.may_forward);
        forwarded.for_each(|queued| queued.job.end(Progress::BusyElsewhere));
    }
    let jobs = || batch.iter().map(|queued| &queued.job);
    let lane = InLane {
        worker,
        may_yield: !jobs().any(|job| job.has_yielded),
        may_forward: jobs().any(|job| job.may_forward),
    };
    (!batch.is_empty()).then(|| (jobs().flat_map(|job| &job.units).cloned().collect(), lane))
}

/// After the first `units` of a batch have run, removes and returns the jobs that come after them.
pub(super) fn split_off(batch: &mut Jobs, mut units: usize) -> Jobs {
    let has_run = |queued: &&Queued<Job>| {
        let has_run = units > 0;
        units = units.saturating_sub(queued.job.units.len());
        has_run
    };
    batch.split_off(batch.iter().take_while(has_run).count())
}

/// Tells the jobs what has become of their units. Returns those that have not run.
pub(super) fn conclude(mut batch: Jobs, progress: Progress, runner: &Runner, database: usize) -> Jobs {
    match progress {
        Progress::Done(results) => {
            let (rest, mut results) = (split_off(&mut batch, results.len()), results.into_iter());
            for Queued { job, .. } in batch {
                // The last job may get fewer results than it has units. Its client submits the rest again.
                let of_job = results.by_ref().take(job.units.len()).collect();
                job.end(Progress::Done(of_job));
            }
            return rest;
        }
        // The first unit cannot run yet, or not in a lane. Its client deals with that, and the other jobs go on.
        of_first @ (Progress::Waits(_) | Progress::LacksMemory(_) | Progress::Outgrown(..)) => {
            batch.remove(0).job.end(of_first)
        }
        Progress::NeedsLane => unreachable!("a batch is in a lane"),
        // Another batch uses the same keys. All jobs run again after it.
        Progress::Yielded => batch.iter_mut().for_each(|queued| queued.job.has_yielded = true),
        // Another server writes the same keys. Once they are marked as busy, clients forward their units to the leader.
        Progress::BusyElsewhere => {
            for Queued { job, .. } in batch.extract_if(.., |queued| queued.job.may_forward) {
                runner.relay.note_busy(job.units.iter().flat_map(|unit| unit.lane_keys(database)));
                job.end(Progress::BusyElsewhere);
            }
        }
    }
    batch
}
