//! The real state machine, in memory.

use std::sync::Arc;

use bytes::Bytes;
use raftmap_raft::{Entry, GroupId, LogIndex, Payload, Term};
use raftmap_redis_data::draft::{Draft, KeyState};
use raftmap_redis_data::source::{Source, ViewSource};
use raftmap_state::validate::RequestLimits;
use raftmap_state::{Answer, ElementView, MapName, MemoryEngine, Refusal, StateMachine, Tracked};

pub(super) struct Store(StateMachine<MemoryEngine>);

/// A store at one revision.
#[derive(Clone)]
pub(super) struct View {
    source: Arc<dyn Source>,
    pub(super) log_time_ms: u64,
}

impl Store {
    pub(super) fn new() -> Self {
        Self(StateMachine::open(MemoryEngine::new(), GroupId::DEFAULT).unwrap())
    }

    /// Applies an encoded command as the next entry.
    pub(super) fn apply(&mut self, command: Bytes) -> Result<Answer, Refusal> {
        let entry = Entry { term: Term(1), index: self.applied().next(), payload: Payload::Command(command) };
        self.0.apply(&[entry]).unwrap().remove(0).result
    }

    pub(super) fn applied(&self) -> LogIndex {
        self.0.applied().index
    }

    pub(super) fn log_time_ms(&self) -> u64 {
        self.0.log_time_ms()
    }

    pub(super) fn next_deadline_ms(&self) -> Option<u64> {
        self.0.next_deadline_ms()
    }

    pub(super) fn track(&self, map: &MapName, keys: &[Bytes]) -> Tracked {
        self.0.reader().track(map, keys)
    }

    pub(super) fn elements(&self) -> ElementView<MemoryEngine> {
        self.0.reader().open_element_view().unwrap()
    }

    pub(super) fn view(&self) -> View {
        View { source: Arc::new(ViewSource::new(Box::new(self.elements()))), log_time_ms: self.log_time_ms() }
    }
}

impl View {
    pub(super) fn draft(&self, now_ms: u64) -> Draft {
        Draft::new(Arc::clone(&self.source), 0, RequestLimits::default(), now_ms)
    }

    pub(super) fn state_of(&self, key: &Bytes) -> KeyState {
        self.draft(self.log_time_ms).read_state(key).0
    }
}
