//! A brute-force reference checker, which shares no code with the real one. It tries every order of the operations,
//! with and without each write of unknown outcome. It is fast enough for a few dozen operations.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use raftmap_lincheck::{
    Condition, Expected, Key, Operation, Outcome, Record, Request, Response, Step, Value,
};

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Revisions {
    /// Revisions order the operations, as raftmap guarantees. The checker must come to the same verdict.
    Ordered,
    /// Only keys, values and times count. Everything that the checker accepts must be linearizable in this sense.
    Ignored,
}

type Map = BTreeMap<Key, Record>;

/// The operations that are left, the last revision, and the map.
type State = (Vec<bool>, u64, Vec<(Key, Value, u64)>);

pub fn is_linearizable(history: &[Operation], revisions: Revisions) -> bool {
    let is_relevant = |op: &&Operation| match &op.outcome {
        Outcome::Done(_) => true,
        Outcome::Unknown => !is_read(&op.request),
        Outcome::NotApplied => false,
    };
    let mut ops: Vec<Operation> = history.iter().filter(is_relevant).cloned().collect();
    // Most writes of unknown outcome are not needed, so they are tried last.
    ops.sort_by_key(|op| op.outcome == Outcome::Unknown);
    if revisions == Revisions::Ignored {
        ops.iter_mut().for_each(remove_revisions);
    }
    let written: Vec<u64> = ops.iter().filter(|op| !is_read(&op.request)).filter_map(revision).collect();
    let taken: BTreeSet<u64> = written.iter().copied().collect();
    if revisions == Revisions::Ordered && taken.len() < written.len() {
        return false;
    }
    let named = ops.iter().flat_map(named_revisions).filter(|revision| !taken.contains(revision)).collect();
    let left = vec![true; ops.len()];
    let mut search = Search { ops, revisions, taken, named, left, failed: HashSet::new() };
    search.finish(&Map::new(), 0)
}

struct Search {
    ops: Vec<Operation>,
    revisions: Revisions,
    /// The revisions of known writes.
    taken: BTreeSet<u64>,
    /// Other revisions in records and conditions.
    named: BTreeSet<u64>,
    /// The operations that have no place in the order yet.
    left: Vec<bool>,
    /// States from which no order exists.
    failed: HashSet<State>,
}

impl Search {
    /// Whether the operations that are left have an order after those that produced `map` at `revision`.
    fn finish(&mut self, map: &Map, revision: u64) -> bool {
        let left: Vec<usize> = (0..self.ops.len()).filter(|op| self.left[*op]).collect();
        let is_done = |op: &&usize| matches!(self.ops[**op].outcome, Outcome::Done(_));
        let Some(first_end) = left.iter().filter(is_done).filter_map(|op| self.ops[*op].end).min() else {
            return true;
        };
        let records = map.iter().map(|(key, record)| (key.clone(), record.value.clone(), record.revision));
        let state = (self.left.clone(), revision, records.collect());
        if self.failed.contains(&state) {
            return false;
        }
        for number in left {
            let op = self.ops[number].clone();
            if op.call > first_end {
                continue;
            }
            self.left[number] = false;
            let found = match &op.outcome {
                Outcome::Done(response) => self.place_known(&op.request, response, map, revision),
                _ => self.place_unknown(&op.request, map, revision),
            };
            self.left[number] = true;
            if found {
                return true;
            }
        }
        self.failed.insert(state);
        false
    }

    fn place_known(&mut self, request: &Request, response: &Response, map: &Map, revision: u64) -> bool {
        let next = response.revision();
        let in_order = if is_read(request) { next >= revision } else { next > revision };
        if self.revisions == Revisions::Ordered && !in_order {
            return false;
        }
        let results = self.apply(request, map, next);
        results.into_iter().any(|(map, result)| result == *response && self.finish(&map, next))
    }

    fn place_unknown(&mut self, request: &Request, map: &Map, revision: u64) -> bool {
        let is_free = |next: &u64| !self.taken.contains(next) && !self.named.contains(next);
        let candidates: Vec<u64> = match self.revisions {
            Revisions::Ignored => vec![0],
            // Try each revision that appears in a record or condition, and the lowest other one, which leaves the most
            // room.
            Revisions::Ordered => {
                let named = self.named.range(revision + 1..).copied();
                (revision + 1..).find(is_free).into_iter().chain(named).collect()
            }
        };
        candidates.into_iter().any(|next| {
            let results = self.apply(request, map, next);
            results.into_iter().any(|(map, _)| self.finish(&map, next))
        })
    }

    /// The possible results of a request. Only a condition whose revision is ignored allows more than one.
    fn apply(&self, request: &Request, map: &Map, revision: u64) -> Vec<(Map, Response)> {
        let mut after = map.clone();
        let response = match request {
            Request::Get { keys } => {
                let records = keys.iter().map(|key| map.get(key).cloned()).collect();
                Response::Got { revision, records }
            }
            Request::DropMap { .. } => unreachable!("no drop is generated"),
            Request::Scan { start, end, limit } => {
                let inside = map.iter().filter(|(key, _)| *key >= start && (end.is_empty() || *key < end));
                let limit = if *limit == 0 { usize::MAX } else { *limit };
                let records = inside.take(limit).map(|(key, record)| (key.clone(), record.clone())).collect();
                Response::Scanned { revision, records }
            }
            Request::Put { entries } => {
                for (key, value) in entries {
                    after.insert(key.clone(), Record { value: value.clone(), revision });
                }
                Response::Put { revision }
            }
            Request::Delete { keys } => {
                let existed = keys.iter().filter(|key| after.remove(*key).is_some()).count() as u64;
                Response::Deleted { revision, existed }
            }
            Request::Txn { conditions, then, otherwise } => {
                let held: Vec<Option<bool>> =
                    conditions.iter().map(|condition| self.holds(condition, map)).collect();
                let may_succeed = !held.contains(&Some(false));
                let may_fail = held.iter().any(|held| *held != Some(true));
                let branches = [(may_succeed, true, then), (may_fail, false, otherwise)];
                return branches
                    .into_iter()
                    .filter(|(possible, ..)| *possible)
                    .map(|(_, succeeded, steps)| {
                        let mut after = map.clone();
                        let results = steps.iter().map(|step| run(step, &mut after, revision)).collect();
                        (after, Response::Txn { revision, succeeded, results })
                    })
                    .collect();
            }
        };
        vec![(after, response)]
    }

    /// Whether a condition holds, if that is known.
    fn holds(&self, condition: &Condition, map: &Map) -> Option<bool> {
        let record = map.get(&condition.key);
        Some(match &condition.expected {
            Expected::Exists(exists) => record.is_some() == *exists,
            Expected::Value(value) => record.is_some_and(|record| record.value == *value),
            Expected::Revision(0) => record.is_none(),
            Expected::Revision(_) if self.revisions == Revisions::Ignored && record.is_some() => return None,
            Expected::Revision(revision) => record.is_some_and(|record| record.revision == *revision),
        })
    }
}

/// Runs a step of a transaction, and returns the previous record of its key.
fn run(step: &Step, map: &mut Map, revision: u64) -> Option<Record> {
    match step {
        Step::Put(key, value) => map.insert(key.clone(), Record { value: value.clone(), revision }),
        Step::Delete(key) => map.remove(key),
        Step::Get(key) => map.get(key).cloned(),
    }
}

fn is_read(request: &Request) -> bool {
    matches!(request, Request::Get { .. } | Request::Scan { .. })
}

fn revision(op: &Operation) -> Option<u64> {
    match &op.outcome {
        Outcome::Done(response) => Some(response.revision()),
        _ => None,
    }
}

fn records(response: &mut Response) -> Vec<&mut Record> {
    match response {
        Response::Got { records, .. } | Response::Txn { results: records, .. } => {
            records.iter_mut().flatten().collect()
        }
        Response::Scanned { records, .. } => records.iter_mut().map(|(_, record)| record).collect(),
        Response::Put { .. } | Response::Deleted { .. } => Vec::new(),
    }
}

fn named_revisions(op: &Operation) -> Vec<u64> {
    let mut named = Vec::new();
    if let Request::Txn { conditions, .. } = &op.request {
        named.extend(conditions.iter().filter_map(|condition| match condition.expected {
            Expected::Revision(revision) => Some(revision),
            _ => None,
        }));
    }
    if let Outcome::Done(response) = &op.outcome {
        named.extend(records(&mut response.clone()).iter().map(|record| record.revision));
    }
    named
}

fn remove_revisions(op: &mut Operation) {
    let Outcome::Done(response) = &mut op.outcome else { return };
    records(response).into_iter().for_each(|record| record.revision = 0);
    match response {
        Response::Got { revision, .. }
        | Response::Put { revision }
        | Response::Deleted { revision, .. }
        | Response::Txn { revision, .. }
        | Response::Scanned { revision, .. } => *revision = 0,
    }
}
