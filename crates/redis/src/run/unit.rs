//! What runs atomically: a command, a script, or a transaction.

use std::sync::Arc;

use bytes::Bytes;

use super::direct::Direct;
use crate::command::{Command, Outcome};
use crate::draft::{Draft, KeyState};
use crate::map::MapError;
use crate::refusal::Refusal;
use crate::reply::Reply;
use crate::script::ScriptCall;

/// The replies to the tasks of a unit; `None` if a watched key has changed.
pub(crate) type UnitResult = Result<Option<Vec<Reply>>, MapError>;

/// A command, a script or a transaction of one client, with the keys that it has watched.
pub(crate) struct Unit {
    pub(crate) tasks: Vec<Task>,
    pub(crate) watched: Vec<(Bytes, KeyState)>,
}

pub(crate) enum Task {
    Command(Step),
    Script(Arc<ScriptCall>),
    /// A script in a transaction that was rejected. The other tasks still run.
    Refused(Refusal),
}

/// A command on keys, with its arguments.
pub(crate) struct Step {
    pub(super) command: &'static Command,
    pub(super) words: Vec<Bytes>,
    pub(super) direct: Option<Direct>,
}

impl Step {
    pub(crate) fn new(command: &'static Command, words: Vec<Bytes>) -> Self {
        Self { command, direct: Direct::of(command, &words), words }
    }

    pub(super) fn run(&self, draft: &mut Draft) -> Outcome {
        self.command.run_on(draft, &self.words)
    }
}

impl Unit {
    pub(crate) fn of(task: Task) -> Self {
        Self { tasks: vec![task], watched: Vec::new() }
    }

    pub(super) fn steps(&self) -> impl Iterator<Item = &Step> {
        self.tasks.iter().filter_map(|task| if let Task::Command(step) = task { Some(step) } else { None })
    }

    fn scripts(&self) -> impl Iterator<Item = &ScriptCall> {
        self.tasks.iter().filter_map(|task| if let Task::Script(call) = task { Some(&**call) } else { None })
    }

    /// The keys that the client has named. Scripts may use others.
    pub(super) fn keys(&self) -> impl Iterator<Item = &Bytes> {
        let of_steps = self.steps().flat_map(|step| step.command.keys.of(&step.words));
        of_steps
            .chain(self.scripts().flat_map(|call| &call.keys))
            .chain(self.watched.iter().map(|(key, _)| key))
    }

    pub(super) fn writes(&self) -> bool {
        self.steps().any(|step| step.command.writes) || self.scripts().any(|call| call.writes)
    }

    pub(super) fn has_scripts(&self) -> bool {
        self.scripts().next().is_some()
    }

    /// Whether it can run without reading first.
    pub(super) fn is_direct(&self) -> bool {
        self.watched.is_empty()
            && self.tasks.iter().all(|task| matches!(task, Task::Command(step) if step.direct.is_some()))
    }

    /// About how many rows it reads.
    pub(super) fn rows(&self) -> usize {
        /// More than a thread that serves clients should read.
        const MANY: usize = 1000;
        let of_step =
            |step: &Step| if step.command.reads_ranges { MANY } else { step.words.len().div_ceil(2) };
        self.watched.len() + self.steps().map(of_step).sum::<usize>()
    }

    /// The size of its arguments.
    pub(super) fn bytes(&self) -> usize {
        let of_scripts = self.scripts().flat_map(|call| call.keys.iter().chain(&call.arguments));
        self.steps().flat_map(|step| &step.words).chain(of_scripts).map(Bytes::len).sum()
    }
}
