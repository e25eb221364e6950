//! The expected behaviour of the map: the effects of an operation, and whether its response fits.

use crate::program::{Action, Cell, KeyId, Op, Program, Seen};

/// The state of the map that an operation runs on.
pub(crate) trait Cells {
    fn get(&self, key: KeyId) -> Option<Cell>;
    /// Sets a key, or removes it.
    fn set(&mut self, key: KeyId, cell: Option<Cell>);
}

/// The first part of a response that differs from what the map gives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mismatch {
    /// The response has another record for the key than the map.
    Saw { key: KeyId, saw: Option<Cell>, holds: Option<Cell> },
    /// The same, but an earlier step of the operation itself had written the key.
    SawOwn { key: KeyId, saw: Option<Cell>, holds: Option<Cell> },
    /// The condition with this number did not hold, but the transaction succeeded.
    Failed { condition: usize },
    /// All conditions held, but the transaction did not succeed.
    AllHeld,
    /// The number of deleted keys differs.
    Existed { reported: u64, actual: u64 },
}

/// Runs an operation, and compares its response. New cells get `revision`. `branch` is the branch that must run, if that
/// is known. After a mismatch some steps have run, which the caller must undo.
pub(crate) fn run(
    program: &Program,
    op: &Op,
    branch: Option<bool>,
    revision: u64,
    cells: &mut impl Cells,
) -> Result<(), Mismatch> {
    let failed =
        program.conditions(op).iter().position(|condition| !condition.test.holds(cells.get(condition.key)));
    let branch = match (branch, failed) {
        (Some(true), Some(condition)) => return Err(Mismatch::Failed { condition }),
        (Some(false), None) => return Err(Mismatch::AllHeld),
        (_, failed) => failed.is_none(),
    };
    let mut actual = 0;
    let steps = program.steps(op, branch);
    for (place, step) in steps.iter().enumerate() {
        if op.existed.is_some() {
            actual += u64::from(cells.get(step.key).is_some());
        }
        if let Seen::Record(saw) = step.seen {
            let holds = cells.get(step.key);
            if holds != saw {
                let key = step.key;
                let own =
                    steps[..place].iter().any(|before| before.key == key && before.action != Action::Get);
                return Err(if own {
                    Mismatch::SawOwn { key, saw, holds }
                } else {
                    Mismatch::Saw { key, saw, holds }
                });
            }
        }
        match step.action {
            Action::Get => {}
            Action::Put(value) => cells.set(step.key, Some(Cell { value, revision })),
            Action::Delete => cells.set(step.key, None),
        }
    }
    match op.existed {
        Some(reported) if reported != actual => Err(Mismatch::Existed { reported, actual }),
        _ => Ok(()),
    }
}

/// The final effect of a branch on a key: `None` if it does not write the key, `Some(None)` if it removes it.
pub(crate) fn effect(
    program: &Program,
    op: &Op,
    branch: bool,
    key: KeyId,
    revision: u64,
) -> Option<Option<Cell>> {
    program.steps(op, branch).iter().rev().filter(|step| step.key == key).find_map(|step| match step.action {
        Action::Get => None,
        Action::Put(value) => Some(Some(Cell { value, revision })),
        Action::Delete => Some(None),
    })
}
