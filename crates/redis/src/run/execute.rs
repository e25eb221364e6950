//! Runs units one after the other on one draft.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::serving::Serving;
use crate::unit::{Task, Unit};
use crate::command;
use crate::draft::Draft;
use crate::map::MapError;
use crate::refusal::{Refusal, reply_too_large};
use crate::reply::{REPLY_BYTES_MAX, Reply};
use crate::script::Interpreter;
use crate::timers::Action;

/// No further unit joins a draft that has reached one of these limits. They keep a transaction within the default
/// limits of the map, and keep others from waiting long for its keys.
const KEYS_MAX: usize = 2000;
const BYTES_MAX: usize = 1 << 20;
const TIME_MAX: Duration = Duration::from_millis(50);

/// The replies to the first units, and their changes.
pub(super) struct Executed {
    /// There are none if the draft only has work that must be committed before the first unit can run.
    pub(super) replies: Vec<Option<Vec<Reply>>>,
    pub(super) draft: Draft,
    pub(super) serving: Option<Serving>,
}

/// A unit has failed as a whole. The draft has some of its changes, so it is discarded.
pub(super) struct Failed {
    /// The index of the unit.
    pub(super) nth: usize,
    pub(super) error: MapError,
}

/// Runs at least one unit, and as many more as fit into a transaction. Scripts need an `interpreter`.
pub(super) fn execute(
    units: &[Arc<Unit>],
    mut draft: Draft,
    mut serving: Option<Serving>,
    mut interpreter: Option<Interpreter>,
) -> Result<Executed, Failed> {
    let (began, database) = (Instant::now(), draft.database);
    let (mut replies, mut reply_bytes) = (Vec::with_capacity(units.len()), 0);
    draft.changed_keys = serving.is_some().then(Vec::new);
    for (nth, unit) in units.iter().enumerate() {
        let failed = |error| Failed { nth, error };
        let is_unchanged = unit.watched.iter().all(|(key, state)| draft.is_unchanged(key, *state));
        let mut of_unit = Vec::with_capacity(unit.tasks.len());
        for task in unit.tasks.iter().filter(|_| is_unchanged) {
            let earlier = of_unit.len();
            match task {
                Task::Command(step) => step.run(&mut draft, unit.needs_receipt, &mut of_unit),
                Task::Refused(refusal) => of_unit.push(Reply::Error(refusal.0.clone())),
                Task::Script(call) => {
                    let interpreter = interpreter.as_mut().expect("units with scripts have an interpreter");
                    let reply;
                    (reply, draft) = interpreter.run(call, draft).map_err(failed)?;
                    of_unit.push(reply);
                }
                Task::Timer(key) => of_unit.push(fire(&mut draft, key)),
                Task::Wake { keys, new } => serving.iter_mut().for_each(|serving| {
                    serving.serve(&mut draft, keys);
                    new.inspect(|id| serving.try_first(&mut draft, *id));
                }),
            }
            reply_bytes += of_unit[earlier..].iter().map(Reply::bytes).sum::<usize>();
            if reply_bytes.max(draft.read_bytes) > REPLY_BYTES_MAX {
                return Err(failed(MapError::Invalid(reply_too_large())));
            }
            if draft.database != database && (nth > 0 || unit.tasks.len() > 1 || !unit.watched.is_empty()) {
                let reason = "ERR a script in a transaction can only use keys of the transaction's database";
                return Err(failed(MapError::Invalid(Refusal::new(reason))));
            }
        }
        if let Some(key) = draft.behind.take() {
            let mut draft = draft.for_database(draft.database);
            draft.tend(&key);
            return Ok(Executed { replies: Vec::new(), draft, serving: None });
        }
        replies.push(is_unchanged.then_some(of_unit));
        if draft.database != database {
            break;
        }
        serving.iter_mut().for_each(|serving| serving.serve(&mut draft, &[]));
        let bytes = reply_bytes.max(draft.read_bytes).max(draft.written_bytes.get());
        let is_full =
            draft.len() >= KEYS_MAX || bytes >= BYTES_MAX || serving.as_ref().is_some_and(Serving::is_full);
        if is_full || began.elapsed() >= TIME_MAX {
            break;
        }
    }
    Ok(Executed { replies, draft, serving })
}

/// Does what a [timer](crate::timers) says, and deletes it. The reply tells whether that has put elements back.
fn fire(draft: &mut Draft, timer: &Bytes) -> Reply {
    let action = match draft.string(timer) {
        Ok(value) => value.and_then(Action::decode),
        Err(_) => {
            draft.list(timer).ok().and_then(|list| Action::of(list.range(0..list.len(), false).collect()))
        }
    };
    draft.delete(timer);
    match action {
        Some(Action::Tend(key)) if draft.check_key(&key).is_ok() => draft.tend(&key),
        Some(Action::PutBack(request)) => {
            let done = command::find(&request).and_then(|command| command.run_on(draft, &request[1..]));
            return done.map_or_else(|refusal| Reply::Error(refusal.0), |_| Reply::bool(true));
        }
        _ => {}
    }
    Reply::bool(false)
}
