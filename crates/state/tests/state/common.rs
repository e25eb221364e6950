//! Helpers to build commands, and a server with its log and state machine.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use raftmap_raft::{Entry, GroupId, LogIndex, NodeId, Payload, Term};
use raftmap_state::{
    Answer, Body, Command, Condition, Delete, Digest, ElementChanges, Engine, Expected, Get, MapName,
    MemberAddress, MemoryEngine, Operation, Outcome, Put, PutEntry, Record, Refusal, Scan, SessionId,
    SessionLimits, SessionTag, StateMachine, Txn, Write, WriteRequest,
};

pub(crate) const ANSWER_BYTES_MAX: u32 = 1 << 20;

pub(crate) type Outcomes = Vec<Result<Answer, Refusal>>;

pub(crate) fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

pub(crate) fn entry(key: &str, value: &str) -> PutEntry {
    PutEntry { key: bytes(key), value: bytes(value), ttl_ms: None }
}

pub(crate) fn entry_with_ttl(key: &str, value: &str, ttl_ms: u64) -> PutEntry {
    PutEntry { ttl_ms: NonZeroU64::new(ttl_ms), ..entry(key, value) }
}

pub(crate) fn put(key: &str, value: &str) -> WriteRequest {
    WriteRequest::Put(Put { entries: vec![entry(key, value)], return_previous: false })
}

pub(crate) fn put_with_ttl(key: &str, value: &str, ttl_ms: u64) -> WriteRequest {
    WriteRequest::Put(Put { entries: vec![entry_with_ttl(key, value, ttl_ms)], return_previous: false })
}

pub(crate) fn delete(key: &str) -> WriteRequest {
    WriteRequest::Delete(Delete { keys: vec![bytes(key)], return_previous: false })
}

pub(crate) fn condition(key: &str, expected: Expected) -> Condition {
    Condition { key: bytes(key), expected }
}

pub(crate) fn txn(
    conditions: Vec<Condition>,
    then: Vec<Operation>,
    otherwise: Vec<Operation>,
) -> WriteRequest {
    WriteRequest::Txn(Txn { conditions, then, otherwise })
}

pub(crate) fn record(key: &str, value: &str, revision: u64) -> Record {
    Record { key: bytes(key), value: bytes(value), revision: LogIndex(revision), expires_at_ms: None }
}

/// The addresses of a server.
pub(crate) fn member_address(id: u64, replaces: Option<u64>) -> MemberAddress {
    let address = |port: &str| format!("a:{port}");
    let (peer_address, client_address) = (address("1"), address("2"));
    MemberAddress { node_id: NodeId(id), peer_address, client_address, replaces: replaces.map(NodeId) }
}

pub(crate) fn tag(session_id: SessionId, sequence: u64) -> SessionTag {
    SessionTag { session_id, sequence, acknowledged_below: 0 }
}

pub(crate) fn write(request: WriteRequest) -> Body {
    Body::Write(Write { map: MapName::default(), request, session: None, answer_bytes_max: ANSWER_BYTES_MAX })
}

pub(crate) fn map_name(name: &str) -> MapName {
    MapName::new(name).unwrap()
}

/// A write to this map.
pub(crate) fn write_to(map: &str, request: WriteRequest) -> Body {
    let map = map_name(map);
    Body::Write(Write { map, request, session: None, answer_bytes_max: ANSWER_BYTES_MAX })
}

pub(crate) fn tagged(request: WriteRequest, session: SessionTag) -> Body {
    Body::Write(Write {
        map: MapName::default(),
        request,
        session: Some(session),
        answer_bytes_max: ANSWER_BYTES_MAX,
    })
}

pub(crate) fn at(time_ms: u64, body: Body) -> Command {
    Command { stamped_time_ms: Some(time_ms), trace: None, body }
}

pub(crate) fn timeless(body: Body) -> Command {
    Command { stamped_time_ms: None, trace: None, body }
}

pub(crate) const SMALL_SESSIONS: SessionLimits =
    SessionLimits { idle_expiry_ms: 1000, in_flight_max: 3, kept_bytes_max: 1000, sessions_max: 2 };

/// Stops another thread when this is dropped, also after a failed assertion.
pub(crate) struct StopOnDrop<'a>(pub(crate) &'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// A server: a log and the state machine that applies it.
pub(crate) struct Server<E: Engine> {
    pub(crate) log: Vec<Entry>,
    pub(crate) machine: StateMachine<E>,
}

impl Server<MemoryEngine> {
    pub(crate) fn in_memory() -> Self {
        Self::on(MemoryEngine::new())
    }
}

impl<E: Engine> Server<E> {
    pub(crate) fn on(engine: E) -> Self {
        Self { log: Vec::new(), machine: open(engine) }
    }

    /// A server whose first entry raises the feature level.
    pub(crate) fn at_level(engine: E, level: u8) -> Self {
        let mut server = Self::on(engine);
        server.run(&timeless(Body::RaiseLevel(level))).unwrap();
        server
    }

    /// Appends an entry in the current term. A no-op starts the next term, as leaders do.
    pub(crate) fn append(&mut self, payload: Payload) {
        let index = LogIndex(self.log.len() as u64 + 1);
        let term = self.log.last().map_or(1, |last| last.term.0 + u64::from(payload == Payload::Noop));
        self.log.push(Entry { term: Term(term), index, payload });
    }

    pub(crate) fn append_command(&mut self, command: &Command) {
        self.append(Payload::Command(command.encode()));
    }

    /// Applies all new entries of the log, in batches of at most `batch_max`.
    pub(crate) fn catch_up(&mut self, batch_max: usize) -> Vec<Outcome> {
        let from = usize::try_from(self.machine.applied().index.0).unwrap();
        let mut outcomes = Vec::new();
        for batch in self.log[from..].chunks(batch_max) {
            let without_disk = self.machine.apply_without_disk(batch);
            outcomes.extend(without_disk.unwrap_or_else(|| self.machine.apply(batch)).unwrap());
        }
        outcomes
    }

    pub(crate) fn run(&mut self, command: &Command) -> Result<Answer, Refusal> {
        self.append_command(command);
        let outcomes = self.catch_up(usize::MAX);
        assert_eq!(outcomes.last().map(|outcome| outcome.index), Some(self.machine.applied().index));
        outcomes.into_iter().next_back().unwrap().result
    }

    /// Applies a write at the current log time.
    pub(crate) fn write(&mut self, request: WriteRequest) -> Result<Answer, Refusal> {
        self.run(&timeless(write(request)))
    }

    pub(crate) fn open_session(&mut self, limits: SessionLimits) -> SessionId {
        match self.run(&timeless(Body::OpenSession(limits))) {
            Ok(Answer::SessionOpened(opened)) => opened.session_id,
            other => panic!("no session: {other:?}"),
        }
    }

    pub(crate) fn get(&self, key: &str) -> Option<Record> {
        let get = Get { keys: vec![bytes(key)] };
        self.machine.reader().get(&get, ANSWER_BYTES_MAX).unwrap().records.remove(0)
    }

    pub(crate) fn value(&self, key: &str) -> Option<String> {
        self.get(key).map(|record| String::from_utf8(record.value.to_vec()).unwrap())
    }

    pub(crate) fn keys(&self) -> Vec<String> {
        let scan = Scan { keys_only: true, ..Scan::default() };
        scan_all(&self.machine, &scan)
            .into_iter()
            .map(|record| String::from_utf8(record.key.to_vec()).unwrap())
            .collect()
    }
}

pub(crate) fn open<E: Engine>(engine: E) -> StateMachine<E> {
    StateMachine::open(engine, GroupId::DEFAULT).unwrap()
}

pub(crate) fn scan_all<E: Engine>(machine: &StateMachine<E>, scan: &Scan) -> Vec<Record> {
    scan_map(machine, &MapName::default(), scan)
}

pub(crate) fn scan_map<E: Engine>(machine: &StateMachine<E>, map: &MapName, scan: &Scan) -> Vec<Record> {
    let mut cursor = machine.reader().scan_map(map, scan).unwrap();
    let records = cursor.next_page(u64::MAX).unwrap().records;
    assert!(cursor.is_done(), "a page without a size limit has all records");
    records
}

/// All keys of a map, each with its elements.
pub(crate) fn scan_with_elements<E: Engine>(
    machine: &StateMachine<E>,
    map: &MapName,
) -> Vec<(Record, BTreeMap<Bytes, Bytes>)> {
    let mut cursor = machine.reader().scan_with_elements(map, &Scan::default()).unwrap();
    let mut keys: Vec<(Record, BTreeMap<Bytes, Bytes>)> = Vec::new();
    for record in cursor.next_page(u64::MAX).unwrap().records {
        if record.revision > LogIndex(0) {
            keys.push((record, BTreeMap::new()));
            continue;
        }
        let (owner, elements) = keys.last_mut().unwrap();
        assert_eq!(owner.key, record.key);
        let changes = ElementChanges::decode(record.value).unwrap();
        elements.extend(changes.iter().map(|(name, value)| (name, value.unwrap())));
    }
    keys
}

pub(crate) fn content_digest<E: Engine>(machine: &StateMachine<E>) -> Digest {
    let mut digest = machine.reader().content_digest().unwrap();
    assert_eq!(digest.at(), machine.applied());
    digest.advance(u64::MAX).unwrap().expect("without a limit, one step reads all rows")
}
