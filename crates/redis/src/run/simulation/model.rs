//! What Redis would do: it runs the units of the log one by one, and keeps each state that it passes.

use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use raftmap_raft::LogIndex;
use raftmap_redis_data::draft::KeyState;
use raftmap_state::{Body, Commit, MapName, Operation};

use super::leader::{Logged, encode_without_time};
use super::store::{Store, View};
use super::threads::Handle;
use super::trace::CallId;
use crate::run::Runner;
use crate::run::execute::{Achieved, Check, Executed, Execution, Replies};
use crate::run::reservations::Earlier;
use crate::run::script_host::{HostedInterpreter, Port};
use crate::unit::Unit;

/// The index of a state of the model.
pub(super) type Moment = usize;

/// A unit that has changed something.
pub(super) struct Effect {
    pub(super) call: Option<CallId>,
    /// The state on which it has run.
    pub(super) before: Moment,
    pub(super) replies: Replies,
}

struct State {
    view: View,
    /// The operations that have led to it.
    operations: Vec<Operation>,
}

pub(super) struct Model<'a> {
    /// Hosts the scripts.
    runner: &'a Runner,
    states: Vec<State>,
    /// The state after each entry of the log.
    after_entries: Vec<Moment>,
    pub(super) effects: Vec<Effect>,
}

fn changes_content(operation: &Operation, key: &Bytes) -> bool {
    match operation {
        Operation::Extend(_) | Operation::ExpireAt(_) => false,
        Operation::Rename(rename) if rename.to == key => true,
        _ => operation.key() == key,
    }
}

impl<'a> Model<'a> {
    pub(super) fn replay(log: &[Logged], runner: &'a Runner) -> Self {
        let mut store = Store::new();
        let mut model = Self { runner, states: Vec::new(), after_entries: Vec::new(), effects: Vec::new() };
        for logged in log {
            store.apply(logged.without_writes.clone()).unwrap();
            model.states.push(State { view: store.view(), operations: Vec::new() });
            for ran in &logged.committed {
                let before = model.last();
                let (replies, commit) = model.run(&ran.unit, &model.states[before].view, ran.now_ms);
                let Some(commit) = commit else { continue };
                let operations = commit.operations().unwrap();
                let body = Body::Commit(Commit { unwritten: None, ..commit }.into());
                assert!(store.apply(encode_without_time(body)).unwrap().into_txn().succeeded);
                model.states.push(State { view: store.view(), operations });
                model.effects.push(Effect { call: ran.call, before, replies });
            }
            model.after_entries.push(model.last());
        }
        model
    }

    /// Runs a unit alone. Returns its replies, and its changes.
    pub(super) fn run(&self, unit: &Arc<Unit>, view: &View, now_ms: u64) -> (Replies, Option<Commit>) {
        let execution = Execution {
            serving: None,
            earlier: Earlier::default(),
            is_fresh: true,
            has_conflicted: false,
            cursors: Arc::default(),
            predecessors: None,
            is_in_place: false,
        };
        let Runner { server, databases, .. } = self.runner;
        let port = Port { server: Arc::clone(server), databases: databases.clone(), runtime: Handle };
        let executed =
            execution.run(std::slice::from_ref(unit), view.draft(now_ms), Some(HostedInterpreter::new(port)));
        let Ok(Executed { achieved: Achieved::Replies(mut replies), check, .. }) = executed else {
            panic!("the model has no limits, and no field expires")
        };
        let commit =
            if let Check::Commit(txn) = check { txn.into_commit(MapName::default()).ok() } else { None };
        (replies.remove(0), commit)
    }

    /// Whether a unit would change nothing at this moment, and get these replies.
    pub(super) fn explains(&self, moment: Moment, unit: &Arc<Unit>, replies: &Replies) -> bool {
        let view = self.view(moment);
        matches!(self.run(unit, view, view.log_time_ms), (expected, None) if expected == *replies)
    }

    pub(super) fn last(&self) -> Moment {
        self.states.len() - 1
    }

    pub(super) fn after(&self, entry: LogIndex) -> Moment {
        self.after_entries[usize::try_from(entry.0).unwrap() - 1]
    }

    pub(super) fn view(&self, moment: Moment) -> &View {
        &self.states[moment].view
    }

    pub(super) fn state_of(&self, key: &Bytes, moment: Moment) -> KeyState {
        self.view(moment).state_of(key)
    }

    /// The operations between the first moment and the last.
    fn operations(&self, moments: RangeInclusive<Moment>) -> impl Iterator<Item = &Operation> {
        self.states[moments].iter().skip(1).flat_map(|state| &state.operations)
    }

    /// Whether a key was set, changed or deleted. That does not include its expiry.
    pub(super) fn was_written(&self, key: &Bytes, moments: RangeInclusive<Moment>) -> bool {
        self.operations(moments).any(|operation| changes_content(operation, key))
    }

    /// Whether anything has happened to a key.
    pub(super) fn was_touched(&self, key: &Bytes, moments: RangeInclusive<Moment>) -> bool {
        self.state_of(key, *moments.start()) != self.state_of(key, *moments.end())
            || self.operations(moments).any(|it| it.key() == key || changes_content(it, key))
    }
}
