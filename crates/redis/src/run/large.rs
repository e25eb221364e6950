//! Runs a unit that is not small: alone, outside the lanes, and when there is memory for it. Lanes merge, so in a
//! lane it would hold up commands on unrelated keys.
//!
//! One that writes runs at the leader, where it [reserves](super::reservations) its keys. Meanwhile the followers
//! forward all their writes, so that the reservation covers the cluster.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raftmap_redis_data::limits::Size;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::attempts::Run;
use super::execute::REPORTED_KEYS_MAX;
use super::progress::Progress;
use super::reservations::{Reservation, Reserved};
use super::runner::Runner;
use crate::host::sleep;
use crate::map::Map;
use crate::unit::{Unit, UnitResult};

/// The workers of a queue get this time between two large units.
const PAUSE_FOR_WORKERS: Duration = Duration::from_millis(50);

/// Waits for an earlier unit and for memory, without holding up small units.
async fn wait_for_permit<'a>(
    own: Option<&Reservation>,
    earlier: Option<Arc<Reserved>>,
    memory: &'a Semaphore,
) -> SemaphorePermit<'a> {
    own.inspect(|own| own.set_waiting(true));
    if let Some(earlier) = earlier {
        earlier.ended().await;
    }
    let permit = memory.acquire().await.expect("it is never closed");
    if let Some(own) = own {
        sleep(PAUSE_FOR_WORKERS).await;
        own.set_waiting(false);
    }
    permit
}

/// Returns the one result. `None`: another server has become the leader, and is to run the unit.
pub(super) async fn run(
    runner: &Arc<Runner>,
    map: &Map,
    unit: &Arc<Unit>,
    (mut size, mut reservation): (Size, Option<Reservation>),
    may_forward: bool,
) -> Option<Vec<UnitResult>> {
    let units = std::slice::from_ref(unit);
    let may_conflict = unit.writes() && !unit.is_blind();
    // A follower has no memory for a large draft of its own while it applies one of the leader.
    let prefers_leader = unit.writes() && size == Size::Large;
    let may_forward = || (may_conflict || prefers_leader) && may_forward && unit.witness.may_forward();
    if let Some(link) = runner.relay.link().filter(|_| may_forward()) {
        reservation = None;
        if let Some(results) = link.run(map.database, units).await {
            return Some(results);
        }
    }
    let named = || unit.lane_keys(map.database).take(REPORTED_KEYS_MAX);
    let reservation = reservation.or_else(|| may_conflict.then(|| runner.reservations.reserve(named())));
    let _gathering = may_conflict.then(|| runner.relay.gather_writes());
    // Otherwise it would only find out at its end that it must wait.
    let earlier = runner.reservations.before(reservation.as_ref());
    let mut awaited = may_conflict.then(|| named().find_map(|key| earlier.of_key(key))).flatten();
    drop(earlier);
    loop {
        unit.release_memory();
        let memory = if size == Size::Large { &runner.large_units } else { &runner.medium_units };
        let at_once = memory.try_acquire().ok().filter(|_| awaited.is_none());
        let _permit = match at_once {
            Some(permit) => permit,
            None => wait_for_permit(reservation.as_ref(), awaited.take(), memory).await,
        };
        // The writes that were on their way are mostly applied after an empty transaction.
        if may_conflict && let Err(error) = map.advance_time(Bytes::from_static(b"-")).await {
            return Some(vec![Err(error)]);
        }
        loop {
            let run = Run::new(runner, map, units, None).with_size(size, reservation.as_ref(), may_forward());
            match run.finish().await {
                Progress::Done(results) => return Some(results),
                Progress::BusyElsewhere => return None,
                // It keeps its permit, so that it waits for nothing once it has the memory.
                Progress::LacksMemory(bytes) => match unit.wait_for_memory(bytes).await {
                    Ok(()) => continue,
                    Err(error) => return Some(vec![Err(error)]),
                },
                Progress::Waits(reserved) => awaited = Some(reserved),
                Progress::Outgrown(needed, _) => size = needed,
                Progress::Yielded | Progress::NeedsLane => unreachable!("only small units end so"),
            }
            break;
        }
    }
}
