//! Runs a transaction: makes attempts until one commits.
//!
//! A commit succeeds only if all that its attempt has read is unchanged. Queues and turns only make conflicts rare.
//!
//! For example, a closure reads `a` and writes `b`. Attempt 1 waits for nobody, since its keys are not known yet, and
//! another client changes `a`. The call now queues behind the calls of its own client that write `a` or read `b`, and
//! attempt 2 reads `a` in advance. If that conflicts too, attempt 3 takes a turn at the leader, so the call cannot starve.
//!
//! A map's `transact` knows its keys, so it queues for them and reads them before attempt 1.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::BoxFuture;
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
use crate::queues::{Keys, Name, Place};
use crate::several_maps::{CommitOutcome, LeaderTurn, Snapshot};
use crate::txn::Expected;

/// The number of ranges that a request can have.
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
    /// Nothing is written if `body` fails, or after the timeout. A commit with an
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
        let mut run = Run::new(self, lock);
        loop {
            let transaction = run.begin().await?;
            let closure = self.closure();
            let running = closure.run(closure.call(|| body(transaction.clone())));
            let result = timeout_at(run.deadline + READ_GRACE, running).await;
            let attempt = transaction.end();
            let result = result.map_err(|_| run.late())?;
            let is_ok = result.is_ok();
            if run.finish(attempt, is_ok).await? {
                return result;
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

/// What the attempts of one transaction have learned so far.
pub(super) struct Run<'a> {
    client: &'a Client,
    lock: Option<&'a Lock>,
    timeout: Duration,
    deadline: Instant,
    /// The keys and the ranges that the next attempt will probably use.
    keys: Keys,
    ranges: Vec<MapRange>,
    /// Whether the caller has named all keys in advance. They are then in the map of `client`.
    are_keys_named: bool,
    /// The entries of such keys, if the last conflict has returned them.
    current: Option<Snapshot>,
    turn: Option<LeaderTurn>,
    place: Option<Place<'a>>,
    /// The last attempt that has ended.
    last: State,
    conflicts: u32,
    /// The keys that are known to have caused the conflicts, for the error.
    changed: BTreeSet<Name>,
}

/// How an attempt has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    /// The result of its closure is that of the call.
    Final,
    Conflicted,
    /// It has not committed, because a queued call of this client would then have conflicted.
    Yielded,
}

impl<'a> Run<'a> {
    fn new(client: &'a Client, lock: Option<&'a Lock>) -> Self {
        let timeout = client.timeouts(None).call;
        Self {
            client,
            lock,
            timeout,
            deadline: Instant::now() + timeout,
            keys: Keys::default(),
            ranges: Vec::new(),
            are_keys_named: false,
            current: None,
            turn: None,
            place: None,
            last: State::default(),
            conflicts: 0,
            changed: BTreeSet::new(),
        }
    }

    /// For a transaction that uses exactly `keys`, and that has waited for them at `place`.
    pub(super) fn of_named_keys(client: &'a Client, keys: Keys, place: Place<'a>) -> Self {
        Self { keys, are_keys_named: true, place: Some(place), ..Self::new(client, None) }
    }

    /// Begins an attempt. Boxed, like [`Self::finish`], so that it is not compiled again for each closure.
    pub(super) fn begin(&mut self) -> BoxFuture<'_, Result<Transaction, MapError>> {
        Box::pin(async move {
            let mut ahead = self.read_ahead().await?;
            if let Some(snapshot) = &mut ahead {
                self.note_changed(snapshot);
                self.turn = snapshot.turn.take();
            }
            let ahead = ahead.map(|snapshot| (&self.keys.read[..], snapshot));
            Ok(Transaction::new(self.client.clone(), self.deadline, ahead))
        })
    }

    /// Ends an attempt, whose closure has succeeded if `is_ok`. Returns whether the result of that closure is final.
    pub(super) fn finish(&mut self, attempt: State, is_ok: bool) -> BoxFuture<'_, Result<bool, MapError>> {
        Box::pin(async move {
            self.last = attempt;
            let outcome = self.commit(is_ok).await?;
            self.record_progress();
            match outcome {
                Outcome::Final => return Ok(true),
                Outcome::Conflicted => self.conflicts += 1,
                Outcome::Yielded => {}
            }
            if Instant::now() >= self.deadline {
                return Err(MapError::from(lost_conflicts(&self.changed, self.timeout, self.conflicts)));
            }
            self.queue(outcome).await?;
            Ok(false)
        })
    }

    /// Reads the named keys, or those of the earlier attempts, with at most one request.
    async fn read_ahead(&mut self) -> Result<Option<Snapshot>, Error> {
        let left = self.deadline.saturating_duration_since(Instant::now());
        let current = self.current.take();
        let has_keys = !self.keys.read.is_empty();
        if self.conflicts >= CONFLICTS_BEFORE_TURN && (has_keys || !self.ranges.is_empty()) {
            let keys = self.last.with_additions(&self.keys);
            return self.client.take_turn(&keys, &self.ranges, left).await.map(Some);
        }
        if current.is_some() || !has_keys {
            return Ok(current);
        }
        if !self.are_keys_named {
            return self.client.get_from_maps(&self.keys.read, left).await.map(Some);
        }
        // Unlike a read of several maps, this one shares the pipeline with other calls.
        let get = self.client.get_many(self.keys.read.iter().map(|(_, key)| key.clone()));
        let got = get.timeout(left).await?;
        self.record_progress();
        Ok(Some(Snapshot { revision: got.revision, entries: got.entries, ..Snapshot::default() }))
    }

    /// Commits the last attempt if it may. Its turn ends in any case.
    async fn commit(&mut self, is_ok: bool) -> Result<Outcome, MapError> {
        let turn = self.turn.take();
        match self.last.interruption.clone() {
            Some(Interruption::Failed(error)) => return Err(error.into()),
            Some(Interruption::Conflict { changed, .. }) => {
                self.changed.extend(changed);
                return Ok(Outcome::Conflicted);
            }
            None if !is_ok => return Ok(Outcome::Final),
            None if Instant::now() >= self.deadline => return Err(self.late()),
            None => self.last.check_nothing_is_lost()?,
        }
        let Some(mut maps) = self.last.to_commit() else {
            drop(turn);
            self.check_lock().await?;
            return Ok(Outcome::Final);
        };
        if self.client.queues().would_overtake(&self.last.keys().written, self.place.as_ref()) {
            return Ok(Outcome::Yielded);
        }
        let committed = if self.are_keys_named {
            self.client.commit_in_map(maps.remove(0), &self.keys.read, turn).await?
        } else {
            self.client.commit_to_maps(fenced(maps, self.lock), self.last.ranges.clone(), turn).await?
        };
        let CommitOutcome::Conflict(current) = committed else { return Ok(Outcome::Final) };
        if let Some(current) = &current {
            self.note_changed(current);
        }
        self.current = current;
        // A failed commit does not say which of its conditions has failed.
        self.check_lock().await?;
        Ok(Outcome::Conflicted)
    }

    /// Adds the keys and ranges of the last attempt, and waits behind the calls of this client that use these keys.
    async fn queue(&mut self, outcome: Outcome) -> Result<(), Error> {
        let used = self.last.keys();
        let Keys { read, written } = &mut self.keys;
        // A key that is only written may be new in each attempt, so it is no reason to queue again.
        let reads_more = used.read.iter().any(|name| read.binary_search(name).is_err());
        // The keys that earlier attempts have read stay, since a closure may alternate between two sets.
        written.retain(|name| read.binary_search(name).is_ok());
        self.keys.add(used);
        add_ranges(&mut self.ranges, &self.last);
        if self.place.is_some() && !reads_more && outcome != Outcome::Yielded {
            return Ok(());
        }
        // The call leaves its old place first, or it would wait for itself.
        self.place = None;
        let client: &'a Client = self.client;
        let waiting = client.queues().wait(self.keys.clone(), self.timeout);
        self.place = timeout_at(self.deadline, waiting).await.ok().flatten();
        if self.place.is_none() {
            let names = if self.keys.written.is_empty() { &self.keys.read } else { &self.keys.written };
            return Err(timed_out(names, self.timeout, "it has waited behind other calls of this client"));
        }
        Ok(())
    }

    /// Fails if the lock is lost. No holder gets an earlier token again, so a lock that passes was held all the time.
    async fn check_lock(&self) -> Result<(), Error> {
        let Some(lock) = self.lock else { return Ok(()) };
        match lock.client().get(lock.key().clone()).timeout(self.timeout).await? {
            Some(entry) if entry.revision == lock.token() => Ok(()),
            _ => Err(lock.report_loss("so nothing was written")),
        }
    }

    /// Notes which keys differ in `now` from what the last attempt has read.
    fn note_changed(&mut self, now: &Snapshot) {
        self.changed.extend(self.last.changed_among(&self.keys.read, &now.entries));
    }

    fn record_progress(&self) {
        self.place.iter().for_each(Place::record_progress);
    }

    /// The error of a closure that has not ended by the deadline.
    fn late(&self) -> MapError {
        match self.conflicts {
            0 => closure_is_late(self.timeout),
            conflicts => lost_conflicts(&self.changed, self.timeout, conflicts).into(),
        }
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

/// Adds the ranges that an attempt has asked for to those of the next turn. The oldest ones make room.
fn add_ranges(ranges: &mut Vec<MapRange>, attempt: &State) {
    for (map, range) in &attempt.asked {
        let range = MapRange { start: range.start.clone(), end: range.end.clone(), map: map.to_string() };
        ranges.retain(|earlier| *earlier != range);
        ranges.push(range);
    }
    ranges.drain(..ranges.len().saturating_sub(RANGES_MAX));
}
