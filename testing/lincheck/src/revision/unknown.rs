//! Writes of unknown outcome, and the slots that responses reveal.

use std::collections::{BTreeMap, HashMap, HashSet};

use crate::draw::quoted;
use crate::finding::{self, Contradiction};
use crate::model::effect;
use crate::program::{Action, Cell, KeyId, OpId, Program, Seen, ValueId};

use super::timeline::Timeline;

/// Identical writes of unknown outcome, which are interchangeable. A transaction has a group for each branch that may
/// have run.
pub(super) struct Group {
    pub(super) branch: bool,
    /// Sorted by [`Timeline::after`].
    pub(super) members: Vec<OpId>,
}

/// The keys and values that responses show with the revision of one slot. The write in that slot must have set them.
type Sighting = Vec<(KeyId, ValueId)>;

/// A write of unknown outcome in a slot, with the branch that ran.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Placement {
    pub(super) slot: u64,
    pub(super) op: OpId,
    pub(super) branch: bool,
}

pub(super) struct Unknowns {
    groups: Vec<Group>,
    /// The groups that write a key.
    by_key: HashMap<KeyId, Vec<usize>>,
    /// The records that responses show for each slot.
    pub(super) seen: BTreeMap<u64, Sighting>,
    /// The placements that are the only explanation for a sighting.
    pub(super) forced: Vec<Placement>,
}

impl Unknowns {
    /// # Errors
    /// Returns an error if a response has a record that no write can have set.
    pub(super) fn new(program: &Program, timeline: &Timeline) -> Result<Self, Contradiction> {
        let mut unknowns = Self {
            groups: groups(program, timeline),
            by_key: HashMap::new(),
            seen: sightings(program, timeline),
            forced: Vec::new(),
        };
        for (number, group) in unknowns.groups.iter().enumerate() {
            let steps = program.steps(program.op(group.members[0]), group.branch);
            for key in steps.iter().filter(|step| step.action != Action::Get).map(|step| step.key) {
                let writers = unknowns.by_key.entry(key).or_default();
                if writers.last() != Some(&number) {
                    writers.push(number);
                }
            }
        }
        unknowns.force(program, timeline)?;
        Ok(unknowns)
    }

    /// The groups that write a key.
    pub(super) fn writers(&self, key: KeyId) -> impl Iterator<Item = &Group> {
        self.by_key.get(&key).into_iter().flatten().map(|number| &self.groups[*number])
    }

    /// Whether `op`, placed in `slot`, would write every record that responses show with that revision.
    pub(super) fn fits(&self, program: &Program, op: OpId, branch: bool, slot: u64) -> bool {
        self.seen.get(&slot).is_none_or(|sighting| {
            sighting.iter().all(|(key, value)| {
                let cell = Cell { value: *value, revision: slot };
                effect(program, program.op(op), branch, *key, slot) == Some(Some(cell))
            })
        })
    }

    /// Places each write that is the only explanation for a sighting. This can leave only one explanation for another
    /// sighting, so it repeats until nothing changes.
    fn force(&mut self, program: &Program, timeline: &Timeline) -> Result<(), Contradiction> {
        let mut used = HashSet::new();
        let mut open: Vec<u64> = self.seen.keys().copied().collect();
        loop {
            let mut left = Vec::new();
            let before = open.len();
            for slot in open {
                let Some((key, _)) = self.seen[&slot].first() else { continue };
                // Among identical writes, choose the latest one that fits. That leaves the others for earlier slots.
                let mut explanations = self.writers(*key).filter_map(|group| {
                    let free = group
                        .members
                        .iter()
                        .rev()
                        .find(|op| !used.contains(*op) && timeline.after[*op] < slot)?;
                    let (op, branch) = (*free, group.branch);
                    self.fits(program, op, branch, slot).then_some(Placement { slot, op, branch })
                });
                match (explanations.next(), explanations.next()) {
                    (None, _) => return Err(self.unexplained(program, slot)),
                    (Some(only), None) => {
                        drop(explanations);
                        used.insert(only.op);
                        self.forced.push(only);
                    }
                    (Some(_), Some(_)) => left.push(slot),
                }
            }
            if left.len() == before || left.is_empty() {
                return Ok(());
            }
            open = left;
        }
    }

    fn unexplained(&self, program: &Program, slot: u64) -> Contradiction {
        let sighting = &self.seen[&slot];
        let cells: Vec<String> = sighting
            .iter()
            .map(|(key, value)| {
                let cell = Cell { value: *value, revision: slot };
                format!("{} for {}", finding::cell(program, Some(cell)), quoted(&program.keys[key.index()]))
            })
            .collect();
        let reason =
            format!("responses have {}, which no write can have set at revision {slot}", cells.join(" and "));
        let keys = sighting.iter().map(|(key, _)| *key).collect();
        Contradiction { reason, alone: Vec::new(), keys }
    }
}

fn groups(program: &Program, timeline: &Timeline) -> Vec<Group> {
    let mut by_class: BTreeMap<(u32, bool), Vec<OpId>> = BTreeMap::new();
    for id in program.ids().filter(|id| !program.op(*id).known) {
        let op = program.op(id);
        for (branch, _) in program.branches(op) {
            by_class.entry((op.class, branch)).or_default().push(id);
        }
    }
    let group = |((_, branch), mut members): ((u32, bool), Vec<OpId>)| {
        members.sort_by_key(|id| timeline.after[id]);
        Group { branch, members }
    };
    by_class.into_iter().map(group).collect()
}

fn sightings(program: &Program, timeline: &Timeline) -> BTreeMap<u64, Sighting> {
    let mut seen: BTreeMap<u64, Sighting> = BTreeMap::new();
    for id in &timeline.order {
        for step in program.branches(program.op(*id)).flat_map(|(_, steps)| steps) {
            let Seen::Record(Some(cell)) = step.seen else { continue };
            if timeline.is_taken(cell.revision) {
                continue;
            }
            let sighting = seen.entry(cell.revision).or_default();
            if !sighting.contains(&(step.key, cell.value)) {
                sighting.push((step.key, cell.value));
            }
        }
    }
    seen
}
