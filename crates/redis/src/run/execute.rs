//! Runs units one after the other on one draft.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::unit::{Task, Unit};
use crate::draft::Draft;
use crate::map::MapError;
use crate::refusal::{Refusal, reply_too_large};
use crate::reply::{REPLY_BYTES_MAX, Reply};
use crate::script::Interpreter;

/// No further unit joins a draft that has reached one of these limits. They keep a transaction within the default
/// limits of the map, and keep others from waiting long for its keys.
const KEYS_MAX: usize = 2000;
const BYTES_MAX: usize = 1 << 20;
const TIME_MAX: Duration = Duration::from_millis(50);

/// The replies to the first units, and their changes.
pub(super) struct Executed {
    pub(super) replies: Vec<Option<Vec<Reply>>>,
    pub(super) draft: Draft,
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
    mut interpreter: Option<Interpreter>,
) -> Result<Executed, Failed> {
    let (began, database) = (Instant::now(), draft.database);
    let (mut replies, mut reply_bytes) = (Vec::with_capacity(units.len()), 0);
    for (nth, unit) in units.iter().enumerate() {
        let failed = |error| Failed { nth, error };
        if !unit.watched.iter().all(|(key, state)| draft.is_unchanged(key, *state)) {
            replies.push(None);
            continue;
        }
        let mut of_unit = Vec::with_capacity(unit.tasks.len());
        for task in &unit.tasks {
            let reply = match task {
                Task::Command(step) => step.run(&mut draft).unwrap_or_else(|refusal| Reply::Error(refusal.0)),
                Task::Refused(refusal) => Reply::Error(refusal.0.clone()),
                Task::Script(call) => {
                    let interpreter = interpreter.as_mut().expect("units with scripts have an interpreter");
                    let reply;
                    (reply, draft) = interpreter.run(call, draft).map_err(failed)?;
                    reply
                }
            };
            reply_bytes += reply.bytes();
            of_unit.push(reply);
            if reply_bytes.max(draft.read_bytes) > REPLY_BYTES_MAX {
                return Err(failed(MapError::Invalid(reply_too_large())));
            }
            if draft.database != database && (nth > 0 || unit.tasks.len() > 1 || !unit.watched.is_empty()) {
                let reason = "ERR a script in a transaction can only use keys of the transaction's database";
                return Err(failed(MapError::Invalid(Refusal::new(reason))));
            }
        }
        replies.push(Some(of_unit));
        let bytes = reply_bytes.max(draft.read_bytes).max(draft.written_bytes.get());
        let is_full = draft.len() >= KEYS_MAX || bytes >= BYTES_MAX;
        if is_full || draft.database != database || began.elapsed() >= TIME_MAX {
            break;
        }
    }
    Ok(Executed { replies, draft })
}
