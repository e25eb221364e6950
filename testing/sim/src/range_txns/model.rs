//! The check that transactions with ranges are strictly serializable.
//!
//! A commit enters the log between its call and its response, so the log is the order to check. Plain maps follow the
//! committed entries. At each commit that succeeds, they run the reads of its transaction again, and must find the same.
//!
//! The model takes two decisions from a real state machine: whether a commit succeeds, and when a key with a TTL expires.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raftmap_raft::{Entry, GroupId, LogIndex, Payload, Term};
use raftmap_state::{
    Answer, Blocks, Body, Command, Commit, KeyRange, MapName, MemoryEngine, Operation, OperationResult,
    StateMachine, TxnAnswer, WriteRequest,
};

use super::program::{Found, KEYS, Program, Read, Row, maps};
use crate::clients::RESPONSE_BYTES_MAX;
use crate::oracle::{Checked, Violation, broken};

/// The limit of the response to a commit. It identifies the commit in the log, also if its blocks are staged.
pub(crate) fn answer_bytes_max(number: u32) -> u32 {
    RESPONSE_BYTES_MAX + number
}

fn number_of(commit: &Commit) -> Option<u32> {
    commit.answer_bytes_max?.checked_sub(RESPONSE_BYTES_MAX).filter(|_| commit.unexpired.is_some())
}

pub(crate) struct Model {
    machine: StateMachine<MemoryEngine>,
    maps: BTreeMap<MapName, Map>,
    /// The transactions that may commit, by number.
    sent: BTreeMap<u32, (Program, Vec<Found>)>,
    applied: BTreeMap<u32, LogIndex>,
    term: Term,
    /// The entries that can make a turn lose: the first of a term, a new time offset, and a staged commit, which the
    /// leader takes for a write to its whole maps.
    disturbances: BTreeSet<LogIndex>,
}

#[derive(Default)]
struct Map {
    rows: BTreeMap<Bytes, Row>,
    may_expire: BTreeSet<Bytes>,
}

impl Model {
    pub(crate) fn new() -> Self {
        let machine = StateMachine::open(MemoryEngine::new(), GroupId::DEFAULT).expect("the engine is empty");
        let (sent, applied, disturbances) = Default::default();
        let maps = maps().map(|name| (name, Map::default())).into();
        Self { machine, maps, sent, applied, term: Term(0), disturbances }
    }

    pub(crate) fn may_commit(&mut self, number: u32, program: Program, found: Vec<Found>) {
        self.sent.insert(number, (program, found));
    }

    /// Checks what a client has learned: the entry that has applied its transaction, or that none ever will.
    pub(crate) fn check_outcome(&mut self, number: u32, revision: Option<LogIndex>) -> Checked {
        self.sent.remove(&number);
        match self.applied.remove(&number) {
            applied if applied == revision => Ok(()),
            applied => broken!(
                "ranges: transaction {number} is applied at {applied:?}, but its client hears {revision:?}"
            ),
        }
    }

    pub(crate) fn is_undisturbed(&self, from: LogIndex, to: LogIndex) -> bool {
        self.disturbances.range(from..to).next().is_none()
    }

    /// Checks the next committed entry.
    pub(crate) fn commit(&mut self, entry: &Entry) -> Checked {
        let (index, result) =
            (entry.index, self.machine.apply(std::slice::from_ref(entry))?.remove(0).result);
        if std::mem::replace(&mut self.term, entry.term) != entry.term {
            self.disturbances.insert(index);
        }
        let Payload::Command(bytes) = &entry.payload else { return Ok(()) };
        match Command::decode(bytes.clone()).map_err(|error| Violation(error.to_string()))?.command.body {
            Body::SetTimeOffset(_) => drop(self.disturbances.insert(index)),
            Body::Write(write) if result.is_ok() => {
                self.maps.entry(write.map).and_modify(|map| map.write(write.request, index));
            }
            Body::Commit(commit) if let Some(number) = number_of(&commit) => {
                self.disturbances.extend(matches!(commit.blocks, Blocks::Staged { .. }).then_some(index));
                // A retry gets the revision of the first attempt.
                if let Ok(Answer::Txn(TxnAnswer { revision, succeeded: true, results })) = result
                    && revision == index
                {
                    let broken = |why| {
                        Violation(format!("ranges: entry {index} commits transaction {number}, but {why}"))
                    };
                    return self.run(number, index, results).map_err(broken);
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn run(&mut self, number: u32, index: LogIndex, results: Vec<OperationResult>) -> Result<(), String> {
        let (program, found) = self.sent.remove(&number).ok_or("that has had its outcome before")?;
        self.applied.insert(number, index);
        let mut results = results.iter().map(|result| result.record().map(Row::from));
        for (name, map) in &mut self.maps {
            map.expire_all_but(results.by_ref().take(KEYS.len()).flatten().collect())?;
            for ((_, read), found) in program.reads.iter().zip(&found).filter(|((of, _), _)| of == name) {
                let now = map.read(read);
                if now != *found {
                    return Err(format!(
                        "it has a phantom: {read:?} has found {found:?}, and now finds {now:?}"
                    ));
                }
            }
            for (_, write) in program.writes.iter().filter(|(of, _)| of == name) {
                map.operate(write.clone(), index);
                let result = results.next().flatten();
                if matches!(write, Operation::Add(_)) && result.as_ref() != map.rows.get(write.key()) {
                    return Err(format!("{write:?} returns the wrong sum"));
                }
            }
        }
        Ok(())
    }
}

impl Map {
    fn expire_all_but(&mut self, stored: Vec<Row>) -> Result<(), String> {
        self.rows.retain(|key, _| !self.may_expire.contains(key) || stored.iter().any(|row| row.key == key));
        self.may_expire.retain(|key| self.rows.contains_key(key));
        if !self.rows.values().eq(&stored) {
            return Err(format!("it finds {stored:?} instead of {:?}", self.rows.values()));
        }
        Ok(())
    }

    fn rows_in(&self, range: &KeyRange) -> Vec<Row> {
        let is_inside = |row: &&Row| range.start <= row.key && (range.end.is_empty() || row.key < range.end);
        self.rows.values().filter(is_inside).cloned().collect()
    }

    fn read(&self, read: &Read) -> Found {
        match read {
            Read::Get(key) => Found::Rows(self.rows.get(key).cloned().into_iter().collect()),
            Read::Scan { range, limit, reverse } => {
                let mut rows = self.rows_in(range);
                if *reverse {
                    rows.reverse();
                }
                if *limit > 0 {
                    rows.truncate(*limit as usize);
                }
                Found::Rows(rows)
            }
            Read::Count(range) => Found::Count(self.rows_in(range).len() as u64),
        }
    }

    fn write(&mut self, request: WriteRequest, index: LogIndex) {
        let operations = match request {
            WriteRequest::DropMap => self.rows.keys().cloned().map(Operation::Delete).collect(),
            WriteRequest::Put(put) => put.entries.into_iter().map(Operation::Put).collect(),
            WriteRequest::Delete(delete) => delete.keys.into_iter().map(Operation::Delete).collect(),
            WriteRequest::Txn(txn) => txn.then,
            other => unreachable!("nobody sends {other:?} to these maps"),
        };
        operations.into_iter().for_each(|operation| self.operate(operation, index));
    }

    fn operate(&mut self, operation: Operation, revision: LogIndex) {
        let key = operation.key().clone();
        let value = match operation {
            Operation::Put(put) => {
                self.may_expire.remove(&key);
                self.may_expire.extend(put.ttl_ms.map(|_| key.clone()));
                put.value
            }
            Operation::Add(add) => {
                let number = |row: &Row| {
                    String::from_utf8_lossy(&row.value).parse::<i64>().expect("all values are numbers")
                };
                (self.rows.get(&key).map_or(0, number) + add.amount).to_string().into()
            }
            Operation::Delete(_) => {
                self.may_expire.remove(&key);
                return drop(self.rows.remove(&key));
            }
            // Without a TTL, it may come too late for the key.
            Operation::Extend(extend) => {
                return self
                    .may_expire
                    .extend(extend.ttl_ms.and(self.rows.contains_key(&key).then_some(key)));
            }
            other => unreachable!("nobody sends {other:?} to these maps"),
        };
        self.rows.insert(key.clone(), Row { key, value, revision });
    }
}
