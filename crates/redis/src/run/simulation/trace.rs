//! Tells which units are in a commit. The port reports each unit as it runs it, and the next commit of the same task has
//! those of its last draft. That gives only an order: the model decides what they should have done and replied.
//!
//! A forwarded unit is a copy, so calls are recognized by their text. No two with the same text are pending at once.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use raftmap_test_clock::shuffled::{TaskId, current};

use super::chance::faults;
use super::time::cluster_time_ms;
use crate::run::contention::CONFLICTS_MAX;
use crate::unit::{Listing, Step, Task, Unit};

/// Far more than a run needs. A loop that never waits would otherwise hang.
const UNITS_MAX: usize = 30_000;

/// A unit may lose on an overlapping draft, on a stale snapshot, and in each turn that does not have all its keys.
const LOSSES_MAX: usize = 2 + CONFLICTS_MAX;

/// The number of a call, in order of their starts.
pub(super) type CallId = usize;

/// A unit that has run on a draft.
#[derive(Clone)]
pub(super) struct Ran {
    /// `None` if a server has made the unit, to put an item back.
    pub(super) call: Option<CallId>,
    pub(super) unit: Arc<Unit>,
    /// The cluster time of its draft.
    pub(super) now_ms: u64,
}

pub(super) type Trace = Vec<Ran>;

#[derive(Default)]
struct Traces {
    of_tasks: BTreeMap<TaskId, Trace>,
    pending: BTreeMap<String, CallId>,
    /// The server and the number of faults so far, for each commit that a call has lost.
    losses: BTreeMap<CallId, Vec<(usize, usize)>>,
    units: usize,
    has_ended: bool,
}

thread_local! {
    static TRACES: RefCell<Traces> = RefCell::default();
}

/// The tasks of a client's unit, without its watched keys and its memory.
fn plain_copy(unit: &Unit) -> Option<Unit> {
    let copy = |task: &Task| match task {
        Task::Command(step) => Some(Task::Command(Step {
            rights: step.rights.clone(),
            ..Step::new(step.command, step.words.clone())
        })),
        Task::Script(call, rights) => Some(Task::Script(Arc::clone(call), Arc::clone(rights))),
        Task::Listing(it) => {
            let (words, rights) = (it.words.clone(), Arc::clone(&it.rights));
            Some(Task::Listing(Box::new(Listing { words, rights, ..**it })))
        }
        Task::Refused(_) | Task::Wake { .. } | Task::Timer(_) => None,
    };
    let mut plain = Unit::of(copy(&unit.tasks[0])?);
    plain.tasks.extend(unit.tasks[1..].iter().filter_map(copy));
    Some(plain)
}

fn text(unit: &Unit) -> String {
    let mut text = String::new();
    for task in &unit.tasks {
        let (name, words): (&str, [&[Bytes]; 2]) = match task {
            Task::Command(step) => (step.command.name, [&step.words, &[]]),
            Task::Script(call, _) => (&call.script.hash, [&call.keys, &call.arguments]),
            Task::Listing(listing) => (listing.name, [&listing.words, &[]]),
            Task::Refused(_) | Task::Wake { .. } | Task::Timer(_) => continue,
        };
        text.extend([if text.is_empty() { "" } else { "; " }, name]);
        for word in words.into_iter().flatten() {
            text.extend([" ", &String::from_utf8_lossy(&word[..word.len().min(16)])]);
        }
    }
    text
}

/// Makes a call pending. Returns `false` if one with the same text is.
pub(super) fn begin_call(unit: &Unit, call: CallId) -> bool {
    TRACES.with_borrow_mut(|traces| *traces.pending.entry(text(unit)).or_insert(call) == call)
}

/// For a call that can no longer run.
pub(super) fn end_call(unit: &Unit) {
    TRACES.with_borrow_mut(|traces| traces.pending.remove(&text(unit)));
}

/// The `nth` unit of a draft begins. It does not run if a watched key has changed.
pub(in crate::run) fn unit(nth: usize, unit: &Unit, runs: bool, now_ms: u64) {
    TRACES.with_borrow_mut(|traces| {
        if traces.has_ended {
            return;
        }
        traces.units += 1;
        assert!(traces.units <= UNITS_MAX, "units run again without end, such as `{}`", text(unit));
        let trace = traces.of_tasks.entry(current()).or_default();
        if nth == 0 {
            trace.clear();
        }
        if runs && let Some(plain) = plain_copy(unit) {
            trace.push(Ran { call: traces.pending.get(&text(unit)).copied(), unit: Arc::new(plain), now_ms });
        }
    });
}

/// A draft has served a blocked command.
pub(in crate::run) fn waiter(waiter: &Unit, now_ms: u64) {
    unit(1, waiter, true, now_ms);
}

/// These units are sent without a draft.
pub(in crate::run) fn direct(units: &[Arc<Unit>]) {
    units.iter().enumerate().for_each(|(nth, direct)| unit(nth, direct, true, cluster_time_ms()));
}

/// A commit of a server has conflicted. Panics if a call has lost too often without a fault.
pub(super) fn conflict(server: usize, trace: &Trace) {
    for Ran { call, unit, .. } in trace {
        let Some(call) = call else { continue };
        let loss = (server, faults());
        let count = TRACES.with_borrow_mut(|traces| {
            let losses = traces.losses.entry(*call).or_default();
            losses.push(loss);
            losses.iter().filter(|earlier| **earlier == loss).count()
        });
        assert!(count <= LOSSES_MAX, "`{}` starves", text(unit));
    }
}

/// One of these units is large, or must wait for a large one or for memory. They then start again without a turn.
pub(in crate::run) fn stop(units: &[Arc<Unit>]) {
    TRACES.with_borrow_mut(|Traces { pending, losses, .. }| {
        units.iter().filter_map(|unit| pending.get(&text(unit))).for_each(|call| drop(losses.remove(call)));
    });
}

/// Ignores the units that the model runs.
pub(super) fn end() {
    TRACES.with_borrow_mut(|traces| traces.has_ended = true);
}

/// Gives the draft of a thread to the task that waits for it.
pub(super) fn pass_to(owner: TaskId) {
    let trace = of_last_draft();
    TRACES.with_borrow_mut(|traces| traces.of_tasks.insert(owner, trace));
}

pub(super) fn of_last_draft() -> Trace {
    TRACES.with_borrow(|traces| traces.of_tasks.get(&current()).cloned().unwrap_or_default())
}
