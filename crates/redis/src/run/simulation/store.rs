//! The real state machine, in memory.

use std::sync::Arc;

use bytes::Bytes;
use raftmap::state::live::{Body, Command};
use raftmap::state::validate::RequestLimits;
use raftmap::state::{Answer, MapName, MemoryEngine, Operation, StateMachine, Tracked};
use raftmap_raft::{Entry, GroupId, LogIndex, Payload, Term};
use raftmap_redis_data::draft::{Draft, KeyState, Uncommitted};
use raftmap_redis_data::source::ViewSource;

use crate::run::execute::{Achieved, Executed, Execution, Replies};
use crate::run::reservations::Earlier;
use crate::run::serving::Serving;
use crate::unit::Unit;

pub(super) const START_MS: u64 = 1_000_000;

/// The time of an entry.
#[derive(Clone, Copy)]
pub(super) struct Stamp {
    pub(super) time_ms: u64,
    pub(super) holds_expiry: bool,
}

impl Stamp {
    pub(super) const START: Self = Self { time_ms: START_MS, holds_expiry: false };

    pub(super) fn encode(self, body: Body) -> Bytes {
        Command { stamped_time_ms: Some(self.time_ms), trace: None, body }
            .encode_as_leader(None, self.holds_expiry)
    }
}

/// A state machine with its log.
pub(super) struct Store(StateMachine<MemoryEngine>, Vec<Entry>);

impl Store {
    pub(super) fn new() -> Self {
        Self(StateMachine::open(MemoryEngine::new(), GroupId::DEFAULT).unwrap(), Vec::new())
    }

    pub(super) fn apply(&mut self, body: Body, stamp: Stamp) -> Option<Answer> {
        let payload = Payload::Command(stamp.encode(body));
        let entry = Entry { term: Term(1), index: self.0.applied().index.next(), payload };
        self.1.push(entry.clone());
        self.0.apply(&[entry]).unwrap().remove(0).result.ok()
    }

    pub(super) fn catch_up(&mut self, leader: &Self, to: LogIndex) {
        let [from, to] = [self.0.applied().index, to].map(|index| usize::try_from(index.0).unwrap());
        self.0.apply(&leader.1[from.min(to)..to]).unwrap();
    }

    pub(super) fn applied(&self) -> LogIndex {
        self.0.applied().index
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.0.log_time_ms()
    }

    pub(super) fn state_of(&self, key: &Bytes) -> KeyState {
        self.draft(self.now_ms()).read_state(key).unwrap().0
    }

    pub(super) fn track(&self, keys: &[Bytes]) -> Tracked {
        self.0.reader().track(&MapName::default(), keys)
    }

    pub(super) fn draft(&self, now_ms: u64) -> Draft {
        let source = ViewSource::new(Box::new(self.0.reader().open_element_view().unwrap()));
        Draft::new(Arc::new(source), 0, RequestLimits::default(), now_ms)
    }

    /// Runs and commits one unit, without letting time pass. Also returns what it has written.
    pub(super) fn run(&mut self, unit: &Arc<Unit>, now_ms: u64) -> (Replies, Vec<Operation>) {
        let attempt = Attempt { is_fresh: true, has_conflicted: false, predecessors: None };
        let Executed { achieved: Achieved::Replies(mut replies), txn, .. } =
            execute(std::slice::from_ref(unit), self.draft(now_ms), attempt, None)
        else {
            panic!("no field expires")
        };
        let Some(txn) = txn else { return (replies.remove(0), Vec::new()) };
        let mut commit = txn.into_commit(MapName::default()).unwrap();
        commit.unwritten = None;
        let (operations, stamp) = (commit.operations(), Stamp { time_ms: self.now_ms(), holds_expiry: true });
        assert!(self.apply(Body::Commit(commit.into()), stamp).unwrap().into_txn().succeeded);
        (replies.remove(0), operations.unwrap())
    }
}

/// See [`Execution`].
pub(super) struct Attempt {
    pub(super) is_fresh: bool,
    pub(super) has_conflicted: bool,
    pub(super) predecessors: Option<Vec<Arc<Uncommitted>>>,
}

pub(super) fn execute(
    units: &[Arc<Unit>],
    draft: Draft,
    attempt: Attempt,
    serving: Option<Serving>,
) -> Executed {
    let Attempt { is_fresh, has_conflicted, predecessors } = attempt;
    let (earlier, cursors) = (Earlier::default(), Arc::default());
    let execution =
        Execution { serving, earlier, is_fresh, has_conflicted, cursors, predecessors, is_in_place: false };
    execution.run(units, draft, None).unwrap_or_else(|_| panic!("the units are small"))
}
