//! Serves blocked commands on a draft, right after the unit that has brought what they wait for. So a push and its pop
//! share a log entry.

use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use raftmap_redis_data::command::{Wait, Wanted};
use raftmap_redis_data::draft::Draft;
use raftmap_redis_data::refusal::Refusal;
use raftmap_redis_data::reply::Reply;
use raftmap_state::locked;
use tokio::sync::{Notify, oneshot};

use super::waiters::Waiters;
use crate::lasting::Lasting;
use crate::map::MapError;
use crate::unit::{Unit, UnitResult, WaiterId};

/// One draft serves at most so many waiters, with replies of about this size. The change of their key wakes the others.
const SERVED_MAX: usize = 1024;
const BYTES_MAX: usize = 1 << 20;

pub(super) struct Waiter {
    /// It has one command.
    pub(super) unit: Arc<Unit>,
    /// Dropping it tells the client that nothing was taken.
    pub(super) result: oneshot::Sender<UnitResult>,
    /// Makes it look at its keys again.
    pub(super) missed: Arc<Notify>,
}

#[derive(Clone)]
pub(super) struct SharedWaiters(Arc<(Mutex<Waiters<Waiter>>, Lasting)>);

impl SharedWaiters {
    pub(super) fn new(memory: Lasting) -> Self {
        Self(Arc::new((Mutex::new(Waiters::new()), memory)))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Waiters<Waiter>> {
        locked(&self.0.0)
    }

    /// Adds a waiter, if there is memory for it.
    pub(super) fn add(&self, wait: &Wait, waiter: Waiter) -> Result<WaiterId, Refusal> {
        let mut waiters = self.lock();
        let bytes = waiters.bytes_for(&wait.keys);
        self.0.1.grow(bytes, bytes)?;
        Ok(waiters.add(wait.keys.clone(), &wait.wanted, waiter))
    }

    /// Drops a waiter, and releases the memory of all that are gone.
    pub(super) fn withdraw(&self, id: WaiterId) {
        let mut waiters = self.lock();
        waiters.withdraw(id);
        self.0.1.shrink_to(waiters.bytes());
    }

    fn release(&self, id: WaiterId) {
        self.lock().release(id).inspect(|waiter| waiter.missed.notify_one());
    }
}

/// The waiters that a draft has served. If it is dropped, they go on waiting in their places.
pub(super) struct Serving {
    waiters: SharedWaiters,
    served: Vec<(WaiterId, Vec<Reply>)>,
    bytes: usize,
}

impl Serving {
    pub(super) fn new(waiters: SharedWaiters) -> Self {
        Self { waiters, served: Vec::new(), bytes: 0 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.served.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.served.len() >= SERVED_MAX || self.bytes >= BYTES_MAX
    }

    /// Runs the command of a claimed waiter. Returns whether that has a result.
    fn run(&mut self, draft: &mut Draft, id: WaiterId, unit: &Unit) -> bool {
        let mut replies = Vec::new();
        unit.steps().for_each(|step| step.run(draft, unit.needs_receipt, &mut replies));
        if replies.iter().all(Reply::is_null) {
            self.waiters.release(id);
            return false;
        }
        #[cfg(test)]
        super::simulation::trace::waiter(unit, draft.now_ms());
        self.bytes += replies.iter().map(Reply::bytes).sum::<usize>();
        self.served.push((id, replies));
        true
    }

    /// Serves the waiters of `keys`, and then those of all keys that have changed, as long as they find something.
    pub(super) fn serve(&mut self, draft: &mut Draft, keys: &[Bytes]) {
        let mut keys = keys.to_vec();
        loop {
            keys.extend(draft.take_changed_keys());
            if keys.is_empty() {
                break;
            }
            draft.retry(|draft| keys.drain(..).for_each(|key| self.serve_key(draft, &key)));
        }
    }

    fn serve_key(&mut self, draft: &mut Draft, key: &Bytes) {
        let all = self.waiters.lock().wanted_at(key);
        for wanted in all {
            let mut last = 0;
            // A group also ends the wait when it is gone.
            while !self.is_full() && !matches!(wanted, Wanted::Element(kind) if draft.kind(key) != Some(kind))
            {
                let next = self
                    .waiters
                    .lock()
                    .claim_next(key, &wanted, last)
                    .map(|(id, it)| (id, Arc::clone(&it.unit)));
                let Some((id, _)) = next.filter(|(id, unit)| self.run(draft, *id, unit)) else { break };
                last = id;
            }
        }
    }

    /// Runs the command of a new waiter, after those of all earlier ones. That reveals its errors.
    pub(super) fn try_first(&mut self, draft: &mut Draft, id: WaiterId) {
        let unit =
            (!self.is_full()).then(|| self.waiters.lock().claim(id).map(|waiter| Arc::clone(&waiter.unit)));
        if unit.flatten().is_some_and(|unit| self.run(draft, id, &unit)) {
            self.serve(draft, &[]);
        }
    }

    /// Gives the waiters their replies, or the error of the draft's transaction.
    pub(super) fn finish(mut self, error: Option<&MapError>) {
        for (id, replies) in std::mem::take(&mut self.served) {
            let waiter = self.waiters.lock().remove(id);
            // It is only gone if its server is cut off.
            drop(waiter.map(|waiter| {
                waiter.result.send(error.map_or(Ok(Some(replies)), |error| Err(error.clone())))
            }));
        }
    }
}

impl Drop for Serving {
    fn drop(&mut self) {
        self.served.iter().for_each(|(id, _)| self.waiters.release(*id));
    }
}
