//! Executes the operations in the order of their revisions, and can rewind to an earlier revision.

use std::collections::{BTreeMap, BTreeSet};

use crate::model::{Cells, Mismatch, run};
use crate::program::{Cell, KeyId, Op, OpId, Program, Range, Seen};

use super::timeline::{Position, position};
use super::unknown::Placement;

/// The state of a key.
#[derive(Clone, Copy, Default)]
struct KeyState {
    cell: Option<Cell>,
    /// The revision of the last write or removal, or 0.
    written: u64,
}

/// The state of a key before a write.
struct Undo {
    revision: u64,
    key: KeyId,
    state: KeyState,
}

/// An operation that contradicts the state of the map.
#[derive(Clone, Copy, Debug)]
pub(super) struct Conflict {
    pub(super) position: Position,
    pub(super) op: OpId,
    pub(super) mismatch: Mismatch,
    /// Whether the operation is a placed write, whose conditions select another branch.
    pub(super) is_placed: bool,
}

/// The map at some revision.
pub(super) struct Replay<'a> {
    program: &'a Program,
    order: &'a [OpId],
    /// The place of the next known operation in `order`.
    pub(super) at: usize,
    states: Vec<KeyState>,
    /// The existing keys, if the history has scans.
    existing: Option<BTreeSet<KeyId>>,
    undo: Vec<Undo>,
    /// Whether the outcomes of all writes are known. Then the replay never rewinds more than one operation.
    is_certain: bool,
    /// The writes of unknown outcome in their slots.
    pub(super) placed: BTreeMap<u64, Placement>,
    /// The placed writes below this revision have been applied.
    reached: u64,
    /// The first slot that has not been applied, or `u64::MAX`.
    next_slot: u64,
    /// The revision that is being applied.
    now: u64,
    /// The number of operations that were run.
    pub(super) steps: u64,
}

impl Cells for Replay<'_> {
    fn get(&self, key: KeyId) -> Option<Cell> {
        self.cell(key)
    }

    fn set(&mut self, key: KeyId, cell: Option<Cell>) {
        let before = self.set_state(key, KeyState { cell, written: self.now });
        self.undo.push(Undo { revision: self.now, key, state: before });
    }
}

impl<'a> Replay<'a> {
    pub(super) fn new(program: &'a Program, order: &'a [OpId]) -> Self {
        Self {
            program,
            order,
            at: 0,
            states: vec![KeyState::default(); program.keys.len()],
            existing: program.ops.iter().any(|op| op.range.is_some()).then(BTreeSet::new),
            undo: Vec::new(),
            is_certain: program.ops.iter().all(|op| op.known),
            placed: BTreeMap::new(),
            reached: 0,
            next_slot: u64::MAX,
            now: 0,
            steps: 0,
        }
    }

    /// Continues until the end, or until `steps_max` steps were made in total.
    ///
    /// # Errors
    /// Returns the first operation that does not fit. The replay stops before it.
    pub(super) fn run(&mut self, steps_max: u64) -> Result<(), Conflict> {
        while self.steps < steps_max {
            self.steps += 1;
            let known = self.order.get(self.at).map(|id| (*id, self.program.op(*id)));
            let applied =
                if self.next_slot != u64::MAX && known.is_none_or(|(_, op)| self.next_slot <= op.revision) {
                    self.apply_placed()
                } else if let Some((id, op)) = known {
                    self.apply_known(id, op)
                } else {
                    return Ok(());
                };
            if let Err(conflict) = applied {
                let (revision, is_read) = conflict.position;
                if !is_read {
                    self.undo_from(revision);
                }
                return Err(conflict);
            }
        }
        Ok(())
    }

    fn apply_placed(&mut self) -> Result<(), Conflict> {
        let Placement { slot, op, branch } = self.placed[&self.next_slot];
        self.now = slot;
        run(self.program, self.program.op(op), Some(branch), slot, self).map_err(|mismatch| Conflict {
            position: (slot, false),
            op,
            mismatch,
            is_placed: true,
        })?;
        self.reached = slot + 1;
        self.next_slot = self.first_from(self.reached);
        Ok(())
    }

    fn apply_known(&mut self, id: OpId, op: &Op) -> Result<(), Conflict> {
        self.now = op.revision;
        if self.is_certain {
            self.undo.clear();
        }
        match op.range {
            Some(range) => self.scan(op, range),
            None => run(self.program, op, op.succeeded, op.revision, self),
        }
        .map_err(|mismatch| Conflict {
            position: position(op),
            op: id,
            mismatch,
            is_placed: false,
        })?;
        self.at += 1;
        Ok(())
    }

    /// Compares the records of a scan with the map.
    fn scan(&self, op: &Op, range: Range) -> Result<(), Mismatch> {
        let existing = self.existing.as_ref().expect("it is kept if the history has a scan");
        let found = self.program.steps(op, true);
        let covered = if range.start < range.end { range.start..range.end } else { range.start..range.start };
        let mut expected = existing.range(covered).copied().peekable();
        for step in found {
            let Seen::Record(saw) = step.seen else { continue };
            if let Some(missed) = expected.next_if(|key| *key < step.key) {
                return Err(Mismatch::Saw { key: missed, saw: None, holds: self.cell(missed) });
            }
            expected.next_if_eq(&step.key);
            let holds = self.cell(step.key);
            if saw != holds {
                return Err(Mismatch::Saw { key: step.key, saw, holds });
            }
        }
        let reached_limit = range.limit > 0 && found.len() == range.limit;
        match expected.next().filter(|_| !reached_limit) {
            Some(missed) => Err(Mismatch::Saw { key: missed, saw: None, holds: self.cell(missed) }),
            None => Ok(()),
        }
    }

    /// The revision of the last write to a key, or 0.
    pub(super) fn written(&self, key: KeyId) -> u64 {
        self.states[key.index()].written
    }

    pub(super) fn cell(&self, key: KeyId) -> Option<Cell> {
        self.states[key.index()].cell
    }

    /// Places a write, and rewinds to the revision before it.
    pub(super) fn place(&mut self, placement: Placement) {
        self.placed.insert(placement.slot, placement);
        self.rewind_to(placement.slot);
    }

    /// Removes a placed write, and rewinds to the revision before it.
    pub(super) fn remove(&mut self, slot: u64) {
        self.placed.remove(&slot);
        self.rewind_to(slot);
    }

    /// Rewinds to the moment before the write with this revision.
    fn rewind_to(&mut self, revision: u64) {
        self.undo_from(revision);
        let before = (revision, false);
        self.at = self.at.min(self.order.partition_point(|id| position(self.program.op(*id)) < before));
        self.reached = self.reached.min(revision);
        self.next_slot = self.first_from(self.reached);
    }

    /// Undoes the writes with this revision or a higher one.
    fn undo_from(&mut self, revision: u64) {
        while let Some(undo) = self.undo.pop_if(|undo| undo.revision >= revision) {
            self.set_state(undo.key, undo.state);
        }
    }

    fn first_from(&self, revision: u64) -> u64 {
        self.placed.range(revision..).next().map_or(u64::MAX, |(slot, _)| *slot)
    }

    fn set_state(&mut self, key: KeyId, state: KeyState) -> KeyState {
        if let Some(existing) = &mut self.existing {
            if state.cell.is_some() {
                existing.insert(key);
            } else {
                existing.remove(&key);
            }
        }
        std::mem::replace(&mut self.states[key.index()], state)
    }
}
