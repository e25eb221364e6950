//! The real state machine, in memory and with a fixed time.

use std::sync::Arc;

use bytes::Bytes;
use raftmap::state::live::{Body, Command};
use raftmap::state::validate::RequestLimits;
use raftmap::state::{Answer, MapName, MemoryEngine, StateMachine};
use raftmap_raft::{Entry, GroupId, LogIndex, Payload, Term};
use raftmap_redis_data::draft::{Draft, KeyState, Uncommitted};
use raftmap_redis_data::source::ViewSource;

use crate::run::execute::{Achieved, Executed, Execution, Replies};
use crate::run::reservations::Earlier;
use crate::run::serving::Serving;
use crate::unit::Unit;

pub(super) const NOW_MS: u64 = 1_000_000;

/// A state machine with its log.
pub(super) struct Store(StateMachine<MemoryEngine>, Vec<Entry>);

impl Store {
    pub(super) fn new() -> Self {
        Self(StateMachine::open(MemoryEngine::new(), GroupId::DEFAULT).unwrap(), Vec::new())
    }

    pub(super) fn apply(&mut self, body: Body) -> Option<Answer> {
        let payload = Payload::Command(Command { stamped_time_ms: Some(NOW_MS), trace: None, body }.encode());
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

    pub(super) fn state_of(&self, key: &Bytes) -> KeyState {
        self.draft().read_state(key).unwrap().0
    }

    pub(super) fn draft(&self) -> Draft {
        let source = ViewSource::new(Box::new(self.0.reader().open_element_view().unwrap()));
        Draft::new(Arc::new(source), 0, RequestLimits::default(), NOW_MS)
    }

    /// Runs and commits one unit.
    pub(super) fn run(&mut self, unit: &Arc<Unit>) -> Replies {
        let Executed { achieved: Achieved::Replies(mut replies), txn, .. } =
            execute(std::slice::from_ref(unit), self.draft(), None, None)
        else {
            panic!("no field expires")
        };
        if let Some(txn) = txn {
            let commit = txn.into_commit(MapName::default()).unwrap();
            assert!(self.apply(Body::Commit(commit.into())).unwrap().into_txn().succeeded);
        }
        replies.remove(0)
    }
}

pub(super) fn execute(
    units: &[Arc<Unit>],
    draft: Draft,
    predecessors: Option<Vec<Arc<Uncommitted>>>,
    serving: Option<Serving>,
) -> Executed {
    let execution = Execution { serving, earlier: Earlier::default(), is_fresh: false, predecessors };
    execution.run(units, draft, None).unwrap_or_else(|_| panic!("the units are small"))
}
