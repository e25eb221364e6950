//! Reduces a history that is not linearizable to a few operations that are not linearizable either.
//!
//! First the history is restricted to a few keys ([`project`]). Then operations are removed as long as the rest is not
//! linearizable (delta debugging: Zeller and Hildebrandt 2002). Removing an operation can itself break a linearizable
//! history: a read needs the write that it returned. So it removes only operations that a linearizable history does
//! not need: reads, and writes that nothing in the rest depends on ([`removal`]).

mod project;
mod removal;

use std::collections::HashSet;

use crate::finding::{Contradiction, Finding};
use crate::history::{Key, Operation};
use crate::program::Program;
use crate::revision;

use self::project::{Part, project};
use self::removal::may_remove;

/// The maximum number of single-key histories to try.
const KEYS_ALONE_MAX: usize = 16;

/// The smallest contradiction that was found.
pub(crate) struct Smallest {
    pub(crate) parts: Vec<Part>,
    pub(crate) reason: String,
}

/// Limits the work of checking smaller histories.
pub(crate) struct Budget {
    steps_max: u64,
    /// The number of operations that may still be checked.
    operations_left: u64,
}

impl Budget {
    pub(crate) fn new(steps_max: u64) -> Self {
        Self { steps_max, operations_left: steps_max }
    }

    /// Why these operations are not linearizable. `None` if they are, or if the budget is used up.
    fn contradiction(&mut self, parts: &[Part]) -> Option<Contradiction> {
        let operations = parts.len() as u64;
        self.operations_left = self.operations_left.checked_sub(operations.max(1))?;
        let history: Vec<Operation> = parts.iter().map(|part| part.operation.clone()).collect();
        match revision::check(&Program::new(&history).ok()?, self.steps_max) {
            Finding::NotLinearizable(contradiction) => Some(contradiction),
            Finding::Linearizable | Finding::Undecided(_) => None,
        }
    }
}

pub(crate) fn minimise(
    history: &[Operation],
    program: &Program,
    found: Contradiction,
    mut budget: Budget,
) -> Smallest {
    let part = |source: usize| Part { source, operation: history[source].clone() };
    if !found.alone.is_empty() {
        let parts = found.alone.iter().map(|id| part(program.op(*id).source)).collect();
        return Smallest { parts, reason: found.reason };
    }
    let mut smallest = restrict_keys(history, program, found, &mut budget);
    loop {
        let length = smallest.parts.len();
        remove_while_contradictory(&mut smallest, &mut budget, |part, _| part.is_read());
        remove_while_contradictory(&mut smallest, &mut budget, |part, rest| {
            !part.is_read() && may_remove(part, rest)
        });
        if smallest.parts.len() == length {
            return smallest;
        }
    }
}

/// Restricts the history to one of the keys at which the contradiction was found, or to all of them. Returns the whole
/// history if no such restriction shows a contradiction.
fn restrict_keys(
    history: &[Operation],
    program: &Program,
    found: Contradiction,
    budget: &mut Budget,
) -> Smallest {
    let keys: Vec<&Key> = found.keys.iter().map(|key| &program.keys[key.index()]).collect();
    let alone = keys.iter().take(KEYS_ALONE_MAX).map(|key| HashSet::from([*key]));
    let together = std::iter::once(keys.iter().copied().collect());
    for keys in alone.chain(together).filter(|keys: &HashSet<&Key>| !keys.is_empty()) {
        let Some(parts) = project(history, &keys) else { continue };
        if let Some(contradiction) = budget.contradiction(&parts) {
            return Smallest { parts, reason: contradiction.reason };
        }
    }
    let parts = history.iter().cloned().enumerate();
    Smallest {
        parts: parts.map(|(source, operation)| Part { source, operation }).collect(),
        reason: found.reason,
    }
}

/// Removes the operations for which `is_removable` holds, in smaller and smaller chunks, as long as the rest is not
/// linearizable.
fn remove_while_contradictory(
    smallest: &mut Smallest,
    budget: &mut Budget,
    is_removable: impl Fn(&Part, &[Part]) -> bool,
) {
    let mut chunk = smallest.parts.len();
    while chunk > 0 {
        let mut from = 0;
        while from < smallest.parts.len() {
            let to = smallest.parts.len().min(from + chunk);
            let mut rest = smallest.parts.clone();
            for place in (from..to).rev() {
                let part = rest.remove(place);
                if !is_removable(&part, &rest) {
                    rest.insert(place, part);
                }
            }
            let kept = to - from - (smallest.parts.len() - rest.len());
            let contradiction =
                if rest.len() < smallest.parts.len() { budget.contradiction(&rest) } else { None };
            match contradiction {
                Some(contradiction) => {
                    *smallest = Smallest { parts: rest, reason: contradiction.reason };
                    from += kept;
                }
                None => from = to,
            }
        }
        chunk /= 2;
    }
}
