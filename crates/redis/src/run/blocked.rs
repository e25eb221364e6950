//! Lets a blocked command wait on this server. It costs nothing until one of its keys changes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use raftmap_redis_data::command::Wait;
use tokio::sync::{Notify, oneshot};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::runner::Runner;
use super::serving::{SharedWaiters, Waiter};
use super::{Origin, run_one};
use crate::map::Map;
use crate::unit::{Task, Unit, UnitResult, WaiterId};

/// The pause before waiters are woken again, if that has failed.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

async fn follow(runner: Arc<Runner>, database: usize, key: Bytes) {
    let (map, keys) = (runner.databases.get(database), [key]);
    let changes = map.changes(&keys);
    loop {
        // Boxed, so that the task is small while it waits.
        Box::pin(wake(&runner, map, &keys)).await;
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
pub(super) struct Place {
    waiters: SharedWaiters,
    pub(super) id: WaiterId,
    /// Signals that it must look at its keys again.
    pub(super) missed: Arc<Notify>,
    /// Its first attempt.
    pub(super) first: Arc<Unit>,
}

/// The result of a waiter, if a draft serves it.
pub(super) struct Served(oneshot::Receiver<UnitResult>);

impl Place {
    pub(super) fn take(waiters: &SharedWaiters, unit: &Arc<Unit>, wait: &Wait) -> (Self, Served) {
        let (missed, (result, served)) = (Arc::new(Notify::new()), oneshot::channel());
        let waiter = Waiter { unit: Arc::clone(unit), result, missed: Arc::clone(&missed) };
        let id = waiters.lock().add(wait.keys.clone(), &wait.wanted, waiter);
        let first = Unit::of(Task::Wake { keys: unit.keys().cloned().collect(), new: Some(id) });
        let first = Arc::new(Unit { claim: unit.claim.clone(), ..first });
        (Self { waiters: waiters.clone(), id, missed, first }, Served(served))
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.waiters.lock().withdraw(self.id);
    }
}

impl Served {
    /// `waiting` owns the [`Place`]. Its result only counts if no draft has taken something for the waiter.
    pub(super) async fn or(mut self, waiting: impl Future<Output = UnitResult>) -> UnitResult {
        tokio::select! {
            biased;
            result = &mut self.0 => result.unwrap_or(Ok(None)),
            unserved = waiting => self.0.await.unwrap_or(unserved),
        }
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
    let (place, served) = Place::take(&runner.of(database).waiters, unit, wait);
    let (runner, keys) = (Arc::clone(runner), wait.keys.clone());
    served.or(async move {
        let (place, map, watched) = (place, runner.databases.get(database), &runner.of(database).watched);
        let start = |key| tokio::spawn(follow(Arc::clone(&runner), database, key));
        // However short its time is, it takes what is there.
        run_one(&runner, map, &place.first, Origin::Server).inspect(|_| place.first.release_memory()).await?;
        found_nothing();
        let _watched: Vec<_> = keys.iter().map(|key| watched.watch(key, start)).collect();
        while leave.run_until_cancelled(place.missed.notified()).await.is_some() {
            leave.run_until_cancelled(wake(&runner, map, &keys)).await;
        }
        Ok(None)
    })
}
