//! The result of a check in terms of the [`Program`]. Callers of the crate receive a [`Verdict`](crate::Verdict).

use crate::draw::{quoted, record};
use crate::model::Mismatch;
use crate::program::{Cell, KeyId, Op, OpId, Program};

#[derive(Debug)]
pub(crate) enum Finding {
    Linearizable,
    NotLinearizable(Contradiction),
    Undecided(String),
}

/// Why a history is not linearizable.
#[derive(Debug)]
pub(crate) struct Contradiction {
    pub(crate) reason: String,
    /// Operations that contradict each other whatever the rest of the history is. Empty if the contradiction depends
    /// on the rest.
    pub(crate) alone: Vec<OpId>,
    /// The keys at which the contradiction was found. Empty if unknown.
    pub(crate) keys: Vec<KeyId>,
}

impl Contradiction {
    pub(crate) fn between(reason: String, ops: &[OpId]) -> Self {
        Self { reason, alone: ops.to_vec(), keys: Vec::new() }
    }
}

/// The operation as the subject of a sentence.
pub(crate) fn subject(op: &Op) -> String {
    let kind = match (op.is_read, op.range) {
        (true, None) => "get",
        (true, Some(_)) => "scan",
        (false, _) => "write",
    };
    if op.known {
        format!("the {kind} of client {} at revision {}", op.client, op.revision)
    } else {
        format!("the {kind} of client {}, whose outcome is unknown,", op.client)
    }
}

/// The cell as text.
pub(crate) fn cell(program: &Program, cell: Option<Cell>) -> String {
    cell.map_or_else(
        || "nothing".to_owned(),
        |cell| record(&program.values[cell.value.0 as usize], cell.revision),
    )
}

/// The mismatch as a sentence. `when` names the moment, such as "before revision 7".
pub(crate) fn mismatch(program: &Program, op: &Op, mismatch: &Mismatch, when: &str) -> String {
    let key = |key: KeyId| quoted(&program.keys[key.index()]);
    match mismatch {
        Mismatch::Saw { key: at, saw, holds } => {
            format!(
                "it returned {} for {}, but {when} the value was {}",
                cell(program, *saw),
                key(*at),
                cell(program, *holds)
            )
        }
        Mismatch::SawOwn { key: at, saw, holds } => format!(
            "it returned {} for {}, but its own previous step had left {}",
            cell(program, *saw),
            key(*at),
            cell(program, *holds)
        ),
        Mismatch::Failed { condition } => format!(
            "it reports that its conditions held, but {when} the one on {} did not",
            key(program.conditions(op)[*condition].key)
        ),
        Mismatch::AllHeld => {
            format!("it reports that a condition failed, but {when} all of them held")
        }
        Mismatch::Existed { reported, actual } => {
            format!("it reports {reported} deleted keys, but {when} {actual} of its keys existed")
        }
    }
}
