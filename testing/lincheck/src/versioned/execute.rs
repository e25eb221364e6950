//! The model: what an operation returns and changes, given the state before it. It shares no code with the servers.

use std::collections::BTreeMap;

use super::history::{Compare, Event, KeyValue, Keys, Operand, Operation, Range, Relation, Response};
use super::store::{Store, delete_event, put_event};

/// Executes an operation on the state at revision `base`. Returns its response, and the events of the next revision.
pub(super) fn execute(store: &Store<'_>, base: i64, operation: &Operation) -> (Response, Vec<Event>) {
    let mut execution = Execution { store, base, events: Vec::new() };
    (execution.run(operation), execution.events)
}

struct Execution<'a> {
    store: &'a Store<'a>,
    base: i64,
    events: Vec<Event>,
}

impl Execution<'_> {
    fn run(&mut self, operation: &Operation) -> Response {
        match operation {
            Operation::Range(range) => self.range(range),
            Operation::Put { key, value, lease, previous } => {
                let old = self.current(&Keys { key: key.clone(), end: String::new() }).pop();
                self.events.push(put_event(key, value, *lease, self.base + 1, old.as_ref()));
                Response::Put { previous: old.filter(|_| *previous) }
            }
            Operation::Delete { keys, previous } => {
                let old = self.current(keys);
                self.events.extend(old.iter().map(|kv| delete_event(kv, self.base + 1)));
                Response::Delete { deleted: old.len(), previous: if *previous { old } else { Vec::new() } }
            }
            Operation::Txn { compares, then, otherwise } => {
                let succeeded = compares.iter().all(|compare| self.holds(compare));
                let steps = if succeeded { then } else { otherwise };
                Response::Txn { succeeded, responses: steps.iter().map(|step| self.run(step)).collect() }
            }
        }
    }

    /// The versions of these keys after the steps so far, sorted by key.
    fn current(&self, keys: &Keys) -> Vec<KeyValue> {
        let mut found: BTreeMap<&str, &KeyValue> =
            self.store.range(keys, self.base).map(|kv| (kv.key.as_str(), kv)).collect();
        for Event { deleted, kv, .. } in self.events.iter().filter(|event| keys.contains(&event.kv.key)) {
            if *deleted {
                found.remove(kv.key.as_str());
            } else {
                found.insert(&kv.key, kv);
            }
        }
        found.into_values().cloned().collect()
    }

    fn range(&self, range: &Range) -> Response {
        let mut kvs = match range.revision {
            0 => self.current(&range.keys),
            revision => self.store.range(&range.keys, revision).cloned().collect(),
        };
        let count = kvs.len();
        kvs.retain(|kv| range.create_max == 0 || kv.create <= range.create_max);
        if range.by_create {
            kvs.sort_by_key(|kv| kv.create);
        }
        if range.descending {
            kvs.reverse();
        }
        let more = range.limit != 0 && kvs.len() > range.limit;
        if more {
            kvs.truncate(range.limit);
        }
        Response::Range { kvs, count, more }
    }

    /// Compares see the state before the outermost transaction, even in a nested one.
    fn holds(&self, compare: &Compare) -> bool {
        let kv = self.store.get(&compare.key, self.base);
        let ordering = match (&compare.operand, kv) {
            (Operand::Version(version), _) => kv.map_or(0, |kv| kv.version).cmp(version),
            (Operand::Create(revision), _) => kv.map_or(0, |kv| kv.create).cmp(revision),
            (Operand::Modified(revision), _) => kv.map_or(0, |kv| kv.modified).cmp(revision),
            (Operand::Value(value), Some(kv)) => kv.value.cmp(value),
            (Operand::Value(_), None) => return false,
        };
        match compare.relation {
            Relation::Equal => ordering.is_eq(),
            Relation::NotEqual => ordering.is_ne(),
            Relation::Less => ordering.is_lt(),
            Relation::Greater => ordering.is_gt(),
        }
    }
}
