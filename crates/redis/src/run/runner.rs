//! What the commands of all connections share while they run: lanes, reserved keys, blocked commands, memory, and the
//! threads of scripts. A *unit* is one command, script or transaction.

use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use raftmap_node::node::Change;
use raftmap_redis_data::draft::KeptRanks;
use raftmap_redis_data::limits::Limits;
use raftmap_redis_data::source::DATABASES;
use raftmap_state::locked;
use tokio::sync::{Semaphore, oneshot};

use super::execute::Check;
use super::lanes::Lanes;
use super::progress::Progress;
use super::reservations::Reservations;
use super::serving::SharedWaiters;
use super::watched::WatchedKeys;
use crate::host::{CommitName, Server, now, scaled};
use crate::lasting::Lasting;
use crate::map::databases::Databases;
use crate::map::{CommitOutcome, Map, MapError};
use crate::relay::Relay;
use crate::unit::Unit;

/// The maximum number of threads that run scripts, with ample memory. A small script does not claim its memory.
const SCRIPT_THREADS_MAX: usize = 32;
/// How many units of medium size run at once, besides one large unit.
const MEDIUM_UNITS_MAX: usize = 2;
/// For how many keys the waiters are woken at once. Each takes about 14 KiB meanwhile.
const WAKES_MAX: usize = 512;

/// The shortest recent commit shows the distance between the servers, and the time of a sync.
type CommitTime = raftmap_node::RecentMin<Duration, 1>;

/// With shorter commits, overlapping drafts would cost more processor time than they save.
fn if_long(time: &CommitTime) -> Option<Duration> {
    time.shortest().filter(|shortest| *shortest >= Duration::from_millis(2))
}

pub(crate) struct Runner {
    pub(super) server: Arc<Server>,
    pub(super) databases: Databases,
    pub(super) relay: Arc<Relay>,
    pub(super) limits: Limits,
    of_databases: [OfDatabase; DATABASES],
    lasting_bytes: Arc<AtomicUsize>,
    pub(super) wakes: Semaphore,
    pub(super) kept_ranks: Arc<KeptRanks>,
    pub(super) script_threads: Semaphore,
    pub(super) reservations: Arc<Reservations>,
    pub(super) medium_units: Semaphore,
    pub(super) large_units: Semaphore,
    commit_time: Mutex<CommitTime>,
}

pub(super) struct OfDatabase {
    lanes: Mutex<Lanes<Job>>,
    pub(super) waiters: SharedWaiters,
    pub(super) watched: WatchedKeys,
}

/// Consecutive units that wait in a lane.
pub(super) struct Job {
    pub(super) units: Vec<Arc<Unit>>,
    pub(super) results: oneshot::Sender<Progress>,
    pub(super) deadline: Instant,
    pub(super) may_forward: bool,
    /// Whether its batch was given up once, in favor of another one. That is not repeated, so that it cannot starve.
    pub(super) has_yielded: bool,
    /// Whether its draft was discarded while the drafts of its lane overlapped.
    pub(super) has_failed_overlap: bool,
}

impl Job {
    pub(super) fn new(
        units: &[Arc<Unit>],
        deadline: Instant,
        may_forward: bool,
    ) -> (Self, oneshot::Receiver<Progress>) {
        let (results, receiver) = oneshot::channel();
        let units = units.to_vec();
        let job =
            Self { units, results, deadline, may_forward, has_yielded: false, has_failed_overlap: false };
        (job, receiver)
    }

    /// Whether its time is over, unless it `is_sure_to_run`, or its client has disconnected.
    pub(super) fn is_overdue_or_abandoned(&self, now: Instant, is_sure_to_run: impl Fn() -> bool) -> bool {
        // A draft can be discarded through the fault of an earlier one. That earns one more attempt, however late.
        (self.deadline <= now && !self.has_failed_overlap && !is_sure_to_run()) || self.results.is_closed()
    }

    /// Tells the client, unless it has disconnected.
    pub(super) fn end(self, progress: Progress) {
        drop(self.results.send(progress));
    }
}

impl Runner {
    pub(crate) fn new(server: Arc<Server>, databases: Databases, relay: Arc<Relay>, limits: Limits) -> Self {
        let lasting_bytes = Arc::default();
        let new = |_| OfDatabase {
            lanes: Mutex::new(Lanes::new()),
            waiters: SharedWaiters::new(Lasting::new(&lasting_bytes)),
            watched: WatchedKeys::default(),
        };
        Self {
            of_databases: std::array::from_fn(new),
            lasting_bytes,
            wakes: Semaphore::new(WAKES_MAX),
            server,
            databases,
            relay,
            limits,
            kept_ranks: Arc::new(KeptRanks::new(scaled(KeptRanks::FULL_BYTES))),
            script_threads: Semaphore::new(scaled(SCRIPT_THREADS_MAX)),
            reservations: Arc::default(),
            medium_units: Semaphore::new(MEDIUM_UNITS_MAX),
            large_units: Semaphore::new(1),
            commit_time: Mutex::default(),
        }
    }

    /// An empty share of the memory for waits and subscriptions.
    pub(crate) fn lasting(&self) -> Lasting {
        Lasting::new(&self.lasting_bytes)
    }

    pub(super) fn of(&self, database: usize) -> &OfDatabase {
        &self.of_databases[database]
    }

    /// The time of a commit, if it is so long that the drafts of a lane should overlap.
    pub(super) fn long_commit_time(&self) -> Option<Duration> {
        if_long(&locked(&self.commit_time))
    }

    /// Makes the results of a draft count: commits its transaction, or confirms that what it has read is current.
    pub(super) async fn commit(
        &self,
        map: &Map,
        check: Check,
        name: Option<&CommitName>,
    ) -> Result<CommitOutcome, MapError> {
        let txn = match check {
            Check::Needless => return Ok(CommitOutcome::NothingToWrite),
            Check::States(states) => return map.verify(states).await,
            Check::Impossible => return Ok(CommitOutcome::Conflict),
            Check::Commit(txn) => txn,
        };
        let sent = now();
        let outcome = map.commit(Change::Packed(txn), name).await?;
        let ended = now();
        let ended_ms = u64::try_from((ended - self.server.began).as_millis()).unwrap_or(u64::MAX);
        locked(&self.commit_time).add(ended - sent, ended_ms);
        Ok(outcome)
    }
}

impl OfDatabase {
    pub(super) fn lanes(&self) -> MutexGuard<'_, Lanes<Job>> {
        locked(&self.lanes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_short_commit_counts_for_up_to_two_periods() {
        let mut time = CommitTime::default();
        let mut record = |at_ms: u64, ms| {
            time.add(Duration::from_millis(ms), at_ms + ms);
            if_long(&time).map(|time| time.as_millis())
        };
        assert_eq!([record(0, 30), record(100, 20), record(200, 1)], [Some(30), Some(20), None]);
        assert_eq!([record(6_000, 20), record(12_000, 30)], [None, Some(20)]);
    }
}
