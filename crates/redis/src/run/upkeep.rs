//! Runs the [timers](raftmap_redis_data::timers) that are due. Receipts among them put back items that were not delivered.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use raftmap_redis_data::reply::Reply;
use tracing::warn;

use super::Origin;
use super::runner::Runner;
use crate::host::{now, sleep};
use crate::map::Map;
use crate::unit::{Task, Unit};

/// Subscribers see when a field expires, so their databases are checked as often as Redis does it.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Only one in so many checks covers all databases.
const DATABASES_PERIOD: usize = 10;
/// Only one in so many covers all timers. It passes over the deleted ones, which takes time: each pop leaves one.
const TIMERS_PERIOD: usize = 100;
/// The other checks find the timers up to this age.
const RECENT_MS: u64 = 3000;
/// They suffice if the last check of all databases began within this time.
const GAP_MAX: Duration = Duration::from_secs(2);
/// How many timers are run at once.
const BATCH_MAX: usize = 256;

/// Runs as long as the port. Only the leader does this, unless it has no Redis port.
pub(crate) async fn run_timers(runner: Arc<Runner>) {
    let is_in_charge = || runner.server.cluster.is_ready() && runner.relay.link().is_none();
    let mut last_complete = None::<Instant>;
    for nth in (1..=TIMERS_PERIOD).cycle() {
        sleep(CHECK_INTERVAL).await;
        let (began, has_all_databases) = (now(), nth.is_multiple_of(DATABASES_PERIOD));
        let has_gap = last_complete.is_none_or(|last| began - last > GAP_MAX);
        let age_ms =
            if nth == TIMERS_PERIOD || (has_all_databases && has_gap) { u64::MAX } else { RECENT_MS };
        let mut is_busy = true;
        while is_busy && is_in_charge() {
            is_busy = false;
            for map in runner.databases.iter() {
                if has_all_databases || runner.server.broker.wants_events(map.database) {
                    let due = map.due_timers(age_ms, BATCH_MAX).await.unwrap_or_default();
                    is_busy |= fire(&runner, map, due).await;
                }
            }
        }
        if has_all_databases {
            last_complete = (!is_busy).then_some(began);
        }
    }
}

/// Runs some timers now. Returns whether any has succeeded.
pub(crate) async fn fire(runner: &Arc<Runner>, map: &Map, timers: Vec<Bytes>) -> bool {
    let units: Vec<_> = timers.into_iter().map(|key| Arc::new(Unit::of(Task::Timer(key)))).collect();
    let (mut rest, mut has_succeeded) = (&units[..], false);
    while !rest.is_empty() {
        for result in super::run(runner, map, rest, Origin::Server, None).await {
            (rest, has_succeeded) = (&rest[1..], has_succeeded || result.is_ok());
            match result.ok().flatten().as_deref() {
                Some([Reply::Integer(1)]) => runner.server.stats.count_put_back(),
                Some([Reply::Error(error)]) => {
                    warn!(%error, "an item that was popped, but not delivered, cannot be put back")
                }
                _ => {}
            }
        }
    }
    has_succeeded
}
