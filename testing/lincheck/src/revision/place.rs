//! The search for the slots of writes of unknown outcome.
//!
//! A replay without these writes stops at the first response that does not fit. If the history is linearizable, then an
//! unplaced write was the last write to some key of this response. So the search tries each such write, in each slot
//! between the last known write to the key and the response, the highest slot first. It tries only one of several
//! equivalent slots. If nothing is left to try, the search returns to the latest choice that contributed to the
//! conflict (conflict-directed backjumping: Prosser 1993).
//!
//! A chosen write can cause a conflict itself, which a further write resolves, and so on. Such a *chain* can be limited.

use std::collections::{BTreeSet, HashMap, HashSet};

use crate::finding::{self, Contradiction, Finding};
use crate::model::{Mismatch, effect};
use crate::program::{Cell, KeyId, Op, OpId, Program, Test};

use super::replay::{Conflict, Replay};
use super::slots::{Context, SlotRange, Slots};
use super::unknown::{Group, Placement};

/// A state of a key that resolves a conflict.
#[derive(Clone, Copy)]
struct Need {
    key: KeyId,
    want: Want,
}

#[derive(Clone, Copy)]
enum Want {
    Cell(Option<Cell>),
    /// The test must have this result.
    Test(Test, bool),
}

impl Need {
    fn is_met(&self, cell: Option<Cell>) -> bool {
        match self.want {
            Want::Cell(want) => cell == want,
            Want::Test(test, holds) => test.holds(cell) == holds,
        }
    }

    /// The slot that the write must have, if the need names its revision.
    fn only_slot(&self) -> Option<u64> {
        match self.want {
            Want::Cell(Some(Cell { revision, .. })) | Want::Test(Test::Revision(revision @ 1..), true) => {
                Some(revision)
            }
            _ => None,
        }
    }
}

/// A conflict, and the placements that can resolve it.
#[derive(Default)]
struct Choice {
    /// The placements that have not been tried. The best one is last.
    left: Vec<Placement>,
    /// Whether writes with conditions were added to `left`. They are tried after all others.
    includes_conditional: bool,
    taken: Option<Placement>,
    /// Earlier choices that contributed to the conflict.
    causes: BTreeSet<usize>,
    /// The length of the chain of chosen writes that has caused the conflict.
    chain: u32,
}

/// The next step of the search.
enum Next {
    /// A write was placed.
    Placed,
    /// No write without conditions is left for the last choice. Replay up to its conflict again, and try the writes
    /// with conditions.
    TryConditional,
    Exhausted,
}

pub(super) struct Search<'a> {
    program: &'a Program,
    context: Context<'a>,
    replay: Replay<'a>,
    choices: Vec<Choice>,
    /// Each placed write, with the index of the choice that placed it. `None` for a forced placement.
    used: HashMap<OpId, Option<usize>>,
    /// The number of chosen writes for each key.
    writers: HashMap<KeyId, u32>,
    /// Whether equivalent slots were left out.
    skipped: bool,
    /// Whether two chosen writes may have competed for a slot.
    slots_contested: bool,
    steps_max: u64,
    chain_max: u32,
}

/// The result of a search.
pub(super) struct SearchResult {
    pub(super) finding: Finding,
    /// Whether the search failed, but might succeed with equivalent slots.
    pub(super) must_try_every_slot: bool,
}

impl<'a> Search<'a> {
    pub(super) fn new(context: Context<'a>, steps_max: u64, chain_max: u32) -> Self {
        let program = context.program;
        let mut replay = Replay::new(program, &context.timeline.order);
        for placement in &context.unknowns.forced {
            replay.place(*placement);
        }
        Self {
            program,
            context,
            replay,
            choices: Vec::new(),
            used: context.unknowns.forced.iter().map(|placement| (placement.op, None)).collect(),
            writers: HashMap::new(),
            skipped: false,
            slots_contested: false,
            steps_max,
            chain_max,
        }
    }

    pub(super) fn run(mut self) -> SearchResult {
        let mut first_conflict = None;
        let mut try_conditional = false;
        loop {
            let conflict = self.replay.run(self.steps_max).err();
            if self.is_out_of_steps() {
                let reason = format!(
                    "no place was found for the writes of unknown outcome within {} steps",
                    self.steps_max
                );
                return SearchResult { finding: Finding::Undecided(reason), must_try_every_slot: false };
            }
            let Some(conflict) = conflict else {
                return SearchResult { finding: Finding::Linearizable, must_try_every_slot: false };
            };
            if first_conflict.is_none() {
                first_conflict = Some(self.contradiction(&conflict));
            }
            if !try_conditional {
                self.choices.push(Choice::default());
            }
            self.find_placements(&conflict, try_conditional);
            match self.try_next() {
                Next::Placed => try_conditional = false,
                Next::TryConditional => try_conditional = true,
                // The limit cut the list of placements short, so the next iteration returns "undecided".
                Next::Exhausted if self.is_out_of_steps() => {}
                Next::Exhausted => {
                    let contradiction = first_conflict.expect("the first conflict was kept");
                    return SearchResult {
                        finding: Finding::NotLinearizable(contradiction),
                        must_try_every_slot: self.skipped && self.slots_contested && !self.context.every_slot,
                    };
                }
            }
        }
    }

    fn is_out_of_steps(&self) -> bool {
        self.replay.steps >= self.steps_max
    }

    /// Tries the next placement of the last choice, or returns to an earlier choice if there is none.
    fn try_next(&mut self) -> Next {
        loop {
            let number = self.choices.len().checked_sub(1).expect("a choice was pushed before");
            if let Some(placement) = self.choices[number].left.pop() {
                self.take(number, placement);
                return Next::Placed;
            }
            if !self.choices[number].includes_conditional {
                return Next::TryConditional;
            }
            let causes = self.choices.pop().map(|failed| failed.causes).unwrap_or_default();
            let Some(culprit) = causes.last().copied() else { return Next::Exhausted };
            while self.choices.len() > culprit + 1 {
                self.choices.pop().and_then(|choice| choice.taken).into_iter().for_each(|p| self.remove(p));
            }
            let choice = &mut self.choices[culprit];
            choice.causes.extend(causes.into_iter().filter(|earlier| *earlier < culprit));
            choice.taken.take().into_iter().for_each(|placement| self.remove(placement));
        }
    }

    fn take(&mut self, number: usize, placement: Placement) {
        self.choices[number].taken = Some(placement);
        self.used.insert(placement.op, Some(number));
        for key in self.keys_of(placement) {
            let writers = self.writers.entry(key).or_default();
            *writers += 1;
            self.slots_contested |= *writers > 1;
        }
        self.replay.place(placement);
    }

    fn remove(&mut self, placement: Placement) {
        self.used.remove(&placement.op);
        for key in self.keys_of(placement) {
            self.writers.entry(key).and_modify(|writers| *writers -= 1);
        }
        self.replay.remove(placement.slot);
    }

    fn keys_of(&self, placement: Placement) -> HashSet<KeyId> {
        self.program.keys_of(self.program.op(placement.op)).collect()
    }

    fn contradiction(&self, conflict: &Conflict) -> Contradiction {
        let op = self.program.op(conflict.op);
        let (revision, is_read) = conflict.position;
        let when = format!("{} revision {revision}", if is_read { "at" } else { "before" });
        let mut reason = finding::mismatch(self.program, op, &conflict.mismatch, &when);
        if !self.context.timeline.after.is_empty() {
            reason.push_str(", and no write of unknown outcome explains it");
        }
        let keys = match conflict.mismatch {
            Mismatch::Saw { key, .. } => vec![key],
            _ => self.program.keys_of(op).collect(),
        };
        let reason = format!("{}: {reason}", finding::subject(op));
        Contradiction { reason, alone: Vec::new(), keys }
    }

    /// Finds the placements that can resolve the conflict of the last choice, and the earlier choices that contributed to
    /// it. `conditional` selects either the writes that have conditions or those that have none.
    fn find_placements(&mut self, conflict: &Conflict, conditional: bool) {
        let op = *self.program.op(conflict.op);
        let (needs, keys) = self.needs(&op, &conflict.mismatch);
        let mut causes = BTreeSet::new();
        if conflict.is_placed {
            causes.extend(self.used.get(&conflict.op).copied().flatten());
        }
        for key in keys {
            // If an earlier choice placed the last write to this key, that choice is a cause: a lower slot for it would
            // leave more room for writes that must follow it.
            let writer = self.choice_at(self.replay.written(key));
            self.slots_contested |= writer.is_some();
            causes.extend(writer);
        }
        let chain = causes.iter().map(|cause| self.choices[*cause].chain + 1).max().unwrap_or(0);
        let needs = if chain <= self.chain_max { needs } else { Vec::new() };
        let mut found = Vec::new();
        let unknowns = self.context.unknowns;
        for need in needs {
            let is_selected = |group: &&Group| {
                self.program.conditions(self.program.op(group.members[0])).is_empty() != conditional
            };
            let groups: Vec<&Group> = unknowns.writers(need.key).filter(is_selected).collect();
            for group in groups {
                found.push(self.placements(group, need, conflict, &mut causes));
            }
        }
        // Writes to few keys are tried first, since they affect the fewest other responses.
        let keys_written = |placements: &Vec<Placement>| {
            placements.first().map_or(0, |placement| self.keys_of(*placement).len())
        };
        found.sort_by_cached_key(keys_written);
        let choice = self.choices.last_mut().expect("the conflict has a choice");
        choice.left.extend(found.into_iter().flatten().rev());
        choice.causes.extend(causes);
        choice.includes_conditional = conditional;
        choice.chain = chain;
    }

    fn choice_at(&self, slot: u64) -> Option<usize> {
        self.replay.placed.get(&slot).and_then(|placement| self.used.get(&placement.op).copied().flatten())
    }

    /// Returns the needs, at least one of which must be met to resolve the mismatch, and all keys that contribute to it.
    fn needs(&self, op: &Op, mismatch: &Mismatch) -> (Vec<Need>, Vec<KeyId>) {
        let conditions = self.program.conditions(op);
        match *mismatch {
            Mismatch::Saw { key, saw, .. } => (vec![Need { key, want: Want::Cell(saw) }], vec![key]),
            Mismatch::SawOwn { .. } => (Vec::new(), Vec::new()),
            Mismatch::Failed { condition } => {
                let condition = conditions[condition];
                let want = Want::Test(condition.test, true);
                (vec![Need { key: condition.key, want }], vec![condition.key])
            }
            Mismatch::AllHeld => conditions
                .iter()
                .map(|condition| {
                    (Need { key: condition.key, want: Want::Test(condition.test, false) }, condition.key)
                })
                .unzip(),
            Mismatch::Existed { reported, actual } => {
                let keys: Vec<KeyId> = self.program.keys_of(op).collect();
                let must_exist = reported > actual;
                let want = Want::Test(Test::Exists(true), must_exist);
                let wrong = keys.iter().filter(|key| self.replay.cell(**key).is_some() != must_exist);
                (wrong.map(|key| Need { key: *key, want }).collect(), keys)
            }
        }
    }

    /// The placements that meet the need by making a write of the group the last write to the key before the conflict.
    /// The highest slot comes first.
    fn placements(
        &mut self,
        group: &Group,
        need: Need,
        conflict: &Conflict,
        causes: &mut BTreeSet<usize>,
    ) -> Vec<Placement> {
        let sample = *self.program.op(group.members[0]);
        let (revision, is_read) = conflict.position;
        let high = if is_read { revision } else { revision - 1 };
        let low = self.context.timeline.after[&group.members[0]].max(self.replay.written(need.key));
        // The effect depends on the slot only through the revision of the new record.
        let new_revision = need.only_slot().unwrap_or(u64::MAX);
        let Some(effect) = effect(self.program, &sample, group.branch, need.key, new_revision) else {
            return Vec::new();
        };
        if !need.is_met(effect) {
            return Vec::new();
        }
        let slots = match need.only_slot() {
            Some(slot) => self.check_slot(slot, group, (low, high), causes),
            None => {
                let range = SlotRange {
                    key: need.key,
                    removes: effect.is_none(),
                    low,
                    high,
                    before: self.replay.at,
                    steps_max: self.steps_max - self.replay.steps,
                };
                let slots = Slots::find(self.context, group, &range, &self.replay.placed, &self.used);
                self.replay.steps += slots.steps;
                self.skipped |= slots.skipped;
                self.slots_contested |= !slots.causes.is_empty();
                causes.extend(slots.causes);
                slots.found
            }
        };
        causes.extend(group.members.iter().filter_map(|op| self.used.get(op).copied().flatten()));
        let placement = |slot: u64| {
            group
                .members
                .iter()
                .rev()
                .find(|op| !self.used.contains_key(op) && self.context.timeline.after[*op] < slot)
                .map(|op| Placement { slot, op: *op, branch: group.branch })
        };
        slots.into_iter().filter_map(placement).collect()
    }

    /// Returns the slot if it is free for a write of the group.
    fn check_slot(
        &mut self,
        slot: u64,
        group: &Group,
        (low, high): (u64, u64),
        causes: &mut BTreeSet<usize>,
    ) -> Vec<u64> {
        let occupant =
            self.replay.placed.get(&slot).map(|occupant| self.used.get(&occupant.op).copied().flatten());
        if let Some(choice) = occupant.flatten() {
            self.slots_contested = true;
            causes.insert(choice);
        }
        let context = self.context;
        let free = occupant.is_none() && low < slot && slot <= high && !context.timeline.is_taken(slot);
        let fits = free && context.unknowns.fits(self.program, group.members[0], group.branch, slot);
        fits.then_some(slot).into_iter().collect()
    }
}
