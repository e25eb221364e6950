//! The updates of one client that wait for a key.
//!
//! The update that reaches the front of the key's queue takes the others along as *passengers*, so that they share its
//! read and its commit. `typed/update.rs` has an example.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};

use crate::error::Error;
use crate::queues::Name;

/// A new value, and its time to live if that changes.
pub(crate) type Updated = (Bytes, Option<Duration>);

/// What a passenger receives. Its closure may borrow from its caller, so it must run there.
pub(crate) enum Step {
    /// Run the closure on this value, and reply unless it fails.
    Apply(Option<Bytes>, oneshot::Sender<Updated>),
    /// The outcome of the commit.
    Done(Result<(), Error>),
    /// The commit was refused, perhaps because of another update.
    TryAlone,
}

/// If this is dropped without [`Step::Done`], nothing was written.
pub(crate) type Passenger = mpsc::UnboundedSender<Step>;

#[derive(Default)]
pub(crate) struct Passengers(Mutex<Waiting>);

#[derive(Default)]
struct Waiting {
    /// The passengers of each key, by the number of their arrival. A key without any has no entry.
    by_key: HashMap<Name, BTreeMap<u64, Passenger>>,
    arrivals: u64,
}

/// The place of an update among those that wait. It leaves when this is dropped.
pub(crate) struct Ticket<'a> {
    passengers: &'a Passengers,
    name: &'a Name,
    number: u64,
    pub(crate) steps: mpsc::UnboundedReceiver<Step>,
}

impl Passengers {
    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn join<'a>(&'a self, name: &'a Name) -> Ticket<'a> {
        let ((passenger, steps), mut waiting) = (mpsc::unbounded_channel(), self.waiting());
        waiting.arrivals += 1;
        let number = waiting.arrivals;
        waiting.by_key.entry(name.clone()).or_default().insert(number, passenger);
        Ticket { passengers: self, name, number, steps }
    }

    /// Takes the one that has waited longest.
    pub(crate) fn next(&self, name: &Name) -> Option<Passenger> {
        self.remove(name, |queue| queue.pop_first().map(|(_, passenger)| passenger))
    }

    fn remove(
        &self,
        name: &Name,
        choose: impl FnOnce(&mut BTreeMap<u64, Passenger>) -> Option<Passenger>,
    ) -> Option<Passenger> {
        let mut waiting = self.waiting();
        let queue = waiting.by_key.get_mut(name)?;
        let passenger = choose(queue);
        if queue.is_empty() {
            waiting.by_key.remove(name);
        }
        passenger
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        self.passengers.remove(self.name, |queue| queue.remove(&self.number));
    }
}
