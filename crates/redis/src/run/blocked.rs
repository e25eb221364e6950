//! Lets a blocked command wait on this server. It costs nothing until one of its keys changes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{Notify, oneshot};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::serving::{SharedWaiters, Waiter};
use super::{Origin, run_one};
use crate::command::Wait;
use crate::map::Map;
use crate::shared::Shared;
use crate::unit::{Task, Unit, UnitResult, WaiterId};

/// The pause before waiters are woken again, if that has failed.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

async fn follow(shared: Arc<Shared>, database: usize, key: Bytes) {
    let (map, keys) = (shared.databases.get(database), [key]);
    let changes = map.changes(&keys);
    loop {
        // Boxed, so that the task is small while it waits.
        Box::pin(wake(&shared, map, &keys)).await;
        changes.next().await;
    }
}

async fn wake(shared: &Arc<Shared>, map: &Map, keys: &[Bytes]) {
    let unit = Arc::new(Unit::of(Task::Wake { keys: keys.to_vec(), new: None }));
    while run_one(shared, map, &unit, Origin::Server).await.is_err() {
        sleep(RETRY_PAUSE).await;
    }
}

/// Withdraws a waiter on drop.
struct Registered(SharedWaiters, WaiterId);

impl Drop for Registered {
    fn drop(&mut self) {
        self.0.lock().withdraw(self.1);
    }
}

/// Queues a command that takes an element, or entries of a group, at once, and runs it as soon as it finds some. After
/// `leave`, the result is `None`, unless it has taken something. Calls `found_nothing` after its first attempt.
pub(crate) fn wait_here<F: FnOnce()>(
    shared: &Arc<Shared>,
    database: usize,
    unit: &Arc<Unit>,
    wait: &Wait,
    leave: CancellationToken,
    found_nothing: F,
) -> impl Future<Output = UnitResult> + use<F> {
    let (waiters, missed, (result, mut served)) =
        (&shared.runner.of(database).waiters, Arc::new(Notify::new()), oneshot::channel());
    let waiter = Waiter { unit: Arc::clone(unit), result, missed: Arc::clone(&missed) };
    let id = waiters.lock().add(wait.keys.clone(), &wait.wanted, waiter);
    let (registered, shared, keys) = (Registered(waiters.clone(), id), Arc::clone(shared), wait.keys.clone());
    let first = Arc::new(Unit::of(Task::Wake { keys: unit.keys().cloned().collect(), new: Some(id) }));
    let waiting = async move {
        let (_registered, map, watched) =
            (registered, shared.databases.get(database), &shared.runner.of(database).watched);
        // However short its time is, it takes what is there.
        run_one(&shared, map, &first, Origin::Server).await?;
        found_nothing();
        let start = |key| tokio::spawn(follow(Arc::clone(&shared), database, key));
        let _watched: Vec<_> = keys.iter().map(|key| watched.watch(key, start)).collect();
        while leave.run_until_cancelled(missed.notified()).await.is_some() {
            leave.run_until_cancelled(wake(&shared, map, &keys)).await;
        }
        Ok(None)
    };
    async move {
        tokio::select! {
            biased;
            result = &mut served => result.unwrap_or(Ok(None)),
            unserved = waiting => served.await.unwrap_or(unserved),
        }
    }
}
