//! Assigns calls of unknown outcome to the revisions that nothing else explains.
//!
//! Values are unique, so a revision with a put has one candidate. But several deletes can fit one revision, and one
//! delete can fit several, so the assignment is a bipartite matching, found with augmenting paths.

use super::execute::execute;
use super::history::{Call, Operation, Outcome, Request};
use super::store::Store;
use super::timeline::Timeline;
use super::verdict::Violation;

/// Finds a different call for each of these revisions.
pub(super) fn assign(
    store: &Store<'_>,
    timeline: &Timeline,
    calls: &[&Call],
    revisions: &[i64],
) -> Result<(), Violation> {
    let unknown: Vec<(i64, &Operation)> = (calls.iter())
        .filter_map(|call| match (&call.request, &call.outcome) {
            (Request::Kv(Operation::Range(_)), _) => None,
            (Request::Kv(operation), Outcome::Unknown(_)) => {
                Some((timeline.revision_before(call.start), operation))
            }
            _ => None,
        })
        .collect();
    let mut matching = Matching { candidates: Vec::new(), assigned: vec![None; unknown.len()] };
    for (index, &revision) in revisions.iter().enumerate() {
        let events = store.events(revision);
        let fits = |call: &usize| {
            let (known, operation) = unknown[*call];
            known < revision && execute(store, revision - 1, operation).1 == events
        };
        matching.candidates.push((0..unknown.len()).filter(fits).collect());
        if !matching.augment(index, &mut vec![false; unknown.len()]) {
            let reason = match matching.candidates[index].is_empty() {
                true => format!("neither a call nor the end of a lease explains {events:?}"),
                false => format!("a call was applied twice: {events:?}"),
            };
            return Err(Violation::Revision { revision, reason });
        }
    }
    Ok(())
}

/// Revisions and calls are indexes here.
struct Matching {
    /// For each revision, the calls that fit it.
    candidates: Vec<Vec<usize>>,
    /// For each call, its revision.
    assigned: Vec<Option<usize>>,
}

impl Matching {
    /// Assigns a call to a revision. If the call is taken, its revision must find another one.
    fn augment(&mut self, revision: usize, visited: &mut [bool]) -> bool {
        for call in self.candidates[revision].clone() {
            if !std::mem::replace(&mut visited[call], true)
                && self.assigned[call].is_none_or(|other| self.augment(other, visited))
            {
                self.assigned[call] = Some(revision);
                return true;
            }
        }
        false
    }
}
