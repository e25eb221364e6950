//! Finds slots for a write of unknown outcome: free revisions at which it may have been applied. Two slots are
//! equivalent if no operation between them reads or writes its keys.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use crate::program::{KeyId, Op, OpId, Program};

use super::timeline::Timeline;
use super::unknown::{Group, Placement, Unknowns};

/// The operations that read or write each key, as indexes into the timeline.
pub(super) struct Neighbours {
    by_key: HashMap<KeyId, Vec<usize>>,
    scans: Vec<usize>,
}

impl Neighbours {
    /// Covers only the keys that writes of unknown outcome use.
    pub(super) fn new(program: &Program, timeline: &Timeline) -> Self {
        let unknown = program.ops.iter().filter(|op| !op.known);
        let mut by_key: HashMap<KeyId, Vec<usize>> =
            unknown.flat_map(|op| program.keys_of(op)).map(|key| (key, Vec::new())).collect();
        let mut scans = Vec::new();
        let order: &[OpId] = if by_key.is_empty() { &[] } else { &timeline.order };
        for (place, id) in order.iter().enumerate() {
            let op = program.op(*id);
            if op.range.is_some() {
                scans.push(place);
                continue;
            }
            for key in program.keys_of(op) {
                if let Some(places) = by_key.get_mut(&key).filter(|places| places.last() != Some(&place)) {
                    places.push(place);
                }
            }
        }
        Self { by_key, scans }
    }

    /// The operations in `from..to` of the timeline that read or write one of the keys, the last one first.
    fn between(
        &self,
        program: &Program,
        timeline: &Timeline,
        keys: &HashSet<KeyId>,
        from: usize,
        to: usize,
    ) -> Vec<usize> {
        let part = |places: &[usize]| {
            let [from, to] = [from, to].map(|end| places.partition_point(|place| *place < end));
            places[from..to.max(from)].to_vec()
        };
        let mut places: Vec<usize> =
            keys.iter().filter_map(|key| self.by_key.get(key)).flat_map(|places| part(places)).collect();
        let in_range = |op: &Op| {
            op.range.is_some_and(|range| keys.iter().any(|key| range.start <= *key && *key < range.end))
        };
        places.extend(
            part(&self.scans).into_iter().filter(|place| in_range(program.op(timeline.order[*place]))),
        );
        places.sort_unstable_by(|one, other| other.cmp(one));
        places.dedup();
        places
    }
}

/// The history, prepared for the search.
#[derive(Clone, Copy)]
pub(super) struct Context<'a> {
    pub(super) program: &'a Program,
    pub(super) timeline: &'a Timeline,
    pub(super) unknowns: &'a Unknowns,
    pub(super) neighbours: &'a Neighbours,
    /// Whether to try equivalent slots, too.
    pub(super) every_slot: bool,
}

/// The result of a search for slots.
pub(super) struct Slots {
    /// The slots, the highest one first.
    pub(super) found: Vec<u64>,
    /// The earlier choices of the search that occupy slots in the range. Undoing one of them frees a slot.
    pub(super) causes: BTreeSet<usize>,
    /// Whether equivalent slots were left out.
    pub(super) skipped: bool,
    pub(super) steps: u64,
    /// Whether the next free slot must be tried, because it is not equivalent to the last one found.
    differs: bool,
}

/// A range of revisions in which a write of unknown outcome must be the last write to `key`.
pub(super) struct SlotRange {
    pub(super) key: KeyId,
    /// Whether the write removes the key.
    pub(super) removes: bool,
    /// The lowest revision, exclusive.
    pub(super) low: u64,
    /// The highest revision, inclusive.
    pub(super) high: u64,
    /// The index in the timeline of the operation that follows the range.
    pub(super) before: usize,
    pub(super) steps_max: u64,
}

impl Slots {
    /// Finds slots for a write of the group. Searches backwards from the end of the range, and stops at an operation
    /// whose read of the key rules out earlier slots.
    pub(super) fn find(
        context: Context<'_>,
        group: &Group,
        range: &SlotRange,
        placed: &BTreeMap<u64, Placement>,
        used: &HashMap<OpId, Option<usize>>,
    ) -> Self {
        let Context { program, timeline, .. } = context;
        let mut slots =
            Self { found: Vec::new(), causes: BTreeSet::new(), skipped: false, steps: 0, differs: true };
        let keys: HashSet<KeyId> = program.keys_of(program.op(group.members[0])).collect();
        let mut high = range.high;
        let from = timeline.order.partition_point(|id| program.op(*id).revision <= range.low);
        for place in context.neighbours.between(program, timeline, &keys, from, range.before) {
            let neighbour = program.op(timeline.order[place]);
            slots.add(context, group, (neighbour.revision, high), range.steps_max, placed, used);
            // An operation that read the key after the write would have returned the written state.
            match program.saw(neighbour, range.key) {
                Some(None) if range.removes => {}
                Some(_) => return slots,
                None => {}
            }
            slots.differs = true;
            high = if neighbour.is_read { neighbour.revision } else { neighbour.revision - 1 };
        }
        slots.add(context, group, (range.low, high), range.steps_max, placed, used);
        slots
    }

    /// Adds the free slots above `floor` up to `high`. No known operation in that range uses the keys of the write.
    fn add(
        &mut self,
        context: Context<'_>,
        group: &Group,
        (floor, mut high): (u64, u64),
        steps_max: u64,
        placed: &BTreeMap<u64, Placement>,
        used: &HashMap<OpId, Option<usize>>,
    ) {
        while high > floor && self.steps < steps_max {
            self.steps += 1;
            if let Some(occupant) = placed.get(&high) {
                self.causes.extend(used.get(&occupant.op).copied().flatten());
                self.differs = true;
            } else if context.unknowns.seen.contains_key(&high) {
                // Responses show records with this revision, so only a write that sets those records fits.
                if context.unknowns.fits(context.program, group.members[0], group.branch, high) {
                    self.found.push(high);
                }
                self.differs = true;
            } else if context.timeline.is_taken(high) {
                // A known write to other keys takes this revision, but the slots on both sides stay equivalent.
            } else if self.differs || context.every_slot {
                self.found.push(high);
                self.differs = false;
            }
            high -= 1;
            if !self.differs && !context.every_slot && high > floor {
                // The slots down to the next occupied one, or the next one in a response, are equivalent.
                let seen = &context.unknowns.seen;
                let placed = placed.range(floor + 1..=high).next_back().map(|(slot, _)| *slot);
                let seen = seen.range(floor + 1..=high).next_back().map(|(slot, _)| *slot);
                high = placed.max(seen).unwrap_or(floor);
                self.skipped = true;
            }
        }
    }
}
