//! A follower's link to its leader.
//!
//! A unit whose reply is lost is not repeated. That would be safe only if the log stored every reply.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use foldhash::HashMap;
use raftmap_state::locked;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use super::messages::ToLeader;
use super::transport::Outbox;
use super::units::Tables;
use crate::map::MapError;
use crate::unit::{Unit, UnitResult};

pub(crate) struct Link {
    outbox: Outbox,
    requests: Mutex<Requests>,
    takes_all: AtomicBool,
}

#[derive(Default)]
struct Requests {
    sender: Tables,
    last_number: u64,
    unanswered: HashMap<u64, oneshot::Sender<Vec<UnitResult>>>,
    is_closed: bool,
}

type Answer = oneshot::Receiver<Vec<UnitResult>>;

fn lost() -> UnitResult {
    Err(MapError::Unknown("the link to the leader was lost".to_owned()))
}

/// Ends the wait of a request on drop.
struct Leaving<'a>(&'a Link, u64);

impl Drop for Leaving<'_> {
    fn drop(&mut self) {
        let mut requests = locked(&self.0.requests);
        if requests.unanswered.contains_key(&self.1) {
            self.0.outbox.send(ToLeader::Leave.encode(self.1, &mut requests.sender));
        }
    }
}

impl Link {
    pub(super) fn new(outbox: Outbox) -> Self {
        Self { outbox, requests: Mutex::default(), takes_all: AtomicBool::new(false) }
    }

    /// Whether the leader wants all writes, and can still be reached.
    pub(super) fn takes_all(&self) -> bool {
        self.takes_all.load(Ordering::Relaxed) && self.outbox.is_open() && !locked(&self.requests).is_closed
    }

    pub(super) fn set_takes_all(&self, takes_all: bool) {
        self.takes_all.store(takes_all, Ordering::Relaxed);
    }

    /// `None`: it was not sent.
    fn request(&self, message: &ToLeader) -> Option<(u64, Answer)> {
        if let ToLeader::Run(_, units) = message {
            // The answer may wait for memory.
            units.iter().for_each(|unit| unit.release_memory());
        }
        let mut requests = locked(&self.requests);
        requests.last_number += 1;
        let (number, (sender, answer)) = (requests.last_number, oneshot::channel());
        (!requests.is_closed && self.outbox.send(message.encode(number, &mut requests.sender))).then(|| {
            requests.unanswered.insert(number, sender);
            (number, answer)
        })
    }

    /// Lets the leader do what [`crate::run::run`] does. `None`: the units have had no effect, and are to run here.
    pub(crate) async fn run(&self, database: usize, units: &[Arc<Unit>]) -> Option<Vec<UnitResult>> {
        // A unit that may have to run again goes alone, so that no later one takes effect before it.
        let alone = units.iter().position(|unit| unit.witness.may_return());
        let units = &units[..alone.map_or(units.len(), |nth| nth.max(1))];
        let (_, answer) = self.request(&ToLeader::Run(database, units.to_vec()))?;
        let is_prefix = |results: &Vec<_>| (1..=units.len()).contains(&results.len());
        let results = answer.await.ok().filter(is_prefix).unwrap_or_else(|| vec![lost()]);
        if alone == Some(0) && matches!(results[0], Ok(None)) {
            units[0].witness.returned();
            return None;
        }
        Some(results)
    }

    /// Lets the leader do what [`crate::run::wait_here`] does. `None`: nothing was sent.
    pub(crate) async fn wait(
        &self,
        database: usize,
        unit: &Arc<Unit>,
        leave: &CancellationToken,
    ) -> Option<UnitResult> {
        let (number, mut answer) = self.request(&ToLeader::Wait(database, Arc::clone(unit)))?;
        let leaving = Leaving(self, number);
        let early = leave.run_until_cancelled(&mut answer).await;
        drop(leaving);
        let answer = if let Some(answer) = early { answer } else { answer.await };
        Some(answer.ok().and_then(|mut results| results.pop()).unwrap_or_else(lost))
    }

    /// Passes on the answer to a request.
    pub(super) fn answer(&self, number: u64, results: Vec<UnitResult>) {
        // The client may have disconnected.
        drop(locked(&self.requests).unanswered.remove(&number).map(|to| to.send(results)));
    }

    /// Sends no further request.
    pub(super) fn drain(&self) {
        locked(&self.requests).is_closed = true;
    }

    pub(super) fn is_drained(&self) -> bool {
        let requests = locked(&self.requests);
        requests.is_closed && requests.unanswered.is_empty()
    }

    /// The outcome of all unanswered requests is then unknown.
    pub(super) fn close(&self) {
        *locked(&self.requests) = Requests { is_closed: true, ..Requests::default() };
    }
}
