//! Lets a blocked command wait on this server. It costs nothing until one of its keys changes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use raftmap_redis_data::command::Wait;
use tokio::sync::{Notify, oneshot};
use tokio_util::sync::CancellationToken;

use super::runner::Runner;
use super::serving::{SharedWaiters, Waiter};
use super::{Origin, run_one};
use crate::host::sleep;
use crate::map::{Map, MapError};
use crate::unit::{Task, Unit, UnitResult, WaiterId};

/// The pause before waiters are woken again, if that has failed.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

async fn follow(runner: Arc<Runner>, database: usize, key: Bytes) {
    let (map, keys) = (runner.databases.get(database), [key]);
    let changes = map.changes(&keys);
    loop {
        let permit = runner.wakes.acquire().await;
        // Boxed, so that the task is small while it waits.
        Box::pin(wake(&runner, map, &keys)).await;
        drop(permit);
        changes.next().await;
    }
}

async fn wake(runner: &Arc<Runner>, map: &Map, keys: &[Bytes]) {
    let unit = Arc::new(
        Unit::of(Task::Wake { keys: keys.to_vec(), new: None }).charged_to(&runner.server.claim(None)),
    );
    while run_one(runner, map, &unit, Origin::Server).await.is_err() {
        unit.release_memory();
        sleep(RETRY_PAUSE).await;
    }
}

/// The place of a command among the waiters. It is withdrawn on drop.
struct Place {
    waiters: SharedWaiters,
    id: WaiterId,
}

impl Drop for Place {
    fn drop(&mut self) {
        self.waiters.withdraw(self.id);
    }
}

/// Queues a command that takes an element, or entries of a group, at once, and runs it as soon as it finds some. After
/// `leave`, the result is `None`, unless it has taken something. Calls `found_nothing` when it begins to wait.
pub(crate) fn wait_here<F: FnOnce()>(
    runner: &Arc<Runner>,
    database: usize,
    unit: &Arc<Unit>,
    wait: &Wait,
    leave: CancellationToken,
    found_nothing: F,
) -> impl Future<Output = UnitResult> + use<F> {
    let (result, mut served) = oneshot::channel();
    let missed = Arc::new(Notify::new());
    let waiter = Waiter { unit: Arc::clone(unit), result, missed: Arc::clone(&missed) };
    let waiters = runner.of(database).waiters.clone();
    let place = waiters.add(wait, waiter).map(|id| Place { waiters, id });
    let new = place.as_ref().ok().map(|place| place.id);
    let first = Unit::of(Task::Wake { keys: unit.keys().cloned().collect(), new });
    let first = Arc::new(Unit { claim: unit.claim.clone(), ..first });
    let refusal = place.as_ref().err().cloned();
    let (runner, keys) = (Arc::clone(runner), wait.keys.clone());
    let waiting = async move {
        let _place = place;
        let (map, watched) = (runner.databases.get(database), &runner.of(database).watched);
        let start = |key| follow(Arc::clone(&runner), database, key);
        // However short its time is, it takes what is there.
        Box::pin(run_one(&runner, map, &first, Origin::Server)).inspect(|_| first.release_memory()).await?;
        found_nothing();
        let _watched: Vec<_> = keys.iter().map(|key| watched.watch(key, start)).collect();
        while leave.run_until_cancelled(missed.notified()).await.is_some() {
            leave.run_until_cancelled(Box::pin(wake(&runner, map, &keys))).await;
        }
        Ok(None)
    };
    async move {
        refusal.map_or(Ok(()), Err).map_err(MapError::Refused)?;
        tokio::select! {
            biased;
            result = &mut served => result.unwrap_or(Ok(None)),
            // This result only counts if no draft has taken something for the waiter.
            unserved = waiting => served.await.unwrap_or(unserved),
        }
    }
}
