//! A naive versioned map: a list of all changes, each with a copy of the whole map. It shares only types with the real
//! one.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftmap_state::versioned::{
    Compare, Event, KeyValue, Keys, Operand, Operation, Outcome, Position, Put, Rejection, Relation, Request,
    Txn, TxnOutcome, Write,
};

type Map = BTreeMap<Bytes, KeyValue>;

pub(crate) struct Change {
    pub(crate) position: Position,
    pub(crate) event: Event,
    /// Whether the operation that made the change before this one also made this one.
    pub(crate) continues: bool,
    time_ms: u64,
    map_after: Map,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Lease {
    pub(crate) ttl_seconds: u64,
    pub(crate) deadline_ms: u64,
    pub(crate) is_extended: bool,
    pub(crate) renewed_real_ms: Option<u64>,
}

#[derive(Default)]
pub(crate) struct Model {
    pub(crate) changes: Vec<Change>,
    pub(crate) leases: BTreeMap<i64, Lease>,
    pub(crate) compacted: i64,
    /// The history before this revision has no grace time.
    pub(crate) purged: i64,
    pub(crate) log_time_ms: u64,
    /// The simulated time at which the last entry was proposed. `None` below feature level 11, where a restart of all
    /// servers can end leases early.
    pub(crate) real_ms: Option<u64>,
    history_seconds: u64,
}

pub(crate) fn includes(keys: &Keys, key: &Bytes) -> bool {
    match keys {
        Keys::One(one) => one == key,
        Keys::Range(range) => range.start <= key && (range.end.is_empty() || *key < range.end),
    }
}

impl Model {
    pub(crate) fn revision(&self) -> i64 {
        self.changes.last().map_or(1, |change| change.position.revision)
    }

    pub(crate) fn count_before(&self, at: Position) -> usize {
        self.changes.partition_point(|change| change.position < at)
    }

    /// All keys after the changes before `at`.
    pub(crate) fn map_at(&self, at: Position) -> impl Iterator<Item = &KeyValue> {
        self.changes[..self.count_before(at)].last().into_iter().flat_map(|change| change.map_after.values())
    }

    pub(crate) fn read(&self, keys: &Keys, at: Position) -> Vec<KeyValue> {
        self.map_at(at).filter(|found| includes(keys, &found.key)).cloned().collect()
    }

    pub(crate) fn leased_keys(&self, lease: i64, revision: i64) -> Vec<Bytes> {
        let leased = self.map_at(Position::after(revision)).filter(|found| found.lease == lease);
        leased.map(|found| found.key.clone()).collect()
    }

    pub(crate) fn write(&mut self, write: &Write) -> Result<Outcome, Rejection> {
        let count = self.changes.len();
        let result = self.run(&write.request);
        match result {
            Ok(_) => self.history_seconds = write.history_seconds,
            Err(_) => self.changes.truncate(count),
        }
        result
    }

    fn run(&mut self, request: &Request) -> Result<Outcome, Rejection> {
        match *request {
            Request::Txn(ref txn) => self.txn(txn).map(Outcome::Txn),
            Request::Compact(revision) if revision <= self.compacted => Err(Rejection::Compacted),
            Request::Compact(revision) if revision > self.revision() => Err(Rejection::FutureRevision),
            Request::Compact(revision) => {
                self.compacted = revision;
                Ok(Outcome::Done)
            }
            Request::Purge(revision) => {
                self.purged = self.purged.max(revision.min(self.compacted));
                Ok(Outcome::Done)
            }
            Request::Grant { lease, .. } if self.leases.contains_key(&lease) => Err(Rejection::LeaseExists),
            Request::Grant { lease, ttl_seconds } => Ok(self.start_lease(lease, ttl_seconds)),
            Request::Renew(lease) | Request::Revoke(lease) if !self.leases.contains_key(&lease) => {
                Err(Rejection::LeaseNotFound)
            }
            Request::Renew(lease) => Ok(self.start_lease(lease, self.leases[&lease].ttl_seconds)),
            Request::Revoke(lease) => {
                self.end_lease(lease);
                Ok(Outcome::Done)
            }
            Request::Import(_) => unreachable!("no client imports"),
        }
    }

    fn txn(&mut self, txn: &Txn) -> Result<TxnOutcome, Rejection> {
        let mut outcome = TxnOutcome { revision_before: self.revision(), ..TxnOutcome::default() };
        let revision = outcome.revision_before + 1;
        for operation in self.decide(txn, outcome.revision_before, &mut outcome.branches) {
            match operation {
                Operation::Put(put) => self.put(put, revision)?,
                Operation::Delete(keys) => {
                    let found = self.read(keys, Position::after(revision));
                    outcome.deleted.push(found.len() as u64);
                    self.delete(found.into_iter().map(|found| found.key).collect(), revision);
                }
                Operation::CheckRevision(read) if *read >= revision => return Err(Rejection::FutureRevision),
                Operation::CheckRevision(read) if *read < self.compacted => return Err(Rejection::Compacted),
                Operation::CheckRevision(_) | Operation::Txn(_) => {}
            }
        }
        Ok(outcome)
    }

    /// The operations that run if the comparisons see `revision`.
    pub(crate) fn decide<'a>(
        &self,
        txn: &'a Txn,
        revision: i64,
        branches: &mut Vec<bool>,
    ) -> Vec<&'a Operation> {
        let succeeded = txn.compares.iter().all(|compare| self.holds(compare, revision));
        branches.push(succeeded);
        let flatten = |operation: &'a Operation| match operation {
            Operation::Txn(nested) => self.decide(nested, revision, branches),
            _ => vec![operation],
        };
        if succeeded { &txn.then } else { &txn.otherwise }.iter().flat_map(flatten).collect()
    }

    fn holds(&self, Compare { keys, relation, operand }: &Compare, revision: i64) -> bool {
        let mut existing = self.read(keys, Position::after(revision));
        if existing.is_empty() {
            if matches!(operand, Operand::Value(_)) {
                return false;
            }
            existing.push(KeyValue::default());
        }
        existing.iter().all(|found| {
            let order = match operand {
                Operand::Version(number) => found.version.cmp(number),
                Operand::CreateRevision(number) => found.create_revision.cmp(number),
                Operand::ModRevision(number) => found.mod_revision.cmp(number),
                Operand::Lease(number) => found.lease.cmp(number),
                Operand::Value(value) => found.value.cmp(value),
            };
            match relation {
                Relation::Equal => order.is_eq(),
                Relation::NotEqual => order.is_ne(),
                Relation::Less => order.is_lt(),
                Relation::Greater => order.is_gt(),
            }
        })
    }

    fn put(&mut self, put: &Put, revision: i64) -> Result<(), Rejection> {
        let key = put.key.clone();
        let old = match self.read(&Keys::One(key.clone()), Position::after(revision)).pop() {
            Some(old) => old,
            None if put.value.is_none() || put.lease.is_none() => return Err(Rejection::KeyNotFound),
            None => KeyValue { key, create_revision: revision, ..KeyValue::default() },
        };
        let (value, lease) = (put.value.clone().unwrap_or(old.value), put.lease.unwrap_or(old.lease));
        if lease != 0 && !self.leases.contains_key(&lease) {
            return Err(Rejection::LeaseNotFound);
        }
        self.record(
            KeyValue { value, lease, mod_revision: revision, version: old.version + 1, ..old },
            false,
        );
        Ok(())
    }

    fn delete(&mut self, keys: Vec<Bytes>, revision: i64) {
        for (nth, key) in keys.into_iter().enumerate() {
            self.record(KeyValue { key, mod_revision: revision, ..KeyValue::default() }, nth > 0);
        }
    }

    fn record(&mut self, current: KeyValue, continues: bool) {
        let mut map_after = self.changes.last().map(|change| change.map_after.clone()).unwrap_or_default();
        match current.version {
            0 => map_after.remove(&current.key),
            _ => map_after.insert(current.key.clone(), current.clone()),
        };
        let revision = current.mod_revision;
        let earlier = &self.changes[..self.count_before(Position::start_of(revision))];
        // As in etcd, it is the version before the whole transaction, and a creation has none.
        let previous = earlier
            .last()
            .filter(|_| current.version != 1)
            .and_then(|change| change.map_after.get(&current.key).cloned());
        let step = (self.changes.len() - earlier.len()) as u64;
        let (position, event) = (Position { revision, step }, Event { current, previous });
        self.changes.push(Change { position, event, continues, time_ms: self.log_time_ms, map_after });
    }

    fn start_lease(&mut self, id: i64, ttl_seconds: u64) -> Outcome {
        let (deadline_ms, renewed_real_ms) = (self.log_time_ms + 1000 * ttl_seconds, self.real_ms);
        self.leases.insert(id, Lease { ttl_seconds, deadline_ms, is_extended: false, renewed_real_ms });
        Outcome::Lease { ttl_seconds }
    }

    pub(crate) fn end_lease(&mut self, id: i64) {
        self.leases.remove(&id);
        let revision = self.revision();
        self.delete(self.leased_keys(id, revision), revision + 1);
    }

    /// The leases whose deadlines have passed, in the order in which they end.
    pub(crate) fn overdue_leases(&self) -> Vec<i64> {
        let mut ids: Vec<i64> = self.leases.keys().copied().collect();
        ids.retain(|id| self.leases[id].deadline_ms <= self.log_time_ms);
        ids.sort_by_key(|id| self.leases[id].deadline_ms);
        ids
    }

    /// Compacts the revisions that are older than the history time, in whole seconds. Returns whether there were any.
    pub(crate) fn compact_by_age(&mut self) -> bool {
        let is_old = |change: &Change| change.time_ms / 1000 + self.history_seconds < self.log_time_ms / 1000;
        let last_old = self.changes[..self.changes.partition_point(is_old)].last();
        let revision = last_old.map_or(0, |change| change.position.revision);
        let compacts = self.history_seconds > 0 && revision > self.compacted;
        if compacts {
            self.compacted = revision;
        }
        compacts
    }

    /// Whether more revisions will be compacted without any request.
    pub(crate) fn will_compact(&self) -> bool {
        self.history_seconds > 0 && self.compacted.max(1) < self.revision()
    }
}
