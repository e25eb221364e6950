//! Orders the operations by revision, and checks that this agrees with their real-time order.

use std::collections::HashMap;

use crate::finding::{Contradiction, subject};
use crate::program::{Op, OpId, Program};

/// A place in the order: the revision, and whether the operation is a read. A write precedes the reads of its revision.
pub(super) type Position = (u64, bool);

pub(super) fn position(op: &Op) -> Position {
    (op.revision, op.is_read)
}

/// The order of all operations with a response.
pub(super) struct Timeline {
    pub(super) order: Vec<OpId>,
    /// The revisions of the known writes, ascending.
    writes: Vec<u64>,
    /// For each write of unknown outcome, the highest revision that had returned before its call. Its slot must be higher.
    pub(super) after: HashMap<OpId, u64>,
}

impl Timeline {
    /// # Errors
    /// Returns an error if two writes have the same revision, or if the order of revisions contradicts real time.
    pub(super) fn new(program: &Program) -> Result<Self, Contradiction> {
        let mut order: Vec<OpId> = program.ids().filter(|id| program.op(*id).known).collect();
        order.sort_by_key(|id| (position(program.op(*id)), program.op(*id).call));
        for pair in order.windows(2) {
            let [first, second] = [program.op(pair[0]), program.op(pair[1])];
            if !second.is_read && first.revision == second.revision {
                let reason = format!(
                    "two writes have revision {}, but a revision is the index of one log entry",
                    first.revision
                );
                return Err(Contradiction::between(reason, pair));
            }
        }
        let writes = order.iter().map(|id| program.op(*id)).filter(|op| !op.is_read);
        let writes = writes.map(|op| op.revision).collect();
        let after = check_real_time_order(program, &order)?;
        Ok(Self { order, writes, after })
    }

    /// Whether a known write has this revision.
    pub(super) fn is_taken(&self, revision: u64) -> bool {
        self.writes.binary_search(&revision).is_ok()
    }
}

/// Checks that no operation precedes one that had returned before its call. Returns [`Timeline::after`].
fn check_real_time_order(program: &Program, order: &[OpId]) -> Result<HashMap<OpId, u64>, Contradiction> {
    let mut ends = order.to_vec();
    ends.sort_by_key(|id| program.op(*id).end);
    let mut calls: Vec<OpId> = program.ids().collect();
    calls.sort_by_key(|id| program.op(*id).call);

    let mut ends = ends.into_iter().peekable();
    let mut latest: Option<OpId> = None;
    let mut after = HashMap::new();
    for id in calls {
        let op = program.op(id);
        while let Some(ended) = ends.next_if(|ended| program.op(*ended).end < op.call) {
            if latest.is_none_or(|latest| position(program.op(latest)) < position(program.op(ended))) {
                latest = Some(ended);
            }
        }
        match latest {
            Some(latest) if op.known && position(program.op(latest)) > position(op) => {
                let before = subject(program.op(latest));
                let reason = format!("{before} had returned before {} was called", subject(op));
                return Err(Contradiction::between(reason, &[latest, id]));
            }
            latest if !op.known => {
                after.insert(id, latest.map_or(0, |latest| program.op(latest).revision));
            }
            _ => {}
        }
    }
    Ok(after)
}
