//! Runs a transaction over several maps until it commits.
//!
//! The first attempt waits for nobody, since its keys are not known yet. After a conflict, the call queues behind those of
//! the client's calls that it would conflict with, and reads its keys at once. After further ones, it also takes a turn
//! at the leader.

use std::collections::BTreeSet;
use std::time::Duration;

use raftmap_proto::v1::{MapChanges, MapRange};
use tokio::time::{Instant, timeout_at};

use super::MapError;
use super::attempts::CONFLICTS_BEFORE_TURN;
use super::error::{closure_is_late, lost_conflicts, timed_out};
use super::transaction::Transaction;
use super::transaction_state::{Interruption, State};
use crate::client::Client;
use crate::error::Error;
use crate::lock::Lock;
use crate::outside::outside_transaction;
use crate::queues::{Keys, Place};
use crate::several_maps::needing_newer_servers;
use crate::txn::Expected;

/// The limit of a request.
const RANGES_MAX: usize = 1000;
/// A read that runs out of time explains more than a cancelled closure, so it gets this long to fail first.
const READ_GRACE: Duration = Duration::from_millis(50);

impl Client {
    /// Runs a transaction over any typed maps of this client. If `body` returns `Ok`, its writes are applied atomically
    /// and once, at a moment at which all its reads still hold.
    ///
    /// `body` runs again if another client has changed a key or a range that it has read, so it should have no other effects. It
    /// never sees a mix of two states. The timeout covers all attempts and their waits, and cancels a `body` that is late.
    ///
    /// A call of this client in `body` that does not go through its argument would be no part of the transaction, so it
    /// fails: see [`outside_transaction`].
    ///
    /// ```no_run
    /// # use raftmap_client::{Client, Map};
    /// # type Error = Box<dyn std::error::Error + Send + Sync>;
    /// # async fn example(client: Client, stock: Map<String, u32>, orders: Map<u64, String>) -> Result<(), Error> {
    /// client
    ///     .transaction(async |tx| {
    ///         let count = tx.get(&stock, "tea").await?.unwrap_or(0);
    ///         tx.insert(&stock, "tea", &count.checked_sub(1).ok_or("sold out")?)?;
    ///         Ok(tx.insert(&orders, 7, &"tea".to_owned())?)
    ///     })
    ///     .await
    /// # }
    /// ```
    ///
    /// # Errors
    /// Nothing is written if `body` fails, after the timeout, or if a server of the cluster is too old. A commit with an
    /// [unknown outcome](MapError::maybe_applied) is not repeated: the call fails.
    pub async fn transaction<T, E: From<MapError>, F: Future<Output = Result<T, E>>>(
        &self,
        body: impl FnMut(Transaction) -> F,
    ) -> Result<T, E> {
        self.transaction_under(None, body).await
    }

    async fn transaction_under<T, E: From<MapError>, F: Future<Output = Result<T, E>>>(
        &self,
        lock: Option<&Lock>,
        body: impl FnMut(Transaction) -> F,
    ) -> Result<T, E> {
        self.check_outside_closure().map_err(MapError::from)?;
        // Boxed, because the compiler limits how deeply the futures of a program nest.
        Box::pin(outside_transaction(self.run_transaction(lock, body))).await
    }

    async fn run_transaction<T, E: From<MapError>, F: Future<Output = Result<T, E>>>(
        &self,
        lock: Option<&Lock>,
        mut body: impl FnMut(Transaction) -> F,
    ) -> Result<T, E> {
        let timeout = self.timeouts(None).call;
        let deadline = Instant::now() + timeout;
        let failed = |error, attempt: &State| {
            let feature = if attempt.asked.is_empty() {
                "transactions over several maps"
            } else {
                "ranges in transactions"
            };
            MapError::from(needing_newer_servers(error, feature))
        };
        let (mut keys, mut place) = (Keys::default(), None);
        let (mut conflicts, mut changed, mut last) = (0, BTreeSet::new(), State::default());
        let mut ranges = Vec::new();
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let read_ahead = match conflicts {
                _ if keys.read.is_empty() && (ranges.is_empty() || conflicts < CONFLICTS_BEFORE_TURN) => {
                    Ok(None)
                }
                ..CONFLICTS_BEFORE_TURN => self.get_from_maps(&keys.read, left).await.map(Some),
                _ => self.take_turn(&last.with_additions(&keys), &ranges, left).await.map(Some),
            };
            let mut earlier = read_ahead.map_err(|error| failed(error, &last))?;
            changed.extend(earlier.iter().flat_map(|now| last.changed_among(&keys.read, &now.entries)));
            let turn = earlier.as_mut().and_then(|snapshot| snapshot.turn.take());
            let transaction =
                Transaction::new(self.clone(), deadline, earlier.map(|it| (&keys.read[..], it)));
            let closure = self.closure();
            let running = closure.run(closure.call(|| body(transaction.clone())));
            let result = timeout_at(deadline + READ_GRACE, running).await;
            last = transaction.end();
            let late = || match conflicts {
                0 => closure_is_late(timeout),
                _ => lost_conflicts(&changed, timeout, conflicts).into(),
            };
            let result = result.map_err(|_| late())?;
            if result.is_ok() && last.interruption.is_none() && Instant::now() >= deadline {
                return Err(late().into());
            }
            if result.is_ok() && last.interruption.is_none() {
                last.check_nothing_is_lost()?;
            }
            let used = last.keys();
            let attempt = match (last.interruption.clone(), last.to_commit().filter(|_| result.is_ok())) {
                (Some(Interruption::Failed(error)), _) => Err(error),
                (Some(Interruption::Conflict { changed: name, .. }), _) => {
                    drop(turn);
                    changed.extend(name);
                    Ok(Attempt::Conflicted)
                }
                (None, None) => {
                    drop(turn);
                    check_held(lock.filter(|_| result.is_ok()), timeout).await.map_err(MapError::from)?;
                    return result;
                }
                // It would make a call lose that has waited longer.
                (None, Some(_)) if self.queues().would_overtake(&used.written, place.as_ref()) => {
                    drop(turn);
                    Ok(Attempt::Yielded)
                }
                (None, Some(maps)) => {
                    match self.commit_to_maps(fenced(maps, lock), last.ranges.clone(), turn).await {
                        Ok(true) => return result,
                        Ok(false) => check_held(lock, timeout).await.map(|()| Attempt::Conflicted),
                        Err(error) => Err(error),
                    }
                }
            };
            place.iter().for_each(Place::record_progress);
            match &attempt {
                Ok(Attempt::Conflicted) => conflicts += 1,
                Ok(Attempt::Yielded) => {}
                Err(error) => return Err(failed(error.clone(), &last).into()),
            }
            if Instant::now() >= deadline {
                return Err(MapError::from(lost_conflicts(&changed, timeout, conflicts)).into());
            }
            // A key that is only written may be new in each attempt, so it is no reason to queue again.
            let reads_more = used.read.iter().any(|name| keys.read.binary_search(name).is_err());
            // The keys that earlier attempts have read stay, since a closure may alternate between two sets.
            keys.written.retain(|name| keys.read.binary_search(name).is_ok());
            keys.add(used);
            add_ranges(&mut ranges, &last);
            if place.is_none() || reads_more || matches!(attempt, Ok(Attempt::Yielded)) {
                // First, or this call would wait for itself.
                drop(place.take());
                place = timeout_at(deadline, self.queues().wait(keys.clone(), timeout)).await.ok().flatten();
                if place.is_none() {
                    let named = if keys.written.is_empty() { &keys.read } else { &keys.written };
                    let cause = "it has waited behind other calls of this client";
                    return Err(MapError::from(timed_out(named, timeout, cause)).into());
                }
            }
        }
    }
}

impl Lock {
    /// Like [`Client::transaction`], over any typed maps of the lock's client. It commits only while the lock is held.
    ///
    /// # Errors
    /// Also if the lock is lost. Then nothing is written.
    pub async fn transaction<T, E: From<MapError>, F: Future<Output = Result<T, E>>>(
        &self,
        body: impl FnMut(Transaction) -> F,
    ) -> Result<T, E> {
        self.client().transaction_under(Some(self), body).await
    }
}

/// Adds the condition that `lock` is held.
fn fenced(mut maps: Vec<MapChanges>, lock: Option<&Lock>) -> Vec<MapChanges> {
    let Some(lock) = lock else { return maps };
    let map = lock.client().map_name().to_string();
    let at = maps.iter().position(|changes| changes.map == map).unwrap_or_else(|| {
        maps.push(MapChanges { map, ..MapChanges::default() });
        maps.len() - 1
    });
    maps[at].conditions.push(Expected::Revision(lock.token()).into_proto(lock.key().clone()));
    maps
}

/// A token never returns, so a lock that passes was held during all earlier reads.
async fn check_held(lock: Option<&Lock>, timeout: Duration) -> Result<(), Error> {
    let Some(lock) = lock else { return Ok(()) };
    match lock.client().get(lock.key().clone()).timeout(timeout).await? {
        Some(entry) if entry.revision == lock.token() => Ok(()),
        _ => Err(lock.report_loss("so nothing was written")),
    }
}

/// Adds the ranges that an attempt has asked for to those of the next turn. The oldest ones make room.
fn add_ranges(ranges: &mut Vec<MapRange>, attempt: &State) {
    for (map, range) in &attempt.asked {
        let range = MapRange { start: range.start.clone(), end: range.end.clone(), map: map.to_string() };
        ranges.retain(|earlier| *earlier != range);
        ranges.push(range);
    }
    ranges.drain(..ranges.len().saturating_sub(RANGES_MAX));
}

/// Why an attempt has not committed.
enum Attempt {
    Conflicted,
    Yielded,
}
