//! Updates of one key. Those that wait for the same key share a read and a commit.
//!
//! Each update is applied once, to the result of the one before it. No caller gets a result before the shared commit has
//! succeeded, not even an error of its own closure.
//!
//! For example, three updates of one client each add 1 to a key that has the value 5. The first one *drives*: it reads 5,
//! and computes 6. It sends 6 to its first passenger, which replies 7, and 7 to the second, which replies 8. One commit
//! writes 8, and the calls return 6, 7 and 8. After a conflict, all three closures run again. If the servers refuse the
//! value, for example as too large, each update tries alone, so that only the one that has caused the refusal fails.

use std::time::Duration;

use bytes::Bytes;
use futures::future::OptionFuture;
use raftmap_proto::v1::failure::Code;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::attempts::Attempts;
use super::changes::Change;
use super::error::{closure_is_late, timed_out};
use super::{AsKey, Key, Map, MapError};
use crate::client::Client;
use crate::error::{Cause, Error};
use crate::outside::outside_transaction;
use crate::passengers::{Passenger, Step, Ticket, Updated};
use crate::queues::{Keys, Name};

/// A commit takes no further passengers beyond these limits. The longer its closures run, the likelier is a conflict.
const PASSENGERS_MAX: usize = 1024;
const BOARDING_TIME_MAX: Duration = Duration::from_millis(50);

impl<K: Key, V: 'static> Map<K, V> {
    /// Replaces the value of `key` by the result of `change`, atomically and once. Returns the new value. The key keeps
    /// its expiry time, and the value keeps the fields that `V` does not know.
    ///
    /// `change` runs again if another client has changed the key meanwhile, so it should have no other effects.
    ///
    /// The updates of one client that wait for the same key run one after the other, and share one write. The timeout
    /// includes that wait.
    ///
    /// # Errors
    /// Nothing is written if the stored value has another type, if its unknown fields cannot be kept, or after the
    /// timeout. A write with an [unknown outcome](MapError::maybe_applied) is not repeated: the call fails.
    pub async fn update(
        &self,
        key: impl AsKey<K>,
        change: impl FnMut(Option<V>) -> V,
    ) -> Result<V, MapError> {
        self.update_stored(key.to_stored().into(), None, change).await
    }

    /// Like [`Self::update`], but the key expires `ttl` after this write.
    pub async fn update_with_ttl(
        &self,
        key: impl AsKey<K>,
        ttl: Duration,
        change: impl FnMut(Option<V>) -> V,
    ) -> Result<V, MapError> {
        self.update_stored(key.to_stored().into(), Some(ttl), change).await
    }

    async fn update_stored(
        &self,
        key: Bytes,
        ttl: Option<Duration>,
        mut change: impl FnMut(Option<V>) -> V,
    ) -> Result<V, MapError> {
        let (client, name) = (&self.client, &self.name(key.clone()));
        // Requests check this too, but a passenger makes none.
        client.check_outside_closure()?;
        let (timeout, closure) = (client.timeouts(None).call, client.closure());
        let deadline = Instant::now() + timeout;
        let apply = |stored: Option<&Bytes>| {
            let before = stored.map(|stored| self.decode_value(&key, stored)).transpose()?;
            let value = closure.call(|| change(before));
            if Instant::now() >= deadline {
                return Err(closure_is_late(timeout));
            }
            Ok(((self.encode_over(&key, stored, &value)?, ttl), value))
        };
        outside_transaction(Update { client, name, apply, deadline, is_alone: false }.run()).await
    }
}

struct Update<'a, F> {
    client: &'a Client,
    name: &'a Name,
    apply: F,
    deadline: Instant,
    is_alone: bool,
}

impl<T, F: FnMut(Option<&Bytes>) -> Result<(Updated, T), MapError>> Update<'_, F> {
    async fn run(mut self) -> Result<T, MapError> {
        let (client, names) = (self.client, std::slice::from_ref(self.name));
        loop {
            let mut ticket = (!self.is_alone).then(|| client.passengers().join(self.name));
            let called: OptionFuture<_> = ticket.as_mut().map(|ticket| ticket.steps.recv()).into();
            let place = timeout_at(
                self.deadline,
                client.queues().wait(Keys::updated(names), client.timeouts(None).call),
            );
            let result = tokio::select! {
                biased;
                Some(first) = called => match ticket {
                    Some(ticket) => self.ride(first, ticket).await,
                    None => None,
                },
                place = place => {
                    drop(ticket);
                    let Ok(Some(place)) = place else { return Err(self.late()) };
                    self.drive(|| place.record_progress()).await.transpose()
                }
            };
            if let Some(result) = result {
                return result;
            }
        }
    }

    fn late(&self) -> MapError {
        let cause = "it has waited behind other calls of this client";
        timed_out(std::slice::from_ref(self.name), self.client.timeouts(None).call, cause).into()
    }

    /// Follows the steps of another update. `None`: nothing was written, so start again.
    async fn ride(&mut self, mut step: Option<Step>, mut ticket: Ticket<'_>) -> Option<Result<T, MapError>> {
        let mut result = None;
        loop {
            match step? {
                Step::Apply(..) if Instant::now() >= self.deadline => return Some(Err(self.late())),
                Step::Apply(stored, reply) => {
                    // Even an error counts only after the commit: the value may never be stored.
                    result = Some((self.apply)(stored.as_ref()).map(|(updated, value)| {
                        drop(reply.send(updated));
                        value
                    }));
                }
                Step::Done(committed) => return Some(committed.map_err(MapError::from).and(result?)),
                Step::TryAlone => {
                    self.is_alone = true;
                    return None;
                }
            }
            // This time runs out only if the caller of the driving update no longer polls it.
            let wait_max = 2 * self.client.timeouts(None).call;
            let Ok(next) = timeout_at(self.deadline + wait_max, ticket.steps.recv()).await else {
                return Some(Err(abandoned().into()));
            };
            step = next;
        }
    }

    /// Reads and commits, for the passengers too. `None`: nothing was written, so start again.
    async fn drive(&mut self, record_progress: impl Fn()) -> Result<Option<T>, MapError> {
        let attempts = Attempts::new(self.client, self.name.clone(), self.deadline);
        let mut trip = Trip { attempts, passengers: Vec::new(), is_sent: false };
        loop {
            let stored = trip.attempts.read().await?.map(|entry| entry.value);
            record_progress();
            let (mut updated, result) = match (self.apply)(stored.as_ref()) {
                Ok((updated, value)) => (Some(updated), Ok(value)),
                Err(error) if trip.passengers.is_empty() => return Err(error),
                Err(error) => (None, Err(error)),
            };
            self.apply_passengers(&mut trip.passengers, stored, &mut updated).await;
            let change = updated.map(|(value, ttl)| Change::Set(value, ttl.into()));
            let (is_shared, committed);
            (is_shared, (trip, committed)) = match trip.passengers.is_empty() {
                true => (false, trip.commit(change).await),
                // The passengers must learn the outcome even if this call is cancelled.
                false => (true, tokio::spawn(trip.commit(change)).await.map_err(|_| abandoned())?),
            };
            record_progress();
            match committed {
                Ok(false) => {}
                Ok(true) => return result.map(Some),
                Err(error) if is_shared && may_be_of_one(&error) => {
                    self.is_alone = true;
                    return Ok(None);
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Lets the passengers of earlier attempts change the value, and then further ones.
    async fn apply_passengers(
        // With `&self`, the future would be `Send` only for a closure that is `Sync`.
        &mut self,
        aboard: &mut Vec<Passenger>,
        stored: Option<Bytes>,
        updated: &mut Option<Updated>,
    ) {
        let (mut earlier, began) = (std::mem::take(aboard).into_iter(), Instant::now());
        // A passenger that is no longer polled costs half of the timeout, so that the others can still succeed.
        let wait_max = self.client.timeouts(None).call / 2;
        while aboard.len() < PASSENGERS_MAX
            && let Some(passenger) = earlier.next().or_else(|| {
                let has_room = !self.is_alone && began.elapsed() < BOARDING_TIME_MAX;
                has_room.then(|| self.client.passengers().next(self.name))?
            })
        {
            let (reply, replied) = oneshot::channel();
            let current = updated.as_ref().map(|(value, _)| value).or(stored.as_ref());
            drop(passenger.send(Step::Apply(current.cloned(), reply)));
            match tokio::time::timeout(wait_max, replied).await {
                Ok(Ok((value, ttl))) => *updated = Some((value, ttl.or(updated.take().and_then(|it| it.1)))),
                Ok(Err(_failed)) => {}
                Err(_) => continue,
            }
            aboard.push(passenger);
        }
    }
}

/// The attempts of an update with its passengers.
struct Trip {
    attempts: Attempts,
    passengers: Vec<Passenger>,
    is_sent: bool,
}

impl Trip {
    async fn commit(mut self, change: Option<Change>) -> (Self, Result<bool, Error>) {
        self.is_sent = true;
        let committed = self.attempts.commit(change).await;
        self.is_sent = false;
        match &committed {
            Ok(false) => {}
            Ok(true) => self.tell(|| Step::Done(Ok(()))),
            Err(error) if may_be_of_one(error) => self.tell(|| Step::TryAlone),
            // The passengers have timeouts of their own, so they start again.
            Err(error) if !error.maybe_applied() => self.passengers.clear(),
            Err(error) => self.tell(|| Step::Done(Err(error.clone()))),
        }
        (self, committed)
    }

    fn tell(&mut self, step: impl Fn() -> Step) {
        self.passengers.drain(..).for_each(|passenger| drop(passenger.send(step())));
    }
}

impl Drop for Trip {
    fn drop(&mut self) {
        if self.is_sent {
            self.tell(|| Step::Done(Err(abandoned())));
        }
    }
}

/// Whether the value of a single update may have caused the refusal of a shared commit.
fn may_be_of_one(error: &Error) -> bool {
    !error.maybe_applied() && matches!(error.cause().code, Some(Code::TOO_LARGE | Code::INVALID))
}

fn abandoned() -> Error {
    let reason = "the task that writes this update together with others has stopped".to_owned();
    Error::OutcomeUnknown(Box::new(Cause { reason, ..Cause::default() }))
}
