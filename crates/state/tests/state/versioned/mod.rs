//! The versioned map. The simulator compares it with a model on a few keys; these tests cover the rest.

mod bulk;
mod copies;
mod encodings;
mod history;
mod imports;
mod level9;
mod limits;
mod reads;
mod values;
mod writes;

use bytes::Bytes;
use raftmap_state::versioned::{
    Answer, Compare, Event, KeyValue, Keys, Operand, Operation, Outcome, Page, Position, Put, Rejection,
    Relation, Request, Span, Txn, View, Watcher, Write,
};
use raftmap_state::{Body, Engine, KeyRange, LEVEL, MemoryEngine, Row, Snapshot, WriteRequest};

use crate::common::{Server, at, bytes, timeless, write};

/// The first bytes of row keys.
const COUNTERS: u8 = 20;
const OLD_CHANGES: u8 = 26;
const HISTORY: u8 = 29;

/// A server, with helpers for its versioned map.
struct Store {
    server: Server<MemoryEngine>,
    engine: MemoryEngine,
    history_seconds: u64,
}

impl Store {
    fn new() -> Self {
        Self::at_level(LEVEL)
    }

    fn at_level(level: u8) -> Self {
        let engine = MemoryEngine::new();
        let server = Server::at_level(engine.clone(), level);
        Self { server, engine, history_seconds: 0 }
    }

    fn answer(&mut self, request: Request) -> Answer {
        match self.server.run(&timeless(write(keeping(self.history_seconds, request)))) {
            Ok(raftmap_state::Answer::Versioned(answer)) => *answer,
            other => panic!("not a response of the versioned map: {other:?}"),
        }
    }

    fn run(&mut self, request: Request) -> Result<Outcome, Rejection> {
        self.answer(request).result
    }

    /// Runs operations in one transaction, and returns the revision after it.
    fn change(&mut self, operations: impl IntoIterator<Item = Operation>) -> i64 {
        let answer = self.answer(txn(operations));
        answer.result.unwrap();
        answer.revision
    }

    fn advance_to(&mut self, time_ms: u64) {
        self.server.run(&at(time_ms, Body::Time)).unwrap();
    }

    /// Proposes what an idle leader would, until no work is left. Returns the number of entries.
    fn finish_work(&mut self) -> usize {
        for entries in 0..1_000 {
            let Some(time_ms) = self.server.machine.next_deadline_ms() else { return entries };
            self.advance_to(time_ms);
        }
        panic!("the work does not end")
    }

    fn view(&self) -> View<MemoryEngine> {
        self.server.machine.reader().open_versioned_view().unwrap()
    }

    fn keys_at(&self, revision: i64) -> Vec<KeyValue> {
        read_all(&self.view(), revision)
    }

    /// All rows of the versioned map.
    fn rows(&self) -> Vec<Row> {
        self.engine.snapshot().range(&[COUNTERS], &[HISTORY + 1]).map(Result::unwrap).collect()
    }

    /// The events of a watcher from its next revision on.
    fn events(&self, mut watcher: Watcher) -> Vec<Event> {
        match watcher.read(&self.view(), &Span::all(i64::MAX), usize::MAX).unwrap() {
            Page::Events(events) => events,
            compacted => panic!("{compacted:?}"),
        }
    }
}

fn read_all<E: Engine>(view: &View<E>, revision: i64) -> Vec<KeyValue> {
    view.rows(&all(), Position::after(revision)).unwrap().map(Result::unwrap).collect()
}

pub(crate) fn keeping(history_seconds: u64, request: Request) -> WriteRequest {
    WriteRequest::Versioned(Box::new(Write { request, history_seconds }))
}

pub(crate) fn txn(operations: impl IntoIterator<Item = Operation>) -> Request {
    Request::Txn(Txn { then: operations.into_iter().collect(), ..Txn::default() })
}

pub(crate) fn put(key: &str, value: &str) -> Operation {
    leased(key, value, 0)
}

fn leased(key: &str, value: &str, lease: i64) -> Operation {
    Operation::Put(Put { key: bytes(key), value: Some(bytes(value)), lease: Some(lease) })
}

pub(crate) fn delete(key: &str) -> Operation {
    Operation::Delete(Keys::One(bytes(key)))
}

pub(crate) fn grant(lease: i64, ttl_seconds: u64) -> Request {
    Request::Grant { lease, ttl_seconds }
}

pub(crate) fn all() -> Keys {
    range("", "")
}

fn range(start: &str, end: &str) -> Keys {
    Keys::Range(KeyRange { start: bytes(start), end: bytes(end) })
}

fn compare(keys: Keys, relation: Relation, operand: Operand) -> Compare {
    Compare { keys, relation, operand }
}

fn nth_key(nth: usize) -> String {
    format!("k{nth:05}")
}

/// A key with its creation revision, modification revision, version and lease.
fn key_value(key: &str, value: &str, numbers: [i64; 4]) -> KeyValue {
    let [create_revision, mod_revision, version, lease] = numbers;
    KeyValue { key: bytes(key), value: bytes(value), create_revision, mod_revision, version, lease }
}

fn names(keys: &[KeyValue]) -> Vec<Bytes> {
    keys.iter().map(|found| found.key.clone()).collect()
}
