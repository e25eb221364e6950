//! Locks for commands that read keys before they write them. Without locks, all but one of several concurrent
//! transactions on a key would fail and have to run again.
//!
//! A connection that gets its locks also runs the units of others that wait for the same ones. So many clients of one
//! key share a log entry, instead of waiting for one each.

use std::collections::VecDeque;
use std::hash::BuildHasher;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use foldhash::fast::RandomState;
use tokio::sync::{self, oneshot};
use tokio::time::sleep;

use super::unit::{Unit, UnitResult};
use crate::map::MapError;
use crate::refusal::KEYS_ARE_BUSY;

/// The number of locks. Keys share them by their hash.
const LOCKS: usize = 1 << 16;
/// A connection stops taking the units of other connections once it has this many in total.
const COMBINED_MAX: usize = 1024;

pub(super) struct Locks {
    locks: Vec<Lock>,
    hasher: RandomState,
}

#[derive(Default)]
struct Lock {
    held: sync::Mutex<()>,
    /// The jobs for which this is the lowest lock.
    waiting: Mutex<VecDeque<Job>>,
}

/// The units of a connection that waits for its locks.
struct Job {
    database: usize,
    /// The indexes of its locks, in ascending order. The allocation identifies the job.
    locks: Arc<[usize]>,
    units: Vec<Arc<Unit>>,
    results: oneshot::Sender<Vec<UnitResult>>,
}

impl Lock {
    fn waiting(&self) -> std::sync::MutexGuard<'_, VecDeque<Job>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Removes the job with these locks. Returns `false` if another connection has taken it.
    fn withdraw(&self, locks: &Arc<[usize]>) -> bool {
        let mut waiting = self.waiting();
        let index = waiting.iter().position(|job| Arc::ptr_eq(&job.locks, locks));
        index.and_then(|index| waiting.remove(index)).is_some()
    }
}

/// The results of a job that another connection has run, or started to run.
fn taken(results: Result<Vec<UnitResult>, oneshot::error::RecvError>) -> Vec<UnitResult> {
    results.unwrap_or_else(|_| {
        vec![Err(MapError::Unknown("the connection that ran the write was closed".to_owned()))]
    })
}

impl Locks {
    pub(super) fn new() -> Self {
        Self { locks: (0..LOCKS).map(|_| Lock::default()).collect(), hasher: RandomState::default() }
    }

    /// Calls `run` while it holds the locks of the units' keys, or lets another connection do that. Like `run`, this
    /// returns results for a prefix of the units. Here the prefix may be empty.
    pub(super) async fn run<F: Future<Output = Vec<UnitResult>>>(
        &self,
        (database, timeout): (usize, Duration),
        units: &[Arc<Unit>],
        run: impl FnOnce(Vec<Arc<Unit>>) -> F,
    ) -> Vec<UnitResult> {
        let index = |key| usize::try_from(self.hasher.hash_one((database, key)) % LOCKS as u64).unwrap_or(0);
        let mut locks: Vec<usize> = units.iter().flat_map(|unit| unit.keys()).map(index).collect();
        // A fixed order prevents deadlocks.
        locks.sort_unstable();
        locks.dedup();
        let locks: Arc<[usize]> = locks.into();
        let Some(lowest) = locks.first().map(|lowest| &self.locks[*lowest]) else {
            return run(units.to_vec()).await;
        };

        let (sender, mut results) = oneshot::channel();
        lowest.waiting().push_back(Job {
            database,
            locks: Arc::clone(&locks),
            units: units.to_vec(),
            results: sender,
        });
        let acquire = async {
            let mut held = Vec::with_capacity(locks.len());
            for lock in locks.iter().map(|index| &self.locks[*index].held) {
                held.push(match lock.try_lock() {
                    Ok(guard) => guard,
                    Err(_) => lock.lock().await,
                });
            }
            held
        };
        let held = tokio::select! {
            biased;
            results = &mut results => return taken(results),
            held = acquire => Some(held),
            () = sleep(timeout) => None,
        };
        if !lowest.withdraw(&locks) {
            drop(held);
            return taken(results.await);
        }
        let Some(_held) = held else {
            let refused = MapError::Refused(KEYS_ARE_BUSY);
            return units.iter().map(|_| Err(refused.clone())).collect();
        };

        let others = self.take_waiting(database, &locks, units.len());
        let all = units.iter().chain(others.iter().flat_map(|job| &job.units)).cloned().collect();
        let mut all_results = run(all).await.into_iter();
        let own = all_results.by_ref().take(units.len()).collect();
        for job in others {
            // The client may have disconnected.
            drop(job.results.send(all_results.by_ref().take(job.units.len()).collect()));
        }
        own
    }

    /// Takes the waiting jobs that need no other locks than `held`.
    fn take_waiting(&self, database: usize, held: &[usize], mut units: usize) -> Vec<Job> {
        let mut taken = Vec::new();
        for index in held {
            let mut waiting = self.locks[*index].waiting();
            for job in std::mem::take(&mut *waiting).into_iter().filter(|job| !job.results.is_closed()) {
                let is_covered =
                    job.database == database && job.locks.iter().all(|lock| held.binary_search(lock).is_ok());
                if is_covered && units < COMBINED_MAX {
                    units += job.units.len();
                    taken.push(job);
                } else {
                    waiting.push_back(job);
                }
            }
        }
        taken
    }
}
